//! The filter for rows.

use regex::{Regex, RegexBuilder};

/// A pattern that a row must contain, in any letter case. `!` in front inverts it.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    text: String,
    pattern: Option<Regex>,
    is_inverted: bool,
}

impl Filter {
    /// Parses a filter. Text that is not a valid regular expression is matched literally.
    pub fn new(text: &str) -> Self {
        let (is_inverted, pattern) = text.strip_prefix('!').map_or((false, text), |pattern| (true, pattern));
        let build = |pattern: &str| RegexBuilder::new(pattern).case_insensitive(true).build().ok();
        let regex = build(pattern).or_else(|| build(&regex::escape(pattern)));
        Self { text: text.to_owned(), pattern: regex.filter(|_| !pattern.is_empty()), is_inverted }
    }

    /// Returns the filter as it was typed.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns whether a row with these cells is shown.
    pub fn admits<'c>(&self, mut cells: impl Iterator<Item = &'c str>) -> bool {
        self.pattern
            .as_ref()
            .is_none_or(|pattern| cells.any(|cell| pattern.is_match(cell)) != self.is_inverted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(filter: &str) -> Vec<&'static str> {
        let filter = Filter::new(filter);
        ["eu-west-1", "EU-central", "us (old)"]
            .into_iter()
            .filter(|name| filter.admits([*name].into_iter()))
            .collect()
    }

    #[test]
    fn text_patterns_and_their_opposite_select_rows() {
        assert_eq!(shown("").len(), 3);
        assert_eq!(shown("eu"), ["eu-west-1", "EU-central"]);
        assert_eq!(shown("!eu"), ["us (old)"]);
        assert_eq!(shown("^eu.*\\d$"), ["eu-west-1"]);
        assert_eq!(shown("(old"), ["us (old)"], "an incomplete expression is text");
        assert_eq!(shown("!").len(), 3);
    }
}
