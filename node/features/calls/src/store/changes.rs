//! Collects what the archive lacks. A change is forgotten only when its save is confirmed.

use std::io;
use std::ops::Bound;

use graticule_node_calls_core::{Day, Owner};

use super::{HOLD_TIME, Store};
use crate::archive::{Backlog, Changes, Unarchived};
use crate::context::Context;

impl Store {
    /// Begins to keep track of changes. The archive has everything up to `saved_us`.
    pub(crate) fn track_changes(&mut self, saved_us: u64, context: &Context) -> io::Result<()> {
        self.advance(context, context.now - HOLD_TIME)?;
        let mut unarchived = Unarchived::new();
        for (owner, log) in &self.tenants {
            let days = self.directory.disk_usage.files(owner).into_iter().map(|name| name.day);
            let days =
                days.chain(log.open.as_ref().map(|open| open.day)).filter(|day| *day >= Day::of(saved_us));
            unarchived.extend(days.map(|day| ((day, owner.clone()), Backlog { saved_us, version: 1 })));
        }
        self.directory.unarchived = Some(unarchived);
        Ok(())
    }

    pub(crate) fn first_change(&self) -> Option<(Day, Owner)> {
        self.directory.unarchived.as_ref()?.keys().next().cloned()
    }

    /// Adds the changes of some tenants, so that recording goes on between two calls.
    pub(crate) fn collect_changes(&mut self, changes: &mut Changes, context: &Context) -> io::Result<()> {
        self.advance(context, context.now - HOLD_TIME)?;
        for _ in 0..TENANTS_PER_JOB_MAX {
            let (true, Some(key), Some(unarchived)) =
                (changes.has_room(), changes.next.clone(), &self.directory.unarchived)
            else {
                break;
            };
            let following = unarchived
                .range((Bound::Excluded(&key), Bound::Unbounded))
                .next()
                .map(|(key, _)| key.clone());
            let is_done = match (unarchived.get(&key).copied(), self.tenants.get_mut(&key.1)) {
                (Some(backlog), Some(log)) => log.collect(backlog, changes, &mut self.directory, context)?,
                (backlog, _) => {
                    changes.receipts.extend(backlog.map(|backlog| (key.1, backlog)));
                    true
                }
            };
            if is_done {
                changes.next = following;
            }
        }
        Ok(())
    }

    pub(crate) fn confirm_changes(&mut self, day: Day, receipts: Vec<(Owner, Backlog)>) {
        let Some(unarchived) = &mut self.directory.unarchived else { return };
        for (owner, receipt) in receipts {
            let key = (day, owner);
            if let Some(backlog) =
                unarchived.remove(&key).filter(|backlog| backlog.version != receipt.version)
            {
                unarchived.insert(key, Backlog { saved_us: receipt.saved_us, ..backlog });
            }
        }
    }
}

const TENANTS_PER_JOB_MAX: usize = 64;
