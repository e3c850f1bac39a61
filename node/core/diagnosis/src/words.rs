//! Formats lists, figures and durations for operators.

use std::time::Duration;

use graticule_node_base::words;

/// Formats a duration in the largest unit of which it has at least two.
pub(crate) fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (length, unit) = [(86_400, "d"), (3_600, "h"), (60, "min")]
        .into_iter()
        .find(|(length, _)| seconds >= 2 * length)
        .unwrap_or((1, "s"));
    format!("{} {unit}", seconds / length)
}

/// Returns the first names, and the number of the others.
pub(crate) fn listed(names: &[impl AsRef<str>]) -> String {
    words::listed(names.iter().map(AsRef::<str>::as_ref), NAMED_MAX)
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
