//! Parses files with one entry on each line, such as lists of networks or of the digests of keys.

use graticule_node_reader::diagnostics::{Diagnostics, Location};

/// Returns the valid entries with their lines. `entry` returns a message for a line that is invalid.
pub(super) fn parse<T>(
    text: &str,
    diagnostics: &Diagnostics,
    entry: impl Fn(&str) -> Result<T, String>,
) -> Vec<(T, u32)> {
    let mut entries = Vec::new();
    let mut errors = 0;
    for line in lines(text) {
        let is_full = entries.len() == ENTRIES_MAX;
        let parsed = if is_full {
            Err(format!("more than {ENTRIES_MAX} entries"))
        } else {
            entry(line.content.trim())
        };
        match parsed {
            Ok(parsed) => entries.push((parsed, line.number)),
            Err(message) => {
                diagnostics.error(line.location(), message);
                errors += 1;
            }
        }
        if errors == ERRORS_MAX || errors > 0 && entries.len() == ENTRIES_MAX {
            break;
        }
    }
    entries
}

/// A line without its comment.
struct Line<'t> {
    number: u32,
    content: &'t str,
}

impl Line<'_> {
    /// Returns the location of its first visible character.
    fn location(&self) -> Location {
        let indent = self.content.chars().take_while(|letter| letter.is_whitespace()).count();
        Location::Text { line: self.number, column: indent as u32 + 1 }
    }
}

/// Returns the lines that have an entry.
fn lines(text: &str) -> impl Iterator<Item = Line<'_>> {
    let numbered = (1..).zip(text.lines().flat_map(|line| line.split('\r')));
    let all = numbered.map(|(number, whole)| Line { number, content: without_comment(whole) });
    all.filter(|line| !line.content.trim().is_empty())
}

/// Returns the part of a line before its comment. `;` begins one only as a word, because it may be meant to separate
/// entries.
pub(crate) fn without_comment(line: &str) -> &str {
    let line = line.split('#').next().unwrap_or_default();
    let is_comment =
        |(at, _): &(usize, &str)| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    line.match_indices(';').find(is_comment).map_or(line, |(at, _)| &line[..at])
}

const ENTRIES_MAX: usize = 1_000_000;
/// The number of invalid lines after which the rest of a list is not read.
const ERRORS_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;

    /// Parses a list of numbers, and returns its entries, and the lines and columns of its errors.
    fn numbers(text: &str) -> (Vec<(u8, u32)>, Vec<[u32; 2]>) {
        let diagnostics = Diagnostics::new("list.txt");
        let entries =
            parse(text, &diagnostics, |line| line.parse().map_err(|_| "expected a number".to_owned()));
        (entries, diagnostics.into_diagnostics().iter().map(|error| [error.line, error.column]).collect())
    }

    #[test]
    fn semicolon_begins_a_comment_only_after_a_space() {
        assert_eq!(numbers("; heading\n1 ;a\n2\t; b\n3#c;d"), (vec![(1, 2), (2, 3), (3, 4)], vec![]));
        assert_eq!(numbers("1;2\n3; a"), (vec![], vec![[1, 1], [2, 1]]));
    }

    #[test]
    fn column_of_an_error_counts_characters() {
        assert_eq!(numbers("\u{a0}\u{a0}x\n\t y").1, [[1, 3], [2, 3]]);
    }

    #[test]
    fn reading_continues_after_an_error_but_ends_with_the_tenth() {
        let (entries, errors) = numbers(&"1\nx\n".repeat(50));
        assert_eq!(entries.len(), 10);
        assert_eq!(errors.last(), Some(&[20, 1]));
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn padding_and_comments_change_no_entry_or_line(
            rows in prop::collection::vec((any::<Option<u8>>(), "[ \t]{0,2}", "(#[ -~]{0,9}| ;[ -~]{0,9})?"), 0..12),
            end in "\n|\r\n|\r",
        ) {
            let mut text = String::new();
            let mut expected = Vec::new();
            for (line, (entry, padding, comment)) in (1..).zip(rows) {
                let written = entry.map_or_else(String::new, |entry| entry.to_string());
                text.extend([&*padding, &written, &padding, &comment, &end]);
                expected.extend(entry.map(|entry| (entry, line)));
            }
            prop_assert_eq!(numbers(&text), (expected, vec![]));
        }
    }
}
