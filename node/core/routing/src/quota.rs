//! Finds the tallies that a request is charged to, without locks. A *tally* holds what this node may still spend of one
//! quota, for a tenant or for one of its consumers.
//!
//! Workers spend these allowances, and the bookkeeper of `graticule-node-consensus` sets them.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use graticule_node_base::calendar::Schedule;
use graticule_node_policy::policy::{Budget, BudgetLimit, ConsumerName, Policy, Tenant, TenantIndex};

mod tally;

pub use tally::{CountName, Hold, Outlook, Shortage, Tally, Wish};

/// The tallies for all quotas of a policy.
#[derive(Debug, Default)]
pub struct Quotas {
    /// By the position of the tenant. Empty if no tenant has a quota.
    by_tenant: Vec<Arc<[QuotaTallies]>>,
}

/// The tallies of one quota.
#[derive(Debug)]
pub struct QuotaTallies {
    /// The position of the budget in its tenant.
    budget: usize,
    /// Counts the requests of the tenant, or the anonymous ones if each consumer has a tally. It has the request
    /// counters of the whole quota.
    pub common: Arc<Tally>,
    /// Ordered by name.
    pub consumers: Box<[Arc<Tally>]>,
}

impl Quotas {
    /// Returns the tallies for the next policy. Those with the same name, limit and period are kept. `unchanged` has the
    /// previous position of each tenant that is known to be the same.
    pub fn follow(&self, policy: &Policy, unchanged: &[Option<usize>]) -> Self {
        if !policy.tenants.iter().flat_map(|tenant| tenant.budgets.iter()).any(Budget::is_quota) {
            return Self::default();
        }
        // The tenants of both policies are ordered by id, so the search continues where it has ended.
        let mut next = 0;
        let mut by_tenant = Vec::with_capacity(policy.tenants.len());
        for (at, tenant) in policy.tenants.iter().enumerate() {
            let same = unchanged.get(at).copied().flatten();
            if let Some((at, quotas)) = same.and_then(|at| Some((at, self.by_tenant.get(at)?))) {
                next = at + 1;
                by_tenant.push(Arc::clone(quotas));
                continue;
            }
            let id = Some(tenant.id.as_str());
            next += self.by_tenant[next..].iter().take_while(|quotas| owner(quotas) < id).count();
            let previous = self.by_tenant.get(next).filter(|quotas| owner(quotas) == id);
            by_tenant.push(next_tallies(tenant, previous.map_or(&[], |quotas| quotas)));
        }
        Self { by_tenant }
    }

    pub fn is_empty(&self) -> bool {
        self.by_tenant.is_empty()
    }

    /// Returns the quotas of a tenant, ordered by name. `tenant` is the one at `index` in the policy.
    #[inline]
    pub fn of<'q>(
        &'q self,
        index: TenantIndex,
        tenant: &'q Tenant,
    ) -> impl Iterator<Item = (&'q Budget, &'q QuotaTallies)> + Clone {
        let all = self.by_tenant.get(index.0 as usize).map_or(&[][..], |tallies| tallies);
        all.iter().filter_map(|tallies| Some((tenant.budgets.get(tallies.budget)?, tallies)))
    }

    /// Like [`of`](Self::of), for the quotas among the `candidates`, which come with their positions in the tenant's budgets.
    #[inline]
    pub fn among<'q>(
        &'q self,
        index: TenantIndex,
        candidates: impl Iterator<Item = (usize, &'q Budget)> + Clone,
    ) -> impl Iterator<Item = (&'q Budget, &'q QuotaTallies)> + Clone {
        let all = self.by_tenant.get(index.0 as usize).map_or(&[][..], |tallies| tallies);
        candidates.filter_map(move |(at, budget)| {
            Some((budget, &all[all.binary_search_by_key(&at, |tallies| tallies.budget).ok()?]))
        })
    }
}

/// Returns the id of the tenant, if it has quotas.
fn owner(quotas: &[QuotaTallies]) -> Option<&str> {
    quotas.first().map(|tallies| tallies.common.name.tenant())
}

