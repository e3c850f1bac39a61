//! Puts numbers and lists into English sentences.

use std::fmt::Display;

/// Returns a number such as `12,345`.
pub fn grouped(number: u64) -> String {
    if number < 1_000 {
        number.to_string()
    } else {
        format!("{},{:03}", grouped(number / 1_000), number % 1_000)
    }
}

/// Returns `host` for a count of one, and otherwise `hosts`.
pub fn inflected(noun: &str, count: usize) -> String {
    format!("{noun}{}", if count == 1 { "" } else { "s" })
}

/// Returns `a, b, c`, or `a, b and 3 more` if there are more than `shown_max` items.
pub fn listed(items: impl IntoIterator<Item = impl Display>, shown_max: usize) -> String {
    let mut items = items.into_iter().fuse();
    let shown: Vec<_> = items.by_ref().take(shown_max).map(|item| item.to_string()).collect();
    match items.count() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_groups_of_three_digits() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
    }

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 2].map(|count| inflected("host", count)), ["hosts", "host", "hosts"]);
    }

    #[test]
    fn list_counts_the_items_that_it_does_not_show() {
        assert_eq!([0, 1, 2, 5].map(|count| listed(0..count, 2)), ["", "0", "0, 1", "0, 1 and 3 more"]);
    }
}
