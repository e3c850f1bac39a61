//! Lists the erased tenants, and distinguishes their data from that of later tenants with the same id (*successors*).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use graticule_node_policy::document::Canonical;
use graticule_node_policy::policy::Life;
use graticule_node_routing::quota::CountName;
use minicbor::{Decode, Encode};

/// The last erasure of a tenant id. It covers every life of the id that no later version of the document names.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Erasure {
    /// The index of its change.
    #[n(0)]
    pub change: u64,
    /// When the leader accepted it, in milliseconds since 1970.
    #[n(1)]
    pub accepted_ms: u64,
    /// The last version of the tenant's document that it erases. Later ones belong to successors.
    #[n(2)]
    pub version: u64,
    /// The last entry of the log that can have data of the tenant. Counts may arrive after the erasure.
    #[n(3)]
    pub last_entry: u64,
    /// The paths of the files that only this tenant has named, and that were still published.
    #[n(4)]
    pub files: Vec<String>,
    /// The names of the last lives that this and earlier erasures have ended. Earlier releases lack them.
    #[n(5)]
    pub lives: Option<Vec<String>>,
}

/// All erasures of a history. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Erasures {
    by_id: Arc<BTreeMap<Arc<str>, Arc<ErasedId>>>,
    digest: u64,
    last_entry: u64,
}

#[derive(Debug, PartialEq, Eq)]
struct ErasedId {
    erasure: Erasure,
    /// The lives that the texts since then name; `None` for a text that names none.
    later_lives: BTreeSet<Option<Life>>,
}

impl Erasures {
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns the last erasure of an id.
    pub fn get(&self, id: &str) -> Option<&Erasure> {
        self.by_id.get(id).map(|erased| &erased.erasure)
    }

    /// Returns a number that changes whenever a node has more to erase.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Returns the last entry of the log that can have data of an erased tenant.
    pub fn last_entry(&self) -> u64 {
        self.last_entry
    }

    /// Returns the ids whose erasures differ from those in `earlier`.
    pub fn since<'e>(&'e self, earlier: &'e Self) -> impl Iterator<Item = (&'e str, &'e Erasure)> {
        let all = self.by_id.iter().map(|(id, erased)| (&**id, &erased.erasure));
        all.filter(|(id, erasure)| earlier.get(id) != Some(*erasure))
    }

    /// Returns whether an id was erased, and no text has named this life since. Only a node knows the life of a text
    /// that names none, so the caller also has to spare the life in force.
    pub fn covers(&self, id: &str, life: &Life) -> bool {
        self.by_id.get(id).is_some_and(|erased| !erased.later_lives.contains(&Some(life.clone())))
    }

    /// Returns the erased lives of an id whose names are known. No document may have them again.
    pub fn lives(&self, id: &str) -> BTreeSet<Life> {
        let Some(erased) = self.by_id.get(id) else { return BTreeSet::new() };
        let named = erased.erasure.lives.iter().flatten().filter_map(|name| name.parse().ok());
        let later: BTreeSet<_> =
            erased.later_lives.iter().map(|life| life.clone().unwrap_or_default()).collect();
        named.chain([Life::UNNAMED]).filter(|life| !later.contains(life)).collect()
    }

    /// Returns whether a count certainly belongs to an erased life.
    pub fn covers_count(&self, name: &CountName) -> bool {
        let mut segments = name.as_str().split('/');
        let Some(erased) = segments.next().and_then(|id| self.by_id.get(id)) else { return false };
        let budget = segments.next().unwrap_or_default();
        erased
            .later_lives
            .iter()
            .all(|life| life.as_ref().is_some_and(|life| !life.may_have_qualified(budget)))
    }

    pub(super) fn set(&mut self, id: &str, erasure: Erasure, later_lives: BTreeSet<Option<Life>>) {
        let erased = ErasedId { erasure, later_lives };
        if self.by_id.get(id).is_some_and(|known| **known == erased) {
            return;
        }
        self.remove(id);
        self.digest = self.digest.wrapping_add(digest(id, &erased.erasure));
        self.last_entry = self.last_entry.max(erased.erasure.last_entry);
        Arc::make_mut(&mut self.by_id).insert(id.into(), Arc::new(erased));
    }

    pub(super) fn remove(&mut self, id: &str) {
        if let Some(known) = self.get(id) {
            self.digest = self.digest.wrapping_sub(digest(id, known));
            Arc::make_mut(&mut self.by_id).remove(id);
        }
    }
}

fn digest(id: &str, erasure: &Erasure) -> u64 {
    let identity = Canonical::default().text(id).number(erasure.accepted_ms).number(erasure.last_entry);
    identity.digest().0.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}
