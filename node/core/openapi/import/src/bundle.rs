//! Copies the main file of a description, and into it what it uses of other files.
//!
//! What `components` can hold is added there once, so schemas may refer to each other in cycles. Anything else, such as
//! a path item, replaces its reference.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use graticule_node_openapi::{BYTES_MAX, DEPTH_MAX, Fault, Json, Kind, Members, VALUES_MAX, pointer};

use crate::error::ImportError;
use crate::identifiers::POINTER_BYTES_MAX;
use crate::source::has_extension;
use crate::sources::{Site, Sources, is_url};

/// A description in one value.
pub(crate) struct Bundle {
    pub(crate) root: Json,
    pub(crate) origins: Origins,
}

/// The position in a file of each part of a bundle, by the part's pointer.
pub(crate) struct Origins(BTreeMap<String, Site>);

impl Origins {
    /// Returns the position in a file of the value at `pointer` in the bundle.
    pub(crate) fn site(&self, pointer: &str) -> Option<Site> {
        let mut ancestors = std::iter::successors(Some(pointer), |pointer| Some(pointer.rsplit_once('/')?.0));
        let (part, site) = ancestors.find_map(|ancestor| self.0.get_key_value(ancestor))?;
        Some(Site {
            source: Rc::clone(&site.source),
            pointer: format!("{}{}", site.pointer, &pointer[part.len()..]),
        })
    }
}

pub(crate) fn bundle(sources: &mut Sources<'_>) -> Result<Bundle, ImportError> {
    let main = Site { source: Rc::clone(&sources.main), pointer: String::new() };
    let mut bundler = Bundler {
        sources,
        homes: BTreeMap::new(),
        taken: BTreeSet::new(),
        pending: VecDeque::new(),
        inlining: Vec::new(),
        origins: BTreeMap::new(),
        values: 0,
        bytes: 0,
    };
    bundler.keep_names(&main)?;
    let mut root = bundler.part(&main, Kind::Root, String::new(), 0)?;
    let mut sections = BTreeMap::<_, Vec<_>>::new();
    while let Some(Component { site, kind, section, name }) = bundler.pending.pop_front() {
        let value = bundler.part(&site, kind, format!("/components/{section}/{name}"), 3)?;
        sections.entry(section).or_default().push((name, value));
    }
    for (section, components) in sections {
        let not_object = || main.child("components").child(section).error(Fault::Expected("an object"));
        object_at(&mut root, &["components", section]).ok_or_else(not_object)?.extend(components);
    }
    Ok(Bundle { root, origins: Origins(bundler.origins) })
}

struct Bundler<'s, 'f> {
    sources: &'s mut Sources<'f>,
    /// The pointers of components in the bundle, by their section and the key of their site.
    homes: BTreeMap<(&'static str, String), String>,
    /// The pointers of all components.
    taken: BTreeSet<String>,
    pending: VecDeque<Component>,
    /// The keys of the sites that are replacing their references, the innermost last.
    inlining: Vec<String>,
    origins: BTreeMap<String, Site>,
    values: usize,
    /// A lower bound of the size of the bundle.
    bytes: usize,
}

/// An object that remains to be added to `components`.
struct Component {
    site: Site,
    kind: Kind,
    section: &'static str,
    name: String,
}

/// The value that is being copied.
struct Cursor {
    from: Site,
    /// Its pointer in the bundle.
    to: String,
}

impl Bundler<'_, '_> {
    /// Reserves the names in `components`. An entry that only refers to another file becomes the home of its target.
    fn keep_names(&mut self, main: &Site) -> Result<(), ImportError> {
        let components = self.follow(main.child("components"))?;
        for key in keys(&components) {
            let Some(section) = Kind::Components.member(key).and_then(|kind| kind.item().section()) else {
                continue;
            };
            let entries = self.follow(components.child(key))?;
            for name in keys(&entries) {
                let home = pointer::child(&format!("/components/{section}"), name);
                let entry = entries.child(name);
                let target = self.follow(entry.clone())?;
                for site in [entry, target] {
                    if !self.sources.is_main(&site) {
                        self.homes.entry((section, site.key())).or_insert_with(|| home.clone());
                    }
                }
                self.taken.insert(home);
            }
        }
        Ok(())
    }

    /// Returns the target in another file of an object that is only a reference, or else `site`.
    fn follow(&mut self, site: Site) -> Result<Site, ImportError> {
        let members = site.value().and_then(Json::as_object).filter(|members| members.keys().len() == 1);
        let Some(reference) = members.and_then(|members| members.get("$ref")?.as_str()) else {
            return Ok(site);
        };
        let target = self.sources.target(&site.child("$ref"), reference)?;
        Ok(if self.sources.is_main(&target) { site } else { target })
    }

