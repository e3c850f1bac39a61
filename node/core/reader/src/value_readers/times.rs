//! Reads points in time: dates, and the times of RFC 3339.

use graticule_node_base::utc::{TIME_S_MAX, parse_day};

use crate::diagnostics::Diagnostics;
use crate::toml_tree::Node;
use crate::value_readers::mismatch_with;

/// Reads a time such as `"2027-01-31T12:00:00Z"`, or a date, which stands for its beginning in UTC. Returns the whole
/// seconds since 1970.
pub fn unix_time(diagnostics: &Diagnostics, node: &Node) -> Option<u64> {
    let seconds = node.as_text().and_then(parse);
    if seconds.is_none() {
        let help = "write a string such as \"2027-01-31\" or \"2027-01-31T12:00:00Z\"".to_owned();
        mismatch_with(diagnostics, node, "a date or a time with its offset, from 1970 on", Some(help));
    }
    seconds
}

fn parse(text: &str) -> Option<u64> {
    let (date, time) = text.split_at_checked("2027-01-31".len())?;
    let time = if time.is_empty() { 0 } else { seconds_of_day(time.strip_prefix(['T', 't', ' '])?)? };
    u64::try_from(parse_day(date)? + time).ok().filter(|seconds| *seconds <= TIME_S_MAX)
}

/// Parses `12:00:00.5+01:00`, and returns the seconds since midnight in UTC.
fn seconds_of_day(time: &str) -> Option<i64> {
    let (clock, zone) = time.split_at(time.find(['Z', 'z', '+', '-'])?);
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let (minutes, seconds) = clock.rsplit_once(':')?;
    let offset = match zone.split_at(1) {
        ("Z" | "z", "") => 0,
        ("+", offset) => hours_and_minutes(offset)?,
        ("-", offset) => -hours_and_minutes(offset)?,
        _ => return None,
    };
    Some(hours_and_minutes(minutes)? + number(seconds, 2, 60)? - offset)
}

/// Parses `12:30`, and returns it in seconds.
fn hours_and_minutes(text: &str) -> Option<i64> {
    let (hours, minutes) = text.split_once(':')?;
    Some(number(hours, 2, 23)? * 3_600 + number(minutes, 2, 59)? * 60)
}

fn number(text: &str, digits: usize, max: i64) -> Option<i64> {
    let has_digits = text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|number| has_digits && *number <= max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_and_times_are_seconds_since_1970() {
        assert_eq!(parse("1970-01-01"), Some(0));
        assert_eq!(parse("2000-03-01"), Some(951_868_800));
        for time in ["2024-02-29T12:00:00Z", "2024-02-29t13:30:00.25+01:30", "2024-02-29 07:00:00-05:00"] {
            assert_eq!(parse(time), Some(1_709_208_000), "{time}");
        }
        assert_eq!(parse("9999-12-31T23:59:59Z"), Some(TIME_S_MAX));
    }

    #[test]
    fn impossible_and_ambiguous_times_are_refused() {
        let dates = [
            "",
            "1969-12-31",
            "2100-02-29",
            "2027-00-01",
            "2027-13-01",
            "2027-01-00",
            "2027-1-011",
            "2027-01-0\u{e4}",
        ];
        let times = ["T12:00:00", "T24:00:00Z", "T12:00Z", "T12:00:00.Z", "T12:00:00Z1", "x"];
        let times = times.map(|time| format!("2027-01-01{time}"));
        for text in
            dates.into_iter().chain(times.iter().map(String::as_str)).chain(["9999-12-31T23:59:59-01:00"])
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
