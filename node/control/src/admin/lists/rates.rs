//! Computes this node's request rates by tenant from two samples of its counters.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_api as api;
use graticule_node_base::Moment;
use graticule_node_base::outcome::Role;
use graticule_node_policy::policy::{TenantId, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::request_counters::Totals;
use graticule_node_telemetry::metrics::{Rates, quantile_ms};

/// Computes rates from the differences between the current and the previous counters.
#[derive(Debug, Default)]
pub(super) struct RateSampler {
    before: Option<Counted>,
    rates: NodeRates,
}

/// Counters at one moment.
#[derive(Debug)]
struct Counted {
    at: Moment,
    all: [Totals; Role::ALL.len()],
    /// Only tenants with requests.
    tenants: BTreeMap<TenantId, [Totals; Role::ALL.len()]>,
}

/// Rates over about the last second.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeRates {
    /// All requests. `None` until there are two samples.
    pub(super) total: Option<TotalRates>,
    /// The busiest tenants.
    pub(super) tenants: Vec<api::Traffic>,
}

/// Rates of all requests together.
#[derive(Debug, Clone, Copy)]
pub(super) struct TotalRates {
    /// Requests that were received from clients.
    pub(super) received: Rates,
    /// Requests per second that backends of this region have served, for any edge.
    pub(super) served: f64,
    /// Quantiles of the duration of requests from clients.
    pub(super) p50_ms: Option<f64>,
    pub(super) p99_ms: Option<f64>,
}

impl RateSampler {
    /// Returns the rates at `now`.
    pub(super) fn sample(&mut self, snapshot: &Snapshot, now: Moment) -> &NodeRates {
        let age = self.before.as_ref().map(|before| now.since(before.at));
        if age.is_some_and(|age| age < AGE_MIN) {
            return &self.rates;
        }
        let counted = Counted::now(snapshot, now);
        let before = self.before.replace(counted).filter(|_| age.is_some_and(|age| age < AGE_MAX));
        self.rates =
            before.zip(self.before.as_ref()).map(|(before, now)| now.since(&before)).unwrap_or_default();
        &self.rates
    }
}

impl Counted {
    fn now(snapshot: &Snapshot, at: Moment) -> Self {
        let counters = |tenant| Role::ALL.map(|role| snapshot.request_counters.totals(tenant, role));
        let mut all = counters(None);
        let mut tenants = BTreeMap::new();
        for (index, tenant) in snapshot.policy.tenants.iter().enumerate() {
            let counted = counters(Some(TenantIndex(index as u32)));
            if counted.iter().any(|totals| totals.requests() > 0) {
                let nothing = Totals::default();
                all.iter_mut().zip(&counted).for_each(|(all, counted)| counted.accumulate(&nothing, all));
                tenants.insert(tenant.id.clone(), counted);
            }
        }
        Self { at, all, tenants }
    }

    fn since(&self, before: &Self) -> NodeRates {
        let elapsed = self.at.since(before.at);
        let nothing = <[Totals; 2]>::default();
        let tenants = self.tenants.iter().map(|(tenant, counted)| {
            traffic(tenant, &difference(counted, before.tenants.get(tenant).unwrap_or(&nothing)), elapsed)
        });
        let total = TotalRates::of(&difference(&self.all, &before.all), elapsed);
        NodeRates { total: Some(total), tenants: busiest(tenants) }
    }
}

impl TotalRates {
    fn of([edge, serving]: &[Totals; 2], elapsed: Duration) -> Self {
        let received = Rates::of(edge, elapsed);
        Self {
            received,
            served: received.served + Rates::of(serving, elapsed).served,
            p50_ms: quantile_ms(edge, 0.5),
            p99_ms: quantile_ms(edge, 0.99),
        }
    }
}

fn traffic(tenant: &TenantId, [edge, serving]: &[Totals; 2], elapsed: Duration) -> api::Traffic {
    let received = Rates::of(edge, elapsed);
    api::Traffic {
        tenant: tenant.to_string(),
        received_per_s: received.requests,
        errors_per_s: received.errors,
        served_per_s: received.served + Rates::of(serving, elapsed).served,
    }
}

