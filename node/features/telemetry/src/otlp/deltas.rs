//! Remembers what a collector that takes deltas has got of each counter and histogram.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_telemetry_core::metrics::Exposition;

use super::points::{Baseline, Point};

/// Times are those since 1970.
pub(super) struct Deltas {
    /// By [`Point::series`], and only for the series of the last page.
    baselines: BTreeMap<u64, Baseline>,
    /// The same for [`Continuity::Hidden`], also from earlier pages.
    lasting: BTreeMap<u64, Baseline>,
    /// The time of the last page, after which any other series has begun.
    collected: Duration,
}

/// What it means if a series falls or vanishes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Continuity {
    /// It counts from zero again.
    Restarted,
    /// Its counter goes on while the tenant has no label, or while a new label shows zeros.
    Hidden,
}

impl Deltas {
    pub(super) fn new(started: Duration) -> Self {
        Self { baselines: BTreeMap::new(), lasting: BTreeMap::new(), collected: started }
    }

    /// Returns all gauges and the series that have grown, and counts them as delivered.
    pub(super) fn take<'p>(&mut self, page: &'p Exposition, now: Duration) -> Vec<Point<'p>> {
        let earlier = std::mem::take(&mut self.baselines);
        let since = std::mem::replace(&mut self.collected, now);
        let mut points = Vec::new();
        for mut point in Point::all(page, since) {
            if point.is_gauge() {
                points.push(point);
                continue;
            }
            // Without a baseline, only a series at zero has not grown.
            if !point.has_grown() {
                continue;
            }
            let series = point.series();
            let continuity = Continuity::of(&point);
            let replaced = self.baselines_of(continuity).insert(series, point.as_baseline(now));
            if let Some(baseline) = replaced.or_else(|| earlier.get(&series).cloned())
                && !point.is_below(&baseline)
            {
                point.baseline = baseline;
            }
            if point.has_grown() {
                points.push(point);
            }
        }
        if self.lasting.len() > LASTING_SERIES_MAX {
            self.lasting.retain(|_, baseline| baseline.time == now);
        }
        points
    }

    /// Leaves the increases of points that the collector has certainly not counted to the next export.
    pub(super) fn put_back(&mut self, points: &[Point<'_>]) {
        for point in points.iter().filter(|point| !point.is_gauge()) {
            self.baselines_of(Continuity::of(point)).insert(point.series(), point.baseline.clone());
        }
    }

    fn baselines_of(&mut self, continuity: Continuity) -> &mut BTreeMap<u64, Baseline> {
        if continuity == Continuity::Hidden { &mut self.lasting } else { &mut self.baselines }
    }
}

impl Continuity {
    fn of(point: &Point<'_>) -> Self {
        match point.name() {
            "graticule_model_first_token_seconds" => Self::Restarted,
            name if HIDDEN_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) => Self::Hidden,
            _ => Self::Restarted,
        }
    }
}

