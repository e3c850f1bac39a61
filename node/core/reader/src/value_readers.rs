//! Reads values: strings, numbers, durations, names and lists. The errors state what was expected.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

use http::HeaderValue;

use super::diagnostics::{Diagnostics, Located, Location, listed, shortened};
use super::look_alike::in_text;
use super::suggestions::nearest;
use super::toml_tree::{Node, Value};

mod countries;
mod sizes;
mod times;

pub use countries::warn_if_unassigned;
pub use countries::{assigned_country, country, intended_country};
pub use sizes::{parse_size, size};
pub use times::unix_time;

/// Reads a string of at most 4,096 bytes.
pub fn text(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    borrowed_text(diagnostics, node).map(str::to_owned)
}

/// Reads a string and parses it, for example as a name or an address.
pub fn parsed<T: FromStr<Err: Display>>(diagnostics: &Diagnostics, node: &Node) -> Option<T> {
    let text = borrowed_text(diagnostics, node)?;
    let report =
        |error: T::Err| diagnostics.error_with_optional_help(node.location, error.to_string(), in_text(text));
    text.parse().map_err(report).ok()
}

/// Reads a string and parses it, for types whose own error does not state what is `expected`.
pub fn expecting<T: FromStr>(expected: &str) -> impl Fn(&Diagnostics, &Node) -> Option<T> {
    move |diagnostics, node| {
        let text = borrowed_text(diagnostics, node)?;
        let parsed = text.parse().ok();
        if parsed.is_none() {
            let message = format!("expected {expected}, found `{}`", shortened(text));
            diagnostics.error_with_optional_help(node.location, message, in_text(text));
        }
        parsed
    }
}

/// Reads an integer in a range.
pub fn integer(range: RangeInclusive<i64>) -> impl Fn(&Diagnostics, &Node) -> Option<i64> {
    move |diagnostics, node| {
        let value = node.as_integer().filter(|value| range.contains(value));
        if value.is_none() {
            let expected = format!("an integer from {} to {}", range.start(), range.end());
            mismatch(diagnostics, node, &expected);
        }
        value
    }
}

/// Like [`integer`], but returns the type of the range.
pub fn count<T: Copy + Into<i64> + TryFrom<i64>>(
    range: RangeInclusive<T>,
) -> impl Fn(&Diagnostics, &Node) -> Option<T> {
    let read = integer((*range.start()).into()..=(*range.end()).into());
    move |diagnostics, node| read(diagnostics, node)?.try_into().ok()
}

/// Reads a number in a range, with or without a fraction.
pub fn number(range: RangeInclusive<f64>) -> impl Fn(&Diagnostics, &Node) -> Option<f64> {
    move |diagnostics, node| {
        let value = node.as_number().filter(|value| range.contains(value));
        if value.is_none() {
            mismatch(diagnostics, node, &format!("a number from {} to {}", range.start(), range.end()));
        }
        value
    }
}

/// Reads `true` or `false`.
pub fn boolean(diagnostics: &Diagnostics, node: &Node) -> Option<bool> {
    let value = node.as_boolean();
    if value.is_none() {
        mismatch(diagnostics, node, "true or false");
    }
    value
}

/// Reads one of several words, and returns its value.
pub fn one_of<T: Clone>(keywords: &'static [(&'static str, T)]) -> impl Fn(&Diagnostics, &Node) -> Option<T> {
    move |diagnostics, node| {
        let known = keywords.iter().map(|(keyword, _)| *keyword);
        let Some(written) = node.as_text() else {
            mismatch(diagnostics, node, &format!("one of {}", listed(known)));
            return None;
        };
        let found =
            keywords.iter().find(|(keyword, _)| *keyword == written).map(|(_, meaning)| meaning.clone());
        if found.is_none() {
            let near = nearest(written, known.clone()).map(|near| format!("did you mean `{near}`?"));
            let message = format!("expected one of {}, found `{}`", listed(known), shortened(written));
            diagnostics.error_with_optional_help(node.location, message, near);
        }
        found
    }
}

/// Reads the value of a header, at most 256 bytes long.
pub fn header_value(diagnostics: &Diagnostics, node: &Node) -> Option<HeaderValue> {
    let written = text(diagnostics, node)?;
    let legal = (1..=HEADER_VALUE_BYTES_MAX).contains(&written.len())
        && written.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ')
        && written.trim() == written;
    let value = HeaderValue::from_str(&written).ok().filter(|_| legal);
    if value.is_none() {
        diagnostics
            .error(node.location, format!("expected 1 to {HEADER_VALUE_BYTES_MAX} visible ASCII characters"));
    }
    value
}

/// Reads a duration such as `"250ms"`, `"7d"` or `"1h30m"`, in a range.
pub fn duration(range: RangeInclusive<Duration>) -> impl Fn(&Diagnostics, &Node) -> Option<Duration> {
    move |diagnostics, node| {
        let value = node.as_text().and_then(parse_duration);
        let fitting = value.filter(|value| range.contains(value));
        if fitting.is_none() {
            let least = shown_duration(*range.start());
            let most = shown_duration(*range.end());
            let example = if range.contains(&EXAMPLE) { &shown_duration(EXAMPLE) } else { &most };
            let help =
                || format!("write a whole number and `ms`, `s`, `m`, `h` or `d`, such as \"{example}\"");
            let help = value.is_none().then(help);
            mismatch_with(diagnostics, node, &format!("a duration from \"{least}\" to \"{most}\""), help);
        }
        fitting
    }
}

