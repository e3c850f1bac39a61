//! Checks that known suspects do not delay responses.

use std::time::Duration;

use super::{FinishedRequest, SETTLED, SLACK};
use crate::Link;
use crate::fleet::RegionPlan;
use crate::scenario::Fault;

impl FinishedRequest<'_> {
    /// Checks that known suspects cause no delay: once the promised detection time has passed, a response
    /// takes no longer than its round trip. Applies only while nothing else can delay it.
    pub(super) fn check_answered_in_time(&self) {
        let (fate, took) = (&self.sample.fate, self.sample.at_edge);
        let region = fate.region().filter(|_| fate.is_served());
        let Some(region) = region.and_then(|region| self.stage.scenario.fleet.region(region)) else { return };
        let way = self.round_trip(region);
        let took_max = way + region.backend_latency + SLACK + self.stage.driver.delay_max();
        if took > took_max && self.are_suspects_known() && !self.may_be_delayed() {
            let what = format!(
                "took {took:?} to {}, at a round trip of {way:?}, and no active fault explains the delay: did it wait for a known suspect?",
                region.name
            );
            self.violation("suspects-are-spared", &what);
        }
    }

    /// Returns the longest round trip between the edge and a region without faults.
    pub(super) fn round_trip(&self, region: &RegionPlan) -> Duration {
        let latency = Link::between(self.edge_region.coordinates, region.coordinates).latency;
        2 * (latency + self.stage.scenario.fleet.jitter)
    }

    /// Returns whether the edge must have detected the last start and the last end of a fault when the
    /// request was sent.
    fn are_suspects_known(&self) -> bool {
        let (begun, ended) = self.stage.truth.borrow().last_changes();
        let settled = |at: Option<Duration>, pause| at.is_none_or(|at| at + pause < self.sample.sent);
        settled(ended, SETTLED) && settled(begun, self.detection_time())
    }

    /// Returns the time after which a crashed node receives no new requests from the edge. Three round trips
    /// are promised.
    fn detection_time(&self) -> Duration {
        let scenario = &self.stage.scenario;
        let farthest = scenario.fleet.regions.iter().map(|region| self.round_trip(region)).max();
        let promised = 3 * farthest.unwrap_or_default();
        // A node whose packets are lost in one direction learns that from the reports of its peers.
        let one_way = scenario.faults.iter().any(|timed| matches!(timed.fault, Fault::Cut { .. }));
        let told = if one_way { promised / 6 } else { Duration::ZERO };
        promised.max(SUSPECTED_WITHIN_MIN) + told + MOMENT + self.stage.driver.delay_max()
    }

    /// Returns whether a fault can delay the response, or the edge sends bodies so large that other requests
    /// wait behind them.
    fn may_be_delayed(&self) -> bool {
        let scenario = &self.stage.scenario;
        let is_behind_bodies = scenario.loads.iter().any(|load| {
            load.body_bytes > BODY_BYTES_QUICK
                && load.edges.contains(&self.sample.last_edge)
                && (load.from..load.until + SETTLED).contains(&self.sample.sent)
        });
        is_behind_bodies || scenario.faults.iter().any(|timed| delays(&timed.fault))
    }
}

/// Returns whether a fault can delay responses even if all nodes behave correctly.
fn delays(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Link { .. }
            | Fault::Backends { .. }
            | Fault::Geo { .. }
            | Fault::Document { .. }
            | Fault::Publish { .. }
            | Fault::Issuer { .. }
    )
}

/// The promised detection time of a crashed peer nearby.
const SUSPECTED_WITHIN_MIN: Duration = Duration::from_millis(250);
/// Tolerance for times of faults and requests, which are each rounded to a millisecond.
const MOMENT: Duration = Duration::from_millis(5);
/// The amount of data that crosses a link at once, in ten packets. Larger bodies take several round
/// trips, and other requests wait behind them.
const BODY_BYTES_QUICK: u32 = 12_000;
