//! What a node tells its neighbours about a region that it avoids, so that they need not find out by themselves.

use graticule_node_atomics::Moment;
use minicbor::{Decode, Encode};

use super::spill::{COLLAPSED_LEVEL, Spill};
use super::{FLOOR, Phase, RegionHealth};
use crate::spill::baseline::Baseline;
use crate::spill::latency::BASELINES;
use crate::spill::sample::Kind;
use crate::spill::trial::Trial;
use crate::spill::weight::{Cause, percent};
use crate::spill::window::{Grade, Tallies};

/// The state of a spill. It is CBOR, in which later releases can add fields.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Verdict {
    #[n(0)]
    kept_percent: u8,
    #[n(1)]
    has_errors: bool,
    #[n(2)]
    has_failed: bool,
    #[n(3)]
    witness: Kind,
    /// From before the incident. Without them, a node would take the region's latency for the usual one.
    #[n(4)]
    endpoints: [Baseline; BASELINES],
    #[n(5)]
    overall: Baseline,
}

impl RegionHealth {
    /// Returns `None` unless this node's own results support the spill, so that no verdict lives on by being passed around.
    pub(in crate::spill) fn verdict(&self, now: Moment) -> Option<Verdict> {
        let Phase::Spilling(spill) = self.phase else { return None };
        let is_supported = spill.taken.is_some() && self.has_bad_results(now) && !self.is_clean(now);
        is_supported.then(|| Verdict {
            kept_percent: percent(spill.throttle.share()),
            has_errors: self.incident.cause() == Cause::Errors,
            has_failed: spill.has_failed,
            witness: self.witness,
            endpoints: self.latencies.endpoints,
            overall: self.latencies.overall,
        })
    }

    /// Begins a spill like a neighbour's, unless this node knows better. From then on, only its own results count.
    pub(in crate::spill) fn adopt(&mut self, verdict: &Verdict, now: Moment) {
        let is_plausible =
            verdict.endpoints.iter().chain([&verdict.overall]).all(|baseline| baseline.is_plausible());
        // A young baseline may be that of the incident, by which all results look good.
        let is_young = self.latencies.overall.is_young();
        let knows_better =
            self.is_clean(now) && (!is_young || verdict.has_errors) || self.trials.iter().any(Trial::is_lost);
        if self.is_spilling() || knows_better || !is_plausible {
            return;
        }
        if is_young {
            self.latencies.endpoints = verdict.endpoints;
            self.latencies.overall = verdict.overall;
        }
        let (cause, grade) =
            if verdict.has_errors { (Cause::Errors, Grade::Failed) } else { (Cause::Latency, Grade::Late) };
        self.incident.results = Tallies::default();
        (0..ADOPTED_RESULTS).for_each(|_| self.incident.results.add(verdict.witness, grade));
        self.witness = verdict.witness;
        self.sampled_at = now;
        self.note_bad(now);
        let level = (f32::from(verdict.kept_percent) / 100.0).clamp(FLOOR, 1.0);
        let is_collapsed = level < COLLAPSED_LEVEL;
        self.phase = Phase::Spilling(Spill {
            has_failed: verdict.has_failed,
            is_collapsed,
            ..Spill::new(level, cause, now)
        });
    }
}

/// A verdict counts as this many bad results.
const ADOPTED_RESULTS: usize = 8;