/// The families that are written with `TenantSeries::shown_since_start`.
const HIDDEN_PREFIXES: [&str; 5] = [
    "graticule_budget_",
    "graticule_quota_",
    "graticule_model_",
    "graticule_waf_requests_",
    "graticule_waf_engine_",
];
/// Beyond this number, the baselines of hidden series are forgotten.
const LASTING_SERIES_MAX: usize = 100_000;

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use graticule_node_base::Reason;
    use graticule_node_base::outcome::{Outcome, Role};
    use graticule_node_config::config::Temporality;
    use graticule_node_link::testing::{policy, run, tenant};
    use graticule_node_policy::policy::{ModelTarget, TenantIndex};
    use graticule_node_routing::budget::Budgets;
    use graticule_node_runtime::world::Clock;
    use graticule_node_telemetry_core::metrics::Kind;
    use serde_json::{Value, json};

    use super::super::points::metrics;
    use super::*;
    use crate::Metrics;
    use crate::metrics::tests::{ManualClock, count, metrics_at, shared};

    fn page(kind: Kind, value: f64) -> Exposition {
        let mut page = Exposition::default();
        page.family("a", kind, "Help.");
        page.sample(&[], value);
        page
    }

    fn export(deltas: &mut Deltas, page: &Exposition, now_ns: u64) -> Value {
        let now = Duration::from_nanos(now_ns);
        let points = deltas.take(page, now);
        json!(metrics(&points.iter().collect::<Vec<_>>(), now, Temporality::Delta))[0].clone()
    }

    /// Returns the increase of a counter, and the start of its period.
    fn increase(deltas: &mut Deltas, total: f64, now_ns: u64) -> Value {
        let point = &export(deltas, &page(Kind::Counter, total), now_ns)["sum"]["dataPoints"][0];
        json!([point["asDouble"], point["startTimeUnixNano"]])
    }

    /// Returns the sum of a family's increases, which for a histogram are those of its count.
    fn growth(deltas: &mut Deltas, node: &Metrics, name: &str) -> f64 {
        let page = node.now();
        let points = deltas.take(&page, Duration::ZERO);
        let of_family: Vec<_> = points.iter().filter(|point| point.name() == name).collect();
        let metric = &json!(metrics(&of_family, Duration::ZERO, Temporality::Delta))[0];
        let of_kind = |kind: &str| metric[kind]["dataPoints"].as_array().into_iter().flatten();
        let counts =
            of_kind("histogram").map(|point| point["count"].as_str().unwrap().parse::<f64>().unwrap());
        counts.chain(of_kind("sum").map(|point| point["asDouble"].as_f64().unwrap())).sum()
    }

    fn finish_requests(node: &Metrics, tenant: u32, requests: usize) {
        (0..requests)
            .for_each(|_| count(node, Some(tenant), &Outcome::refused(Role::Edge, Reason::Draining)));
    }

    fn target() -> ModelTarget {
        ModelTarget { provider: "first".parse().unwrap(), model: "m".into() }
    }

    #[test]
    fn budget_is_not_counted_again_when_its_tenant_regains_a_label() {
        run(async {
            let clock = Arc::new(ManualClock::default());
            let node = metrics_at(1, Arc::clone(&clock) as Arc<dyn Clock>).await;
            let document = |id| tenant(id, &["DE"], &[("eu", "127.0.0.1:9".parse().unwrap())]);
            let rules = Arc::new(policy(&[
                document("acme") + "[budgets.all]\nin_flight_max = 9\n",
                document("beta"),
            ]));
            let budgets = Arc::new(Budgets::new(&rules, 1));
            shared(&node).update(|snapshot| {
                snapshot.policy = Arc::clone(&rules);
                snapshot.budgets = Arc::clone(&budgets);
            });
            let mut deltas = Deltas::new(Duration::ZERO);
            let mut exported = Vec::new();
            for (hour, busiest) in (0..).zip([0, 1, 0, 0]) {
                clock.0.store(hour * 3_600_000, Ordering::Relaxed);
                finish_requests(&node, busiest, 5);
                budgets.of(TenantIndex(0))[0].meter.count(true);
                exported.push(growth(&mut deltas, &node, "graticule_budget_requests_total"));
            }
            assert_eq!(json!(exported), json!([1.0, 0.0, 2.0, 1.0]));
        });
    }

    #[test]
    fn model_calls_are_not_counted_again_after_a_new_label_has_shown_zeros() {
        run(async {
            let clock = Arc::new(ManualClock::default());
            let node = metrics_at(1, Arc::clone(&clock) as Arc<dyn Clock>).await;
            let meter = shared(&node).models.meters.get(&"acme".parse().unwrap(), &target());
            let mut deltas = Deltas::new(Duration::ZERO);
            let mut exported = Vec::new();
            for (minute, finished) in (0..).zip([0, 1, 1]) {
                clock.0.store(minute * 60_000, Ordering::Relaxed);
                meter.count_request();
                finish_requests(&node, 0, finished);
                exported.push(growth(&mut deltas, &node, "graticule_model_requests_total"));
            }
            assert_eq!(json!(exported), json!([1.0, 0.0, 2.0]));
        });
    }

    #[test]
    fn streams_of_other_tenants_are_not_counted_again_after_an_erasure() {
        run(async {
            let node = metrics_at(10, Arc::new(ManualClock::default())).await;
            let meters = &shared(&node).models.meters;
            let stream =
                |id: &str| meters.get(&id.parse().unwrap(), &target()).count_first_token(Duration::ZERO);
            let mut deltas = Deltas::new(Duration::ZERO);
            let mut export = || growth(&mut deltas, &node, "graticule_model_first_token_seconds");
            ["acme", "beta", "beta"].into_iter().for_each(stream);
            assert_eq!(json!(export()), 3.0);
            meters.forget(|id| id.as_str() == "acme");
            assert_eq!(json!(export()), 0.0);
            stream("beta");
            assert_eq!(json!(export()), 1.0);
        });
    }

    #[test]
    fn restart_is_remembered_although_its_export_has_failed() {
        let mut deltas = Deltas::new(Duration::ZERO);
        increase(&mut deltas, 5.0, 1);
        let lost = page(Kind::Counter, 2.0);
        let points = deltas.take(&lost, Duration::from_nanos(2));
        deltas.put_back(&points);
        assert_eq!(increase(&mut deltas, 8.0, 3), json!([8.0, "1"]));
    }

    #[test]
    fn counter_reports_its_increase_also_after_it_has_restarted_or_vanished() {
        let mut deltas = Deltas::new(Duration::from_nanos(1));
        assert_eq!(increase(&mut deltas, 5.0, 2), json!([5.0, "1"]));
        assert_eq!(increase(&mut deltas, 5.0, 3), json!([null, null]));
        assert_eq!(increase(&mut deltas, 8.0, 4), json!([3.0, "3"]));
        assert_eq!(increase(&mut deltas, 2.0, 5), json!([2.0, "4"]));
        export(&mut deltas, &Exposition::default(), 6);
        assert_eq!(increase(&mut deltas, 9.0, 7), json!([9.0, "6"]));
    }

    #[test]
    fn undelivered_increase_is_part_of_the_next() {
        let mut deltas = Deltas::new(Duration::ZERO);
        increase(&mut deltas, 5.0, 1);
        let lost = page(Kind::Counter, 7.0);
        let points = deltas.take(&lost, Duration::from_nanos(2));
        deltas.put_back(&points);
        assert_eq!(increase(&mut deltas, 8.0, 3), json!([3.0, "1"]));
    }

    #[test]
    fn gauge_keeps_its_value() {
        let mut deltas = Deltas::new(Duration::ZERO);
        for now_ns in [1, 2] {
            let metric = export(&mut deltas, &page(Kind::Gauge, 4.0), now_ns);
            assert_eq!(metric["gauge"]["dataPoints"][0]["asDouble"], 4.0);
        }
    }

    #[test]
    fn histogram_restarts_as_a_whole_if_one_bucket_falls() {
        let mut deltas = Deltas::new(Duration::ZERO);
        for (counts, sum_s, expected) in [
            ([1, 2], 3, json!([["1", "2"], "3", 3.0])),
            ([1, 6], 8, json!([["0", "4"], "4", 5.0])),
            ([0, 9], 9, json!([["0", "9"], "9", 9.0])),
        ] {
            let mut page = Exposition::default();
            page.family("a_seconds", Kind::Histogram, "Help.");
            page.histogram(&[], &[5], &counts, sum_s * 1_000_000);
            let point = &export(&mut deltas, &page, sum_s)["histogram"]["dataPoints"][0];
            assert_eq!(json!([point["bucketCounts"], point["count"], point["sum"]]), expected);
        }
    }
}