    /// Copies the value at `site`, which exists, for the pointer `to`.
    fn part(&mut self, site: &Site, kind: Kind, to: String, depth: usize) -> Result<Json, ImportError> {
        self.origins.insert(to.clone(), site.clone());
        let mut cursor = Cursor { from: site.clone(), to };
        self.copy(site.value().unwrap_or(&Json::Null), Some(kind), &mut cursor, depth)
    }

    /// Copies a value of a kind, or data.
    fn copy(
        &mut self,
        value: &Json,
        kind: Option<Kind>,
        cursor: &mut Cursor,
        depth: usize,
    ) -> Result<Json, ImportError> {
        match (value, kind) {
            (Json::Object(_) | Json::Array(_), Some(_)) if depth >= DEPTH_MAX => {
                Err(cursor.from.error(Fault::TooDeep))
            }
            (Json::Object(members), Some(kind)) => self.copy_object(members, kind, cursor, depth),
            (Json::Array(items), Some(kind)) => {
                self.charge(1, 2)?;
                let copy = |(index, item): (usize, _)| {
                    self.copy_child(&index.to_string(), item, Some(kind.item()), cursor, depth)
                };
                items.iter().enumerate().map(copy).collect::<Result<_, _>>().map(Json::Array)
            }
            _ => {
                self.charge(value.count(), text_bytes(value))?;
                Ok(value.clone())
            }
        }
    }

    fn copy_child(
        &mut self,
        key: &str,
        value: &Json,
        kind: Option<Kind>,
        cursor: &mut Cursor,
        depth: usize,
    ) -> Result<Json, ImportError> {
        let lengths = (cursor.from.pointer.len(), cursor.to.len());
        pointer::push(&mut cursor.from.pointer, key);
        pointer::push(&mut cursor.to, key);
        if kind.is_some() && cursor.from.pointer.len().max(cursor.to.len()) > POINTER_BYTES_MAX {
            return Err(cursor
                .from
                .error(Fault::Expected("at most 4096 bytes in the keys that lead to a value")));
        }
        let copy = self.copy(value, kind, cursor, depth + 1);
        cursor.from.pointer.truncate(lengths.0);
        cursor.to.truncate(lengths.1);
        copy
    }

    fn copy_object(
        &mut self,
        members: &Members,
        kind: Kind,
        cursor: &mut Cursor,
        depth: usize,
    ) -> Result<Json, ImportError> {
        self.charge(1, 2)?;
        let reference = members.get("$ref").and_then(Json::as_str);
        let mut copy = match reference {
            Some(reference) => match self.refer(reference, kind, cursor, depth)? {
                Json::Object(copy) => copy.into_vec(),
                other => return Ok(other),
            },
            None => Vec::new(),
        };
        let is_copied = |&(key, _): &(&str, &Json)| {
            // All references become pointers from the root of the bundle, which an `$id` would misdirect.
            let is_identifier = kind == Kind::Schema && matches!(key, "$id" | "$anchor" | "$schema");
            !(is_identifier || (key == "$ref" && reference.is_some()))
        };
        // Members keep the author's places, but are visited by key, so that their order renames no component.
        copy.extend(members.as_written().filter(is_copied).map(|(key, _)| (key.into(), Json::Null)));
        for (key, member) in members.iter().filter(is_copied) {
            self.charge(0, key.len() + 3)?;
            let mut member = self.copy_child(key, member, kind.member(key), cursor, depth)?;
            if kind == Kind::Schema && key == "discriminator" {
                self.redirect_mapping(&mut member, &cursor.from.child(key).child("mapping"))?;
            }
            restore_strings(kind, key, &mut member);
            copy.push((key.into(), member));
        }
        Ok(copy.into_iter().collect())
    }

    /// Returns what replaces a reference: one within the bundle, or its target.
    fn refer(
        &mut self,
        reference: &str,
        kind: Kind,
        cursor: &Cursor,
        depth: usize,
    ) -> Result<Json, ImportError> {
        let from = cursor.from.child("$ref");
        let target = self.sources.target(&from, reference)?;
        if let Some(home) = self.home(&target, kind).map_err(|NoTarget| from.dangling(reference))?
            && (home != cursor.to || self.sources.is_main(&target))
        {
            self.charge(1, home.len())?;
            return Ok(Json::from_iter([("$ref", pointer::to_reference(&home).into())]));
        }
        let key = target.key();
        if self.inlining.contains(&key) || self.inlining.len() == DEPTH_MAX {
            return Err(from.error(Fault::EndlessReference(Fault::excerpt(reference))));
        }
        // A chain of references writes nothing, but it must use up the limits too.
        self.charge(0, cursor.to.len())?;
        self.inlining.push(key);
        let copy = self.part(&target, kind, cursor.to.clone(), depth);
        self.inlining.pop();
        copy
    }

