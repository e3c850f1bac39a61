//! Checks whether several tenants of the same backends have bad results. Only then does the health monitor suspect the
//! backends, because the failures of a single tenant may be its own fault.

use std::collections::VecDeque;

use graticule_node_atomics::Moment;

use super::window::AGE_MAX;

/// The tenants that have last used a set of backends, the latest first. Each has one entry, however many requests it sends.
#[derive(Debug, Default)]
pub(crate) struct Agreement(VecDeque<Vote>);

#[derive(Debug, Clone, Copy)]
struct Vote {
    tenant: u64,
    seen_at: Moment,
    bad_at: Option<Moment>,
}

impl Agreement {
    pub(crate) fn note_use(&mut self, tenant: u64, now: Moment) {
        let known = self.0.iter().position(|vote| vote.tenant == tenant).and_then(|at| self.0.remove(at));
        self.0.truncate(TENANTS_MAX - 1);
        self.0.push_front(Vote { tenant, seen_at: now, bad_at: known.and_then(|vote| vote.bad_at) });
    }

    /// Records a bad result of the tenant whose use was noted last.
    pub(crate) fn note_bad(&mut self, now: Moment) {
        if let Some(vote) = self.0.front_mut() {
            vote.bad_at = Some(now);
        }
    }

    pub(crate) fn has_several_tenants(&self) -> bool {
        self.0.len() >= 2
    }

    /// Returns whether two tenants, and a quarter of the active ones, have had a bad result lately.
    pub(crate) fn is_reached(&self, now: Moment) -> bool {
        let active = self.0.iter().take_while(|vote| now.since(vote.seen_at) < AGE_MAX);
        let bad = active.clone().filter(|vote| vote.bad_at.is_some_and(|at| now.since(at) < AGE_MAX)).count();
        bad >= 2 && 4 * bad >= active.count()
    }
}

const TENANTS_MAX: usize = 32;
