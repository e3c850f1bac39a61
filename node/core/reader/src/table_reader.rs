//! Reads tables: which keys are permitted or required, and what their values must be.

use std::fmt::Display;
use std::str::FromStr;

use super::diagnostics::{Diagnostics, Located, Location};
use super::shape::Key;
use super::toml_tree::{Entry, Node, Value};

/// A table that is being read. All errors are added to the document's diagnostics.
#[derive(Debug, Clone, Copy)]
pub struct Table<'d> {
    diagnostics: &'d Diagnostics,
    /// The location of its beginning.
    pub location: Location,
    entries: &'d [Entry],
    keys: &'d [Key],
}

impl<'d> Table<'d> {
    /// Reads `node` as a table with these keys, and reports all others.
    pub fn open(diagnostics: &'d Diagnostics, node: &'d Node, keys: &'d [Key]) -> Option<Self> {
        let entries = entries(diagnostics, node)?;
        let names = || keys.iter().map(|key| key.name);
        for entry in entries {
            if !names().any(|name| name == entry.key) {
                diagnostics.unknown_key(entry.location, &entry.key, names());
            }
        }
        Some(Self { diagnostics, location: node.location, entries, keys })
    }

    /// Returns the diagnostics that its errors are added to.
    pub fn diagnostics(&self) -> &'d Diagnostics {
        self.diagnostics
    }

    /// Returns the keys that it may have.
    pub fn keys(&self) -> &'d [Key] {
        self.keys
    }

    /// Returns all entries, ordered by key.
    pub fn entries(&self) -> &'d [Entry] {
        self.entries
    }

    /// Returns the entry for `name`, if there is one.
    pub fn entry(&self, name: &str) -> Option<&'d Entry> {
        debug_assert!(self.keys.iter().any(|key| key.name == name), "`{name}` is not a key of this table");
        let found = self.entries.binary_search_by(|entry| entry.key.as_str().cmp(name)).ok();
        found.and_then(|at| self.entries.get(at))
    }

    /// Reads the value of an optional key. Returns `None` if it is missing or invalid.
    pub fn optional<T>(
        &self,
        name: &str,
        form: impl FnOnce(&'d Diagnostics, &'d Node) -> Option<T>,
    ) -> Option<Located<T>> {
        let node = &self.entry(name)?.node;
        form(self.diagnostics, node).map(|value| Located { value, location: node.location })
    }

    /// Reads the value of a required key. Returns `None` if it is missing or invalid.
    pub fn required<T>(
        &self,
        name: &str,
        form: impl FnOnce(&'d Diagnostics, &'d Node) -> Option<T>,
    ) -> Option<Located<T>> {
        if self.entry(name).is_none() {
            self.report_missing(name);
        }
        self.optional(name, form)
    }

    /// Reads the value of an optional key. Returns `default` if it is missing or invalid.
    pub fn or<T>(
        &self,
        name: &str,
        default: T,
        form: impl FnOnce(&'d Diagnostics, &'d Node) -> Option<T>,
    ) -> T {
        self.optional(name, form).map_or(default, |at| at.value)
    }

    /// Calls a function that reads several keys. In a macro, this gives the parameter of a closure its type.
    pub fn apply<T>(&self, read: impl FnOnce(&Self) -> T) -> T {
        read(self)
    }

    pub(crate) fn report_missing(&self, name: &str) {
        let example =
            self.keys.iter().find(|key| key.name == name).and_then(|key| (key.shape)().notes.example);
        self.diagnostics.missing(self.location, name, example.unwrap_or("..."));
    }
}

/// Returns the entries of a table whose keys are names chosen by the operator. Reports a value that is
/// not a table.
pub fn entries<'d>(diagnostics: &Diagnostics, node: &'d Node) -> Option<&'d [Entry]> {
    let entries = node.as_table();
    if entries.is_none() {
        diagnostics.error(node.location, format!("expected a table, found {}", node.kind()));
    }
    entries
}

