//! Formats lists, durations and the texts of peers for operators.

use std::time::Duration;

/// Formats a duration with a suitable unit: `12 s`, `3 min`, `5 h`, `2 d`.
pub fn format_duration(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} d", seconds / 86_400),
    }
}

/// Replaces control characters, which a terminal would interpret, with spaces.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Returns the first names, and the number of the others.
pub(crate) fn listed(names: &[impl AsRef<str>]) -> String {
    let first: Vec<_> = names.iter().take(NAMED_MAX).map(AsRef::as_ref).collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Formats a share from 0 to 1.
pub(crate) fn percent(share: f64) -> String {
    format!("{:.0} %", share * 100.0)
}

/// Formats a rate or milliseconds: small values have one decimal place.
pub(crate) fn figure(value: f64) -> String {
    format!("{value:.*}", usize::from(value < 10.0))
}

const NAMED_MAX: usize = 3;
