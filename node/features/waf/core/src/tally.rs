//! Counts results, matches and engine time by tenant, in a limited number of series.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_base::waf_outcome::WafOutcome;
use graticule_node_policy::policy::TenantId;

#[derive(Debug, Clone, Default)]
pub struct Tally {
    pub tenants: BTreeMap<TenantId, Counts>,
    /// What exceeds the limits of `tenants`.
    pub others: Counts,
    tenants_max: usize,
    rule_series: usize,
}

#[derive(Debug, Clone, Default)]
pub struct Counts {
    /// The requests by the label of their result.
    pub results: BTreeMap<&'static str, u64>,
    /// The requests by the rules that they have matched.
    pub rules: BTreeMap<u32, u64>,
    pub engine_time: Duration,
}

impl Tally {
    pub fn new(tenants_max: usize) -> Self {
        Self { tenants_max, ..Self::default() }
    }

    pub fn count(&mut self, tenant: &TenantId, outcome: &WafOutcome) {
        *self.of(tenant).results.entry(outcome.result.into_str()).or_default() += 1;
        for rule in outcome.verdict.iter().flat_map(|verdict| &verdict.rules) {
            let rules = match self.tenants.get_mut(tenant) {
                Some(own) if own.rules.contains_key(rule) => &mut own.rules,
                Some(own) if self.rule_series < RULE_SERIES_MAX => {
                    self.rule_series += 1;
                    &mut own.rules
                }
                _ if self.others.rules.len() < OTHER_RULES_MAX || self.others.rules.contains_key(rule) => {
                    &mut self.others.rules
                }
                _ => continue,
            };
            *rules.entry(*rule).or_default() += 1;
        }
    }

    pub fn add_time(&mut self, tenant: &TenantId, time: Duration) {
        self.of(tenant).engine_time += time;
    }

    /// Frees the series of a tenant that no longer exists.
    pub fn remove(&mut self, tenant: &TenantId) {
        self.rule_series -= self.tenants.remove(tenant).map_or(0, |counts| counts.rules.len());
    }

    fn of(&mut self, tenant: &TenantId) -> &mut Counts {
        if self.tenants.len() < self.tenants_max || self.tenants.contains_key(tenant) {
            self.tenants.entry(tenant.clone()).or_default()
        } else {
            &mut self.others
        }
    }
}

/// The number of pairs of a tenant and a rule.
const RULE_SERIES_MAX: usize = 5_000;
const OTHER_RULES_MAX: usize = 1_000;

#[cfg(test)]
mod tests {
    use graticule_node_base::waf_outcome::{Verdict, WafResult};

    use super::*;

    #[test]
    fn series_are_limited_and_freed_with_their_tenant() {
        let [a, b] = ["a", "b"].map(|id| id.parse::<TenantId>().unwrap());
        let verdict = Some(Verdict { score: 5, rules: (0..10_000).collect(), matches: Vec::new() });
        let outcome = WafOutcome { result: WafResult::Blocked, verdict };
        let mut tally = Tally::new(1);
        tally.count(&a, &outcome);
        tally.count(&b, &outcome);
        assert_eq!((tally.others.results["blocked"], tally.others.rules.len()), (1, OTHER_RULES_MAX));
        tally.remove(&a);
        tally.count(&b, &outcome);
        assert_eq!(tally.tenants[&b].rules.len(), RULE_SERIES_MAX);
    }
}
