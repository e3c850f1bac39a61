//! The written settings as a bug report may show them. A value is withheld unless its key is declared `public`.

use std::collections::BTreeMap;

use graticule_node_reader::forms;
use graticule_node_reader::shape::Shape;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::{Entry, Node, Value};

/// The values of all settings that are not left to their defaults, by names such as `admin.tokens[0].role`.
#[derive(Debug, Clone, Default)]
pub struct RedactedSettings(BTreeMap<String, String>);

/// How a setting was written does not affect whether two configurations are equal.
impl PartialEq for RedactedSettings {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl RedactedSettings {
    pub(super) fn of(table: &Table<'_>) -> Self {
        let mut settings = Self::default();
        settings.add_table("", table.entries(), &forms::table(table.keys()));
        settings
    }

    pub fn by_name(&self) -> &BTreeMap<String, String> {
        &self.0
    }

    fn add_table(&mut self, prefix: &str, entries: &[Entry], table: &Shape) {
        for entry in entries {
            let declared = table.of_key(&entry.key).filter(|shape| shape.notes.is_public);
            let shape = declared.as_ref().or(table.member.as_deref());
            self.add(format!("{prefix}{}", entry.key), &entry.node, shape);
        }
    }

    /// `public` is the shape of the value, unless all of it is withheld.
    fn add(&mut self, name: String, node: &Node, public: Option<&Shape>) {
        let is_shown = public.is_some_and(|shape| !shape.item.as_deref().unwrap_or(shape).is_table());
        let text = match (&node.value, public) {
            (Value::Table(entries), _) if entries.is_empty() => "{}".to_owned(),
            (Value::List(items), _) if items.is_empty() => "[]".to_owned(),
            (Value::Table(entries), Some(shape)) if shape.is_table() => {
                return self.add_table(&format!("{name}."), entries, shape);
            }
            (Value::List(items), Some(shape)) => {
                for (at, item) in items.iter().enumerate() {
                    self.add(format!("{name}[{at}]"), item, shape.item.as_deref());
                }
                return;
            }
            (Value::Text(text) | Value::Loose(text), _) if is_shown => text.clone(),
            (Value::Integer(Some(number)), _) if is_shown => number.to_string(),
            (Value::Float { value: number, .. }, _) if is_shown => number.to_string(),
            (Value::Boolean(value), _) if is_shown => value.to_string(),
            _ => "(withheld)".to_owned(),
        };
        self.0.insert(name, text);
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_reader::diagnostics::Diagnostics;
    use graticule_node_reader::source::Source;
    use graticule_node_reader::source_text::Text;
    use graticule_node_reader::toml_tree::parse;

    use super::*;
    use crate::config::NodeConfig;

    fn lines(text: &str) -> Vec<String> {
        let source = Source::new("node.toml", text);
        let diagnostics = Diagnostics::overridden(&source.name, Vec::new());
        let tree = parse(&Text::of(&source, &diagnostics).unwrap(), &diagnostics).unwrap();
        let mut settings = RedactedSettings::default();
        settings.add_table("", tree.as_table().unwrap(), &forms::table(NodeConfig::KEYS));
        settings.by_name().iter().map(|(name, value)| format!("{name} = {value}")).collect()
    }

    #[test]
    fn public_settings_are_shown() {
        let text = "admin.tokens = [{ role = 'viewer', sha256 = '0f' }]\ngeo.embedded = false\n\
                    mesh = { dial.eu-1 = 'a:1', seeds = ['b:2'] }\nusage = {}\nworkers = 2";
        let expected = [
            "admin.tokens[0].role = viewer",
            "admin.tokens[0].sha256 = (withheld)",
            "geo.embedded = false",
            "mesh.dial.eu-1 = a:1",
            "mesh.seeds[0] = b:2",
            "usage = {}",
            "workers = 2",
        ];
        assert_eq!(lines(text), expected);
    }

    #[test]
    fn named_listeners_are_shown() {
        assert_eq!(
            lines("ingress.listeners.office = { http = ':81', later = 'secret' }"),
            ["ingress.listeners.office.http = :81", "ingress.listeners.office.later = (withheld)"]
        );
    }

    #[test]
    fn new_setting_of_any_type_is_withheld() {
        for name in ["later", "mesh.later", "mesh.name", "ingress.limits.later"] {
            for value in
                ["'secret'", "1234", "1.5", "true", "['secret']", "{ secret = 1 }", "[{ name = 'secret' }]"]
            {
                assert_eq!(lines(&format!("{name} = {value}")), [format!("{name} = (withheld)")]);
            }
        }
    }

    #[test]
    fn new_form_of_a_public_setting_is_withheld() {
        assert_eq!(lines("mesh.seeds = [{ password = 'secret' }]"), ["mesh.seeds[0] = (withheld)"]);
        assert_eq!(lines("admin.tokens = ['secret']"), ["admin.tokens[0] = (withheld)"]);
    }
}
