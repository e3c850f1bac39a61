//! All accounts of a node. The work for a sample grows with the budgets in use, not with the idle ones.

use std::sync::Arc;

use graticule_node_routing::budget::{BudgetKey, Budgets, Census, Limiter};
use graticule_node_shared::Moment;

use super::account::{Account, Circumstances};

#[derive(Debug, Default)]
pub(super) struct Accounts {
    /// Ordered by key.
    slots: Vec<Slot>,
    /// The position at which the next sample continues with the idle accounts.
    next: usize,
    has_fleet_wide: bool,
    pub(super) census: Census,
}

/// Has everything that a pass needs to skip an account without reading it.
#[derive(Debug)]
struct Slot {
    limiter: Arc<Limiter>,
    account: Box<Account>,
    is_idle: bool,
    is_fleet_wide: bool,
}

impl Slot {
    /// Unless it `may_wait`, the next sample looks at the account even if it is idle.
    fn new(limiter: &Arc<Limiter>, account: Account, may_wait: bool) -> Self {
        Self {
            limiter: Arc::clone(limiter),
            is_idle: may_wait && account.is_idle(),
            is_fleet_wide: account.is_fleet_wide(),
            account: Box::new(account),
        }
    }
}

impl Accounts {
    /// The number of idle accounts that one sample looks at.
    pub(super) const IDLE_SAMPLED_MAX: usize = 5_000;

    /// Opens the next few accounts of the first budgets, and returns whether all are open.
    pub(super) fn open_next(&mut self, budgets: &Budgets, now: Moment) -> bool {
        let missing = budgets.all().get(self.slots.len()..).unwrap_or_default();
        let may_wait = !self.slots.is_empty();
        self.slots.reserve_exact(missing.len());
        for limiter in missing.iter().take(Self::IDLE_SAMPLED_MAX) {
            self.slots.push(Slot::new(limiter, Account::new(Arc::clone(limiter), now), may_wait));
        }
        missing.len() <= Self::IDLE_SAMPLED_MAX
    }

    pub(super) fn follow(&mut self, budgets: &Budgets, now: Moment) {
        let mut before = std::mem::take(&mut self.slots).into_iter().peekable();
        self.slots.reserve_exact(budgets.all().len());
        let mut changed = 0;
        for limiter in budgets.all() {
            let is_same = |slot: &Slot| Arc::ptr_eq(&slot.limiter, limiter);
            let mut continued = None;
            while let Some(slot) = before.next_if(|slot| !is_same(slot) && slot.limiter.key <= limiter.key) {
                continued = slot.account.continue_with(limiter, now);
            }
            self.slots.push(before.next_if(is_same).unwrap_or_else(|| {
                let account = continued.unwrap_or_else(|| Account::new(Arc::clone(limiter), now));
                changed += 1;
                Slot::new(limiter, account, changed > Self::IDLE_SAMPLED_MAX)
            }));
        }
        before.for_each(|slot| slot.account.close(now));
        self.has_fleet_wide = self.slots.iter().any(|slot| slot.is_fleet_wide);
    }

    /// Samples all accounts that are in use, and the next idle ones.
    pub(super) fn sample(&mut self, circumstances: Circumstances, now: Moment) {
        let from = if self.next < self.slots.len() { self.next } else { 0 };
        self.next = from + Self::IDLE_SAMPLED_MAX;
        for (at, slot) in self.slots.iter_mut().enumerate() {
            if !slot.is_idle || (from..self.next).contains(&at) {
                slot.account.count_outsiders(&self.census);
                slot.account.sample(circumstances, now);
                slot.is_idle = slot.account.is_idle();
            }
        }
    }

    pub(super) fn has_fleet_wide(&self) -> bool {
        self.has_fleet_wide
    }

    /// Returns the accounts that may have a lease or want one, with their positions.
    pub(super) fn in_use(&self) -> impl Iterator<Item = (usize, &Account)> {
        let all = self.slots.iter().enumerate();
        all.filter(|(_, slot)| !slot.is_idle).map(|(at, slot)| (at, &*slot.account))
    }

    pub(super) fn in_use_mut(&mut self) -> impl Iterator<Item = &mut Account> {
        self.slots.iter_mut().filter(|slot| !slot.is_idle).map(|slot| &mut *slot.account)
    }

    pub(super) fn at(&self, at: usize) -> &Account {
        &self.slots[at].account
    }

    /// Returns an account, which is in use from now on.
    pub(super) fn at_mut(&mut self, at: usize) -> &mut Account {
        let slot = &mut self.slots[at];
        slot.is_idle = false;
        &mut slot.account
    }

    /// Returns an account, which is in use from now on.
    pub(super) fn get_mut(&mut self, key: &BudgetKey) -> Option<&mut Account> {
        let at = self.slots.binary_search_by(|slot| slot.limiter.key.cmp(key)).ok()?;
        Some(self.at_mut(at))
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::testing::policy_with_budgets;
    use graticule_node_policy::policy::Tenant;

    use super::*;

    #[test]
    fn accounts_that_are_opened_in_parts_equal_those_that_are_opened_at_once() {
        let mut policy = policy_with_budgets("all = { rate = '5/s' }");
        let like = Tenant::clone(&policy.tenants[0]);
        let tenant = |number| Tenant { id: format!("t{number:05}").parse().unwrap(), ..like.clone() }.into();
        policy.tenants = (0..=2 * Accounts::IDLE_SAMPLED_MAX).map(tenant).collect();
        let budgets = Budgets::new(&policy, 1);
        let now = Moment::default();
        let mut in_parts = Accounts::default();
        assert_eq!([(); 3].map(|()| in_parts.open_next(&budgets, now)), [false, false, true]);
        let [in_parts, at_once] = [in_parts, Accounts::default()].map(|mut accounts| {
            accounts.follow(&budgets, now);
            assert!(accounts.has_fleet_wide());
            accounts.slots.iter().map(|slot| (slot.limiter.key.clone(), slot.is_idle)).collect::<Vec<_>>()
        });
        assert_eq!(in_parts, at_once);
    }
}
