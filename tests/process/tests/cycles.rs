//! Modules of one crate do not import each other in a cycle, on any level of nesting.

use std::collections::{BTreeMap, BTreeSet};

use graticule_tests::sources;
use syn::visit::{self, Visit};

/// The path of a module below the root of its crate.
type Module = Vec<String>;
/// The modules that each child of a module imports among its siblings, with a file that does so.
type Imports = BTreeMap<String, BTreeMap<String, String>>;

#[test]
fn modules_do_not_import_each_other_in_a_cycle() {
    let mut crates = BTreeMap::<String, BTreeMap<Module, (String, syn::File)>>::new();
    for source in sources().into_iter().filter(|source| !source.is_test()) {
        let Some((directory, file)) = source.path.split_once("/src/") else { continue };
        let file = file.trim_end_matches(".rs");
        let module = if file == "lib" || file == "main" { "" } else { file };
        let module = module.split('/').filter(|name| !name.is_empty()).map(str::to_owned).collect();
        let parsed = syn::parse_file(&source.text).unwrap();
        crates.entry(directory.to_owned()).or_default().insert(module, (source.path, parsed));
    }
    assert!(crates.len() >= 8, "the crates have moved: {:?}", crates.keys());
    let cycles: Vec<_> = crates.values().flat_map(cycles).collect();
    assert!(cycles.is_empty(), "import cycles:\n{}", cycles.join("\n"));
}

#[test]
fn a_cycle_between_siblings_is_found() {
    let file = |text: &str| (String::new(), syn::parse_file(text).unwrap());
    let module = |path: &str| path.split('/').map(str::to_owned).collect::<Module>();
    let mut modules = BTreeMap::from([
        (module("a"), file("use crate::b::{X, c::Y};")),
        (module("b"), file("fn f() { super::d::g() }")),
        (module("b/c"), file("use super::Z;")),
        (module("d"), file("#[cfg(test)] mod tests { use crate::a::W; }")),
    ]);
    assert_eq!(cycles(&modules), Vec::<String>::new());
    modules.insert(module("d"), file("use crate::a::W;"));
    assert_eq!(cycles(&modules).len(), 3);
}

/// Returns the imports that belong to a cycle or connect two.
fn cycles(modules: &BTreeMap<Module, (String, syn::File)>) -> Vec<String> {
    let mut by_parent = BTreeMap::<Module, Imports>::new();
    for (module, (path, file)) in modules {
        let mut paths = Paths::default();
        paths.visit_file(file);
        for imported in paths.0.iter().filter_map(|path| resolve(module, path, modules)) {
            let common = module.iter().zip(&imported).take_while(|(one, other)| one == other).count();
            if let (Some(from), Some(to)) = (module.get(common), imported.get(common)) {
                let siblings = by_parent.entry(module[..common].to_vec()).or_default();
                siblings.entry(from.clone()).or_default().insert(to.clone(), path.clone());
            }
        }
    }
    let mut found = Vec::new();
    for (parent, mut siblings) in by_parent {
        // Modules that import no sibling, or are imported by none, belong to no cycle.
        loop {
            let imported: BTreeSet<_> = siblings.values().flat_map(BTreeMap::keys).cloned().collect();
            let before = siblings.values().map(BTreeMap::len).sum::<usize>();
            siblings.retain(|module, _| imported.contains(module));
            let importing: BTreeSet<_> = siblings.keys().cloned().collect();
            for imports in siblings.values_mut() {
                imports.retain(|module, _| importing.contains(module));
            }
            siblings.retain(|_, imports| !imports.is_empty());
            if siblings.values().map(BTreeMap::len).sum::<usize>() == before {
                break;
            }
        }
        for (from, imports) in siblings {
            let line = |(to, path): (&String, &String)| {
                format!("{}: {from} imports {to} in {path}", parent.join("::"))
            };
            found.extend(imports.iter().map(line));
        }
    }
    found
}

/// Returns the module that a path leads to from another module; `None` if it leads to another crate.
fn resolve<T>(from: &Module, path: &[String], modules: &BTreeMap<Module, T>) -> Option<Module> {
    let mut at = from.clone();
    let mut rest = path;
    match rest.first()?.as_str() {
        "crate" => (at, rest) = (Module::new(), &rest[1..]),
        "self" | "super" => {
            while let Some(first) = rest.first().filter(|name| matches!(name.as_str(), "self" | "super")) {
                if first == "super" {
                    at.pop();
                }
                rest = &rest[1..];
            }
        }
        name => {
            let child: Module = from.iter().cloned().chain([name.to_owned()]).collect();
            modules.get(&child)?;
        }
    }
    for name in rest {
        at.push(name.clone());
        if !modules.contains_key(&at) {
            at.pop();
            break;
        }
    }
    Some(at)
}

/// Every path of a file, except those in tests and in the arguments of macros.
#[derive(Default)]
struct Paths(Vec<Vec<String>>);

impl<'ast> Visit<'ast> for Paths {
    fn visit_item_mod(&mut self, module: &'ast syn::ItemMod) {
        if !is_for_tests(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        if !is_for_tests(&item.attrs) {
            self.add_tree(&item.tree, &[]);
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        self.0.push(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit::visit_path(self, path);
    }
}

impl Paths {
    fn add_tree(&mut self, tree: &syn::UseTree, before: &[String]) {
        let with = |name: &syn::Ident| [before, &[name.to_string()]].concat();
        match tree {
            syn::UseTree::Path(path) => self.add_tree(&path.tree, &with(&path.ident)),
            syn::UseTree::Name(name) => self.0.push(with(&name.ident)),
            syn::UseTree::Rename(name) => self.0.push(with(&name.ident)),
            syn::UseTree::Glob(_) => self.0.push(before.to_vec()),
            syn::UseTree::Group(group) => group.items.iter().for_each(|tree| self.add_tree(tree, before)),
        }
    }
}

fn is_for_tests(attributes: &[syn::Attribute]) -> bool {
    let is_test = |attribute: &syn::Attribute| match &attribute.meta {
        syn::Meta::List(list) => list.path.is_ident("cfg") && list.tokens.to_string().contains("test"),
        _ => false,
    };
    attributes.iter().any(is_test)
}
