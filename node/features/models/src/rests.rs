//! The node's table of cooldowns (*rests*): the targets that requests avoid, and which request probes one of them.
//!
//! A prompt can provoke almost any error, so a cooldown applies to the tenant that has met the failure. Only a failure that would
//! cost every tenant time is shared, and that changes the order of targets but never refuses a request.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use graticule_node_atomics::Moment;
use graticule_node_base::text::sip_hash;
use graticule_node_policy::document::Canonical;
use graticule_node_policy::policy::Tenant;
use graticule_node_routing::providers::PermittedTarget;

use crate::keys::Credential;
use crate::rest::{Rest, RestCause, Setback};

/// The cooldowns of all targets. Workers read the table without a lock, and replace it as a whole.
#[derive(Debug, Default)]
pub struct Rests {
    table: ArcSwap<Table>,
    answers: LastAnswers,
}

type Table = BTreeMap<RestKey, Rest>;

/// One model of one provider with one key, which is what providers limit, as one tenant uses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestId {
    pub(crate) tenant: u64,
    pub(crate) target: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RestKey {
    /// `None` for all tenants.
    tenant: Option<u64>,
    target: u64,
}

/// The right of one request to try a target that rests.
#[derive(Debug, Clone, Copy)]
pub struct Probe {
    key: RestKey,
    /// How long to wait for a target that has hung, if another one can serve the request.
    pub patience: Option<Duration>,
}

/// When targets have last answered. Each slot has the upper bits of a key, and a time in milliseconds.
#[derive(Debug)]
struct LastAnswers(Box<[AtomicU64]>);

impl RestId {
    pub fn of(permitted: PermittedTarget<'_>, key: Option<&Credential>, tenant: &Tenant) -> Self {
        Self {
            tenant: Canonical::of(tenant.id.as_str()).text(&tenant.life.to_string()).digest().prefix(),
            target: sip_hash((permitted.provider.tag, &permitted.target.model, key)),
        }
    }

    /// Returns what stands for the tenant in prompt caches. It is the same for all targets and releases, because Claude's
    /// reasoning is bound to the system prompt that it was written after.
    pub fn cache_scope(self) -> u64 {
        self.tenant
    }

    fn own(self) -> RestKey {
        RestKey { tenant: Some(self.tenant), target: self.target }
    }

    fn shared(self) -> RestKey {
        RestKey { tenant: None, target: self.target }
    }
}

impl Rests {
    /// Returns the rest that applies to a request.
    pub fn get(&self, id: RestId, now: Moment) -> Option<Rest> {
        find(&self.table.load(), id, now).map(|(_, rest)| rest)
    }

    /// Makes a request the probe of a resting target, unless that is not due or another request was faster.
    pub fn claim_probe(&self, id: RestId, request_bytes: usize, now: Moment) -> Option<Probe> {
        self.update(|table| {
            let (key, mut rest) = find(table, id, now).filter(|(_, rest)| rest.is_due(request_bytes, now))?;
            let patience = rest.begin_probe(request_bytes, now);
            table.insert(key, rest);
            Some(Probe { key, patience })
        })
    }

    /// Notes that a probe has run out of patience.
    pub fn end_probe(&self, probe: Probe, now: Moment) {
        self.update(|table| {
            if let Some(rest) = table.get_mut(&probe.key) {
                rest.end_probe(probe.patience.unwrap_or_default(), now);
            }
        });
    }

    /// Notes a failed attempt, and returns the rest that now applies.
    pub fn fail(&self, id: RestId, setback: &Setback, probe: Option<Probe>, now: Moment) -> Option<Rest> {
        // A target that has answered others meanwhile is slow with this prompt, and does not hang.
        let counts = |key| !setback.cause.is_hang() || !self.answers.is_after(key, setback.began);
        let counts_for_all = setback.is_shared && counts(id.shared());
        let counts_for_tenant = counts(id.own());
        self.update(|table| {
            table.retain(|_, rest| rest.until > now);
            // A tenant cannot prolong a shared rest with prompts that fail only for itself.
            let is_known = find(table, id, now).is_some();
            let is_shared_probe = probe.is_some_and(|probe| probe.key == id.shared());
            if counts_for_all && (is_shared_probe || !is_known) {
                add(table, id.shared(), setback, now);
            }
            if counts_for_tenant && !(counts_for_all && is_shared_probe) {
                add(table, id.own(), setback, now);
            }
            find(table, id, now).map(|(_, rest)| rest)
        })
    }

