//! Checks that a tenant has one writer at a time, and that holds and moves leave it in one region.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use graticule_node_api::tenants::PlacementResource;
use graticule_node_routing::decide::PrimaryUse;

use super::Delivery;
use crate::fleet::ReceivedRequest;
use crate::run::RunContext;
use crate::scenario::{DiskFate, Fault};

/// What backends and operators have seen of primaries, by tenant.
#[derive(Debug, Default)]
pub(in crate::run) struct Primaries(RefCell<BTreeMap<String, Observed>>);

#[derive(Debug, Default)]
struct Observed {
    epochs: BTreeMap<u64, EpochWrites>,
    /// The highest epoch that a command has reported.
    acknowledged_epoch: u64,
    /// When the nodes have agreed after the last command, and on which region.
    settled: Option<(Duration, String)>,
}

/// Where and when the writes of an epoch have started. Backends report them in the order in which their bodies end.
#[derive(Debug)]
struct EpochWrites {
    region: String,
    first: Duration,
    last: Duration,
}

impl Primaries {
    pub(in crate::run) fn acknowledge(&self, placement: &PlacementResource) {
        let mut tenants = self.0.borrow_mut();
        let observed = tenants.entry(placement.tenant.clone()).or_default();
        observed.acknowledged_epoch = observed.acknowledged_epoch.max(placement.epoch);
    }
}

impl Delivery<'_> {
    pub(super) fn check_primary(&self) {
        let Self { context, load, receipt, at, .. } = *self;
        let Some(usage) = context.scenario.primary_use(load) else { return };
        let tenant = &load.tenant;
        let problem = match known_region(context, tenant, at, at) {
            Some(region) if region != receipt.region => Some(format!("but the primary is {region}")),
            _ if usage != PrimaryUse::Write || is_forced(context, tenant, at) => None,
            _ => context.primaries.0.borrow_mut().entry(tenant.clone()).or_default().add_write(receipt, at),
        };
        if let Some(problem) = problem {
            let what = format!("{} of {tenant} reached {}, {problem}", receipt.target, receipt.region);
            context.violation("one-writer", Some(self.server.node), what);
        }
    }
}

impl Observed {
    /// Records a write, and describes how it contradicts the others.
    fn add_write(&mut self, receipt: &ReceivedRequest, at: Duration) -> Option<String> {
        let header = receipt.other_headers.iter().find(|(name, _)| name == "x-graticule-epoch");
        let Some(epoch) = header.and_then(|(_, value)| value.parse::<u64>().ok()) else {
            return Some("without an epoch".to_owned());
        };
        let writes = self.epochs.entry(epoch).or_insert_with(|| EpochWrites {
            region: receipt.region.clone(),
            first: at,
            last: at,
        });
        writes.first = writes.first.min(at);
        writes.last = writes.last.max(at);
        if writes.region != receipt.region {
            return Some(format!("but other writes of epoch {epoch} reached {}", writes.region));
        }
        let (other, EpochWrites { first, last, .. }) = self.epochs.iter().find(|(other, writes)| {
            (**other > epoch && writes.first < at) || (**other < epoch && writes.last > at)
        })?;
        Some(format!(
            "in epoch {epoch} at {at:?}, but writes of epoch {other} started from {first:?} to {last:?}"
        ))
    }
}

/// Returns whether a command may have moved a tenant by force until this time.
pub(super) fn is_forced(context: &RunContext, tenant: &str, until: Duration) -> bool {
    let mut faults = context.scenario.faults.iter();
    faults.any(|timed| timed.at <= until && timed.fault.is_forced() && timed.fault.places(tenant))
}

/// Returns a tenant's primary region in a period, unless it may have been held or on the move.
pub(super) fn known_region(
    context: &RunContext,
    tenant: &str,
    from: Duration,
    until: Duration,
) -> Option<String> {
    let scenario = &context.scenario;
    if !scenario.faults.iter().any(|timed| timed.at <= until && timed.fault.places(tenant)) {
        return Some(scenario.rules.get(tenant)?.primary.as_ref()?.region.clone());
    }
    let (since, region) = context.primaries.0.borrow().get(tenant)?.settled.clone()?;
    (since <= from).then_some(region)
}

/// Checks the placements that the running nodes report after all commands and holds have ended.
pub(in crate::run) fn placed(
    context: &RunContext,
    tenant: &str,
    by_node: &BTreeMap<String, io::Result<PlacementResource>>,
) {
    context.count_check();
    let mut tenants = context.primaries.0.borrow_mut();
    let observed = tenants.entry(tenant.to_owned()).or_default();
    let epoch_min = observed.epochs.keys().copied().fold(observed.acknowledged_epoch, u64::max);
    if let Some(Ok(first)) = by_node.values().next()
        && by_node.values().all(|other| other.as_ref().is_ok_and(|other| other == first))
        && first.epoch >= epoch_min
        && matches!(first.state.as_str(), "open" | "expired")
    {
        context.recorder.note("primary", "-", format!("{tenant} ends in {}", placement_words(first)));
        observed.settled = Some((context.now(), first.region.clone()));
    } else if has_majority(context) {
        let answers = by_node.iter().map(|(node, answer)| {
            format!("{node}: {}", answer.as_ref().map_or_else(ToString::to_string, placement_words))
        });
        let answers = answers.collect::<Vec<_>>().join("; ");
        let what =
            format!("expected {tenant} in one place, not held, at epoch {epoch_min} or later; {answers}");
        context.violation("moves-end", None, what);
    }
}