/// Returns the tenants with the most requests, in no particular order, and none without requests.
fn busiest(tenants: impl Iterator<Item = api::Traffic>) -> Vec<api::Traffic> {
    let requests = |traffic: &api::Traffic| traffic.received_per_s + traffic.served_per_s;
    let mut tenants: Vec<_> = tenants.filter(|traffic| requests(traffic) > 0.0).collect();
    if tenants.len() > TENANTS_MAX {
        tenants.select_nth_unstable_by(TENANTS_MAX, |a, b| requests(b).total_cmp(&requests(a)));
        tenants.truncate(TENANTS_MAX);
    }
    tenants
}

fn difference(now: &[Totals; 2], before: &[Totals; 2]) -> [Totals; 2] {
    let mut difference = <[Totals; 2]>::default();
    for ((now, before), into) in now.iter().zip(before).zip(&mut difference) {
        now.accumulate(before, into);
    }
    difference
}

/// Rates over a shorter time would mostly be noise.
const AGE_MIN: Duration = Duration::from_millis(200);
/// Older counters do not describe the current rates.
const AGE_MAX: Duration = Duration::from_secs(10);
/// The maximum number of tenants that are listed. They are the busiest ones.
const TENANTS_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use graticule_node_base::outcome::Outcome;
    use graticule_node_link::testing::{policy, snapshot, tenant};
    use graticule_node_routing::request_counters::RequestCounters;

    use super::*;

    #[test]
    fn rates_are_those_since_the_last_sample() {
        let documents =
            ["acme", "beta"].map(|id| tenant(id, &["DE"], &[("eu", "127.0.0.1:1".parse().unwrap())]));
        let mut snapshot = snapshot(policy(&documents), ("node-1", "eu"), &[]);
        snapshot.request_counters = RequestCounters::new(&snapshot.policy, 1).into();
        let success = Outcome {
            status: Some(200),
            reason: None,
            total: Duration::from_millis(3),
            served_here: true,
            ..Outcome::refused(Role::Edge, graticule_node_base::Reason::Draining)
        };
        let mut sampler = RateSampler::default();
        let at = Moment::from_millis;
        let count = |index, count: u32, outcome: &Outcome| {
            (0..count).for_each(|_| snapshot.request_counters.count(Some(TenantIndex(index)), 0, outcome));
        };
        count(0, 50, &success);
        assert!(sampler.sample(&snapshot, at(10_000)).total.is_none());
        count(0, 20, &success);
        count(0, 10, &Outcome { status: Some(502), served_here: false, ..success });
        count(0, 10, &Outcome { role: Role::Serving, ..success });
        let rates = sampler.sample(&snapshot, at(12_000)).clone();
        let total = rates.total.unwrap();
        assert_eq!((total.received.requests, total.received.errors, total.served), (15.0, 5.0, 15.0));
        assert_eq!(total.p50_ms, Some(3.5), "between 2 and 5 ms");
        let [acme] = &rates.tenants[..] else { panic!("{rates:?}") };
        assert_eq!((acme.tenant.as_str(), acme.received_per_s, acme.served_per_s), ("acme", 15.0, 15.0));

        assert_eq!(sampler.sample(&snapshot, at(12_100)).tenants.len(), 1, "too early for another sample");
        assert!(sampler.sample(&snapshot, at(13_000)).tenants.is_empty());
        assert!(sampler.sample(&snapshot, at(60_000)).total.is_none(), "the last sample is too old");
    }

    #[test]
    fn the_busiest_200_tenants_are_listed() {
        let traffic = |number: u32| api::Traffic {
            tenant: number.to_string(),
            received_per_s: f64::from(number % 2 * number),
            errors_per_s: 0.0,
            served_per_s: f64::from((1 - number % 2) * number),
        };
        let listed = |count| {
            let tenants = busiest((0..count).map(traffic)).into_iter();
            let mut numbers: Vec<u32> = tenants.map(|traffic| traffic.tenant.parse().unwrap()).collect();
            numbers.sort_unstable();
            numbers
        };
        assert_eq!(listed(3), [1, 2], "a tenant without requests is left out");
        assert_eq!(listed(202), (2..202).collect::<Vec<_>>());
    }
}
