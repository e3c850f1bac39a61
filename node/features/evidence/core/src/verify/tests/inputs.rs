//! Reports as files: reformatted, damaged, oversized, and changed at random.

use serde_json::{Value, json};

use super::*;
use crate::bytes::{canonical, first, sha256};
use crate::{Destination, InputError, Key, KeyChange, Provider};

/// Returns a fleet whose first three hours have every shape of row.
fn varied() -> Fleet {
    let mut fleet = Fleet::after(2);
    fleet.rules =
        rules("allow = ['any']\nunknown = 'refuse'\nclient = [{ when = ['set:EU'], allow = ['set:EU'] }]");
    let (model, name) = ("m\u{fc}\"\n".to_owned(), "p".to_owned());
    let events = [
        Event::Provider(Provider { countries: vec!["US".to_owned()], labels: Vec::new(), model, name }),
        Event::Key(Key { change: KeyChange::Held, host: "a.example".to_owned(), shared: false }),
        Event::Traced(Destination::Country("US".to_owned())),
    ];
    fleet.hour_of_de(2, |_| ());
    let (tenant, mut activity) = fleet.of_acme(&events.map(|event| (event, 1)));
    let applied = Event::Applied(crate::Applied { since_ms: at(2) * 1_000 });
    activity.add(&fleet.rules, &stamp(1, at(2), at(2) + 9), crate::Rule::CONNECTION, applied, 1);
    fleet.us.seal(precise(fleet.us.hour(2, [fleet.de.sighting()])), &[(tenant, activity)]);
    fleet
}

/// Returns the JSON pointers of all values.
fn pointers(value: &Value, at: &str) -> Vec<String> {
    let below: Vec<String> = match value {
        Value::Array(items) => items
            .iter()
            .enumerate()
            .flat_map(|(index, item)| pointers(item, &format!("{at}/{index}")))
            .collect(),
        Value::Object(members) => {
            members.iter().flat_map(|(name, member)| pointers(member, &format!("{at}/{name}"))).collect()
        }
        _ => Vec::new(),
    };
    [vec![at.to_owned()], below].concat()
}

#[test]
fn whatever_is_hashed_has_its_members_in_alphabetical_order() {
    fn assert_sorted(value: &impl serde::Serialize) {
        let mut sorted = serde_json::to_value(value).unwrap();
        sorted.sort_all_objects();
        assert_eq!(String::from_utf8(canonical(value)).unwrap(), sorted.to_string());
    }
    let part = varied().report(0..3).parts.remove(1);
    assert_sorted(&part.records[2].record);
    assert_sorted(part.records[2].proof.as_ref().unwrap().opening.as_ref().unwrap());
    assert_sorted(&part.rules);
    assert_sorted(&part.seen);
}

#[test]
fn report_may_be_indented_and_saved_on_windows() {
    let fleet = varied();
    let value: Value = serde_json::from_slice(&fleet.report(0..3).to_json()).unwrap();
    let text = format!("{value:#}\n").replace('\n', "\r\n").replace('\u{fc}', "\\u00fc");
    assert_consistent(&fleet.verify(&Report::parse(text.as_bytes()).unwrap()));
}

