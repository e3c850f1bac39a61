//! All transitions of a lazy DFA, computed ahead. The library's feature `dfa-build` does the same, but would also make every
//! pattern of every API description build a complete DFA.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use regex_automata::Input;
use regex_automata::hybrid::dfa::DFA;
use regex_automata::util::alphabet::{ByteClasses, Unit};

/// A search begins in state 0, and ends early in [`DEAD`] or [`MATCHED`].
pub(super) struct TransitionTable {
    classes: ByteClasses,
    columns: usize,
    /// A row for each state, with a column for each class of bytes, and a last one for the end of the input.
    transitions: Box<[u16]>,
}

/// Which of the inputs with a common prefix match.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Matches {
    Never,
    Always,
    /// The rest decides, in the same way for all prefixes that lead to this state.
    Undecided(u16),
}

impl TransitionTable {
    /// Returns `None` if the table exceeds `bytes_max`, or the states do not fit into the cache of `dfa`.
    pub(super) fn of(dfa: &DFA, bytes_max: usize) -> Option<Self> {
        let classes = *dfa.byte_classes();
        let columns = classes.alphabet_len();
        let states_max = (bytes_max / size_of::<u16>() / columns).min(usize::from(DEAD));
        let mut cache = dfa.create_cache();
        let start = dfa.start_state_forward(&mut cache, &Input::new("")).ok()?;
        let mut numbers = BTreeMap::from([(start, 0_u16)]);
        let mut queue = VecDeque::from([start]);
        let mut transitions = Vec::new();
        while let Some(state) = queue.pop_front() {
            for byte in classes.representatives(..).map(Unit::as_u8) {
                let next = match byte {
                    Some(byte) => dfa.next_state(&mut cache, state, byte).ok()?,
                    None => dfa.next_eoi_state(&mut cache, state).ok()?,
                };
                let unused = numbers.len() as u16;
                transitions.push(if next.is_match() {
                    MATCHED
                } else if next.is_dead() || byte.is_none() {
                    DEAD
                } else {
                    *numbers.entry(next).or_insert_with(|| {
                        queue.push_back(next);
                        unused
                    })
                });
                if numbers.len() > states_max {
                    return None;
                }
            }
        }
        Some(Self { classes, columns, transitions: transitions.into() })
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.transitions)
    }

    pub(super) fn is_match(&self, haystack: &[u8]) -> bool {
        self.accepts(self.advance(0, haystack))
    }

    pub(super) fn matches_after(&self, prefix: &[u8]) -> Matches {
        match self.advance(0, prefix) {
            DEAD => Matches::Never,
            // A match shows one transition after its end.
            state
                if state == MATCHED
                    || (0..self.columns).all(|column| self.transition(state, column) == MATCHED) =>
            {
                Matches::Always
            }
            state => Matches::Undecided(state),
        }
    }

    /// Returns whole segments with which all matches begin, in lower case.
    pub(super) fn leading_segments(&self) -> String {
        let (mut text, mut whole_bytes, mut state) = (String::new(), 0, 0);
        while state < DEAD && text.len() < LEADING_BYTES_MAX {
            let all = (0..=u8::MAX).map(|byte| (byte.to_ascii_lowercase(), self.advance(state, &[byte])));
            let mut steps = all.filter(|(_, next)| *next != DEAD);
            let only = steps.next();
            if steps.any(|other| Some(other) != only) {
                break;
            }
            if only.is_none_or(|(byte, _)| byte == b'/') {
                whole_bytes = text.len();
            }
            match only {
                Some((byte, next)) if byte.is_ascii() && !self.accepts(state) => {
                    text.push(byte.into());
                    state = next;
                }
                _ => break,
            }
        }
        text.truncate(whole_bytes);
        text
    }

    /// Returns a shortest match that continues `start` with the ASCII characters of `alphabet`.
    pub(super) fn shortest_match(&self, start: &str, alphabet: &[u8]) -> Option<String> {
        let mut seen = BTreeSet::new();
        let mut queue = VecDeque::from([(self.advance(0, start.as_bytes()), start.to_owned())]);
        while let Some((state, text)) = queue.pop_front() {
            if self.accepts(state) {
                return Some(text);
            }
            for &byte in alphabet {
                let next = self.advance(state, &[byte]);
                if seen.insert(next) {
                    queue.push_back((next, format!("{text}{}", char::from(byte))));
                }
            }
        }
        None
    }

    fn advance(&self, mut state: u16, bytes: &[u8]) -> u16 {
        for byte in bytes {
            if state >= DEAD {
                break;
            }
            state = self.transition(state, self.classes.get(*byte).into());
        }
        state
    }

    /// Returns whether an input that ends in this state matches.
    fn accepts(&self, state: u16) -> bool {
        state == MATCHED || state != DEAD && self.transition(state, self.columns - 1) == MATCHED
    }

    fn transition(&self, state: u16, column: usize) -> u16 {
        self.transitions[usize::from(state) * self.columns + column]
    }
}

const LEADING_BYTES_MAX: usize = 256;
const DEAD: u16 = u16::MAX - 1;
const MATCHED: u16 = u16::MAX;
