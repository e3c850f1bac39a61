//! Tables of a scenario. [`written!`] declares each key once: its form, its description and the field
//! that it sets. The parser and the JSON schema both follow from that.
//!
//! The parser is not serde's, which stops at the first error. This one reports all errors of a file,
//! with locations.

use std::collections::BTreeMap;

use graticule_node_reader::diagnostics::{Location, listed, shortened};
use graticule_node_reader::toml_tree::Node;
use serde_json::{Map, Value as Json, json};

use super::context::Context;

/// A type that is written as a table. [`written!`] implements it.
pub(super) trait Written: Sized + 'static {
    /// Visits all keys. Returns `None` if a value is invalid or missing, or if the table is only
    /// described.
    fn visit(table: &mut Table<'_>) -> Option<Self>;
}

/// An enum that is written as a table with a `kind`. [`written!`] implements it.
pub(super) trait Kinds: Sized + 'static {
    /// The names and descriptions of the kinds.
    const KINDS: &'static [(&'static str, &'static str)];

    /// Like [`Written::visit`], for the keys of one kind.
    fn visit(kind: &str, table: &mut Table<'_>) -> Option<Self>;
}

/// Declares a type that is written as a table. Each field has a description, a type, and the key that
/// sets it: `latitude: f64 = number(-90.0..=90.0).required("50.1")`. An enum has a key `kind`, and its
/// variants have the other keys of each kind.
macro_rules! written {
    (
        $(#[doc = $about:literal])+
        $(#[derive($($derive:ident),+)])?
        $vis:vis struct $name:ident {
            $($(#[doc = $doc:literal])+ $field_vis:vis $field:ident: $type:ty = $key:expr,)+
        }
    ) => {
        $(#[doc = $about])+
        $(#[derive($($derive),+)])?
        $vis struct $name { $($(#[doc = $doc])+ $field_vis $field: $type,)+ }

        impl $crate::scenario::table::Written for $name {
            fn visit(table: &mut $crate::scenario::table::Table<'_>) -> Option<Self> {
                $(let $field = $key.visit(table, stringify!($field), concat!($($doc),+));)+
                Some(Self { $($field: $field?.value,)+ })
            }
        }
    };
    (
        $(#[doc = $about:literal])+
        #[derive($($derive:ident),+)]
        $vis:vis enum $name:ident {
            $(
                $(#[doc = $kind_about:literal])+
                $variant:ident as $kind:literal {
                    $($(#[doc = $doc:literal])+ $field:ident: $type:ty = $key:expr,)+
                },
            )+
        }
    ) => {
        $(#[doc = $about])+
        #[derive($($derive),+)]
        $vis enum $name {
            $($(#[doc = $kind_about])+ $variant { $($(#[doc = $doc])+ $field: $type,)+ },)+
        }

        impl $name {
            /// Returns the name of its kind in scenario files.
            pub fn kind(&self) -> &'static str {
                match self { $(Self::$variant { .. } => $kind,)+ }
            }
        }

        impl $crate::scenario::table::Kinds for $name {
            const KINDS: &'static [(&'static str, &'static str)] = &[$(($kind, concat!($($kind_about),+)),)+];

            fn visit(kind: &str, table: &mut $crate::scenario::table::Table<'_>) -> Option<Self> {
                match kind {
                    $($kind => {
                        $(let $field = $key.visit(table, stringify!($field), concat!($($doc),+));)+
                        Some(Self::$variant { $($field: $field?.value,)+ })
                    })+
                    _ => None,
                }
            }
        }
    };
}
pub(super) use written;

/// A table that is being read, or described by a schema.
#[derive(Default)]
pub(super) struct Table<'t> {
    /// The values; `None` if the table is being described.
    pub(super) source: Option<(&'t Context<'t>, &'t Node)>,
    /// The keys that have been visited.
    pub(super) names: Vec<&'static str>,
    /// Its kind, if it has one.
    pub(super) kind: Option<&'static str>,
    properties: Map<String, Json>,
    required: Vec<&'static str>,
    /// The descriptions and keys of the kinds that it may have.
    kinds: Vec<(&'static str, Self)>,
}

impl<'t> Table<'t> {
    pub(super) fn new(context: &'t Context<'t>, node: &'t Node) -> Self {
        Self { source: Some((context, node)), ..Self::default() }
    }

    pub(super) fn described<T: Written>() -> Self {
        let mut table = Self::default();
        T::visit(&mut table);
        table
    }

    pub(super) fn location(&self) -> Location {
        self.source.map_or(Location::Document, |(_, node)| node.location)
    }

    /// Adds a key to the description.
    pub(super) fn describe(&mut self, name: &'static str, schema: Json, is_required: bool) {
        self.names.push(name);
        self.properties.insert(name.to_owned(), schema);
        self.required.extend(is_required.then_some(name));
    }

    /// Adds all kinds to the description.
    pub(super) fn describe_kinds<K: Kinds>(&mut self) {
        for (kind, about) in K::KINDS {
            let mut own = Self::default();
            own.describe("kind", json!({ "const": kind }), true);
            K::visit(kind, &mut own);
            self.kinds.push((about.trim(), own));
        }
    }

    pub(super) fn schema(&self) -> Json {
        let schema = |own: &Self| {
            let properties: BTreeMap<_, _> = self.properties.iter().chain(&own.properties).collect();
            let required = [&*own.required, &self.required].concat();
            json!({
                "type": "object",
                "properties": properties,
                "required": required,
                "additionalProperties": false,
            })
        };
        if self.kinds.is_empty() {
            return schema(&Self::default());
        }
        let kinds = self.kinds.iter().map(|(about, own)| {
            let mut schema = schema(own);
            schema["description"] = (*about).into();
            schema
        });
        json!({ "oneOf": kinds.collect::<Vec<_>>() })
    }

    /// Returns the keys of a described table and of all its kinds, each once.
    fn names_of_all_kinds(self) -> Vec<&'static str> {
        let mut known = self.names;
        for name in self.kinds.iter().flat_map(|(_, own)| &own.names) {
            if !known.contains(name) {
                known.push(name);
            }
        }
        known
    }

    /// Reports keys that do not exist, and keys that only exist in tables of other kinds.
    pub(super) fn refuse_others<T: Written>(&self) {
        let Some((Context { diagnostics, .. }, node)) = self.source else { return };
        let entries = node.as_table().unwrap_or_default().iter();
        let others: Vec<_> = entries.filter(|entry| !self.names.contains(&&*entry.key)).collect();
        if others.is_empty() {
            return;
        }
        let known = Self::described::<T>().names_of_all_kinds();
        for entry in others {
            if !known.contains(&&*entry.key) {
                diagnostics.unknown(entry.location, "key", &entry.key, known.iter().copied());
            } else if let Some(kind) = self.kind {
                let message = format!("`{kind}` has no key `{}`", shortened(&entry.key));
                let help = format!("there is {}", listed(self.names.iter().copied()));
                diagnostics.error_with(entry.location, message, help);
            }
        }
    }
}