fn next_tallies(tenant: &Tenant, previous: &[QuotaTallies]) -> Arc<[QuotaTallies]> {
    let next = |(at, budget): (usize, &Budget)| {
        let BudgetLimit::Calendar { limit, period, is_per_consumer } = budget.limit else { return None };
        let schedule = budget.schedule()?;
        // Amounts of another unit must not continue the count.
        let name = tenant.life.qualify(&budget.name);
        let counted_as = if budget.is_for_models() {
            Cow::Owned(format!("{name}:{}", budget.unit.into_str()))
        } else {
            name
        };
        let regions = tenant.regions_charging(budget).map(Arc::new);
        let previous = previous.iter().find(|QuotaTallies { common, .. }| {
            common.name.budget() == Some(&*counted_as)
                && common.regions == regions
                && common.limit == limit
                && common.schedule() == schedule
        });
        let tally = |consumer: Option<&ConsumerName>, name: Option<&str>| {
            let top_ups = top_ups(budget, schedule, consumer);
            match previous.map(|tallies| tallies.of(consumer)) {
                Some(tally)
                    if tally.consumer.as_ref() == consumer
                        && tally.name.consumer() == name
                        && tally.top_ups == top_ups =>
                {
                    Arc::clone(tally)
                }
                _ => {
                    let mut tally =
                        Tally::new(CountName::new(tenant.id.as_str(), &counted_as, name), limit, period);
                    tally.consumer = consumer.cloned();
                    tally.changed = schedule.changed;
                    tally.top_ups = top_ups;
                    tally.regions.clone_from(&regions);
                    Arc::new(tally)
                }
            }
        };
        let consumers = tenant.gate.iter().filter(|_| is_per_consumer).flat_map(|gate| gate.consumers.all());
        let counted =
            consumers.map(|consumer| &consumer.name).filter(|name| budget.covers_client(Some(name), None));
        // A count has only one tally, even if someone has written two consumers of one lineage into the document.
        let mut lineages = BTreeSet::new();
        let consumers = counted.map(|name| {
            let count = if lineages.insert(name.lineage()) { name.lineage() } else { name.as_str() };
            tally(Some(name), Some(count))
        });
        Some(QuotaTallies { budget: at, common: tally(None, None), consumers: consumers.collect() })
    };
    tenant.budgets.iter().enumerate().filter_map(next).collect()
}

/// Returns the sums of the top-ups for the count of `consumer`, by the ends of their windows.
fn top_ups(budget: &Budget, schedule: Schedule, consumer: Option<&ConsumerName>) -> Box<[(u64, u64)]> {
    let mut sums = BTreeMap::<u64, u64>::new();
    for top_up in budget.top_ups() {
        if top_up
            .consumer
            .as_ref()
            .is_none_or(|only| Some(only.lineage()) == consumer.map(ConsumerName::lineage))
        {
            let sum = sums.entry(schedule.window(top_up.at_s).end_s).or_default();
            *sum = sum.saturating_add(top_up.amount);
        }
    }
    sums.into_iter().collect()
}

impl QuotaTallies {
    /// Returns the tally for the requests of a consumer, or for anonymous ones.
    pub fn of(&self, consumer: Option<&ConsumerName>) -> &Arc<Tally> {
        let found = self.consumers.binary_search_by(|tally| tally.consumer.as_ref().cmp(&consumer));
        found.map_or(&self.common, |at| &self.consumers[at])
    }

