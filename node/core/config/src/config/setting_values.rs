//! The value of every declared setting, in a form that compares a node with its peers, and with its own earlier file.

use std::collections::BTreeMap;

use graticule_node_base::text::Hex;
use graticule_node_policy::policy::Digest;
use graticule_node_reader::shape::{Alike, Key, Notes, Shape};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::{Entry, Node, Value};
use graticule_node_reader::value_readers::{parse_duration, parse_size, shown_duration};

/// The settings by names such as `usage.period`. The keys of a table that is off are left out.
#[derive(Clone, Default)]
pub struct SettingValues(BTreeMap<String, Setting>);

#[derive(Clone)]
struct Setting {
    notes: Notes,
    /// The value, the items of a list, or an empty text for a table. `None` if the setting is absent and has no default.
    items: Option<Vec<String>>,
}

/// How a setting was written does not affect whether two configurations are equal.
impl PartialEq for SettingValues {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// Withholds the values, which include the digests of tokens.
impl std::fmt::Debug for SettingValues {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SettingValues")
    }
}

impl SettingValues {
    pub(super) fn of(table: &Table<'_>) -> Self {
        let mut values = Self::default();
        values.add_table("", table.keys(), table.entries());
        values
    }

    /// Returns the names of the settings that differ from `running`, and that only a restart applies.
    pub fn awaiting_restart(&self, running: &Self) -> Vec<String> {
        // A table that only one of them has stands for its keys.
        let is_changed = |name: &str, new: &Setting| {
            running.0.get(name).is_some_and(|old| old.items != new.items) && !new.notes.is_reloaded
        };
        self.0.iter().filter(|(name, new)| is_changed(name, new)).map(|(name, _)| name.clone()).collect()
    }

    /// Returns what other nodes may know of the settings that are declared with one of `kinds`, or `None` for an absent one.
    pub fn compared(&self, kinds: &[Alike]) -> BTreeMap<String, Option<String>> {
        let is_wanted = |setting: &Setting| setting.notes.alike.is_some_and(|alike| kinds.contains(&alike));
        let wanted = self.0.iter().filter(|(_, setting)| is_wanted(setting));
        wanted.map(|(name, setting)| (name.clone(), setting.fingerprint())).collect()
    }

    fn add_table(&mut self, prefix: &str, keys: &[Key], entries: &[Entry]) {
        for key in keys {
            let name = format!("{prefix}{}", key.name);
            let shape = (key.shape)();
            let node = entries.iter().find(|entry| entry.key == key.name).map(|entry| &entry.node);
            let is_open_table = !shape.keys.is_empty() && (node.is_some() || shape.notes.is_section);
            let items = if is_open_table && !shape.notes.is_reloaded {
                self.add_table(
                    &format!("{name}."),
                    &shape.keys,
                    node.and_then(Node::as_table).unwrap_or_default(),
                );
                Some(vec![String::new()])
            } else {
                items(node, &shape)
            };
            self.0.insert(name, Setting { notes: shape.notes, items });
        }
    }
}

impl Setting {
    /// Returns a text that is equal for equal settings, whatever the order of a list, and that reveals no value.
    fn fingerprint(&self) -> Option<String> {
        let mut items = self.items.clone()?;
        if self.notes.alike == Some(Alike::Presence) {
            return Some(String::new());
        }
        items.sort_unstable();
        Some(Hex(&Digest::of(items.join("\n")).0[..FINGERPRINT_BYTES]).to_string())
    }
}

/// Returns the items of a list, or else the one value. An empty list counts as absent.
fn items(node: Option<&Node>, shape: &Shape) -> Option<Vec<String>> {
    let Some(node) = node else {
        let default = shape.default.as_ref().filter(|default| !default.is_array())?;
        let text = default.as_str().map_or_else(|| default.to_string(), str::to_owned);
        return Some(vec![without_units(text, shape)]);
    };
    match (&shape.item, node.as_list()) {
        (Some(item), Some(list)) => {
            (!list.is_empty()).then(|| list.iter().map(|node| canonical(node, item)).collect())
        }
        _ => Some(vec![canonical(node, shape)]),
    }
}

/// Spells a value in one way, whether it is from a file or a flag.
fn canonical(node: &Node, shape: &Shape) -> String {
    match &node.value {
        Value::Text(text) | Value::Loose(text) => without_units(text.clone(), shape),
        Value::Integer(number) => number.unwrap_or_default().to_string(),
        Value::Float { value: number, .. } => number.to_string(),
        Value::Boolean(value) => value.to_string(),
        Value::Date => String::new(),
        Value::List(nodes) => {
            let mut items: Vec<_> = nodes.iter().map(|node| canonical(node, shape)).collect();
            items.sort_unstable();
            format!("{items:?}")
        }
        Value::Table(entries) => {
            let member = |entry: &Entry| format!("{}={}", entry.key, canonical(&entry.node, shape));
            format!("{:?}", entries.iter().map(member).collect::<Vec<_>>())
        }
    }
}

/// Makes `"1h"` equal to `"60m"`, and `"1KiB"` to `1024`.
fn without_units(text: String, shape: &Shape) -> String {
    if shape.durations.is_some() {
        parse_duration(&text).map_or(text, shown_duration)
    } else if shape.is_size {
        parse_size(&text).map_or(text, |bytes| bytes.to_string())
    } else {
        text
    }
}

/// Enough to tell values apart, and far too few to identify a token.
const FINGERPRINT_BYTES: usize = 3;
