//! Tests what follows from declarations.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::Duration;

use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::forms::table;
use graticule_node_reader::keys;
use graticule_node_reader::plain_value::PlainValue;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::parse;
use serde_json::json;

keys! {
    #[derive(Debug, PartialEq)]
    struct Server {
        /// A name.
        pub name: String = text().required("\"a\"");
        /// A mode.
        pub is_fast as "mode": bool = one_of(&[("slow", false), ("fast", true)]).or(false);
        /// Some ports.
        fn ports: Vec<Located<u16>> = list(2, integer(1..=9)).or_default();
        /// The number of ports.
        let port_count: usize = |table| Self::ports(table).len();
        /// The limits.
        pub limits: Limits = Limits::form().section();
    }
}

keys! {
    #[derive(Debug, PartialEq)]
    struct Limits: Plain {
        /// A wait.
        pub wait: Option<Duration> = duration(seconds(1)..=days(7)).otherwise("none");
        /// A size.
        pub bytes_max: u32 = size(1..=1 << 30).or(1 << 20);
    }
}

keys! {
    struct Described;
    /// Pages.
    key pages = map(None, text()).with_names("^4").or_false().optional().implied("{}");
    use Server::{name, mode, ports};
}

fn read(text: &str) -> (Option<Server>, Vec<String>) {
    let diagnostics = Diagnostics::new("x.toml");
    let server = Server::read(&diagnostics, &parse(&Text::new(text), &diagnostics).unwrap());
    (server, diagnostics.into_diagnostics().iter().map(ToString::to_string).collect())
}

#[test]
fn absent_keys_have_their_defaults() {
    let limits = Limits { wait: None, bytes_max: 1 << 20 };
    assert_eq!(Limits::default(), limits);
    let server = Server { name: "a".to_owned(), is_fast: false, port_count: 0, limits };
    assert_eq!(read("name = 'a'"), (Some(server), Vec::new()));
}

#[test]
fn written_keys_set_their_fields() {
    let limits = Limits { wait: Some(Duration::from_mins(1)), bytes_max: 1_000 };
    let server = Server { name: "a".to_owned(), is_fast: true, port_count: 2, limits };
    let text = "name = 'a'\nmode = 'fast'\nports = [1, 2]\nlimits = { wait = '1m', bytes_max = '1kB' }";
    assert_eq!(read(text), (Some(server), Vec::new()));
}

#[test]
fn all_errors_of_a_table_are_reported() {
    let expected = [
        "x.toml:1:1: error: missing key `name`\n  help: add `name = \"a\"`",
        "x.toml:2:10: error: expected an integer from 1 to 9, found 0",
        "x.toml:3:1: error: unknown key `other`\n  help: there is `name`, `mode`, `ports`, `limits`",
    ];
    assert_eq!(read("\nports = [0]\nother = 1"), (None, expected.map(str::to_owned).to_vec()));
}

#[test]
fn plain_keys_know_whether_they_are_set() {
    let limits = Limits { bytes_max: 5, ..Limits::default() };
    let keys: Vec<_> = limits.plain_keys().map(|key| (key.name, key.is_set(), key.value)).collect();
    assert_eq!(keys, [("wait", false, PlainValue::Unset), ("bytes_max", true, PlainValue::Number(5))]);
}

#[test]
fn code_reads_a_described_key_by_its_name() {
    let diagnostics = Diagnostics::new("x.toml");
    let node = parse(&Text::new("pages = false"), &diagnostics).unwrap();
    let table = Table::open(&diagnostics, &node, Described::KEYS).unwrap();
    assert!(!table.or("pages", true, graticule_node_reader::value_readers::boolean));
    assert!(!diagnostics.has_errors());
}

#[test]
fn declarations_are_translated_to_json_schema() {
    let properties = json!({
        "pages": {
            "type": ["boolean", "object"],
            "anyOf": [{ "enum": [false] }, { "type": ["object"] }],
            "patternProperties": { "^4": { "type": "string" } },
            "additionalProperties": false,
            "default": {},
            "description": "Pages.",
        },
        "name": { "type": "string", "description": "A name." },
        "mode": { "type": "string", "enum": ["slow", "fast"], "default": "slow", "description": "A mode." },
        "ports": {
            "type": "array",
            "items": { "type": "integer", "minimum": 1, "maximum": 9 },
            "maxItems": 2,
            "description": "Some ports.",
        },
    });
    assert_eq!(
        table(Described::KEYS).schema(),
        json!({ "type": "object", "properties": properties, "required": ["name"], "additionalProperties": false })
    );
    let limits = &table(Limits::KEYS).schema()["properties"];
    assert_eq!(limits["wait"]["description"], "A wait. From 1s to 7d. Default: none.");
    assert_eq!(limits["bytes_max"]["default"], "1MiB");
}
