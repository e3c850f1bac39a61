//! The forms of texts, numbers, durations, words and lists.

use std::ops::RangeInclusive;
use std::time::Duration;

use graticule_geo::{Country, Place};
use graticule_node_reader::diagnostics::{Diagnostics, Located, shortened};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{self, intended_country, mismatch_with, parsed};
use serde_json::{Value as Json, json};

use super::Scenario;
use super::form::Form;

/// Creates a form from a function that also reads the node's documents.
pub(super) fn form<T: 'static>(
    schema: impl Fn() -> Json + 'static,
    read: impl Fn(&Diagnostics, &Node) -> Option<T> + 'static,
) -> Form<T> {
    Form::new(schema, move |context, node| read(context.diagnostics, node))
}

pub(super) fn text() -> Form<String> {
    form(|| json!({ "type": "string" }), value_readers::text)
}

pub(super) fn boolean() -> Form<bool> {
    form(|| json!({ "type": "boolean" }), value_readers::boolean)
}

pub(super) fn integer<T: TryFrom<i64> + 'static>(range: RangeInclusive<i64>) -> Form<T> {
    let min = *range.start();
    let max = *range.end();
    let schema = move || json!({ "type": "integer", "minimum": min, "maximum": max });
    form(schema, value_readers::integer(range)).then(|_, _, value| value.try_into().ok())
}

/// A number of bytes, or a size with a unit.
pub(super) fn size<T: TryFrom<i64> + 'static>(range: RangeInclusive<i64>) -> Form<T> {
    let min = *range.start();
    let max = *range.end();
    let schema = move || json!({ "type": ["integer", "string"], "minimum": min, "maximum": max, "pattern": "^[0-9]+ ?([KMGT]i?|k)?B$" });
    form(schema, value_readers::size(range)).then(|_, _, value| value.try_into().ok())
}

pub(super) fn number(range: RangeInclusive<f64>) -> Form<f64> {
    let min = *range.start();
    let max = *range.end();
    form(move || json!({ "type": "number", "minimum": min, "maximum": max }), value_readers::number(range))
}

/// A share from 0 to 1.
pub(super) fn share() -> Form<f64> {
    form(
        || json!({ "type": "number", "minimum": 0, "maximum": 1 }),
        |diagnostics, node| {
            let value = node.as_number();
            let fitting = value.filter(|value| (0.0..=1.0).contains(value));
            if fitting.is_none() {
                let percent = value.filter(|value| (1.0..=100.0).contains(value));
                // Rounds to the precision that people use, because the division by 100 would result in
                // more digits.
                let help = percent.map(|percent| format!("write {}", (percent * 1e4).round() / 1e6));
                mismatch_with(diagnostics, node, "a number from 0 to 1", help);
            }
            fitting
        },
    )
}

/// A duration in a range.
pub(super) fn time(range: RangeInclusive<Duration>) -> Form<Duration> {
    let min = *range.start();
    let max = *range.end();
    let schema = move || {
        let about = format!(
            "Whole numbers with d, h, m, s or ms, such as \"1m30s\": \"{}\" to \"{}\".",
            shown_time(min),
            shown_time(max)
        );
        json!({ "type": "string", "pattern": "^([0-9]+(ms|s|m|h|d))+$", "description": about })
    };
    form(schema, value_readers::duration(range))
}

/// A time within the scenario.
pub(super) fn moment() -> Form<Duration> {
    time(Duration::ZERO..=Scenario::DURATION_MAX)
}

/// A duration that is not zero.
pub(super) fn span() -> Form<Duration> {
    time(Duration::from_millis(1)..=Duration::from_hours(1))
}

/// Formats a duration as it is written, in the largest unit without a fraction.
fn shown_time(time: Duration) -> String {
    match time.as_millis() {
        0 => "0s".to_owned(),
        millis if millis % 3_600_000 == 0 => format!("{}h", millis / 3_600_000),
        millis if millis % 60_000 == 0 => format!("{}m", millis / 60_000),
        millis if millis % 1_000 == 0 => format!("{}s", millis / 1_000),
        millis => format!("{millis}ms"),
    }
}

pub(super) fn country() -> Form<Country> {
    let about = "An assigned ISO 3166-1 alpha-2 code.";
    form(
        move || json!({ "type": "string", "pattern": "^[A-Z]{2}$", "description": about }),
        value_readers::assigned_country,
    )
}

/// One of several words, each with its value.
pub(super) fn one_of<T: Copy + 'static>(words: &'static [(&'static str, T)]) -> Form<T> {
    let schema = move || json!({ "enum": words.iter().map(|(word, _)| word).collect::<Vec<_>>() });
    form(schema, value_readers::one_of(words))
}

/// The name of a table in the scenario's table `group`. Errors call it a `what`.
pub(super) fn name_in(group: &'static str, what: &'static str) -> Form<String> {
    text().then(move |context, node, name| {
        let is_known = context.names(group).any(|known| known == name);
        if !is_known {
            context.unknown(node, what, context.names(group));
        }
        is_known.then_some(name)
    })
}

/// A list of at most `max` items. Invalid ones are omitted.
pub(super) fn list<T: 'static>(max: usize, item: Form<T>) -> Form<Vec<Located<T>>> {
    Form::new(
        move || json!({ "type": "array", "maxItems": max, "items": (item.schema)() }),
        move |context, node| {
            let item = |_: &Diagnostics, node: &Node| (item.read)(context, node);
            value_readers::list(max, item)(context.diagnostics, node)
        },
    )
}

/// A list of at most `max` items. It is invalid if one of them is.
pub(super) fn all<T: 'static>(max: usize, item: Form<T>) -> Form<Vec<T>> {
    whole(list(max, item)).then(|_, _, items| Some(items.into_iter().map(|at| at.value).collect()))
}

/// Makes a list invalid if one of its items is.
pub(super) fn whole<T: 'static>(list: Form<Vec<T>>) -> Form<Vec<T>> {
    list.then(|_, node, items| {
        let is_whole = node.as_list().is_some_and(|written| written.len() == items.len());
        is_whole.then_some(items)
    })
}

/// Reads a place as used in rules and selectors. Country codes must be assigned.
pub(super) fn place(diagnostics: &Diagnostics, node: &Node) -> Option<Place> {
    let code = node.as_text().and_then(|text| text.strip_prefix("country:"));
    if let Some(meant) = code.and_then(intended_country) {
        let message = format!("`{}` is no country code of ISO 3166-1", shortened(code.unwrap_or_default()));
        diagnostics.error_with(node.location, message, format!("did you mean `country:{meant}`?"));
        return None;
    }
    let place = parsed(diagnostics, node)?;
    if let Place::Country(country) = place
        && !country.is_assigned()
    {
        let message = format!("no country has the code `{country}`");
        diagnostics.error_with(node.location, message, "see ISO 3166-1 for the codes of countries");
        return None;
    }
    Some(place)
}
