//! What each node may hold of each budget, and how much more it can be granted (rules 4, 5, 12 and 13).

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_atomics::Moment;
use graticule_node_routing::budget::BudgetKey;

use super::fair_shares::FairShares;
use crate::lease::TTL_WITH_DRIFT;
use crate::lease::messages::{Ask, Grant, Listing, Unspent};
use crate::lease::portion::{Demand, Portion, WHOLE};
use crate::lease::rules::{Rule, enforced};

/// Identifies a holder within a reign.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HolderId(pub(super) u64);

#[derive(Debug, Default)]
pub(super) struct LeaseTable {
    budgets: BTreeMap<BudgetKey, Rows>,
    /// The budgets of which each holder has much more or less than its fair portion.
    outdated: BTreeMap<HolderId, BTreeSet<BudgetKey>>,
}

/// What all grants in the answer to one ask have in common.
#[derive(Debug, Clone, Copy)]
pub(super) struct GrantContext {
    pub(super) holder: HolderId,
    /// Whether there may be leases of earlier reigns that are not in the table.
    pub(super) is_frozen: bool,
    pub(super) now: Moment,
}

/// The leases of one budget.
#[derive(Debug, Default)]
struct Rows {
    /// The most recent is last.
    rows: Vec<Row>,
    /// The unspent tokens that are in no node's bucket.
    reserve: u32,
}

/// One node's lease of one budget.
#[derive(Debug)]
struct Row {
    holder: HolderId,
    demand: Option<Demand>,
    /// The burst of the whole budget in the node's document.
    burst: u32,
    granted: Portion,
    /// The most that the node may hold, whether or not it has received the grant.
    counted: Portion,
    decided_at: Moment,
    is_outdated: bool,
}

impl LeaseTable {
    pub(super) fn has_capacity_for(&self, listings: &[Listing]) -> bool {
        self.budgets.len() < BUDGETS_MAX
            || listings.iter().all(|listing| self.budgets.contains_key(&listing.key))
    }

    /// Grants a holder as much of its fair portion as no other node may hold.
    pub(super) fn grant(&mut self, listing: &Listing, context: GrantContext) -> Grant {
        let others = self.budgets.entry(listing.key.clone()).or_default();
        let previous = others.take_row(context);
        let free = others.free(listing);
        let shares = others.fair_shares(listing);
        let fair = shares.portion(listing.demand);
        // Nothing shrinks during the freeze either, because no other node could use it.
        let mut granted = if context.is_frozen { listing.held } else { fair };
        if enforced(Rule::PortionsFit) {
            // The last grant has been counted ever since, so it can be renewed while the burst is being lowered.
            granted = granted.min(previous.as_ref().map_or(free, |row| free.max(row.granted)));
        }
        if let Some(unspent) = listing.unspent {
            others.add_to_reserve(unspent, previous.as_ref());
        }
        let tokens = others.take_from_reserve(listing.held, granted, free);
        if !context.is_frozen {
            others.mark_outdated(&shares, |holder| {
                self.outdated.entry(holder).or_default().insert(listing.key.clone());
            });
        }
        others.rows.push(Row::new(listing, granted, context));
        Grant {
            portion: granted,
            is_partial: granted.is_short_of(fair),
            tokens: (tokens > 0).then_some(tokens),
        }
    }

    /// Returns the budgets that a holder should list again, as far as they fit into an ask.
    pub(super) fn take_outdated(&mut self, holder: HolderId) -> Vec<BudgetKey> {
        self.outdated.remove(&holder).into_iter().flatten().take(Ask::BUDGETS_MAX).collect()
    }

    /// Removes all leases of a holder that has dropped them.
    pub(super) fn release(&mut self, holder: HolderId) {
        self.budgets.values_mut().for_each(|leases| leases.rows.retain(|row| row.holder != holder));
    }

    /// Removes the budgets whose leases have all ended.
    pub(super) fn expire(&mut self, now: Moment) {
        self.budgets.retain(|_, leases| leases.rows.last().is_some_and(|row| row.is_counted(now)));
    }
}

impl Rows {
    /// Removes the leases that have ended. Removes and returns that of the asking holder.
    fn take_row(&mut self, GrantContext { holder, now, .. }: GrantContext) -> Option<Row> {
        self.rows.retain(|row| row.is_counted(now));
        self.rows.extract_if(.., |row| row.holder == holder).next()
    }

    /// Keeps the tokens that a holder has removed, if its `previous` lease has been counted for their room ever since.
    /// Otherwise, other nodes may have filled that room meanwhile.
    fn add_to_reserve(&mut self, unspent: Unspent, previous: Option<&Row>) {
        let room = previous
            .filter(|row| row.decided_at.as_micros() == unspent.decided_at)
            .map_or(0, |row| row.counted.saturating_sub(row.granted).burst);
        let tokens =
            if enforced(Rule::UnspentNamesGrant) { unspent.tokens.min(room) } else { unspent.tokens };
        self.reserve = self.reserve.saturating_add(tokens);
    }

    /// Returns the tokens for a holder whose portion goes from `held` to `granted`, while others leave it `free`.
    fn take_from_reserve(&mut self, held: Portion, granted: Portion, free: Portion) -> u32 {
        if enforced(Rule::ReserveFits) {
            self.reserve = self.reserve.min(free.saturating_sub(held).burst);
        }
        let tokens = self.reserve.min(granted.saturating_sub(held).burst);
        self.reserve -= tokens;
        tokens
    }

    /// Divides the budget among these holders and the one that has sent `listing`.
    fn fair_shares(&self, listing: &Listing) -> FairShares {
        let demands = self.rows.iter().filter_map(|row| row.demand).chain(listing.demand);
        FairShares::new(demands, self.highest_burst(listing))
    }

    /// Returns what none of these holders may hold.
    fn free(&self, listing: &Listing) -> Portion {
        let all =
            Portion { share: WHOLE, burst: self.highest_burst(listing).max(self.rows.len() as u32 + 1) };
        self.rows.iter().fold(all, |free, row| free.saturating_sub(row.counted))
    }

    /// During a rollout, the highest burst counts. Nodes with a lower one would otherwise get none.
    fn highest_burst(&self, listing: &Listing) -> u32 {
        self.rows.iter().fold(listing.burst, |highest, row| highest.max(row.burst))
    }

    /// Calls `notify`, once per lease, with the holders that have much more or less than their fair portion.
    fn mark_outdated(&mut self, shares: &FairShares, mut notify: impl FnMut(HolderId)) {
        for row in self.rows.iter_mut().filter(|row| !row.is_outdated) {
            let fair = shares.portion(row.demand);
            row.is_outdated = fair.is_short_of(row.granted) || row.granted.is_short_of(fair);
            if row.is_outdated {
                notify(row.holder);
            }
        }
    }
}

impl Row {
    fn new(listing: &Listing, granted: Portion, context: GrantContext) -> Self {
        Self {
            holder: context.holder,
            demand: listing.demand,
            burst: listing.burst,
            granted,
            counted: if enforced(Rule::LargerPortionCounts) { granted.max(listing.held) } else { granted },
            decided_at: context.now,
            is_outdated: false,
        }
    }

    fn is_counted(&self, now: Moment) -> bool {
        now < self.decided_at + TTL_WITH_DRIFT
    }
}

/// Once this many budgets have leases, asks for further ones are dropped.
const BUDGETS_MAX: usize = 100_000;

#[cfg(test)]
mod tests;
