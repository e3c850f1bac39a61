//! Formats timestamps as RFC 3339 in UTC, with milliseconds.

use super::json::three_digits;

/// A formatter for timestamps. It caches the text of the last second, because many entries share a
/// second.
#[derive(Debug, Clone, Default)]
pub struct Timestamps {
    second: u64,
    text: Vec<u8>,
}

impl Timestamps {
    /// Returns the time in quotes, in two parts.
    #[inline]
    pub(super) fn format(&mut self, since_1970_us: u64) -> (&[u8], [u8; 5]) {
        let second = since_1970_us / 1_000_000;
        if second != self.second || self.text.is_empty() {
            self.second = second;
            self.text.clear();
            write_second(second, &mut self.text);
        }
        let [hundreds, tens, ones] = three_digits(since_1970_us / 1_000);
        (&self.text, [hundreds, tens, ones, b'Z', b'"'])
    }
}

/// Writes a second: the text from the opening quote to the decimal point.
fn write_second(second: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(format!("\"{}.", date_and_time(second)).as_bytes());
}

/// Formats a second since the Unix epoch without a fraction, such as `2026-12-25T18:00:00Z`.
pub fn rfc_3339(second: u64) -> String {
    date_and_time(second) + "Z"
}

fn date_and_time(second: u64) -> String {
    let days = second / DAY_S;
    let rest = second % DAY_S;
    let (year, month, day) = civil(days);
    let hour = rest / 3_600;
    let minute = rest / 60 % 60;
    let second = rest % 60;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")
}

/// Returns year, month and day for a number of days since 1970. Counts years from March, so that a leap
/// day comes last.
fn civil(days: u64) -> (u64, u64, u64) {
    let days = days + DAYS_FROM_MARCH_0000_TO_1970;
    let era = days / DAYS_OF_400_YEARS;
    let day_of_era = days % DAYS_OF_400_YEARS;
    let leap_corrected = day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096;
    let year_of_era = leap_corrected / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    // From March on, the lengths of months repeat as 31, 30, 31, 30, 31 days.
    let from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * from_march + 2) / 5 + 1;
    let month = if from_march < 10 { from_march + 3 } else { from_march - 9 };
    (era * 400 + year_of_era + u64::from(month <= 2), month, day)
}

const DAY_S: u64 = 86_400;
const DAYS_OF_400_YEARS: u64 = 146_097;
const DAYS_FROM_MARCH_0000_TO_1970: u64 = 719_468;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn written(us: u64) -> String {
        formatted(&mut Timestamps::default(), us)
    }

    fn formatted(timestamps: &mut Timestamps, us: u64) -> String {
        let (second, fraction) = timestamps.format(us);
        String::from_utf8([second, &fraction].concat()).unwrap()
    }

    #[test]
    fn timestamps_are_formatted_as_rfc_3339() {
        assert_eq!(written(0), "\"1970-01-01T00:00:00.000Z\"");
        // date -u -d @1709251199: the leap day of 2024.
        assert_eq!(written(1_709_251_199_999_999), "\"2024-02-29T23:59:59.999Z\"");
        assert_eq!(written(1_709_251_200_000_000), "\"2024-03-01T00:00:00.000Z\"");
        // 2100 is no leap year.
        assert_eq!(written(4_107_542_400_000_000), "\"2100-03-01T00:00:00.000Z\"");
    }

    proptest! {
        #[test]
        fn later_timestamps_sort_after_earlier_ones(first in 0u64..250_000_000_000, second in 0u64..250_000_000_000) {
            let early = first.min(second);
            let late = first.max(second);
            let mut timestamps = Timestamps::default();
            let [one, two] = [early, late].map(|second| formatted(&mut timestamps, second * 1_000_000));
            prop_assert_eq!(early == late, one == two);
            prop_assert!(one <= two);
        }
    }
}