    /// Returns the pointer that `target` has in the bundle, or `None` if it has to replace its references.
    fn home(&mut self, target: &Site, kind: Kind) -> Result<Option<String>, NoTarget> {
        let is_data =
            || pointer::keys(&target.pointer).try_fold(Kind::Root, |kind, key| kind.member(&key)).is_none();
        // The target may come to be where another file replaces a reference, so only the bundle shows if it exists.
        if self.sources.is_main(target) && !(is_data() && target.value().is_some()) {
            return Ok(Some(target.pointer.clone()));
        }
        target.value().ok_or(NoTarget)?;
        let Some(section) = kind.section() else { return Ok(None) };
        let key = (section, target.key());
        if let Some(home) = self.homes.get(&key) {
            return Ok(Some(home.clone()));
        }
        let mut name = name_of(target);
        while self.taken.contains(&format!("/components/{section}/{name}")) {
            name = format!("{name}_{}", self.taken.len());
        }
        let home = format!("/components/{section}/{name}");
        self.taken.insert(home.clone());
        self.homes.insert(key, home.clone());
        self.pending.push_back(Component { site: target.clone(), kind, section, name });
        Ok(Some(home))
    }

    /// Rewrites the references among the values of a discriminator's `mapping`. The others are names of schemas.
    fn redirect_mapping(&mut self, discriminator: &mut Json, mapping: &Site) -> Result<(), ImportError> {
        let Json::Object(discriminator) = discriminator else { return Ok(()) };
        let Some(Json::Object(targets)) = discriminator.get_mut("mapping") else { return Ok(()) };
        for (name, value) in targets.iter_mut() {
            if let Json::String(text) = value
                && (text.contains(['/', '#']) || has_extension(text, &["json", "yaml", "yml"]))
                && !is_url(text)
            {
                let from = mapping.child(name);
                let target = self.sources.target(&from, text)?;
                if let Some(home) =
                    self.home(&target, Kind::Schema).map_err(|NoTarget| from.dangling(text))?
                {
                    *text = pointer::to_reference(&home).into();
                }
            }
        }
        Ok(())
    }

    fn charge(&mut self, values: usize, bytes: usize) -> Result<(), ImportError> {
        self.values += values;
        self.bytes += bytes;
        let fault = match (self.values > VALUES_MAX, self.bytes > BYTES_MAX) {
            (false, false) => return Ok(()),
            (true, _) => Fault::TooManyValues,
            (_, true) => Fault::TooLarge,
        };
        Err(ImportError::in_file(&self.sources.main.path, fault))
    }
}

struct NoTarget;

fn keys(site: &Site) -> impl Iterator<Item = &str> {
    site.value().and_then(Json::as_object).into_iter().flat_map(Members::keys)
}

/// Returns the members of the object that `keys` lead to. Missing values and `null` on the way become objects.
fn object_at<'v>(value: &'v mut Json, keys: &[&str]) -> Option<&'v mut Members> {
    if value.is_null() {
        *value = Json::Object(Members::default());
    }
    let Json::Object(members) = value else { return None };
    let [key, rest @ ..] = keys else { return Some(members) };
    if members.get(key).is_none() {
        members.extend([(*key, Json::Null)]);
    }
    object_at(members.get_mut(key)?, rest)
}

/// Returns a name for a component: its key, or the name of its file, in the characters that OpenAPI permits.
fn name_of(site: &Site) -> String {
    let file = site.source.path.rsplit('/').next().unwrap_or_default();
    let stem = file.rsplit_once('.').map_or(file, |(stem, _)| stem);
    let name = pointer::keys(&site.pointer).last().filter(|key| !key.is_empty()).unwrap_or(stem.into());
    let permitted = |character: char| character.is_ascii_alphanumeric() || ".-".contains(character);
    name.chars()
        .take(NAME_CHARACTERS_MAX)
        .map(|character| if permitted(character) { character } else { '_' })
        .collect()
}

/// Turns scalars into strings where OpenAPI has only these, as in `type: [string, null]` and `name: 2` without quotes.
fn restore_strings(kind: Kind, key: &str, value: &mut Json) {
    match (kind, key, value) {
        (Kind::Schema, "type" | "required", Json::Array(items)) => {
            for item in items.iter_mut().filter(|item| matches!(item, Json::Null | Json::Number(_))) {
                *item = item.to_string().into();
            }
        }
        (Kind::Schema, "type", value @ Json::Null)
        | (Kind::Schema, "title" | "description" | "pattern", value @ Json::Number(_))
        | (Kind::Parameter, "name", value @ Json::Number(_))
        | (Kind::Operation, "operationId" | "summary", value @ Json::Number(_)) => {
            *value = value.to_string().into();
        }
        _ => {}
    }
}

/// Returns a lower bound of the size of a value as JSON.
fn text_bytes(value: &Json) -> usize {
    match value {
        Json::String(text) => text.len(),
        Json::Array(items) => items.iter().map(text_bytes).sum(),
        Json::Object(members) => members.iter().map(|(key, member)| key.len() + text_bytes(member)).sum(),
        _ => 1,
    }
}

const NAME_CHARACTERS_MAX: usize = 100;