/// Returns the first `max` entries, and reports an error if there are more. `what` says what the entries
/// are.
pub fn at_most<'d>(diagnostics: &Diagnostics, entries: &'d [Entry], max: usize, what: &str) -> &'d [Entry] {
    if let Some(over) = entries.get(max) {
        diagnostics.error(over.location, format!("more than {max} {what}"));
    }
    &entries[..max.min(entries.len())]
}

/// Parses a key that is a name chosen by the operator.
pub fn name<T: FromStr<Err: Display>>(diagnostics: &Diagnostics, entry: &Entry) -> Option<T> {
    entry.key.parse().map_err(|error: T::Err| diagnostics.error(entry.location, error.to_string())).ok()
}

/// Returns the tables of an array of tables `[[..]]`, at most `max`. Reports a value that is not an
/// array.
pub fn tables<'d>(diagnostics: &Diagnostics, node: &'d Node, max: usize) -> Option<Vec<&'d Node>> {
    let Value::List(items) = &node.value else {
        let help = node.as_table().map(|_| "write its name in two brackets: `[[..]]`".to_owned());
        let message = format!("expected a list of tables, found {}", node.kind());
        diagnostics.error_with_optional_help(node.location, message, help);
        return None;
    };
    if let Some(over) = items.get(max) {
        diagnostics.error(over.location, format!("more than {max} of these"));
    }
    Some(items.iter().take(max).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::forms::{self, Form};
    use crate::source_text::Text;
    use crate::toml_tree::parse;
    use crate::value_readers::{integer, text};

    const KEYS: &[Key] = &[
        Key { name: "name", about: "", shape: || forms::text().required("\"x\"").describe() },
        Key { name: "size", about: "", shape: || forms::integer(1..=9).describe() },
    ];

    fn read(written: &str) -> (Option<Located<String>>, Option<Located<i64>>, Vec<String>) {
        let diagnostics = Diagnostics::new("x.toml");
        let node = parse(&Text::new(written), &diagnostics).unwrap();
        let table = Table::open(&diagnostics, &node, KEYS).unwrap();
        let read = (table.required("name", text), table.optional("size", integer(1..=9)));
        let shown = diagnostics.into_diagnostics().iter().map(ToString::to_string).collect();
        (read.0, read.1, shown)
    }

    #[test]
    fn values_have_their_location() {
        let (name, size, errors) = read("size = 3\nname = \"a\"\n");
        assert!(errors.is_empty());
        assert_eq!(
            name,
            Some(Located { value: "a".to_owned(), location: Location::Text { line: 2, column: 8 } })
        );
        assert_eq!(size.map(|at| at.value), Some(3));
    }

    #[test]
    fn missing_key_is_reported_with_an_example() {
        let (name, size, errors) = read("");
        assert!(name.is_none() && size.is_none());
        assert_eq!(errors, ["x.toml:1:1: error: missing key `name`\n  help: add `name = \"x\"`"]);
    }

    #[test]
    fn unknown_key_is_reported_with_the_nearest_or_all() {
        let (_, _, errors) = read("nam = 1\nname = \"a\"\nother = 2\n");
        assert_eq!(
            errors,
            [
                "x.toml:1:1: error: unknown key `nam`\n  help: did you mean `name`?",
                "x.toml:3:1: error: unknown key `other`\n  help: there is `name`, `size`",
            ]
        );
    }

    #[test]
    fn table_in_place_of_an_array_of_tables_gets_help() {
        let diagnostics = Diagnostics::new("x.toml");
        let node = parse(&Text::new("[match]\nhost = \"a\"\n"), &diagnostics).unwrap();
        assert!(tables(&diagnostics, &node.as_table().unwrap()[0].node, 9).is_none());
        let found = diagnostics.into_diagnostics().remove(0).to_string();
        assert_eq!(
            found,
            "x.toml:1:1: error: expected a list of tables, found a table\n  help: write its name in two brackets: `[[..]]`"
        );
    }

    #[test]
    fn missing_key_is_not_reported_after_a_syntax_error() {
        let (_, _, errors) = read("name \"a\"\n");
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].starts_with("x.toml:1:"), "{errors:?}");
    }
}
