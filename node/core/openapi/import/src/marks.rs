//! Finds the `x-internal` marks that do not hide their part of a description from the portal, for example because they are
//! misspelt, or stand on a required parameter.

use std::collections::BTreeSet;
use std::ptr;

use graticule_node_openapi::{Document, Json, Kind, pointer};

/// Returns the pointers and problems of the first marks that hide less than their author expects.
pub(crate) fn ineffective(document: &Document) -> Vec<(String, &'static str)> {
    let mut search = Search {
        document,
        internal_tags: document.internal_tags(),
        pending: vec![("#", Kind::Root)],
        seen: BTreeSet::new(),
        is_needed: true,
        found: Vec::new(),
    };
    search.visit_pending();
    // The remaining components are published only if they have no mark, so only its spelling matters.
    search.is_needed = false;
    search.visit(&document.root()["components"], Kind::Components, &mut "/components".to_owned());
    search.found
}

/// Visits what the portal publishes, once each.
struct Search<'d> {
    document: &'d Document,
    internal_tags: BTreeSet<&'d str>,
    /// The references that remain to be followed.
    pending: Vec<(&'d str, Kind)>,
    /// The addresses of the visited values.
    seen: BTreeSet<usize>,
    /// Whether a published operation leads to the visited values.
    is_needed: bool,
    found: Vec<(String, &'static str)>,
}

impl<'d> Search<'d> {
    fn visit_pending(&mut self) {
        while let Some((reference, kind)) = self.pending.pop() {
            if let Some(mut at) = pointer::of_reference(reference)
                && let Some(target) = self.document.get(&at)
            {
                self.visit(target, kind, &mut at);
            }
        }
    }

    fn visit(&mut self, value: &'d Json, kind: Kind, at: &mut String) {
        if !self.seen.insert(ptr::from_ref(value).addr()) || self.is_hidden(value, kind) {
            return;
        }
        self.check(value, kind, at);
        self.pending.extend(value["$ref"].as_str().map(|reference| (reference, kind)));
        for (index, item) in value.items().iter().enumerate() {
            self.visit_child(&index.to_string(), item, kind.item(), at);
        }
        for (key, member) in value.members() {
            match (kind, key) {
                (Kind::Root, "components" | "servers") | (Kind::PathItem | Kind::Operation, "servers") => {}
                (Kind::Root, "x-webhooks") => self.visit_child(key, member, Kind::Many(&Kind::PathItem), at),
                (Kind::Root, "tags") => {
                    self.skip(member.items().iter().filter(|tag| tag.is_internal()));
                    self.visit_child(key, member, Kind::Prose, at);
                }
                (Kind::Schema, "discriminator") => {
                    let subtypes = member["mapping"].members().filter_map(|(_, target)| target.as_str());
                    self.pending.extend(subtypes.map(|reference| (reference, kind)));
                }
                (Kind::Schema, "properties") => {
                    let required: BTreeSet<_> = strings(&value["required"]).collect();
                    let hidden =
                        member.members().filter(|(name, one)| one.is_internal() && !required.contains(name));
                    self.skip(hidden.map(|(_, one)| one));
                    self.visit_child(key, member, Kind::Many(&Kind::Schema), at);
                }
                _ => {
                    if let Some(kind) = kind.member(key) {
                        self.visit_child(key, member, kind, at);
                    }
                }
            }
        }
    }

    fn visit_child(&mut self, key: &str, value: &'d Json, kind: Kind, at: &mut String) {
        let length = at.len();
        pointer::push(at, key);
        self.visit(value, kind, at);
        at.truncate(length);
    }

    fn skip(&mut self, hidden: impl Iterator<Item = &'d Json>) {
        self.seen.extend(hidden.map(|value| ptr::from_ref(value).addr()));
    }

    fn is_hidden(&self, value: &'d Json, kind: Kind) -> bool {
        match kind {
            _ if !self.is_needed && kind.section().is_some() => value.is_internal(),
            Kind::Root
            | Kind::Components
            | Kind::Paths
            | Kind::Many(_)
            | Kind::Prose
            | Kind::Schema
            | Kind::RequestBody => false,
            Kind::Parameter => self.document.is_internal_parameter(value),
            Kind::Operation => {
                value.is_internal() || strings(&value["tags"]).any(|tag| self.internal_tags.contains(tag))
            }
            _ => value.is_internal(),
        }
    }

    fn check(&mut self, value: &Json, kind: Kind, at: &str) {
        for (key, mark) in value.members() {
            let is_mark = key == MARK && value.is_internal();
            let problem = match kind {
                Kind::Schema if is_mark => NEEDED_SCHEMA,
                Kind::Parameter | Kind::RequestBody if is_mark => NEEDED_INPUT,
                _ if is_mark => MISPLACED,
                // These keys are names, such as those of headers.
                Kind::Many(_) => continue,
                _ if key == MARK && !is_false(mark) => NO_BOOLEAN,
                _ if key != MARK && key.replace('_', "-").eq_ignore_ascii_case(MARK) => MISSPELT,
                Kind::Operation | Kind::Prose if key == "x-scalar-ignore" && mark.is_true() => ONLY_IN_SCALAR,
                _ => continue,
            };
            if self.found.len() < FOUND_MAX {
                self.found.push((pointer::child(at, key), problem));
            }
        }
    }
}

fn is_false(mark: &Json) -> bool {
    mark.as_bool() == Some(false) || mark.as_str().is_some_and(|text| text.eq_ignore_ascii_case("false"))
}

fn strings(list: &Json) -> impl Iterator<Item = &str> {
    list.items().iter().filter_map(Json::as_str)
}

const MARK: &str = "x-internal";
const NO_BOOLEAN: &str = "`x-internal` hides nothing with this value; write `true`";
const MISSPELT: &str = "this key hides nothing; write `x-internal`";
const MISPLACED: &str = "`x-internal` is not supported here; mark operations, paths or tags instead";
const NEEDED_INPUT: &str =
    "`x-internal` hides neither a required parameter nor a body; mark the operation instead";
const NEEDED_SCHEMA: &str = "`x-internal` does not hide a required property, or a schema that a published operation \
    needs; mark the optional property or the operation that uses it";
const ONLY_IN_SCALAR: &str =
    "`x-scalar-ignore` leaves this in the search and the published description; write `x-internal`";
const FOUND_MAX: usize = 1_000;
