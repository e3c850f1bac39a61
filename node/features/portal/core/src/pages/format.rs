//! Numbers, durations and times as people read them.

use graticule_node_base::utc;
use graticule_node_base::words::{grouped, inflected};

use crate::view::Names;

/// Returns a number with a noun whose plural ends in `s`.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{} {}", grouped(count), inflected(noun, count as usize))
}

/// Returns a share such as `2.5%`. One that is not zero never looks like zero.
pub(super) fn percent(part: u64, whole: u64) -> String {
    let share = part as f64 * 100.0 / whole.max(1) as f64;
    if part > 0 && share < 0.1 { "<0.1%".to_owned() } else { format!("{}%", one_decimal(share)) }
}

pub(super) fn duration(duration_us: u64) -> String {
    match duration_us {
        0 => "0 ms".to_owned(),
        1..100 => "<0.1 ms".to_owned(),
        100..10_000 => format!("{} ms", one_decimal(duration_us as f64 / 1e3)),
        10_000..999_500 => format!("{} ms", (duration_us + 500) / 1_000),
        _ => format!("{} s", one_decimal(duration_us as f64 / 1e6)),
    }
}

fn one_decimal(value: f64) -> String {
    format!("{value:.1}").trim_end_matches(".0").to_owned()
}

/// Returns a time such as `2027-01-31 12:00 UTC`.
pub(super) fn minute(time_s: u64) -> String {
    utc::minute(time_s) + " UTC"
}

/// Returns the name of an application, or that of another consumer.
pub(super) fn consumer<'a>(names: &'a Names, consumer: Option<&'a str>) -> &'a str {
    consumer.map_or("Not identified", |id| names.get(id).map_or(id, String::as_str))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_and_durations_are_rounded() {
        assert_eq!(
            [percent(0, 0), percent(1, 40), percent(1, 5_000), percent(3, 3)],
            ["0%", "2.5%", "<0.1%", "100%"]
        );
        let durations = [40, 1_240, 10_000, 999_499, 999_500, 61_200_000].map(duration);
        assert_eq!(durations, ["<0.1 ms", "1.2 ms", "10 ms", "999 ms", "1 s", "61.2 s"]);
    }

    #[test]
    fn times_beyond_the_calendar_are_its_end() {
        assert_eq!(minute(86_400 + 3_660), "1970-01-02 01:01 UTC");
        assert_eq!(minute(u64::MAX), "9999-12-31 23:59 UTC");
    }
}
