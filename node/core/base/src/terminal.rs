//! Keeps the texts of other people from controlling a terminal.

use std::fmt::Write as _;

/// Returns whether a character would move the cursor, begin an escape sequence, or reorder the text around it.
pub fn is_unprintable(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces [unprintable](is_unprintable) characters with spaces.
pub fn printable(text: &str) -> String {
    text.replace(is_unprintable, " ")
}

/// Writes [unprintable](is_unprintable) characters as `\u202e`, which strings of JSON and TOML read as the same
/// character. Tabs and line ends stay.
pub fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (at, letter) in text.char_indices() {
        if !is_unprintable(letter) || matches!(letter, '\n' | '\t') || text[at..].starts_with("\r\n") {
            escaped.push(letter);
        } else {
            let _ = write!(escaped, "\\u{:04x}", u32::from(letter));
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_characters_that_control_a_terminal_are_escaped() {
        assert_eq!(escaped("a\u{1b}[2J\u{9b}\u{202e}\u{7f}\rb"), r"a\u001b[2J\u009b\u202e\u007f\u000db");
        assert_eq!(escaped("\u{e9}\t\u{5d0}\r\nb\n"), "\u{e9}\t\u{5d0}\r\nb\n");
    }
}
