//! Tracks whether the documents that the history has delivered have reached the snapshot that workers route with. The history
//! hands its documents to the reloader as if they were files; each such set is a numbered *presentation*.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use graticule_node_policy::policy::Policy;
use parking_lot::{Mutex, MutexGuard};

/// The number of the presentation that the snapshot reflects, and the policies that wait for their activation. Presentations
/// are numbered from 1. Several can result in one policy, and not every policy is activated.
#[derive(Debug, Default)]
pub struct DocumentsInUse(Mutex<Presentations>);

#[derive(Debug, Default)]
struct Presentations {
    in_use: u64,
    /// Those that were read, each with its policy, the oldest first.
    read: VecDeque<(u64, Weak<Policy>)>,
}

impl DocumentsInUse {
    /// Records that `policy` results from this presentation or a later one.
    pub fn record_read(&self, presentation: u64, policy: &Arc<Policy>) {
        let read = &mut self.presentations().read;
        if read.len() == READ_MAX {
            read.pop_front();
        }
        read.push_back((presentation, Arc::downgrade(policy)));
    }

    /// Records that the snapshot has `policy`.
    pub fn record_active(&self, policy: &Arc<Policy>) {
        let Presentations { in_use, read } = &mut *self.presentations();
        let last = read.iter().rposition(|(_, known)| known.as_ptr() == Arc::as_ptr(policy));
        if let Some((presentation, _)) = last.and_then(|last| read.drain(..=last).next_back()) {
            *in_use = presentation;
        }
    }

    /// Returns whether requests are decided with this presentation or a later one.
    pub fn include(&self, presentation: u64) -> bool {
        self.presentations().in_use >= presentation
    }

    fn presentations(&self) -> MutexGuard<'_, Presentations> {
        self.0.lock()
    }
}

/// The presentations that wait for their activation. Forgetting the oldest only delays its confirmation.
const READ_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use graticule_node_link::testing::policy;

    use super::*;

    #[test]
    fn presentation_is_in_use_once_its_policy_or_a_later_one_is_active() {
        let [old, skipped, new] = [(); 3].map(|()| Arc::new(policy(&[])));
        let documents = DocumentsInUse::default();
        for (presentation, policy) in [(1, &old), (2, &skipped), (3, &new), (4, &new)] {
            documents.record_read(presentation, policy);
            documents.record_active(&old);
        }
        assert!(documents.include(1) && !documents.include(2));
        documents.record_active(&new);
        assert!(documents.include(4) && !documents.include(5));
    }
}