#[test]
fn damaged_report_is_refused_with_the_reason() {
    let fleet = Fleet::after(1);
    let json = String::from_utf8(fleet.report(0..1).to_json()).unwrap();
    for (text, expected) in [
        (String::new(), "is damaged: EOF"),
        (json[..json.len() / 2].to_owned(), "is damaged: EOF"),
        (json.repeat(2), "trailing characters"),
        (json.replacen("\"count\":10", "\"count\":-1", 1), "at line 1 column"),
        (json.replacen("\"lossy\"", "\"lossy\":true,\"lossy\"", 1), "duplicate field `lossy`"),
        (json.replacen("\"lossy\"", "\"note\":1,\"lossy\"", 1), "unknown field `note`"),
        (json.replacen("\"lossy\"", "\"timing\":null,\"lossy\"", 1), "invalid type: null"),
        (json.replace("\"acme\"", "\"acme\\nfirst\""), "invalid id or life"),
        (json.replace(&format!("\"to\":{}", at(1)), "\"to\":0"), "does not end after it begins"),
        (json.replace("report-1", "report-4"), "has the format `graticule-evidence-report-4`"),
        (
            String::from_utf8(fleet.checkpoint().to_json()).unwrap(),
            "has the format `graticule-evidence-checkpoint-1`",
        ),
        ("[".repeat(100_000), "is damaged"),
    ] {
        let error = Report::parse(text.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn oversized_input_is_refused_before_it_is_parsed() {
    let too_large = Report::parse(&vec![0; Report::BYTES_MAX + 1]).unwrap_err();
    assert_eq!(too_large, InputError::TooLarge { max: 256, unit: "MiB" });
    let too_many = Checkpoint::parse("[],".repeat(1_000_000).as_bytes()).unwrap_err();
    assert!(matches!(too_many, InputError::TooLarge { unit: "values", .. }), "{too_many}");
}

#[test]
fn signed_names_neither_control_the_terminal_nor_break_the_table() {
    let mut fleet = Fleet::after(0);
    let seen = crate::Sighting { node: "\u{1b}[2J\u{202e}".to_owned(), run: 1 };
    fleet.us.seal(Facts { country: "X".repeat(70_000), ..fleet.us.hour(0, [seen]) }, &[]);
    let text = fleet.verify(&fleet.report(0..1)).to_string();
    assert!(text.contains("node ?[2J?,") && text.lines().all(|line| line.len() < 200), "{text}");
}

#[test]
fn signed_rules_that_would_take_minutes_are_refused() {
    let mut fleet = Fleet::after(0);
    let mut text = serde_json::to_value(&fleet.rules).unwrap();
    let regions = (0..1_000).map(|at| (format!("r{at}"), json!({ "country": "DE", "labels": [] })));
    text["regions"] = regions.collect();
    text["sets"] = json!({ "S": vec!["FR"; 3_000] });
    text["tables"][0]["permission"]["allow"] = json!(vec!["set:S"; 3_000]);
    fleet.rules = serde_json::from_value(text).unwrap();
    fleet.run(0..1);
    let audit = fleet.verify(&fleet.report(0..1));
    assert_eq!(audit.verdict, Verdict::Altered);
    assert!(audit.findings[0].text.contains("too large to be evaluated"), "{audit}");
}

/// Nothing in this report is redundant, so no change of its meaning may go unnoticed.
#[test]
fn no_mutation_is_consistent_or_panics() {
    let fleet = varied();
    let report = fleet.report(0..3);
    let demand = Demand { tenant: Some("acme".to_owned()), life: None, period: Some(hours(0..3)) };
    assert_consistent(&fleet.demand(&report, &demand));
    let original = serde_json::to_value(&report).unwrap();
    let pointers = pointers(&original, "");
    let mut verified = 0;
    for seed in 0..1_500u32 {
        let [target, source, choice, place] = [0, 1, 2, 3]
            .map(|draw| u32::from_be_bytes(first(&sha256(&[&seed.to_be_bytes(), &[draw]]).0)) as usize);
        let pointer = &pointers[target % pointers.len()];
        let mut mutated = original.clone();
        let other = original.pointer(&pointers[source % pointers.len()]).unwrap();
        mutate(mutated.pointer_mut(pointer).unwrap(), other, choice, place);
        let Ok(changed) = Report::parse(mutated.to_string().as_bytes()) else { continue };
        if changed.to_json() != report.to_json() {
            let audit = fleet.demand(&changed, &demand);
            assert_ne!(audit.verdict, Verdict::Consistent, "seed {seed} changes {pointer}");
            assert!(
                audit.html().contains(audit.verdict.into_str())
                    && audit.to_string().contains(audit.verdict.into_str())
            );
            verified += 1;
        }
    }
    assert!(verified > 500, "most mutations must get past the parser, but only {verified} did");
}

fn mutate(value: &mut Value, other: &Value, choice: usize, place: usize) {
    match value {
        _ if choice.is_multiple_of(5) => *value = other.clone(),
        Value::Bool(flag) => *flag = !*flag,
        Value::Number(number) => {
            let number = number.as_u64().unwrap();
            *value = json!([0, number + 1, number.wrapping_sub(1), u64::MAX][place % 4]);
        }
        Value::String(text) if text.is_ascii() && !text.is_empty() => {
            let at = place % text.len();
            let digit = if text.as_bytes()[at] == b'0' { "1" } else { "0" };
            text.replace_range(at..=at, digit);
        }
        Value::Array(items) if !items.is_empty() => {
            items.remove(place % items.len());
        }
        _ => *value = Value::Null,
    }
}
