//! Numbers, lengths of time and lists as a reader expects them.

use graticule_node_base::words::{self, grouped};

/// Writes `one node` or `1,200 nodes`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    if count == 1 { format!("one {noun}") } else { format!("{} {noun}s", grouped(count)) }
}

/// Writes a length of time with at most two units. It rounds up, so that no gap looks shorter than it is.
pub(super) fn duration(ms: u64) -> String {
    let [tenths, seconds, minutes, hours] = [100, 1_000, 60_000, 3_600_000].map(|unit| ms.div_ceil(unit));
    let pair = |large: u64, large_unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large} {large_unit}"),
        _ => format!("{large} {large_unit} {small} {small_unit}"),
    };
    match ms {
        0 => "less than 1 s".to_owned(),
        _ if tenths < 100 => format!("{}.{} s", tenths / 10, tenths % 10),
        _ if seconds < 60 => format!("{seconds} s"),
        _ if seconds < 3_600 => pair(seconds / 60, "min", seconds % 60, "s"),
        _ if minutes < 48 * 60 => pair(minutes / 60, "h", minutes % 60, "min"),
        _ => pair(hours / 24, "days", hours % 24, "h"),
    }
}

/// Writes `a, b and c`, and only counts what follows the first few names.
pub(super) fn listed(names: &[&str]) -> String {
    match names {
        [first @ .., last] if (2..=NAMES_MAX).contains(&names.len()) => {
            format!("{} and {last}", first.join(", "))
        }
        _ => words::listed(names, NAMES_MAX),
    }
}

/// Tenants and the operator choose names, which must neither control the auditor's terminal nor reverse its text.
pub(super) fn escaped(text: &str) -> String {
    let is_directional = |found| matches!(found, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.replace(|found: char| found.is_control() || is_directional(found), "?")
}

const NAMES_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_up_to_two_units() {
        for (ms, expected) in [
            (0, "less than 1 s"),
            (1, "0.1 s"),
            (800, "0.8 s"),
            (9_901, "10 s"),
            (59_001, "1 min"),
            (61_000, "1 min 1 s"),
            (3_600_001, "1 h 1 min"),
            (172_800_001, "2 days 1 h"),
            (u64::MAX, "213503982334 days 15 h"),
        ] {
            assert_eq!(duration(ms), expected);
        }
    }

    #[test]
    fn long_lists_are_cut() {
        let names = ["a", "b", "c", "d", "e", "f", "g"];
        let lists = [0, 1, 3, 7].map(|count| listed(&names[..count]));
        assert_eq!(lists, ["", "a", "a, b and c", "a, b, c, d, e and 2 more"]);
    }
}