/// Reads a list of at most `max` items. Invalid items are reported and omitted.
pub fn list<T>(
    max: usize,
    item: impl Fn(&Diagnostics, &Node) -> Option<T>,
) -> impl Fn(&Diagnostics, &Node) -> Option<Vec<Located<T>>> {
    move |diagnostics, node| {
        let Some(items) = node.as_list() else {
            let help = node.as_text().map(|text| format!("write `[\"{}\"]`", shortened(text)));
            mismatch_with(diagnostics, node, "a list", help);
            return None;
        };
        if let Some(over) = items.get(max) {
            diagnostics.error(over.location, format!("more than {max} items"));
        }
        let read =
            |node: &Node| item(diagnostics, node).map(|value| Located { value, location: node.location });
        Some(items.iter().take(max).filter_map(read).collect())
    }
}

/// Like [`list`], but without the locations of the items.
pub fn values<T>(
    max: usize,
    item: impl Fn(&Diagnostics, &Node) -> Option<T>,
) -> impl Fn(&Diagnostics, &Node) -> Option<Vec<T>> {
    let read = list(max, item);
    move |diagnostics, node| Some(read(diagnostics, node)?.into_iter().map(|at| at.value).collect())
}

/// Reads a list with `read`, and reports an empty one.
pub fn non_empty<T>(
    read: impl Fn(&Diagnostics, &Node) -> Option<T>,
) -> impl Fn(&Diagnostics, &Node) -> Option<T> {
    move |diagnostics, node| {
        if node.as_list().is_some_and(|items| items.is_empty()) {
            diagnostics.error(node.location, "expected at least one item, found an empty list");
        }
        read(diagnostics, node)
    }
}

/// Checks the path of a file below the directory of documents. Tenants cannot refer to any other file.
///
/// The path becomes one of the document's [named files](Diagnostics::named_files), which are published with it and
/// compared with the rights of its signer, whichever key names them.
pub fn file_path(diagnostics: &Diagnostics, location: Location, written: &str) -> Option<Box<str>> {
    let legal = |part: &str| !part.is_empty() && part != "." && part != ".." && !part.contains(['\\', '\0']);
    if written.len() <= FILE_BYTES_MAX && written.split('/').all(legal) {
        diagnostics.add_named_file(Located { value: written.into(), location });
        return Some(written.into());
    }
    let expected = "a file in the directory of the documents such as `ca/backends.pem`, without `..`";
    diagnostics.error(location, format!("expected {expected}, found `{}`", shortened(written)));
    None
}

/// Returns the items as a set, and reports duplicates. `shown` returns the text of an item.
pub fn distinct<T: Ord>(
    diagnostics: &Diagnostics,
    items: Vec<Located<T>>,
    shown: impl Fn(&T) -> &str,
) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    for item in items {
        if seen.contains(&item.value) {
            diagnostics.error(item.location, format!("`{}` is written twice", shown(&item.value)));
        }
        seen.insert(item.value);
    }
    seen
}

/// Reports that `node` is not what was `expected`.
pub fn mismatch(diagnostics: &Diagnostics, node: &Node, expected: &str) {
    mismatch_with(diagnostics, node, expected, None);
}

/// Like [`mismatch`], but with help, if there is any.
pub fn mismatch_with(diagnostics: &Diagnostics, node: &Node, expected: &str, help: Option<String>) {
    let found = match &node.value {
        Value::Text(text) | Value::Loose(text) => format!("\"{}\"", shortened(text)),
        Value::Integer(Some(value)) => value.to_string(),
        Value::Integer(None) => "an integer that does not fit".to_owned(),
        Value::Float { value, .. } => value.to_string(),
        Value::Boolean(value) => value.to_string(),
        Value::Date | Value::List(_) | Value::Table(_) => node.kind().to_owned(),
    };
    diagnostics.error_with_optional_help(node.location, format!("expected {expected}, found {found}"), help);
}

fn borrowed_text<'n>(diagnostics: &Diagnostics, node: &'n Node) -> Option<&'n str> {
    match node.as_text() {
        Some(text) if text.len() <= TEXT_BYTES_MAX => Some(text),
        Some(_) => {
            diagnostics.error(node.location, format!("a string of more than {TEXT_BYTES_MAX} bytes"));
            None
        }
        None => {
            mismatch(diagnostics, node, "a string");
            None
        }
    }
}

/// Parses whole numbers with units, the largest unit first: `90s`, `7d` or `1h30m`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let mut units = std::iter::once(DAY).chain(UNITS);
    let mut rest = text;
    let mut total: u64 = 0;
    loop {
        let (digits, after) = rest.split_at(rest.find(|letter: char| !letter.is_ascii_digit())?);
        let (unit, next) =
            after.split_at(after.find(|letter: char| letter.is_ascii_digit()).unwrap_or(after.len()));
        let (_, millis) = units.find(|(name, _)| *name == unit)?;
        total = total.checked_add(digits.parse::<u64>().ok()?.checked_mul(millis)?)?;
        if next.is_empty() {
            return Some(Duration::from_millis(total));
        }
        rest = next;
    }
}

/// Formats a duration in its plain spelling: one number, and no days.
pub fn shown_duration(duration: Duration) -> String {
    let millis = duration.as_millis() as u64;
    // Zero is a multiple of every unit.
    let fitting = UNITS.iter().find(|(_, unit)| millis > 0 && millis.is_multiple_of(*unit));
    let (name, unit) = fitting.copied().unwrap_or(("s", 1_000));
    format!("{}{name}", millis / unit)
}

/// Units of durations in milliseconds, the largest first.
const UNITS: [(&str, u64); 4] = [("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];
const DAY: (&str, u64) = ("d", 86_400_000);

/// The example in the help for malformed durations, unless it is out of range.
const EXAMPLE: Duration = Duration::from_secs(90);

const TEXT_BYTES_MAX: usize = 4_096;
const FILE_BYTES_MAX: usize = 255;
const HEADER_VALUE_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests;
