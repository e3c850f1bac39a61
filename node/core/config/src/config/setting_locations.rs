//! Records where each setting was written: in node.toml, in the environment or as a flag.

use std::collections::BTreeMap;

use graticule_node_reader::diagnostics::{Cause, Diagnostic, Diagnostics, Severity};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Entry;

/// The locations of all settings that are not left to their defaults.
#[derive(Debug, Clone, Default)]
pub struct SettingLocations {
    file: String,
    by_key: BTreeMap<String, (String, u32, u32)>,
}

/// Where a setting was written does not affect whether two configurations are equal.
impl PartialEq for SettingLocations {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl SettingLocations {
    /// Records the locations of the settings in `table`, and in the tables within.
    pub(super) fn of(table: &Table<'_>) -> Self {
        let mut locations = Self { file: table.diagnostics().file().to_string(), by_key: BTreeMap::new() };
        locations.add("", table.entries(), table.diagnostics());
        locations
    }

    fn add(&mut self, table: &str, entries: &[Entry], diagnostics: &Diagnostics) {
        for entry in entries {
            let key = format!("{table}{}", entry.key);
            match entry.node.as_table() {
                Some(entries) => self.add(&format!("{key}."), entries, diagnostics),
                None => _ = self.by_key.insert(key, diagnostics.position(entry.node.location)),
            }
        }
    }

    /// Returns whether `key` was written anywhere.
    pub(super) fn has(&self, key: &str) -> bool {
        self.by_key.contains_key(key)
    }

    /// Returns an error about the value of `key`; about the whole file if `key` is `None`.
    pub fn error(&self, key: Option<&str>, message: String) -> Diagnostic {
        let place = key.and_then(|key| self.by_key.get(key)).cloned();
        let (file, line, column) = place.unwrap_or_else(|| (self.file.clone(), 0, 0));
        let help = key.map(|key| format!("this is what `{key}` says"));
        Diagnostic { file, line, column, severity: Severity::Error, message, help, cause: Cause::Other }
    }

    /// Returns a warning about the value of `key`; `help` says what to do about it.
    pub fn warning(&self, key: &str, message: String, help: &str) -> Diagnostic {
        let help = Some(help.to_owned());
        Diagnostic { severity: Severity::Warning, help, ..self.error(Some(key), message) }
    }
}
