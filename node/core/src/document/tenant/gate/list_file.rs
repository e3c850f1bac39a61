//! Parses files with one entry on each line, such as lists of networks or of the digests of keys.

use crate::document::diagnostics::{Diagnostics, Location};

/// Returns the valid entries with their lines. `entry` returns a message for a line that is invalid.
pub(super) fn parse<T>(
    text: &str,
    diagnostics: &Diagnostics,
    entry: impl Fn(&str) -> Result<T, String>,
) -> Vec<(T, u32)> {
    let (mut entries, mut errors) = (Vec::new(), 0);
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
fn without_comment(line: &str) -> &str {
    let line = line.split('#').next().unwrap_or_default();
    let is_comment =
        |(at, _): &(usize, &str)| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    line.match_indices(';').find(is_comment).map_or(line, |(at, _)| &line[..at])
}

const ENTRIES_MAX: usize = 1_000_000;
/// The number of invalid lines after which the rest of a list is not read.
const ERRORS_MAX: usize = 10;
