//! Writes and parses dates in UTC. Times are seconds since 1970, and those after [`TIME_S_MAX`] are written as that one.

use time::{Date, Month, UtcDateTime};

use crate::text::parse_decimal;

/// Returns a day such as `2026-12-25`.
pub fn day(time_s: u64) -> String {
    date_and_time(time_s).date().to_string()
}

/// Returns a time such as `2026-12-25 18:00`.
pub fn minute(time_s: u64) -> String {
    let time = date_and_time(time_s);
    format!("{} {:02}:{:02}", time.date(), time.hour(), time.minute())
}

/// Returns a time such as `2026-12-25 18:00:59`.
pub fn second(time_s: u64) -> String {
    format!("{} {}", day(time_s), time_of_day(time_s))
}

/// Returns a time such as `2026-12-25T18:00:59Z`.
pub fn rfc_3339(time_s: u64) -> String {
    format!("{}T{}Z", day(time_s), time_of_day(time_s))
}

/// Returns a time such as `18:00:59`.
pub fn time_of_day(time_s: u64) -> String {
    let (hour, minute, second) = date_and_time(time_s).as_hms();
    format!("{hour:02}:{minute:02}:{second:02}")
}

/// Parses exactly the form `2026-12-25`. Returns the start of the day, which is negative before 1970.
pub fn parse_day(text: &str) -> Option<i64> {
    let [year, month, day] = text.split('-').collect::<Vec<_>>()[..] else { return None };
    let number = |part: &str, digits: usize| parse_decimal(part.as_bytes()).filter(|_| part.len() == digits);
    let year = i32::try_from(number(year, 4)?).ok()?;
    let month = Month::try_from(number(month, 2)? as u8).ok()?;
    let date = Date::from_calendar_date(year, month, number(day, 2)? as u8).ok()?;
    Some(date.midnight().assume_utc().unix_timestamp())
}

fn date_and_time(time_s: u64) -> UtcDateTime {
    UtcDateTime::from_unix_timestamp(time_s.min(TIME_S_MAX).cast_signed()).unwrap_or(UtcDateTime::MAX)
}

/// The end of the year 9999, after which RFC 3339 and HTTP have no dates.
pub const TIME_S_MAX: u64 = 253_402_300_799;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_in_utc() {
        assert_eq!(second(0), "1970-01-01 00:00:00");
        assert_eq!(second(951_782_399), "2000-02-28 23:59:59");
        assert_eq!(rfc_3339(951_782_400), "2000-02-29T00:00:00Z");
        assert_eq!(minute(1_798_137_000), "2026-12-24 18:30");
    }

    #[test]
    fn times_beyond_the_calendar_are_its_end() {
        for time_s in [TIME_S_MAX, TIME_S_MAX + 1, u64::MAX] {
            assert_eq!(rfc_3339(time_s), "9999-12-31T23:59:59Z");
        }
    }

    #[test]
    fn only_real_days_with_all_their_digits_are_parsed() {
        assert_eq!(parse_day("2000-02-29"), Some(951_782_400));
        assert_eq!(parse_day("1969-12-31"), Some(-86_400));
        for text in
            ["", "2100-02-29", "2027-13-01", "2027-1-011", "+027-01-01", "2027-+1-01", "2027-01-\u{e4}"]
        {
            assert_eq!(parse_day(text), None, "{text}");
        }
    }
}