    /// Notes the first output of an attempt that `began` then, or with `is_complete` its last.
    pub fn answer(&self, id: RestId, began: Moment, is_complete: bool, now: Moment) {
        let keys = [id.own(), id.shared()];
        for key in keys {
            self.answers.note(key, now);
        }
        let is_disproved = |table: &Table, key: &RestKey| {
            table.get(key).is_some_and(|rest| match rest.cause {
                RestCause::Silent | RestCause::GivenUp => true,
                RestCause::BrokenStreams => is_complete,
                // A long answer may have been admitted before the target began to refuse.
                RestCause::RateLimited | RestCause::Unavailable => began >= rest.failed_at,
                RestCause::Failing => began >= rest.failed_at || !rest.is_in_force(now),
            })
        };
        if keys.iter().any(|key| is_disproved(&self.table.load(), key)) {
            self.update(|table| {
                for key in &keys {
                    if is_disproved(table, key) {
                        table.remove(key);
                    }
                }
            });
        }
    }

    fn update<T: Default>(&self, change: impl Fn(&mut Table) -> T) -> T {
        let mut result = T::default();
        self.table.rcu(|table| {
            let mut table = Table::clone(table);
            result = change(&mut table);
            table
        });
        result
    }
}

/// The tenant's own rest comes first, so that the probes of a shared one are left to the others.
fn find(table: &Table, id: RestId, now: Moment) -> Option<(RestKey, Rest)> {
    let in_force = |key| Some((key, *table.get(&key).filter(|rest| rest.is_in_force(now))?));
    in_force(id.own()).or_else(|| in_force(id.shared()))
}

/// Makes room at the expense of the tenant that has too many rests, or else of the rest that ends first.
fn add(table: &mut Table, key: RestKey, setback: &Setback, now: Moment) {
    let earlier = table.remove(&key);
    let same_tenant = table.range(RestKey { target: 0, ..key }..=RestKey { target: u64::MAX, ..key });
    let evicted = if same_tenant.clone().count() >= TENANT_RESTS_MAX {
        same_tenant.min_by_key(|(_, rest)| rest.until)
    } else if table.len() >= RESTS_MAX {
        table.iter().min_by_key(|(_, rest)| rest.until)
    } else {
        None
    };
    if let Some(evicted) = evicted.map(|(key, _)| *key) {
        table.remove(&evicted);
    }
    let rest = Rest::after(earlier, setback, now);
    table.insert(key, Rest { is_requested: rest.is_requested && key.tenant.is_some(), ..rest });
}

impl LastAnswers {
    fn note(&self, key: RestKey, now: Moment) {
        let (slot, tag) = self.slot(key);
        slot.store(tag | Self::time(now), Ordering::Relaxed);
    }

    /// Is also false if another key has taken the slot since.
    fn is_after(&self, key: RestKey, moment: Moment) -> bool {
        let (slot, tag) = self.slot(key);
        let value = slot.load(Ordering::Relaxed);
        value & !TIME_MASK == tag && value & TIME_MASK > Self::time(moment)
    }

    fn slot(&self, key: RestKey) -> (&AtomicU64, u64) {
        let hash = key.target ^ key.tenant.unwrap_or_default();
        (&self.0[hash as usize % ANSWER_SLOTS], hash & !TIME_MASK)
    }

    fn time(moment: Moment) -> u64 {
        (moment.as_micros() / 1_000) & TIME_MASK
    }
}

impl Default for LastAnswers {
    fn default() -> Self {
        Self(std::iter::repeat_with(AtomicU64::default).take(ANSWER_SLOTS).collect())
    }
}

const RESTS_MAX: usize = 1_024;
const TENANT_RESTS_MAX: usize = 128;
const ANSWER_SLOTS: usize = 512;
const TIME_MASK: u64 = (1 << 44) - 1;

#[cfg(test)]
mod tests;
