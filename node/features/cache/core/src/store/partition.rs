//! One tenant's part of the store, and the sweep over it.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_policy::policy::{Fleet, Tenant};

use super::entries::Entries;
use super::fetches::Fetches;
use super::purge_log::PurgeLog;
use crate::purge::Purge;
use crate::request::Key;
use crate::rules::Rules;

#[derive(Debug)]
pub(super) struct Partition<W> {
    pub(super) entries: Entries,
    pub(super) fetches: Fetches<W>,
    pub(super) purges: PurgeLog,
    /// The memory of the fetches.
    pub(super) reserved_bytes: usize,
    /// `None` if the tenant was removed.
    rules: Option<Rules>,
    /// The next key of the sweep in progress, and the last purge before it began.
    sweep: Option<(Key, u64)>,
    /// When expired entries are freed next.
    sweep_due: Moment,
}

impl<W> Default for Partition<W> {
    fn default() -> Self {
        Self {
            entries: Entries::default(),
            fetches: Fetches::default(),
            purges: PurgeLog::default(),
            reserved_bytes: 0,
            rules: None,
            sweep: None,
            sweep_due: Moment::default(),
        }
    }
}

impl<W> Partition<W> {
    /// Returns 0 if nothing is lost by dropping it.
    pub(super) fn bytes(&self) -> usize {
        match self.entries.bytes() + self.purges.bytes() + self.reserved_bytes {
            0 => 0,
            contents => PARTITION_BYTES + contents,
        }
    }

    pub(super) fn is_valid_for(&self, tenant: &Arc<Tenant>, fleet: &Fleet) -> bool {
        self.rules.as_ref().is_some_and(|rules| rules.hold_for(tenant, fleet))
    }

    /// Adopts the newest document, and purges everything if the entries depend on what has changed.
    pub(super) fn follow(&mut self, tenant: Option<&Arc<Tenant>>, fleet: &Fleet, sequence: u64) {
        if let Some(rules) = &self.rules {
            match tenant {
                Some(tenant) if rules.are_from(tenant) => return,
                Some(tenant) if rules.hold_for(tenant, fleet) => {}
                _ => self.purges.add(&Purge::All, sequence),
            }
        }
        self.rules = tenant.map(|tenant| Rules::new(tenant, fleet));
    }

    /// Takes a step of a sweep if one is due. Returns whether more steps follow.
    pub(super) fn sweep(&mut self, now: Moment) -> bool {
        let is_due = self.purges.needs_sweep() || now >= self.sweep_due;
        if let Some((from, last_purge)) =
            self.sweep.take().or(is_due.then(|| (Key::default(), self.purges.last())))
        {
            if let Some(next) = self.entries.sweep(from, &self.purges, now) {
                self.sweep = Some((next, last_purge));
                return true;
            }
            self.purges.set_swept(last_purge);
            self.sweep_due = now + EXPIRY_INTERVAL;
        }
        self.purges.forget_before(self.fetches.oldest());
        self.entries.forget_read_bodies();
        false
    }
}

/// The partition itself, and the first node of each of its tables.
const PARTITION_BYTES: usize = 2_560;
const EXPIRY_INTERVAL: Duration = Duration::from_mins(1);
