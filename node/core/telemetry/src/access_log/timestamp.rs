//! Formats timestamps as RFC 3339 in UTC, with milliseconds.

use graticule_node_base::utc;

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
            self.text.extend_from_slice(
                format!("\"{}T{}.", utc::day(second), utc::time_of_day(second)).as_bytes(),
            );
        }
        let [hundreds, tens, ones] = three_digits(since_1970_us / 1_000);
        (&self.text, [hundreds, tens, ones, b'Z', b'"'])
    }
}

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

    #[test]
    fn times_after_the_year_9999_are_clamped() {
        for us in [253_402_300_799_000_000, 253_402_300_800_000_000, u64::MAX] {
            assert!(written(us).starts_with("\"9999-12-31T23:59:59."));
        }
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
