//! Chooses the claims that are looked up next: new ones often, old ones seldom, and tenants in turn.

use std::cmp::Reverse;
use std::sync::Arc;

use graticule_node_policy::policy::{HostProof, Tenant, TenantId};

/// The claims that are unproven, or whose hosts have not led to the fleet yet. Times are milliseconds since its creation.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    /// Ordered by id.
    tenants: Vec<Waiting>,
    has_begun: bool,
}

/// A tenant with claims to hosts that wait for a DNS lookup.
#[derive(Debug)]
struct Waiting {
    tenant: Arc<Tenant>,
    /// When one of them was last looked up.
    turn_ms: i64,
    /// Ordered by host.
    claims: Vec<Claim>,
}

#[derive(Debug, Clone, Copy)]
struct Claim {
    /// Its position among the tenant's proofs.
    at: usize,
    since_ms: i64,
    checked_ms: i64,
}

impl Schedule {
    /// Takes the claims from `tenants`, which are ordered by id.
    pub(crate) fn follow(&mut self, tenants: &[Arc<Tenant>], now_ms: i64) {
        let since_ms = if self.has_begun { now_ms } else { now_ms - AGE_AT_START_MS };
        self.has_begun = true;
        let mut known = std::mem::take(&mut self.tenants).into_iter().peekable();
        for tenant in
            tenants.iter().filter(|tenant| tenant.proofs.iter().any(|proof| !proof.state.is_final()))
        {
            while known.next_if(|old| old.tenant.id < tenant.id).is_some() {}
            self.tenants.push(match known.next_if(|old| old.tenant.id == tenant.id) {
                Some(old) if Arc::ptr_eq(&old.tenant, tenant) => old,
                old => Waiting::of(tenant, old.as_ref(), since_ms, now_ms),
            });
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tenants.is_empty()
    }

    /// Returns at most `count` claims to look up now. No tenant gets a second one while another waits for its first.
    pub(crate) fn take_due(&mut self, count: usize, now_ms: i64) -> Vec<(TenantId, HostProof)> {
        let mut offers = Vec::new();
        for (position, waiting) in self.tenants.iter().enumerate() {
            for (rank, at) in waiting.most_overdue(now_ms).into_iter().enumerate() {
                let urgency = waiting.claims[at].urgency(waiting.turn_ms, now_ms);
                offers.push((rank, Reverse(urgency), position, at));
            }
        }
        if offers.len() > count {
            offers.select_nth_unstable(count);
            offers.truncate(count);
        }
        let take = |(_, _, position, at): (_, _, usize, usize)| {
            let waiting = &mut self.tenants[position];
            waiting.turn_ms = now_ms;
            waiting.claims[at].checked_ms = now_ms;
            (waiting.tenant.id.clone(), waiting.tenant.proofs[waiting.claims[at].at].clone())
        };
        offers.into_iter().map(take).collect()
    }
}

impl Waiting {
    /// Claims that `old` has too keep their times.
    fn of(tenant: &Arc<Tenant>, old: Option<&Self>, since_ms: i64, now_ms: i64) -> Self {
        let checked_ms = now_ms - INTERVAL_MS_MAX;
        let claim = |(at, proof): (usize, &HostProof)| {
            let known = old.and_then(|old| old.find(proof));
            Claim { at, ..known.unwrap_or(Claim { at, since_ms, checked_ms }) }
        };
        let open = tenant.proofs.iter().enumerate().filter(|(_, proof)| !proof.state.is_final());
        Self {
            tenant: Arc::clone(tenant),
            turn_ms: old.map_or(checked_ms, |old| old.turn_ms),
            claims: open.map(claim).collect(),
        }
    }

    fn find(&self, proof: &HostProof) -> Option<Claim> {
        let proof_of = |claim: &Claim| &self.tenant.proofs[claim.at];
        let claim =
            self.claims[self.claims.binary_search_by(|claim| proof_of(claim).host.cmp(&proof.host)).ok()?];
        (proof_of(&claim) == proof).then_some(claim)
    }

