//! Tests of the editor, by examples and against the simple implementation.

use graticule_node_base::testing::seeded;
use proptest::prelude::*;
use serde_json::Value;

use super::*;
use crate::testing::{OPTIONS, apply, rule};

fn edit_with(text: &str, rules: &[&str], options: Options<'_>) -> Result<String, EditError> {
    let rules: Vec<_> = rules.iter().map(|text| rule(text).unwrap()).collect();
    edit(text.as_bytes(), &rules, options).map(|bytes| String::from_utf8(bytes).unwrap())
}

fn edited(text: &str, rules: &[&str]) -> String {
    edit_with(text, rules, OPTIONS).unwrap()
}

#[test]
fn bytes_that_no_rule_selects_stay_unchanged() {
    let text = "\u{feff} {\n \"z\" : [] ,\"id\":9223372036854775807123, \"x\": 1.50E+2,\t\"\\u0061\":\"\\/\\ud800\" , \"o\":{ }\n}\r\n";
    assert_eq!(edited(text, &["remove /*/*/none", "keep  z,id,x,a,o"]), text);
    assert_eq!(edited(text, &["remove /x"]), text.replace(", \"x\": 1.50E+2", ""));
}

#[test]
fn removal_leaves_valid_commas() {
    for (rules, expected) in [
        (&["remove /a"][..], r#"{ "b": 2, "c": 3 }"#),
        (&["remove /c"], r#"{ "a": 1, "b": 2 }"#),
        (&["remove /a", "remove /b"], r#"{ "c": 3 }"#),
        (&["remove /*"], "{ }"),
    ] {
        assert_eq!(edited(r#"{ "a": 1, "b": 2, "c": 3 }"#, rules), expected);
    }
}

#[test]
fn mask_makes_strings_and_splits_no_character() {
    for (value, expected) in [
        ("4111111111111111", r#""**************11""#),
        (r#""Zoë😀é""#, r#""***😀é""#),
        (r#""a\"b\ud83d\ude00\n""#, r#""***\ud83d\ude00\n""#),
        (r#""\ud83d\u0041\\""#, r#""*\u0041\\""#),
        (r#""ab""#, r#""**""#),
        ("false", r#""****""#),
        (r#"{"street":"a"}"#, r#""****""#),
        ("null", "null"),
    ] {
        assert_eq!(edited(&format!("[{value}]"), &["mask /0 2"]), format!("[{expected}]"));
    }
}

#[test]
fn duplicate_and_escaped_names_are_selected() {
    let text = r#"{"card":"12","c\u0061rd":"34","card":56,"a\/b":1}"#;
    assert_eq!(
        edited(text, &["mask /card", "remove /a~1b"]),
        r#"{"card":"**","c\u0061rd":"**","card":"**"}"#
    );
    assert_eq!(edited(text, &["set /card 0", "keep  card"]), r#"{"card":0,"c\u0061rd":0,"card":0}"#);
}

#[test]
fn double_wildcard_selects_a_member_at_any_depth() {
    let text = r#"{"a":1,"list":[[{"a":22}],{"more":{"a":{"a":3}}}]}"#;
    assert_eq!(edited(text, &["remove /**/a"]), r#"{"list":[[{}],{"more":{}}]}"#);
    assert_eq!(edited(text, &["mask /list/**/a"]), r#"{"a":1,"list":[[{"a":"**"}],{"more":{"a":"****"}}]}"#);
    assert_eq!(edited(text, &["remove /**/0"]), text);
}

#[test]
fn renamed_member_replaces_its_namesakes() {
    assert_eq!(edited(r#"{"new":1 , "x":2,"old":3,"new":4}"#, &["rename /old new"]), r#"{ "x":2,"new":3}"#);
    assert_eq!(edited(r#"{"new":1}"#, &["rename /old new"]), r#"{"new":1}"#);
    assert_eq!(edited(r#"{"old":1}"#, &["rename /old a\"\n"]), r#"{"a\"\u000a":1}"#);
}

#[test]
fn set_adds_members_and_the_objects_around_them() {
    let rules = [r#"set /meta/tenant "t-{id}""#, "set /items/*/n 1", "set /list/0/n 1"];
    assert_eq!(edited("{}", &rules), r#"{"meta":{"tenant":"t-shop"}}"#);
    assert_eq!(edited(r#"{"meta":5,"items":[{},7]}"#, &rules), r#"{"meta":5,"items":[{"n":1},7]}"#);
}

#[test]
fn anything_but_one_json_text_is_refused_wherever_the_rules_look() {
    let texts = [
        "",
        " ",
        "{}{}",
        "{}\n{}",
        "{},",
        "[1,]",
        "[,1]",
        r#"{"a":1,}"#,
        r#"{"a"}"#,
        "{a:1}",
        "[01]",
        "[1.]",
        "[-]",
        "[NaN]",
        "[tru]",
        "[1}",
        r#"["\x"]"#,
        r#"["\u12"]"#,
        "[\"\n\"]",
        r#"{"a":"b"#,
        "[1]//",
        ")]}',\n[]",
        "{\0}\0",
    ];
    for text in texts {
        for rules in [&[][..], &["remove /*"], &["mask /*/*"], &["set /* 1"]] {
            assert_eq!(edit_with(text, rules, OPTIONS), Err(EditError::Syntax), "{text}");
        }
    }
    assert_eq!(edit(b"[\"\xff\"]", &[], OPTIONS), Err(EditError::Syntax));
}

#[test]
fn nesting_has_the_same_limit_with_and_without_rules() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    for rules in [&[][..], &["keep  a"], &["remove /*/*"], &["remove /**/a"]] {
        assert!(edit_with(&nested(DEPTH_MAX), rules, OPTIONS).is_ok());
        assert_eq!(edit_with(&nested(DEPTH_MAX + 1), rules, OPTIONS), Err(EditError::TooDeep));
        assert_eq!(edit_with(&nested(500_000), rules, OPTIONS), Err(EditError::TooDeep));
    }
}

#[test]
fn values_of_set_count_even_if_they_are_removed_again() {
    let set = format!(r#"set /* {{"a":"{}"}}"#, "x".repeat(100));
    let options = Options { output_bytes_max: 300, ..OPTIONS };
    assert_eq!(edit_with("[0,0]", &[&set, "remove /*/a"], options).unwrap(), "[{},{}]");
    assert_eq!(edit_with("[0,0,0]", &[&set, "remove /*/a"], options), Err(EditError::TooLong));
}

#[test]
fn renamed_duplicates_stop_at_the_limit_before_their_object_ends() {
    let rename = format!("rename /a {}", "x".repeat(100));
    let options = Options { output_bytes_max: 300, ..OPTIONS };
    assert_eq!(edit_with(r#"{"a":0,"a":0,"a":0,"#, &[&rename], options), Err(EditError::TooLong));
}

#[test]
fn similar_names_are_refused_on_request_unless_a_rule_handles_them() {
    let strict = Options { refuses_similar_names: true, ..OPTIONS };
    for name in ["Risk", "riſk", "ris\u{212a}", r"risk\ud800", r"risk\u0000x"] {
        let text = format!(r#"{{"{name}":1}}"#);
        assert_eq!(edit_with(&text, &["remove /risk"], strict), Err(EditError::SimilarName), "{name}");
        assert_eq!(edit_with(&text, &["remove /risk", "keep  a"], strict).unwrap(), "{}");
        assert_eq!(edited(&text, &["remove /risk"]), text);
    }
    assert_eq!(
        edit_with(r#"{"id":1,"ID":2}"#, &["mask /id", "mask /ID"], strict).unwrap(),
        r#"{"id":"*","ID":"*"}"#
    );
}

fn json() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "[a-c\"\\\\\né😀]{0,12}".prop_map(Value::from),
    ];
    scalar.prop_recursive(4, 60, 4, |inner| {
        prop_oneof![
            1 => prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            2 => prop::collection::vec(("[abc0]", inner), 0..5).prop_map(|members| members.into_iter().collect()),
        ]
    })
}

fn rule_text() -> impl Strategy<Value = String> {
    let at = "(/[abc01*]){1,3}";
    prop_oneof![
        at.prop_map(|at| format!("remove {at}")),
        ("remove|mask", "(/[abc0*]){0,2}", "[abc0]", 0..4)
            .prop_map(|(verb, at, name, keep_last)| format!("{verb} {at}/**/{name} {keep_last}")),
        (at, 0..4).prop_map(|(at, keep_last)| format!("mask {at} {keep_last}")),
        ("(/[abc0*]){0,2}/[abc0]", "[abc]").prop_map(|(at, name)| format!("rename {at} {name}")),
        (at, json()).prop_map(|(at, value)| format!("set {at} {value}")),
        ("(/[abc0*]){0,2}", "[abc](,[abc0]){0,2}").prop_map(|(at, names)| format!("keep {at} {names}")),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, ..seeded() })]

    #[test]
    fn result_is_that_of_applying_each_rule_to_parsed_json(
        mut value in json(),
        texts in prop::collection::vec(rule_text(), 0..10),
        skipped in prop_oneof![Just(0), any::<u64>()],
        is_pretty: bool,
        has_escapes: bool,
    ) {
        let rules: Vec<_> = texts.iter().map(|text| rule(text).unwrap()).collect();
        let text = if is_pretty { format!("{value:#}").replace(',', " ,") } else { value.to_string() };
        let text = if has_escapes { text.replace('b', "\\u0062").replace('😀', "\\ud83d\\ude00") } else { text };
        let output = edit(text.as_bytes(), &rules, Options { skipped, ..OPTIONS }).unwrap();
        for (position, rule) in rules.iter().enumerate() {
            if skipped & 1 << position == 0 {
                apply(rule, &mut value);
            }
        }
        prop_assert_eq!(&serde_json::from_slice::<Value>(&output).unwrap(), &value);
        // Parsing would hide a member that is written twice.
        if !is_pretty && !has_escapes {
            prop_assert_eq!(output.len(), value.to_string().len());
        }
    }

    #[test]
    fn damaged_text_is_refused_exactly_if_a_parser_refuses_it(
        value in json(),
        at: prop::sample::Index,
        damage in "[\\[\\]{}\",:\\\\ 0.-]{0,2}",
        rule_text in rule_text(),
    ) {
        let mut text = value.to_string().into_bytes();
        let at = at.index(text.len());
        text.splice(at..=at, damage.bytes());
        let output = edit(&text, &[rule(&rule_text).unwrap()], OPTIONS);
        prop_assert_eq!(output.is_ok(), serde_json::from_slice::<Value>(&text).is_ok());
    }
}
