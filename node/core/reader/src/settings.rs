//! Declares tables of settings, so that everything about a setting is in one place.

use super::diagnostics::Diagnostics;
use super::table_reader::{Table, keys};
use super::toml_tree::Node;

/// Declares a struct with a field for each setting of a table, and its function `read`.
///
/// An entry is `field: Type = reader;`, where the reader is one of the functions of this module. The key
/// is the name of the field, unless another one follows after `=>`. If a reader needs several keys, they
/// are separated by spaces. It can use the fields before it, which are `None` if they are invalid.
///
/// For a struct that is declared elsewhere, only its name is written, and entries are `field = reader;`.
#[macro_export]
macro_rules! settings {
    (
        $(#[$about:meta])*
        pub struct $name:ident {
            $($(#[$doc:meta])* $field:ident: $type:ty = $reader:expr $(=> $keys:literal)?;)+
        }
    ) => {
        $(#[$about])*
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)+
        }

        settings! { $name { $($field = $reader $(=> $keys)?;)+ } }
    };
    ($name:ident { $($field:ident = $reader:expr $(=> $keys:literal)?;)+ }) => {
        impl $name {
            /// The keys of the table: those after `=>`, or the name of the field.
            pub const KEYS: &[$crate::table_reader::Key] =
                &[$($crate::table_reader::keys([$($keys,)? stringify!($field)][0])),+];

            /// Reads the table, and reports all of its errors.
            pub fn read(
                diagnostics: &$crate::diagnostics::Diagnostics,
                node: &$crate::toml_tree::Node,
            ) -> Option<Self> {
                let table = $crate::table_reader::Table::open(diagnostics, node, Self::KEYS)?;
                $(let $field = $reader(&table, [$($keys,)? stringify!($field)][0]);)+
                Some(Self { $($field: $field?),+ })
            }
        }
    };
}

pub use crate::settings;

/// Reads a setting that has a default value.
pub fn default<T>(
    value: T,
    read: impl FnOnce(&Diagnostics, &Node) -> Option<T>,
) -> impl FnOnce(&Table<'_>, &'static str) -> Option<T> {
    move |table, key| Some(table.or(key, value, read))
}

/// Reads a setting that is `None` by default.
pub fn optional<T>(
    read: impl FnOnce(&Diagnostics, &Node) -> Option<T>,
) -> impl FnOnce(&Table<'_>, &'static str) -> Option<Option<T>> {
    default(None, |diagnostics, node| read(diagnostics, node).map(Some))
}

/// Reads a setting without a default value. If it is missing, the error shows `example`, which is in
/// TOML syntax.
pub fn required<T>(
    example: &'static str,
    read: impl FnOnce(&Diagnostics, &Node) -> Option<T>,
) -> impl FnOnce(&Table<'_>, &'static str) -> Option<T> {
    move |table, key| {
        if table.entry(key).is_none() {
            table.diagnostics().missing(table.location, key, example);
        }
        table.optional(key, read).map(|at| at.value)
    }
}

/// Reads a table whose settings all have default values, which apply if it is missing.
pub fn section<T>(
    read: impl FnOnce(&Diagnostics, &Node) -> Option<T>,
) -> impl FnOnce(&Table<'_>, &'static str) -> Option<T> {
    move |table, key| {
        let missing = Node::empty_table(table.location);
        read(table.diagnostics(), table.entry(key).map_or(&missing, |entry| &entry.node))
    }
}

/// Reads one setting of a table within this one: the first of `all`, which are the keys of that table.
pub fn within<T>(
    all: &'static str,
    read: impl FnOnce(&Table<'_>, &'static str) -> Option<T>,
) -> impl FnOnce(&Table<'_>, &'static str) -> Option<T> {
    section(move |diagnostics, node| {
        read(&Table::open(diagnostics, node, &[keys(all)])?, all.split(' ').next()?)
    })
}

/// Reads a value that depends on several keys.
pub fn combined<T>(read: impl FnOnce(&Table<'_>) -> T) -> impl FnOnce(&Table<'_>, &'static str) -> Option<T> {
    move |table, _| Some(read(table))
}
