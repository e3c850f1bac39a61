//! Decides which CAs the fleet uses, when the settings of its nodes differ.

use std::collections::{BTreeMap, BTreeSet};

/// The result of a vote in which each node names the directories of its CAs.
#[derive(Debug, Clone, Default)]
pub struct Agreement {
    directories: BTreeSet<String>,
    votes: BTreeMap<String, usize>,
    /// The members that have not voted, for example because they are restarting or cut off.
    unheard: usize,
}

impl Agreement {
    /// The fleet uses the CA that most nodes list, and those that all of these or a majority list beside it. In a tie,
    /// a staging CA loses, and then the one with fewer `certificates`.
    pub fn of(lists: &[&[String]], unheard: usize, certificates: impl Fn(&str) -> usize) -> Self {
        let mut votes = BTreeMap::<String, usize>::new();
        for directory in lists.iter().flat_map(|list| list.iter().collect::<BTreeSet<_>>()) {
            *votes.entry(directory.clone()).or_default() += 1;
        }
        let electorate = lists.iter().filter(|list| !list.is_empty()).count();
        let most = votes.values().copied().max().unwrap_or(0);
        let winner = votes
            .iter()
            .filter(|(_, count)| **count == most)
            .map(|(directory, _)| directory)
            .max_by_key(|directory| {
                (!directory.contains("staging"), if most < electorate { certificates(directory) } else { 0 })
            });
        let supporters: Vec<_> =
            lists.iter().filter(|list| winner.is_some_and(|winner| list.contains(winner))).collect();
        let is_agreed = |(directory, count): &(&String, &usize)| {
            **count * 2 > electorate || supporters.iter().all(|list| list.contains(directory))
        };
        let directories = votes.iter().filter(is_agreed).map(|(directory, _)| directory.clone()).collect();
        Self { directories, votes, unheard }
    }

    pub fn directories(&self) -> &BTreeSet<String> {
        &self.directories
    }

    pub fn uses(&self, directory: &str) -> bool {
        self.directories.contains(directory)
    }

    /// Returns whether the fleet has given up a CA, whatever the members that have not voted list.
    pub(crate) fn has_dropped(&self, directory: &str) -> bool {
        let most = self.votes.values().copied().max().unwrap_or(0);
        let lead = most - self.votes.get(directory).copied().unwrap_or(0);
        !self.uses(directory) && (self.unheard == 0 || lead > self.unheard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is the list of a node, and each letter a CA. Only `p` has issued certificates.
    fn vote(nodes: &str, unheard: usize) -> Agreement {
        let lists: Vec<Vec<_>> =
            nodes.split(' ').map(|list| list.chars().map(String::from).collect()).collect();
        Agreement::of(&lists.iter().map(Vec::as_slice).collect::<Vec<_>>(), unheard, |ca| {
            usize::from(ca == "p")
        })
    }

    #[test]
    fn most_nodes_decide_and_then_the_certificates_in_use() {
        for (nodes, expected) in [
            ("p p s", "p"),
            ("p s", "p"),
            ("a p", "p"),
            ("p p sp", "p"),
            ("p n n", "n"),
            ("pf pf p", "fp"),
            ("pf s", "fp"),
            ("p  ", "p"),
        ] {
            assert_eq!(vote(nodes, 0).directories.into_iter().collect::<String>(), expected, "{nodes}");
        }
    }

    #[test]
    fn staging_loses_a_tie_despite_its_certificates() {
        let lists = ["https://staging.example", "https://acme.example"].map(|url| [url.to_owned()]);
        let agreement = Agreement::of(&[&lists[0], &lists[1]], 0, |url| usize::from(url == lists[0][0]));
        assert_eq!(lists.map(|[url]| agreement.uses(&url)), [false, true]);
    }

    #[test]
    fn ca_is_dropped_only_if_absent_members_cannot_change_that() {
        for (nodes, unheard, is_dropped) in
            [("n", 0, true), ("s", 1, false), ("n n", 1, true), ("n n p", 0, true), ("n n p", 1, false)]
        {
            assert_eq!(vote(nodes, unheard).has_dropped("p"), is_dropped, "{nodes} and {unheard}");
        }
    }
}
