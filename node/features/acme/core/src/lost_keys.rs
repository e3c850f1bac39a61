//! Decides when the private key of an uploaded certificate counts as lost, because searches among the nodes keep missing it. It
//! stops counting as lost once a node has it again.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// One upload of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UploadId {
    pub tenant: String,
    pub counter: u64,
}

/// Why a search has not found a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyAbsence {
    /// No node of its regions has answered. They may only be restarting.
    Unreachable,
    /// All that have answered lack it.
    Lacking,
    /// Its tenant has moved, which has deleted it in the old regions, and no node of the new ones has shown it since.
    Moved,
}

#[derive(Debug, Default)]
pub struct LostKeys(BTreeMap<UploadId, MissingKey>);

#[derive(Debug, Clone, Copy)]
struct MissingKey {
    absence: KeyAbsence,
    since: Duration,
    is_lost: bool,
}

impl LostKeys {
    /// Takes all keys that a search has not found, and a monotonic time. Returns whether other keys are lost now.
    pub fn handle_search(&mut self, missing: Vec<(UploadId, KeyAbsence)>, now: Duration) -> bool {
        let before = std::mem::take(self);
        for (id, absence) in missing {
            let since = before.0.get(&id).filter(|key| key.absence == absence).map_or(now, |key| key.since);
            let wait = match absence {
                KeyAbsence::Unreachable => UNREACHABLE_TIME_MAX,
                KeyAbsence::Lacking => LACKING_TIME_MAX,
                KeyAbsence::Moved => MOVED_TIME_MAX,
            };
            let is_lost = before.contains(&id) || now >= since + wait;
            self.0.insert(id, MissingKey { absence, since, is_lost });
        }
        self.lost().ne(before.lost())
    }

    pub fn contains(&self, id: &UploadId) -> bool {
        self.0.get(id).is_some_and(|key| key.is_lost)
    }

    fn lost(&self) -> impl Iterator<Item = &UploadId> {
        self.0.iter().filter(|(_, key)| key.is_lost).map(|(id, _)| id)
    }
}

const UNREACHABLE_TIME_MAX: Duration = Duration::from_mins(10);
const LACKING_TIME_MAX: Duration = Duration::from_secs(30);
/// This leaves time for a second search.
const MOVED_TIME_MAX: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::KeyAbsence::{Lacking, Moved, Unreachable};
    use super::*;

    #[test]
    fn key_is_lost_after_a_lasting_absence_and_until_it_is_found() {
        let id = UploadId { tenant: "shop".to_owned(), counter: 1 };
        let mut keys = LostKeys::default();
        for (now_s, absence, is_lost) in [
            (0, Some(Unreachable), false),
            (500, Some(Unreachable), false),
            (510, Some(Lacking), false),
            (540, Some(Lacking), true),
            (550, Some(Unreachable), true),
            (560, None, false),
            (570, Some(Unreachable), false),
            (1_170, Some(Unreachable), true),
            (1_180, None, false),
            (1_190, Some(Moved), false),
            (1_193, Some(Moved), true),
        ] {
            let was_lost = keys.contains(&id);
            let missing = Vec::from_iter(absence.map(|absence| (id.clone(), absence)));
            let has_changed = keys.handle_search(missing, Duration::from_secs(now_s));
            assert_eq!((keys.contains(&id), has_changed), (is_lost, is_lost != was_lost), "{now_s}");
        }
    }
}
