//! Finds the first occurrence of a duplicate key in the text, because the parsed tree contains only one
//! of them.

use std::ops::Range;

/// Returns the offset of the first key that equals the one at `second`, if it can be determined: in a
/// table header with the same name, or at the beginning of a line of the same table.
pub(super) fn first_occurrence(text: &str, second: Range<usize>) -> Option<usize> {
    let before = text.get(..second.start)?;
    let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let key = text.get(second)?;
    let line = text.get(line_start..)?.lines().next()?;
    if is_header(line) {
        return lines(text.get(..line_start)?)
            .find(|(_, earlier)| is_header(earlier) && header(earlier) == header(line))
            .and_then(|(start, earlier)| Some(start + earlier.rfind(key)?));
    }
    if !before.get(line_start..)?.trim().is_empty() {
        return None;
    }
    let in_table = lines(text.get(..line_start)?).collect::<Vec<_>>();
    let in_table = in_table.iter().rev().take_while(|(_, earlier)| !is_header(earlier));
    let mut keys =
        in_table.map(|(start, earlier)| (start + earlier.len() - earlier.trim_start().len(), earlier));
    keys.find(|(_, earlier)| begins_with(earlier, key)).map(|(offset, _)| offset)
}

fn begins_with(line: &str, key: &str) -> bool {
    let rest = line.trim_start().strip_prefix(key).map(str::trim_start);
    rest.is_some_and(|rest| rest.starts_with('='))
}

fn is_header(line: &str) -> bool {
    line.trim_start().starts_with('[')
}

/// Returns a header without comments and surrounding whitespace.
fn header(line: &str) -> &str {
    line.split('#').next().unwrap_or(line).trim()
}

/// Returns the lines of a text with their offsets.
fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.split_inclusive('\n').scan(0, |offset, line| {
        let start = *offset;
        *offset += line.len();
        Some((start, line))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first occurrence that is found for the last `key` in `text`.
    fn first(text: &str, key: &str) -> Option<usize> {
        let at = text.rfind(key).unwrap();
        first_occurrence(text, at..at + key.len())
    }

    #[test]
    fn first_occurrence_is_in_the_same_table_or_an_equal_header() {
        assert_eq!(first("a = 1\n  b = 2\n b = 3\n", "b"), Some(8));
        assert_eq!(first("[x.a]\nb = 1\n[y.a]\n[x.a] # again\n", "a]"), Some(3));
        assert_eq!(first("[x]\nb = 1\n[y]\nbb = 1\nb = 2\n", "b"), None);
    }

    #[test]
    fn first_occurrence_in_an_inline_table_is_unknown() {
        assert_eq!(first("b = 1\nx = { b = 1, b = 2 }", "b"), None);
    }
}