    /// Returns the positions of the claims for one turn.
    fn most_overdue(&self, now_ms: i64) -> Vec<usize> {
        let urgency = |at: &usize| self.claims[*at].urgency(self.claims[*at].checked_ms, now_ms);
        let mut due: Vec<_> = (0..self.claims.len()).filter(|at| urgency(at) >= DUE).collect();
        due.sort_by_key(|at| Reverse(urgency(at)));
        due.truncate(TURN_CLAIMS_MAX);
        due
    }
}

impl Claim {
    /// Returns the time since `last_ms`, in units of which [`DUE`] are its interval.
    fn urgency(self, last_ms: i64, now_ms: i64) -> i64 {
        let interval_ms =
            ((now_ms - self.since_ms) / AGE_PER_INTERVAL).clamp(INTERVAL_MS_MIN, INTERVAL_MS_MAX);
        (now_ms - last_ms) * DUE / interval_ms
    }
}

const DUE: i64 = 1_000;
const INTERVAL_MS_MIN: i64 = 2_000;
const INTERVAL_MS_MAX: i64 = 60_000;
const AGE_PER_INTERVAL: i64 = 20;
/// A node does not know the age of the claims that it starts with.
const AGE_AT_START_MS: i64 = 300_000;
const TURN_CLAIMS_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::{Permission, ProofState};

    use super::*;
    use crate::ownership::testing::proof;

    fn tenant(id: &str, claims: usize, state: ProofState) -> Arc<Tenant> {
        let proofs = (0..claims).map(|at| proof(&format!("h{at:04}.example"), state)).collect();
        Arc::new(Tenant { proofs, ..Tenant::of(id.parse().unwrap(), Permission::new([])) })
    }

    /// Returns the seconds in which a claim of `id` is looked up, with `count` lookups in each.
    fn turns(schedule: &mut Schedule, id: &str, count: usize, seconds: std::ops::Range<i64>) -> Vec<i64> {
        let has_turn = |second: &i64| {
            let due = schedule.take_due(count, second * 1_000);
            assert!(due.len() <= count);
            due.iter().any(|(tenant, _)| tenant.as_str() == id)
        };
        seconds.filter(has_turn).collect()
    }

    #[test]
    fn claim_is_looked_up_at_once_then_less_often_and_not_after_its_proof() {
        let mut schedule = Schedule::default();
        schedule.follow(&[], 0);
        schedule.follow(&[tenant("a", 1, ProofState::Pending)], 0);
        assert_eq!(turns(&mut schedule, "a", 10, 0..5), [0, 2, 4]);
        // Another version of the tenant does not make the claim new.
        schedule.follow(&[tenant("a", 1, ProofState::Pending)], 3_600_000);
        assert_eq!(turns(&mut schedule, "a", 10, 3_600..3_730), [3_600, 3_660, 3_720]);
        schedule.follow(&[tenant("a", 1, ProofState::Txt)], 3_730_000);
        assert!(schedule.is_empty());
    }

    #[test]
    fn tenants_with_many_claims_get_no_more_turns_than_one_with_a_single_claim() {
        let mut tenants: Vec<_> =
            (0..100).map(|at| tenant(&format!("a{at:03}"), 1_000, ProofState::Pending)).collect();
        tenants.push(tenant("z", 1, ProofState::Lost));
        let mut schedule = Schedule::default();
        schedule.follow(&tenants, 0);
        // The others take 21 s for a round, which is longer than the interval.
        let seconds = turns(&mut schedule, "z", 5, 0..43);
        assert_eq!(seconds.len(), 2, "{seconds:?}");
    }

    #[test]
    fn new_claim_goes_before_a_backlog() {
        let mut tenants: Vec<_> =
            (0..5_000).map(|at| tenant(&format!("a{at:04}"), 1, ProofState::Pending)).collect();
        let mut schedule = Schedule::default();
        schedule.follow(&tenants, 0);
        tenants.push(tenant("z", 1, ProofState::Pending));
        schedule.follow(&tenants, 0);
        let seconds = turns(&mut schedule, "z", 5, 0..30);
        assert!(seconds.len() >= 3 && seconds[0] == 0, "{seconds:?}");
    }
}
