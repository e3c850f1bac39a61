//! Counts what this node does with one request or connection, as evidence of residency.

use std::rc::Rc;
use std::sync::Arc;

use graticule_node_base::cache_outcome::CacheResult;
use graticule_node_policy::policy::{ModelTarget, Policy, TenantIndex};
use graticule_node_state::{AppliedRule, Handling};

use super::RequestRecord;
use crate::gateway::witness::{RuleCounters, Witness};

/// What has been counted as evidence for one request. It is empty unless the node records evidence and knows the tenant.
#[derive(Default)]
pub(super) struct Witnessed {
    /// Those of the last decision.
    counters: Option<Rc<RuleCounters>>,
    /// A bit for each [`Handling`] that is counted already, so that retries are not.
    counted: u16,
}

impl RequestRecord {
    /// Returns whether the arrival has yet to be counted. A fetch of the cache has not arrived from anywhere.
    #[inline]
    pub(crate) fn is_arriving(&self) -> bool {
        self.evidence.counters.is_none() && !self.is_for_fetch()
    }

    /// Notes the rule of a decision, under which everything that follows is counted. `arrival` is counted at the first.
    #[inline]
    pub(crate) fn witness_rule(
        &mut self,
        witness: &Witness,
        policy: &Arc<Policy>,
        tenant: TenantIndex,
        rule: AppliedRule,
        arrival: Option<Handling>,
    ) {
        let Some(tenant) = policy.tenant(tenant) else { return };
        let counters = witness.counters(policy, tenant, rule);
        match &self.evidence.counters {
            Some(earlier) if Rc::ptr_eq(earlier, &counters) => return,
            // What happens under other rules has to be judged by those.
            Some(_) => self.evidence.counted = 0,
            None => {
                if let Some(arrival) = arrival.filter(|_| self.is_arriving()) {
                    counters.count(arrival);
                }
            }
        }
        self.evidence.counters = Some(counters);
    }

    /// Counts a way of handling the request, once.
    #[inline]
    pub(crate) fn witness(&mut self, handling: impl FnOnce() -> Option<Handling>) {
        if let Some(counters) = &self.evidence.counters
            && let Some(handling) = handling()
        {
            let bit = 1 << handling as u16;
            if self.evidence.counted & bit == 0 {
                self.evidence.counted |= bit;
                counters.count(handling);
            }
        }
    }

    /// Counts a call of a model, before the prompt leaves.
    pub(crate) fn witness_model_call(&self, target: &ModelTarget) {
        if let Some(counters) = &self.evidence.counters {
            counters.count_model_call(target);
        }
    }

    /// Counts a stored response, which is served here whichever region has produced it.
    pub(super) fn witness_cache(&mut self, result: CacheResult) {
        self.witness(|| result.is_hit().then_some(Handling::Served));
        self.witness(|| {
            (result.is_hit() || result == CacheResult::Revalidated).then_some(Handling::CacheHit)
        });
    }

    #[inline]
    pub(super) fn witness_outcome(&self) {
        if self.outcome.reason.is_some() && self.evidence.counted & (1 << Handling::Refused as u16) == 0 {
            self.witness_record(Handling::Refused);
        }
    }

    /// Counts the line that was written to the access log, if the node has one.
    pub(super) fn witness_log_line(&self) {
        if self.recorder.access_log().is_some() {
            self.witness_record(Handling::Logged);
        }
    }

    /// Counts something that is recorded when the request has ended.
    #[inline]
    pub(super) fn witness_record(&self, handling: Handling) {
        if let Some(counters) = &self.evidence.counters {
            counters.count(handling);
        }
    }
}
