//! Checks that docs/reference/node-configuration.md has all settings, with their defaults.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_reader::forms;

use super::*;

const PAGE: &str = include_str!("../../../../../../docs/reference/node-configuration.md");

/// Returns the table, the key and the default value of every documented setting.
fn documented_settings() -> Vec<(&'static str, &'static str, &'static str)> {
    let mut table = "";
    let mut settings = Vec::new();
    for line in PAGE.lines() {
        if line.starts_with('#') {
            table = line.split(['[', ']']).nth(1).unwrap_or_default();
        }
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        if let [keys, _, defaults, _] = cells[..]
            && keys.starts_with('`')
        {
            let keys = keys.split(", ").map(|key| key.trim_matches('`'));
            settings.extend(keys.zip(defaults.split(", ")).map(|(key, default)| (table, key, default)));
        }
    }
    settings
}

/// Returns the keys that a table may have.
fn known_keys(table: &str) -> BTreeSet<String> {
    let names = table.split('.').filter(|name| !name.is_empty());
    let shape = names.fold(forms::table(NodeConfig::KEYS), |outer, name| outer.of_key(name).unwrap());
    shape.keys.iter().map(|key| key.name.to_owned()).collect()
}

#[test]
fn every_setting_is_documented() {
    let mut documented = BTreeMap::<&str, BTreeSet<String>>::new();
    for (table, key, _) in documented_settings() {
        documented.entry(table).or_default().insert(key.to_owned());
        let (parent, name) = table.rsplit_once('.').unwrap_or(("", table));
        if !parent.is_empty() {
            documented.entry("").or_default().insert(parent.to_owned());
        }
        if !name.is_empty() {
            documented.entry(parent).or_default().insert(name.to_owned());
        }
    }
    assert!(documented.len() > 10, "{documented:?}");
    for (table, keys) in documented {
        assert_eq!(keys, known_keys(table), "[{table}]");
    }
}

#[test]
fn documented_defaults_are_those_of_missing_settings() {
    let text = "name = \"n\"\ndata = \"d\"\ndocuments = \".\"\n[calls]\n[usage]\n[evidence]\n[otlp]\nendpoint = \"http://127.0.0.1:4318\"\n[mesh]\n\
         advertise = \"10.0.0.7:7400\"\ncertificate = \"c\"\nkey = \"k\"\nauthorities = \"a\"\n";
    let registries =
        "[discovery]\nkubernetes = {}\nconsul.url = 'http://c'\neureka.url = 'http://e/eureka'\n";
    let text = &format!(
        "{text}{registries}[archive]\nurl = 'a'\nsecret_file = 's'\n[history]\nroot = ['{ROOT_KEY}']\n"
    );
    let defaults = read(text);
    for (table, key, default) in documented_settings() {
        // The default of `mesh.advertise` is another setting. Descriptions of defaults are not quoted.
        if !default.starts_with('`') || key == "advertise" {
            continue;
        }
        let name = if table.is_empty() { key.to_owned() } else { format!("{table}.{key}") };
        let value = default.trim_matches(['`', '"', '[', ']']);
        let (config, found) = parse_with(text, &[(&name, value)]);
        assert_eq!(config.as_ref(), Some(&defaults), "{name}: {found}");
    }
}
