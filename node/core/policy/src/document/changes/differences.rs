//! Collects differences and puts them into words.

use std::collections::BTreeMap;

use graticule_node_base::words;

use super::Effect;

/// One difference in words, with its effect on permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) effect: Effect,
    pub(super) text: String,
}

/// The differences between two versions of something.
///
/// Each is said of a thing that begins with its noun, if it has one, such as `host a.example`. Things of
/// which the same is said share a sentence: `hosts a.example, b.example added`.
#[derive(Debug, Default)]
pub(super) struct Differences {
    /// The names of things by effect, noun, and what is said of them.
    names: BTreeMap<(Effect, String, String), Vec<String>>,
}

impl Difference {
    pub(super) fn new(effect: Effect, text: impl Into<String>) -> Self {
        Self { effect, text: text.into() }
    }
}

impl Differences {
    /// Adds what is said of a thing.
    pub(super) fn add(&mut self, effect: Effect, subject: &str, predicate: &str) {
        self.insert(effect, subject, format!(" {predicate}"));
    }

    /// Adds the differences of a part: `pool in eu-central: retry.backoff 50ms instead of 25ms`.
    pub(super) fn add_part(&mut self, part: &str, differences: impl IntoIterator<Item = Difference>) {
        let separator = if part.contains(' ') { ": " } else { "." };
        for Difference { effect, text } in differences {
            self.insert(effect, part, format!("{separator}{text}"));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns one sentence for all things of which the same is said.
    pub(super) fn sentences(self) -> impl Iterator<Item = Difference> {
        let names = self.names.into_iter();
        names.map(|((effect, noun, predicate), names)| Difference {
            effect,
            text: format!("{}{predicate}", listed(&noun, &names)),
        })
    }

    fn insert(&mut self, effect: Effect, subject: &str, predicate: String) {
        let (noun, name) = subject.split_once(' ').unwrap_or(("", subject));
        self.names.entry((effect, noun.to_owned(), predicate)).or_default().push(name.to_owned());
    }
}

/// Lists names after their noun, if there is one: `host a`, or `hosts a, b, c, d, e and 12 more`.
pub(super) fn listed(noun: &str, names: &[String]) -> String {
    let list = words::listed(names, NAMES_SHOWN_MAX);
    if noun.is_empty() { list } else { format!("{} {list}", words::inflected(noun, names.len())) }
}

const NAMES_SHOWN_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(differences: Differences) -> Vec<String> {
        differences.sentences().map(|difference| difference.text).collect()
    }

    #[test]
    fn things_of_which_the_same_is_said_share_a_sentence() {
        let mut found = Differences::default();
        for host in ["host a", "host b", "path /c"] {
            found.add(Effect::Neutral, host, "added");
        }
        found.add(Effect::Widens, "us", "allowed");
        assert_eq!(texts(found), ["us allowed", "hosts a, b added", "path /c added"]);
    }

    #[test]
    fn long_list_is_shortened() {
        let mut found = Differences::default();
        (0..17).for_each(|number| found.add(Effect::Neutral, &format!("host h{number}"), "removed"));
        assert_eq!(texts(found), ["hosts h0, h1, h2, h3, h4 and 12 more removed"]);
    }

    #[test]
    fn difference_of_a_part_names_the_part() {
        let retry = |backoff: &str| [Difference::new(Effect::Neutral, format!("backoff {backoff}"))];
        let mut pool = Differences::default();
        let mut found = Differences::default();
        pool.add_part("retry", retry("1s"));
        let pool: Vec<Difference> = pool.sentences().collect();
        for region in ["pool in de", "pool in fr"] {
            found.add_part(region, pool.clone());
        }
        assert_eq!(texts(found), ["pools in de, in fr: retry.backoff 1s"]);
    }
}
