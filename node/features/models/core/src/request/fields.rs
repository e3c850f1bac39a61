//! Looks up the fields and beta features of requests in the table `fields.txt`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// What the gateway does with a field. The table explains the classes that it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    State,
    Reference,
    Routing,
    Account,
    Gateway,
    Url,
    Application,
    Passed,
    /// It is not in the table, and named like an id. As text, it is taken for a reference to stored state.
    UnknownId,
    /// Any other field that is not in the table. It passes, because compatible servers have many extensions.
    Unknown,
}

/// A key as servers compare it: those in Go ignore its case, by Unicode's rules, and Google's accept camel case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FoldedKey([u8; FOLDED_KEY_BYTES_MAX]);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Position {
    Top,
    /// In the value of this key.
    Below(FoldedKey),
}

#[derive(Default)]
struct Table {
    fields: BTreeMap<FoldedKey, Vec<Entry>>,
    betas: BTreeMap<&'static str, Class>,
}

struct Entry {
    name: &'static str,
    /// `None` for any.
    position: Option<Position>,
    class: Class,
}

/// The class of a field at its position.
#[derive(Clone, Copy)]
pub(super) struct Classified {
    pub(super) class: Class,
    /// Whether it has this class because of its parent.
    pub(super) is_by_parent: bool,
}

pub(super) fn classify(key: &str, folded: FoldedKey, position: Position) -> Classified {
    let entries = TABLE.fields.get(&folded).map_or(&[][..], Vec::as_slice);
    let at = |position| entries.iter().find(|entry| entry.position == position);
    let Some(entry) = at(Some(position)).or_else(|| at(None)) else {
        let class = if is_named_like_id(key) { Class::UnknownId } else { Class::Unknown };
        return Classified { class, is_by_parent: false };
    };
    // A server that does not know another spelling may give its contents any meaning.
    let is_misspelled = entry.class == Class::Application && entry.name != key;
    Classified {
        class: if is_misspelled { Class::Unknown } else { entry.class },
        is_by_parent: matches!(entry.position, Some(Position::Below(_))),
    }
}

/// Returns a line of `anthropic-beta` without the features whose fields are refused; `None` if nothing is left.
///
/// They are dropped instead of refused, because frameworks enable features that a request does not use.
pub fn permitted_betas(line: &[u8]) -> Option<String> {
    let is_permitted = |beta: &&str| {
        let lower = beta.to_ascii_lowercase();
        let name = lower.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '-');
        let is_token = beta.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        is_token && !beta.is_empty() && TABLE.betas.get(name).is_none_or(|class| *class == Class::Passed)
    };
    let permitted: Vec<_> =
        str::from_utf8(line).ok()?.split(',').map(str::trim).filter(is_permitted).collect();
    (!permitted.is_empty()).then(|| permitted.join(","))
}

/// Returns a line of `openai-beta` with only the features that the table knows; `None` if nothing is left.
pub fn permitted_openai_betas(line: &[u8]) -> Option<String> {
    let is_permitted = |beta: &&str| beta.contains('=') && TABLE.betas.get(*beta) == Some(&Class::Passed);
    let permitted: Vec<_> =
        str::from_utf8(line).ok()?.split(',').map(str::trim).filter(is_permitted).collect();
    (!permitted.is_empty()).then(|| permitted.join(","))
}

fn is_named_like_id(key: &str) -> bool {
    let singular = key.strip_suffix(['s', 'S', '\u{17f}']).unwrap_or(key);
    matches!(
        singular.as_bytes(),
        [.., b'_' | b'-', b'i' | b'I', b'd' | b'D'] | [.., b'a'..=b'z', b'I', b'd' | b'D']
    )
}

impl FoldedKey {
    pub(super) fn of(key: &str) -> Self {
        let mut folded = [0; FOLDED_KEY_BYTES_MAX];
        let letters = key.chars().filter(|letter| !matches!(letter, '_' | '-')).map(|letter| match letter {
            '\u{17f}' => b's',
            '\u{212a}' => b'k',
            _ => u8::try_from(letter).unwrap_or(b'?').to_ascii_lowercase(),
        });
        for (place, letter) in folded.iter_mut().zip(letters) {
            *place = letter;
        }
        Self(folded)
    }

    /// Returns its letters and digits.
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0[..self.0.iter().position(|byte| *byte == 0).unwrap_or(FOLDED_KEY_BYTES_MAX)]
    }
}

impl Table {
    fn parse(text: &'static str) -> Self {
        let mut table = Self::default();
        // What follows a misspelled heading is refused.
        let mut class = Class::State;
        for word in text.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace) {
            if word.starts_with('[') {
                class = HEADINGS
                    .iter()
                    .find(|(heading, _)| *heading == word)
                    .map_or(Class::State, |(_, class)| *class);
            } else if let Some(name) = word.strip_prefix("beta:") {
                table.betas.insert(name, class);
            } else {
                let (position, name) = match (word.strip_prefix('/'), word.split_once('.')) {
                    (Some(name), _) => (Some(Position::Top), name),
                    (None, Some((parent, name))) => (Some(Position::Below(FoldedKey::of(parent))), name),
                    (None, None) => (None, word),
                };
                table.fields.entry(FoldedKey::of(name)).or_default().push(Entry { name, position, class });
            }
        }
        table
    }
}

static TABLE: LazyLock<Table> = LazyLock::new(|| Table::parse(include_str!("fields.txt")));

const HEADINGS: [(&str, Class); 8] = [
    ("[state]", Class::State),
    ("[reference]", Class::Reference),
    ("[routing]", Class::Routing),
    ("[account]", Class::Account),
    ("[gateway]", Class::Gateway),
    ("[url]", Class::Url),
    ("[application]", Class::Application),
    ("[passed]", Class::Passed),
];
/// Longer than any key in the table.
const FOLDED_KEY_BYTES_MAX: usize = 48;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_entries_are_folded_into_one() {
        for (key, entries) in &TABLE.fields {
            assert!(key.as_bytes().len() < FOLDED_KEY_BYTES_MAX, "{}", entries[0].name);
            for (at, entry) in entries.iter().enumerate() {
                assert!(entries[..at].iter().all(|other| other.position != entry.position), "{}", entry.name);
            }
        }
    }

    #[test]
    fn betas_for_stored_state_are_dropped_with_any_date() {
        for (line, expected) in [
            ("one, two", Some("one,two")),
            ("context-1m-2025-08-07,Message-Threads-2031-01-01", Some("context-1m-2025-08-07")),
            ("files-api-2025-04-14, user-profiles-2026-03-24,", None),
            ("one message-threads-2026-08-12,\"skills-2025-10-02\"", None),
        ] {
            assert_eq!(permitted_betas(line.as_bytes()).as_deref(), expected, "{line}");
        }
    }
}
