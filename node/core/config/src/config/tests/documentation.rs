//! Checks that the defaults in docs/generated/node-keys.md are those that the reader applies.

use super::*;

const PAGE: &str = include_str!("../../../../../../docs/generated/node-keys.md");

/// Returns the table, the key and the default of every setting whose default is a value, and not a description.
fn documented_defaults() -> Vec<(&'static str, &'static str, &'static str)> {
    let mut table = "";
    let mut settings = Vec::new();
    for line in PAGE.lines() {
        if line.starts_with("##") {
            table = line.split_once('`').map_or("", |(_, path)| path.trim_matches(['`', '[', ']']));
        }
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        if let [_, key, _, default, ..] = cells[..]
            && let ["", value, ""] = default.split('`').collect::<Vec<_>>()[..]
        {
            settings.push((table, key.trim_matches('`'), value));
        }
    }
    assert!(settings.len() > 50, "{settings:?}");
    settings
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
    for (table, key, default) in documented_defaults() {
        // The default of `mesh.advertise` is another setting, and this node has no `[acme]`.
        if key == "advertise" || table == "acme" {
            continue;
        }
        let name = if table.is_empty() { key.to_owned() } else { format!("{table}.{key}") };
        let value = default.replace(['"', '[', ']', ' '], "");
        let (config, found) = parse_with(text, &[(&name, &value)]);
        assert_eq!(config.as_ref(), Some(&defaults), "{name}: {found}");
    }
}
