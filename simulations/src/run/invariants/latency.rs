//! Checks that known suspects do not delay responses.

use std::time::Duration;

use super::{SETTLED, SLACK, name, violation};
use crate::Link;
use crate::judge::Sample;
use crate::run::RunContext;
use crate::scenario::{Fault, Load};

/// Checks that known suspects cause no delay: once the promised detection time has passed, a response
/// takes no longer than its round trip. Applies only while nothing else can delay it.
pub(super) fn answered_in_time(stage: &RunContext, sample: &Sample, load: &Load) {
    let Some(region) = sample.fate.region().filter(|_| sample.fate.is_served()) else { return };
    let Some((way, promised)) = way(stage, &sample.last_edge, region) else { return };
    let delay = stage.driver.delay_max();
    let truth = stage.truth.borrow();
    let (begun, ended) = truth.last_changes();
    let settled = |at: Option<Duration>, pause| at.is_none_or(|at| at + pause < sample.sent);
    // A node whose packets are lost in one direction learns that from the reports of its peers.
    let one_way = stage.scenario.faults.iter().any(|timed| matches!(timed.fault, Fault::Cut { .. }));
    let told = if one_way { promised / 6 } else { Duration::ZERO };
    let known = promised.max(SUSPECTED_WITHIN_MIN) + told + MOMENT + delay;
    let quiet = settled(ended, SETTLED) && settled(begun, known);
    let dry = stage.scenario.faults.iter().all(|timed| !delays(&timed.fault));
    let took_max = way
        + stage.scenario.fleet.region(region).map_or(Duration::ZERO, |plan| plan.backend_latency)
        + SLACK
        + delay;
    drop(truth);
    if quiet && dry && !is_behind_bodies(stage, sample) && sample.at_edge > took_max {
        let what = format!(
            "{} took {:?} to {region}, at a round trip of {way:?}, and no active fault explains the delay: did it wait for a known suspect?",
            name(load, sample),
            sample.at_edge
        );
        violation(stage, "suspects-are-spared", Some(&sample.last_edge), what);
    }
}

/// Returns whether an edge sends bodies so large that other requests wait behind them.
fn is_behind_bodies(stage: &RunContext, sample: &Sample) -> bool {
    stage.scenario.loads.iter().any(|load| {
        load.body_bytes > BODY_BYTES_QUICK
            && load.edges.contains(&sample.last_edge)
            && (load.from..load.until + SETTLED).contains(&sample.sent)
    })
}

/// Returns the round trip between an edge and a region, and the promised time after which a crashed node
/// receives no new requests: three round trips.
pub(super) fn way(stage: &RunContext, edge: &str, region: &str) -> Option<(Duration, Duration)> {
    let fleet = &stage.scenario.fleet;
    let from = fleet.region_of(edge)?.coordinates;
    let rtt = |to| 2 * Link::between(from, to).latency;
    let to = fleet.region(region)?.coordinates;
    let farthest = fleet.regions.iter().map(|region| rtt(region.coordinates)).max()?;
    Some((rtt(to) + 2 * fleet.jitter, 3 * (farthest + 2 * fleet.jitter)))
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
