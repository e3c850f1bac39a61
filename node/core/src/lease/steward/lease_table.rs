//! What each node may hold of each budget, and how much more it can be granted (rules 4 and 5).

use std::collections::{BTreeMap, BTreeSet};

use super::fair_shares::FairShares;
use crate::Moment;
use crate::budget::BudgetKey;
use crate::lease::TTL_WITH_DRIFT;
use crate::lease::messages::{Ask, Grant, Listing};
use crate::lease::portion::{Demand, Portion, WHOLE};
use crate::lease::rules::{Rule, enforced};

/// Identifies a holder within a reign.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HolderId(pub(super) u64);

#[derive(Debug, Default)]
pub(super) struct LeaseTable {
    /// The rows of each budget, the most recent last.
    budgets: BTreeMap<BudgetKey, Vec<Row>>,
    /// The budgets of which each holder has much more or less than its fair portion.
    outdated: BTreeMap<HolderId, BTreeSet<BudgetKey>>,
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
    until: Moment,
    is_outdated: bool,
}

impl LeaseTable {
    pub(super) fn has_room_for(&self, listings: &[Listing]) -> bool {
        self.budgets.len() < BUDGETS_MAX
            || listings.iter().all(|listing| self.budgets.contains_key(&listing.key))
    }

    /// Grants a holder as much of its fair portion as no other node may hold.
    pub(super) fn grant(
        &mut self,
        holder: HolderId,
        listing: &Listing,
        is_frozen: bool,
        now: Moment,
    ) -> Grant {
        let &Listing { ref key, burst, held, demand } = listing;
        let rows = self.budgets.entry(key.clone()).or_default();
        rows.retain(|row| now < row.until);
        let previous = rows.extract_if(.., |row| row.holder == holder).next();
        // During a rollout, the highest burst counts. Nodes with a lower one would otherwise get none.
        let burst = rows.iter().fold(burst, |highest, row| highest.max(row.burst));
        let shares = FairShares::new(rows.iter().filter_map(|row| row.demand).chain(demand), burst);
        let fair = shares.portion(demand);
        // Nothing shrinks during the freeze either, because no other node could use it.
        let mut granted = if is_frozen { held } else { fair };
        if enforced(Rule::PortionsFit) {
            let all = Portion { share: WHOLE, burst: burst.max(rows.len() as u32 + 1) };
            let free = rows.iter().fold(all, |free, row| free.saturating_sub(row.counted));
            // The last grant has been counted ever since, so it can be renewed while the burst is being lowered.
            granted = granted.min(free.max(previous.map_or(Portion::NONE, |row| row.granted)));
        }
        for row in rows.iter_mut().filter(|row| !is_frozen && !row.is_outdated) {
            let fair = shares.portion(row.demand);
            row.is_outdated = fair.is_short_of(row.granted) || row.granted.is_short_of(fair);
            if row.is_outdated {
                self.outdated.entry(row.holder).or_default().insert(key.clone());
            }
        }
        let counted = if enforced(Rule::LargerPortionCounts) { granted.max(held) } else { granted };
        rows.push(Row {
            holder,
            demand,
            burst: listing.burst,
            granted,
            counted,
            until: now + TTL_WITH_DRIFT,
            is_outdated: false,
        });
        Grant { portion: granted, is_partial: granted.is_short_of(fair) }
    }

    /// Returns the budgets that a holder should list again, as far as they fit into an ask.
    pub(super) fn take_outdated(&mut self, holder: HolderId) -> Vec<BudgetKey> {
        self.outdated.remove(&holder).into_iter().flatten().take(Ask::BUDGETS_MAX).collect()
    }

    /// Removes all leases of a holder that has dropped them.
    pub(super) fn release(&mut self, holder: HolderId) {
        self.budgets.values_mut().for_each(|rows| rows.retain(|row| row.holder != holder));
    }

    /// Removes the budgets whose leases have all ended.
    pub(super) fn expire(&mut self, now: Moment) {
        self.budgets.retain(|_, rows| rows.last().is_some_and(|row| now < row.until));
    }
}

/// Once this many budgets have leases, asks for further ones are dropped.
const BUDGETS_MAX: usize = 100_000;
