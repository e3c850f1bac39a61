//! Compares the history that a peer has announced with that of this node.

use std::cmp::Ordering;

use super::catalogue::{Catalogue, Lineage, Relation};
use super::messages::Progress;

impl Catalogue {
    /// Returns how the history of the node that has announced `progress` relates to this one.
    pub fn relation(&self, progress: &Progress) -> Relation {
        match progress.epoch().compare(&self.epoch()).filter(|_| self.index() > 0) {
            Some(Ordering::Less) => Relation::Replaced,
            Some(Ordering::Equal) if !self.contradicts(progress) => Relation::Same,
            _ => Relation::Unclear,
        }
    }

    fn contradicts(&self, progress: &Progress) -> bool {
        let Some(Lineage { head, checksum, .. }) = progress.lineage else { return false };
        let own = self.head();
        let has_unknown_change = head.index <= self.index() && self.lacks(head);
        let has_skipped_change = head.index < own.index && own.index <= progress.index;
        let differs = checksum.zip(self.checksum()).is_some_and(|(theirs, own)| theirs != own);
        has_unknown_change || has_skipped_change || differs && progress.index == self.index()
    }
}