pub(in crate::run) fn placement_words(placement: &PlacementResource) -> String {
    format!("{}, epoch {}, {}", placement.region, placement.epoch, placement.state)
}

/// Returns whether most voters are healthy and have kept their disks. Otherwise, no hold expires.
fn has_majority(context: &RunContext) -> bool {
    let scenario = &context.scenario;
    let has_lost_disk = |voter: &String| {
        scenario.faults.iter().any(|timed| matches!(&timed.fault, Fault::Crash { nodes, disk: DiskFate::Lost } if nodes.contains(voter)))
    };
    let sound = scenario
        .fleet
        .voters()
        .filter(|voter| context.truth.borrow().is_node_healthy(voter) && !has_lost_disk(voter));
    2 * sound.count() > usize::from(scenario.fleet.history_voters)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::invariants::{answered, received};
    use crate::run::testing::{NONE, TestRun, ms, receipt, refused, sample};

    const TWO_WRITERS: [&str; 1] = ["one-writer"];

    /// The primary moves from `eu` to `us` after a second.
    fn moving(force: bool) -> TestRun {
        let fault =
            format!("fault = [{{ kind = 'move', at = '1s', tenant = 'shop', to = 'us', force = {force} }}]");
        TestRun::new(&[
            "fleet.history.voters = 1",
            "tenants.shop.primary.region = 'eu'",
            "load.web.method = 'PUT'",
            &fault,
        ])
    }

    /// Each write has a region, an epoch and a time.
    fn written(force: bool, writes: &[(&str, &str, u64)]) -> Vec<String> {
        moving(force).check(|context| {
            for &(region, epoch, at_ms) in writes {
                let other_headers = vec![("x-graticule-epoch".to_owned(), epoch.to_owned())];
                let node = format!("{region}-1");
                received(context, &ReceivedRequest { other_headers, ..receipt(&[&node], region, at_ms) });
            }
        })
    }

    fn placement(region: &str, epoch: u64, state: &str) -> PlacementResource {
        PlacementResource {
            tenant: "shop".to_owned(),
            region: region.to_owned(),
            pool: None,
            epoch,
            state: state.to_owned(),
            held_for_s: None,
        }
    }

    fn ended(run: &TestRun, placements: [PlacementResource; 2]) -> Vec<String> {
        let by_node = ["eu-1", "us-1"].map(str::to_owned).into_iter().zip(placements.map(Ok)).collect();
        run.check(|context| placed(context, "shop", &by_node))
    }

    #[test]
    fn earlier_epoch_starts_no_write_after_a_later_one_without_force() {
        let new = ("us", "1", 2_000);
        let late = ("eu", "0", 2_001);
        assert_eq!(written(false, &[new, ("eu", "0", 1_999)]), NONE);
        assert_eq!(written(false, &[new, late]), TWO_WRITERS);
        assert_eq!(written(false, &[late, new]), TWO_WRITERS);
        assert_eq!(written(true, &[new, late]), NONE);
    }

    #[test]
    fn each_write_has_an_epoch_and_each_epoch_one_region() {
        assert_eq!(written(false, &[("eu", "", 500)]), TWO_WRITERS);
        assert_eq!(written(true, &[("us", "0", 500)]), TWO_WRITERS);
        assert_eq!(written(false, &[("eu", "0", 500), ("us", "0", 2_000)]), TWO_WRITERS);
    }

    #[test]
    fn tenant_ends_neither_split_nor_held_nor_before_a_reported_move() {
        let moved = placement("us", 1, "open");
        let stayed = placement("eu", 0, "open");
        let held = placement("us", 1, "held");
        for placements in [[&moved, &stayed], [&held, &held], [&stayed, &stayed]] {
            let run = moving(false);
            run.context.primaries.acknowledge(&moved);
            assert_eq!(ended(&run, placements.map(PlacementResource::clone)), ["moves-end"]);
        }
    }

    #[test]
    fn write_may_fail_only_until_the_move_has_ended() {
        for (sent_ms, violations) in [(40_000, 0), (60_000, 1)] {
            let run = moving(false);
            run.advance_to(ms(50_000)).send(ms(sent_ms));
            assert_eq!(ended(&run, ["us"; 2].map(|region| placement(region, 1, "open"))), NONE);
            let failed = sample("eu-1", sent_ms, refused(503, "primary-held"));
            assert_eq!(
                run.check(|context| answered(context, &failed)),
                ["answered-if-possible"].repeat(violations)
            );
        }
    }
}