    /// Returns the least that remains of any tally that this node has used lately.
    pub fn least_remaining(&self, now_s: u64) -> Option<u64> {
        self.all().filter_map(|tally| tally.remaining(now_s)).min()
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Tally>> {
        [&self.common].into_iter().chain(&self.consumers)
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::testing::{
        CONSUMERS, loaded, policy_with_budgets, tenant_with_budgets,
    };

    use super::*;

    fn first<'q>(quotas: &'q Quotas, policy: &'q Policy) -> &'q QuotaTallies {
        quotas.of(TenantIndex(0), &policy.tenants[0]).next().unwrap().1
    }

    #[test]
    fn policy_without_quotas_has_no_table() {
        assert!(Quotas::default().follow(&policy_with_budgets("a = { rate = '5/s' }"), &[]).is_empty());
    }

    #[test]
    fn tally_is_kept_when_other_tenants_come_and_go() {
        let policy = |ids: &[&str]| {
            let sources: Vec<_> =
                ids.iter().map(|id| tenant_with_budgets(id, "m = { quota = '5/day' }")).collect();
            loaded(&sources).policy
        };
        let before = Quotas::default().follow(&policy(&["a", "a-b", "c", "e"]), &[]);
        let after = before.follow(&policy(&["a-b", "b", "e"]), &[]);
        let is_kept = |from: usize, to: usize| {
            Arc::ptr_eq(&before.by_tenant[from][0].common, &after.by_tenant[to][0].common)
        };
        assert!(is_kept(1, 0) && is_kept(3, 2));
        assert_eq!(after.by_tenant[1][0].common.name.as_str(), "b/m");
    }

    #[test]
    fn tally_is_kept_unless_its_limit_or_period_changes() {
        let before = policy_with_budgets("m = { quota = '5/day' }");
        let quotas = Quotas::default().follow(&before, &[]);
        for (budgets, is_kept) in [
            ("a = { rate = '5/s' }, m = { quota = '5/day', expose = true }", true),
            ("m = { quota = '6/day' }", false),
            ("m = { quota = '5/hour' }", false),
            ("m = { quota = '5/day', unit = 'tokens' }", false),
        ] {
            let after = policy_with_budgets(budgets);
            let next = quotas.follow(&after, &[]);
            assert_eq!(Arc::ptr_eq(&first(&quotas, &before).common, &first(&next, &after).common), is_kept);
        }
    }

    #[test]
    fn top_ups_raise_the_limit_until_their_period_ends() {
        let mut source = tenant_with_budgets("a", "m = { quota = '5/day' }");
        let top_ups = "top_ups.x = { budget = 'm', amount = 2, at_s = 10 }\n\
            top_ups.y = { budget = 'm', amount = 4, at_s = 86399 }\n";
        source.text.splice(..0, top_ups.bytes());
        let policy = loaded(&[source]).policy;
        let quotas = Quotas::default().follow(&policy, &[]);
        let tally = &first(&quotas, &policy).common;
        assert_eq!([0, 86_399, 86_400].map(|time_s| tally.limit_at(time_s)), [11, 11, 5]);
    }

    #[test]
    fn successor_has_counts_and_buckets_of_its_own() {
        let [first, second] = ["", "# life: 2\n"].map(|comment| {
            let mut source = tenant_with_budgets("a", "m = { quota = '5/day' }, r = { rate = '5/h' }");
            source.text.splice(..0, comment.bytes());
            loaded(&[source]).policy
        });
        let before = crate::budget::Budgets::new(&first, 1);
        let after = before.follow(&second);
        assert_eq!(self::first(&before.quotas, &first).common.name.as_str(), "a/m");
        assert!(self::first(&after.quotas, &second).common.name.as_str().starts_with("a/m@"));
        assert!(!Arc::ptr_eq(&before.all()[0].meter, &after.all()[0].meter));
    }

    #[test]
    fn application_continues_the_count_of_its_lineage_unless_another_does() {
        let names = ["app-0123456789ab00000001", "app-0123456789ab00000002", "app-0123456789ab-staging"];
        let mut source = tenant_with_budgets("a", "m = { quota = '5/day', per = 'consumer' }");
        let consumers = names.map(|name| format!("consumers.{name}.keys = []\n")).concat();
        source.text.splice(..0, format!("access = 'anyone'\n{consumers}").bytes());
        let policy = loaded(&[source]).policy;
        let quotas = Quotas::default().follow(&policy, &[]);
        let counts =
            names.map(|name| first(&quotas, &policy).of(Some(&name.parse().unwrap())).name.consumer());
        assert_eq!(counts, ["app-0123456789ab", names[1], names[2]].map(Some));
    }

    #[test]
    fn each_consumer_has_a_tally_and_anonymous_requests_share_one() {
        for (per, expected) in [("consumer", ["a/m/app", "a/m/staff", "a/m"]), ("tenant", ["a/m"; 3])] {
            let mut source = tenant_with_budgets("a", &format!("m = {{ quota = '5/day', per = '{per}' }}"));
            let consumers = CONSUMERS.replace("$app-key", &"ab".repeat(32));
            source.text =
                format!("access = 'anyone'\n{consumers}{}", String::from_utf8_lossy(&source.text)).into();
            let policy = loaded(&[source]).policy;
            let quotas = Quotas::default().follow(&policy, &[]);
            let names = [Some("app"), Some("staff"), None].map(|name| name.map(|name| name.parse().unwrap()));
            assert_eq!(names.map(|name| first(&quotas, &policy).of(name.as_ref()).name.as_str()), expected);
        }
    }
}
