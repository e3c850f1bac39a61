//! Declares the keys of a table, so that everything about a key is in one place.

/// Declares a struct with the keys of a table. The reader, the JSON Schema, the default, the document format and
/// the part of a bug report follow from the entry of each key, and its doc comment is its description for operators.
///
/// - `pub name: Type = ..;` is a key that sets a field. Write `pub field as "key"` if their names differ.
/// - `fn name: Type = ..;` is a key that the function `name(table)` reads when code asks for it.
/// - `key name = ..;` only describes a key. Code reads it by its name, because that needs more than its value.
/// - `use Other::{a, b};` are keys that another table declares.
/// - `let name: Type = function;` is a field that a function computes from the table. A closure can use the fields
///   before it, which are `None` if they are invalid.
///
/// A declaration begins with one of the [`forms`](crate::forms), and goes on with the methods of
/// [`Form`](crate::declaration::Form) and [`Declaration`](crate::declaration::Declaration):
///
/// ```text
/// keys! {
///     /// The conditions under which a request is sent again.
///     pub struct RetryRule {
///         /// The longest random delay before the first retry.
///         pub backoff: Duration = duration(millis(1)..=minutes(1)).or(millis(25));
///     }
/// }
/// ```
///
/// Keys are read and listed in the order of their entries. A table without fields is written `struct Name;`, followed by
/// its entries. If all entries are fields with a default, `struct Name: Default` implements that trait, and
/// `struct Name: Plain` also has the function `plain_keys`.
#[macro_export]
macro_rules! keys {
    ($(#[$meta:meta])* $vis:vis struct $name:ident; $($entries:tt)+) => {
        $crate::keys! { $(#[$meta])* $vis struct $name { $($entries)+ } }
    };
    (
        $(#[$meta:meta])* $vis:vis struct $name:ident: Plain {
            $($(#[doc = $doc:literal])+ pub $field:ident: $type:ty = $declaration:expr;)+
        }
    ) => {
        $crate::keys! {
            $(#[$meta])* $vis struct $name: Default { $($(#[doc = $doc])+ pub $field: $type = $declaration;)+ }
        }

        impl $name {
            /// Returns all keys with their values, in the order of their entries.
            pub fn plain_keys(&self) -> impl Iterator<Item = $crate::plain_value::PlainKey> + use<> {
                let default = Self::default();
                [$($crate::plain_value::PlainKey {
                    name: stringify!($field),
                    value: self.$field.clone().into(),
                    default: default.$field.into(),
                }),+].into_iter()
            }
        }
    };
    (
        $(#[$meta:meta])* $vis:vis struct $name:ident: Default {
            $($(#[doc = $doc:literal])+ pub $field:ident: $type:ty = $declaration:expr;)+
        }
    ) => {
        $crate::keys! {
            $(#[$meta])* $vis struct $name { $($(#[doc = $doc])+ pub $field: $type = $declaration;)+ }
        }

        impl Default for $name {
            fn default() -> Self {
                use $crate::forms::*;
                Self { $($field: $declaration.absent()),+ }
            }
        }
    };
    // A macro cannot tell entries apart by what follows their comments, so this moves the comments behind their names.
    (
        $(#[$meta:meta])* $vis:vis struct $name:ident {$(
            $(#[doc = $doc:literal])*
            $kind:ident $entry:ident $(::{$($used:ident),+})? $(as $key:literal)? $(: $type:ty)? $(= $value:expr)?;
        )+}
    ) => {
        $crate::keys! {
            @entries $(#[$meta])* $vis struct $name {
                $($kind $entry (concat!($($doc),*)) $({$($used),+})? $(as $key)? $(($type))? $(($value))?;)+
            }
        }
    };
    (
        @entries $(#[$meta:meta])* $vis:vis struct $name:ident {$(
            $(pub $field:ident ($field_doc:expr) $(as $key:literal)? ($field_type:ty) ($field_value:expr))?
            $(let $computed:ident ($computed_doc:expr) ($computed_type:ty) ($compute:expr))?
            $(fn $function:ident ($function_doc:expr) ($function_type:ty) ($function_value:expr))?
            $(key $described:ident ($described_doc:expr) ($described_value:expr))?
            $(use $other:ident ($other_doc:expr) {$($used:ident),+})?;
        )+}
    ) => {
        $(#[$meta])*
        $vis struct $name {$(
            $(#[doc = $field_doc] pub $field: $field_type,)?
            $(#[doc = $computed_doc] pub $computed: $computed_type,)?
        )+}

        const _: () = {
            use std::convert::identity;

            use $crate::declaration::Declaration;
            use $crate::diagnostics::Diagnostics;
            use $crate::forms::*;
            use $crate::shape::Key;
            use $crate::table_reader::Table;
            use $crate::toml_tree::Node;

            impl $name {
                /// The keys of the table.
                pub const KEYS: &[Key] = &[$(
                    $($crate::key!(
                        [$($key,)? stringify!($field)][0], $field_doc, $field_value.of_field::<$field_type>()
                    ),)?
                    $($crate::key!(
                        stringify!($function),
                        $function_doc,
                        identity::<Declaration<_, _, $function_type>>($function_value)
                    ),)?
                    $($crate::key!(stringify!($described), $described_doc, $described_value),)?
                    $($(Key::among($other::KEYS, stringify!($used)),)+)?
                )+];

                /// Returns the form of the table.
                pub fn form() -> impl Form<Self> {
                    custom(Self::read, || table(Self::KEYS))
                }

                /// Reads the table, and reports all of its errors.
                pub fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Self> {
                    Self::read_fields(&Table::open(diagnostics, node, Self::KEYS)?)
                }

                /// Reads the fields from a table that has their keys.
                pub fn read_fields(table: &Table<'_>) -> Option<Self> {
                    // A required key results in an `Option` already, and `into` wraps the others.
                    $(
                        $(let $field: Option<$field_type> =
                            $field_value.read(table, [$($key,)? stringify!($field)][0]).into();)?
                        $(let $computed: Option<$computed_type> = table.apply($compute).into();)?
                    )+
                    Some(Self { $($($field: $field?,)? $($computed: $computed?,)?)+ })
                }

                $($(pub(crate) fn $function(table: &Table<'_>) -> $function_type {
                    $function_value.read(table, stringify!($function))
                })?)+
            }
        };
    };
}

/// Declares a single [`Key`](crate::shape::Key) that code reads, from its name, its description and its declaration.
#[macro_export]
macro_rules! key {
    ($name:expr, $about:expr, $declaration:expr $(,)?) => {
        $crate::shape::Key {
            name: $name,
            about: $about,
            shape: || {
                use $crate::forms::*;
                $declaration.describe()
            },
        }
    };
}
