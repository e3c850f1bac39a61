//! Tests of the parser: values have locations, and every syntax error is reported once.

use proptest::prelude::*;

use super::*;

fn read(text: &str) -> (Option<Node>, Vec<String>) {
    let diagnostics = Diagnostics::new("x.toml");
    let node = parse(&Text::new(text), &diagnostics);
    (node, diagnostics.into_diagnostics().iter().map(ToString::to_string).collect())
}

fn entry<'n>(node: &'n Node, key: &str) -> &'n Entry {
    node.as_table().unwrap().iter().find(|entry| entry.key == key).unwrap()
}

#[test]
fn keys_and_values_have_their_location() {
    let (node, errors) = read("a = 1\n\n[b.c]\n  d = [true, \"x\"]\n");
    assert!(errors.is_empty());
    let node = node.unwrap();
    assert_eq!(entry(&node, "a").node.location, Location::Text { line: 1, column: 5 });
    let c = entry(&entry(&node, "b").node, "c");
    assert_eq!(c.location, Location::Text { line: 3, column: 4 });
    assert_eq!(c.node.location, Location::Text { line: 3, column: 1 });
    let d = entry(&c.node, "d");
    assert_eq!(d.location, Location::Text { line: 4, column: 3 });
    let items = d.node.as_list().unwrap();
    assert_eq!(items[1].location, Location::Text { line: 4, column: 14 });
    assert_eq!(items[1].as_text(), Some("x"));
}

#[test]
fn integers_out_of_range_are_not_integers() {
    let (node, errors) = read("a = 9223372036854775808\nb = 0x10\nc = 1_000\nd = 1e400\n");
    assert!(errors.is_empty());
    let node = node.unwrap();
    assert_eq!(entry(&node, "a").node.as_integer(), None);
    assert_eq!(entry(&node, "b").node.as_integer(), Some(16));
    assert_eq!(entry(&node, "c").node.as_integer(), Some(1_000));
    assert_eq!(entry(&node, "d").node.as_number(), Some(f64::INFINITY));
}

#[test]
fn floats_without_fraction_are_integers() {
    let value = |written: &str| {
        let (node, errors) = read(&format!("a = {written}\n"));
        assert!(errors.is_empty());
        let loose = Node { location: Location::Document, value: Value::Loose(written.to_owned()) };
        let value = entry(&node.unwrap(), "a").node.as_integer();
        assert_eq!(loose.as_integer(), value, "{written}");
        value
    };
    assert_eq!(value("1.0"), Some(1));
    assert_eq!(value("1e0"), Some(1));
    assert_eq!(value("1.048576e+06"), Some(1_048_576));
    assert_eq!(value("-2.0"), Some(-2));
    assert_eq!(value("9007199254740991.0"), Some(9_007_199_254_740_991));
    for other in ["1.5", "9007199254740993.0", "1e300", "inf", "nan"] {
        assert_eq!(value(other), None, "{other}");
    }
}

#[test]
fn syntax_error_help_identifies_look_alikes_and_lone_cr() {
    let help = |text: &str| {
        let (_, errors) = read(text);
        errors.first().unwrap().split_once("help: ").unwrap().1.to_owned()
    };
    assert!(help("a = \u{201c}b\u{201d}\n").contains("a typographic quote (U+201C)"));
    assert!(help("a = 1\nb\u{a0}= 2\n").contains("a non-breaking space (U+00A0)"));
    assert!(help("a = \"b\u{201d}\nc = 1\n").contains("a typographic quote (U+201D)"));
    assert!(help("a = 1\rb = 2\r").contains("CR only"));
}

#[test]
fn all_syntax_errors_are_reported_and_the_rest_is_parsed() {
    let (node, errors) = read("a = \nb = 2\nc = \"open\nd = 4\nb = 5\n");
    let at: Vec<&str> = errors.iter().map(|error| error.split(": ").next().unwrap()).collect();
    assert_eq!(at, ["x.toml:1:5", "x.toml:3:10", "x.toml:5:1"]);
    let node = node.unwrap();
    assert_eq!(entry(&node, "b").node.as_integer(), Some(2));
    assert_eq!(entry(&node, "d").node.as_integer(), Some(4));
}

#[test]
fn duplicate_key_is_reported_with_its_first_location() {
    let (_, errors) = read("[a]\nx = 1\ny = 2\n  x = 3\n[b]\nz = { q = 1, q = 2 }\n[a]\n");
    assert_eq!(
        errors,
        [
            "x.toml:4:3: error: duplicate key `x`\n  help: it is at 2:1 already",
            "x.toml:6:14: error: duplicate key `q`",
            "x.toml:7:2: error: duplicate key `a`\n  help: it is at 1:2 already",
        ]
    );
}

#[test]
fn depth_of_nesting_is_limited() {
    let (_, errors) = read(&format!("a = {}1{}", "[".repeat(40), "]".repeat(40)));
    assert_eq!(errors, ["x.toml:1:22: error: nested more than 16 deep"]);
    let (node, errors) = read("a.b.c.d.e.f.g.h.i = 1");
    assert!(node.is_none());
    assert_eq!(errors, ["x.toml:1:16: error: keys have at most 8 parts"]);
}

#[test]
fn first_syntax_error_of_a_large_text_is_reported() {
    let (node, errors) = read(&"=\n".repeat(RECOVERY_BYTES_MAX));
    assert!(node.is_none());
    assert_eq!(errors.len(), 1);
}

#[test]
fn text_of_a_variable_is_converted_to_the_expected_type() {
    let loose = |text: &str| Node { location: Location::Override(0), value: Value::Loose(text.to_owned()) };
    assert_eq!(loose("4").as_text(), Some("4"));
    assert_eq!(loose("4").as_integer(), Some(4));
    assert_eq!(loose("true").as_boolean(), Some(true));
    assert_eq!(loose("0.5").as_number(), Some(0.5));
    let list = loose("a, b,").as_list().unwrap().into_owned();
    assert_eq!(list.iter().map(|item| item.as_text().unwrap()).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(loose("").as_list().unwrap().len(), 0);
}

proptest! {
    #[test]
    fn arbitrary_text_is_parsed_or_rejected(text in ".{0,300}") {
        let (node, errors) = read(&text);
        prop_assert!(node.is_some() || !errors.is_empty());
    }

    #[test]
    fn arbitrary_toml_tokens_are_parsed_or_rejected(text in "([a-c0-9]|[\\[\\]{}=.,\"'# \n\\\\]|\\[\\[|\\]\\]\n){0,300}") {
        let (node, errors) = read(&text);
        prop_assert!(node.is_some() || !errors.is_empty());
    }
}
