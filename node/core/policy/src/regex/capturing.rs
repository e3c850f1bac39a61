//! A regular expression that also finds its groups. It compiles in linear time, and a search has a fixed number of steps.

use std::str::FromStr;

use regex_automata::nfa::thompson::WhichCaptures;
use regex_automata::nfa::thompson::backtrack::BoundedBacktracker;

use super::{RegexError, nfa};

/// It has the syntax of [`Regex`](super::Regex).
#[derive(Debug, Clone)]
pub struct CapturingRegex(BoundedBacktracker);

impl CapturingRegex {
    /// Returns the number of its groups, without the whole match.
    pub fn group_count(&self) -> usize {
        self.0.get_nfa().group_info().all_group_len() - 1
    }

    /// Returns the length of the longest text that it can search.
    pub fn text_bytes_max(&self) -> usize {
        self.0.max_haystack_len()
    }

    /// Returns the first match and its groups, of which unused ones are empty. Returns `None` if there is no match, or the
    /// text is too long.
    pub fn groups<'t>(&self, text: &'t str) -> Option<Vec<&'t str>> {
        let mut captures = self.0.create_captures();
        self.0.try_captures(&mut self.0.create_cache(), text, &mut captures).ok()?;
        let groups =
            captures.iter().map(|span| span.and_then(|span| text.get(span.range())).unwrap_or_default());
        let groups: Vec<_> = groups.collect();
        captures.is_match().then_some(groups)
    }
}

impl FromStr for CapturingRegex {
    type Err = RegexError;

    fn from_str(source: &str) -> Result<Self, RegexError> {
        // It takes one bit to remember a step.
        let config = BoundedBacktracker::config().visited_capacity(STEPS_MAX / 8);
        let nfa = nfa(source, WhichCaptures::All)?;
        let built = BoundedBacktracker::builder().configure(config).build_from_nfa(nfa);
        built.map(Self).map_err(|_| RegexError::TooComplex)
    }
}

/// The states of an expression times the bytes of a text.
const STEPS_MAX: usize = 1 << 18;
