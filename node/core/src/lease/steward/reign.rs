//! The decisions of one reign: which asks count, and when leases may grow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_gossip_core::NodeName;

use super::lease_table::{GrantContext, HolderId, LeaseTable};
use crate::Moment;
use crate::lease::TTL_WITH_DRIFT;
use crate::lease::messages::{Ask, AskNumber, AskOutcome, Leases};
use crate::lease::rules::{Rule, enforced};

#[derive(Debug)]
pub(super) struct Reign {
    /// The nodes that may hold leases.
    holders: BTreeMap<NodeName, KnownHolder>,
    last_id: u64,
    /// The nodes that may hold leases of earlier reigns that are not in the table.
    unreported: BTreeSet<NodeName>,
    /// When all leases of earlier reigns have ended.
    freeze_end: Moment,
    table: LeaseTable,
    next_expiry: Moment,
}

#[derive(Debug)]
struct KnownHolder {
    id: HolderId,
    last_ask: AskNumber,
    /// When all of its leases have ended.
    until: Moment,
}

impl Reign {
    pub(super) fn begin(holders: &[NodeName], now: Moment) -> Self {
        let mut reign = Self {
            holders: BTreeMap::new(),
            last_id: 0,
            unreported: holders.iter().cloned().collect(),
            freeze_end: now + TTL_WITH_DRIFT,
            table: LeaseTable::default(),
            next_expiry: now,
        };
        for node in holders {
            reign.holder(node, now);
        }
        reign
    }

    /// Returns the nodes that may hold leases, in order.
    pub(super) fn holders(&self) -> impl Iterator<Item = &NodeName> + Clone {
        self.holders.keys()
    }

    /// Decides about an ask that names this reign. Returns `None` if it is dropped.
    pub(super) fn decide(&mut self, node: &NodeName, ask: &Ask, now: Moment) -> Option<AskOutcome> {
        if !self.table.has_room_for(&ask.budgets) {
            return None;
        }
        let holder = self.holder(node, now);
        if enforced(Rule::LateAskIsDropped) && ask.number <= holder.last_ask {
            return (ask.number.generation < holder.last_ask.generation).then_some(AskOutcome::Superseded);
        }
        (holder.last_ask, holder.until) = (ask.number, now + TTL_WITH_DRIFT);
        let id = holder.id;
        if ask.is_leaving {
            self.table.release(id);
        }
        if ask.is_whole {
            self.unreported.remove(node);
        }
        let context = GrantContext { holder: id, is_frozen: self.is_frozen(now), now };
        Some(AskOutcome::Leases(self.grant(ask, context)))
    }

    /// Returns whether leases of earlier reigns may exist that the table does not contain.
    fn is_frozen(&self, now: Moment) -> bool {
        enforced(Rule::Freeze) && now < self.freeze_end && !self.unreported.is_empty()
    }

    fn grant(&mut self, ask: &Ask, context: GrantContext) -> Leases {
        let grants = ask.budgets.iter().map(|listing| self.table.grant(listing, context)).collect();
        Leases { grants, outdated: self.table.take_outdated(context.holder), clock: context.now.as_micros() }
    }

    /// Forgets the holders and budgets whose leases have all ended.
    pub(super) fn expire(&mut self, now: Moment) {
        if now < self.next_expiry {
            return;
        }
        self.next_expiry = now + EXPIRY_INTERVAL;
        self.table.expire(now);
        for (_, holder) in self.holders.extract_if(.., |_, holder| holder.until <= now) {
            self.table.take_outdated(holder.id);
        }
    }

    fn holder(&mut self, node: &NodeName, now: Moment) -> &mut KnownHolder {
        self.holders.entry(node.clone()).or_insert_with(|| {
            self.last_id += 1;
            KnownHolder {
                id: HolderId(self.last_id),
                last_ask: AskNumber::default(),
                until: now + TTL_WITH_DRIFT,
            }
        })
    }
}

const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
