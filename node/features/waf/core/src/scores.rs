//! Adds up the scores of a request that the engine inspects in several copies, each with the whole head and a part of the body.
//!
//! The head adds to the score of every copy, but must count only once in the total.

use graticule_node_base::waf_outcome::Verdict;

/// The verdicts so far.
#[derive(Debug, Default)]
pub struct Scores {
    /// Its score includes that of the head once for each copy.
    sum: Verdict,
    copies: u32,
    /// The head cannot have scored more than any copy.
    lowest: Option<u32>,
    head: Option<u32>,
}

impl Scores {
    pub fn add(&mut self, verdict: Verdict) {
        self.copies += 1;
        self.lowest = Some(self.lowest.map_or(verdict.score, |lowest| lowest.min(verdict.score)));
        self.sum.score = self.sum.score.saturating_add(verdict.score);
        merge(&mut self.sum.rules, verdict.rules, RULES_MAX);
        merge(&mut self.sum.matches, verdict.matches, MATCHES_MAX);
    }

    pub fn is_empty(&self) -> bool {
        self.copies == 0
    }

    /// Returns whether the total is too high unless the head is [scored alone](Self::set_head).
    pub fn needs_head(&self) -> bool {
        self.copies > 1 && self.lowest > Some(0) && self.head.is_none()
    }

    pub fn set_head(&mut self, score: u32) {
        self.head = Some(score);
    }

    /// Returns the verdict that one copy of the whole request would get.
    pub fn total(&self) -> Verdict {
        let head = self.head.min(self.lowest).unwrap_or(0);
        let repeated = head.saturating_mul(self.copies.saturating_sub(1));
        Verdict { score: self.sum.score.saturating_sub(repeated), ..self.sum.clone() }
    }
}

fn merge<T: Ord>(all: &mut Vec<T>, new: Vec<T>, max: usize) {
    all.extend(new);
    all.sort();
    all.dedup();
    all.truncate(max);
}

const RULES_MAX: usize = 64;
/// The number of matches that are explained for one request.
const MATCHES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn head_counts_once() {
        let mut scores = Scores::default();
        scores.add(Verdict { score: 3, rules: vec![9], matches: Vec::new() });
        assert!(!scores.needs_head());
        scores.add(Verdict { score: 8, rules: vec![7, 9], matches: Vec::new() });
        assert!(scores.needs_head());
        scores.set_head(3);
        assert_eq!(scores.total(), Verdict { score: 8, rules: vec![7, 9], matches: Vec::new() });
    }
}
