//! The health of a pool as a whole, and of the parts of its traffic that fail while the rest succeeds.

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;

use super::busy_clients::BusyClients;
use super::health::{PoolFacts, RegionHealth, Verdict};
use super::sample::{Progress, Sample, Source, shorten};
use super::weight::{Shift, Weight, percent};
use super::weights::{Part, PoolWeight};
use super::window::Grade;

/// The health of one pool in one region. Single endpoints and the writes are also judged separately once they begin to fail.
///
/// Pass it the samples of a tick, and then call [`handle_tick`](Self::handle_tick) with the same time.
///
/// For backends that are judged across tenants, samples come with the hash of their `tenant`. That then takes the place of
/// the client, so that one tenant's failures move nothing.
#[derive(Debug)]
pub(crate) struct PoolHealth {
    whole: RegionHealth,
    parts: Vec<(Part, RegionHealth)>,
    /// By [`Part::position`].
    records: [Record; ENDPOINTS + 1],
    clients: BusyClients,
}

/// How a part does outside of incidents.
#[derive(Debug, Clone, Copy, Default)]
struct Record {
    results: u8,
    /// The smoothed share of bad ones, in units of 1/65,535.
    bad: u16,
}

impl PoolHealth {
    pub(crate) fn new(now: Moment) -> Self {
        let clients = BusyClients::default();
        Self {
            whole: RegionHealth::new(now),
            parts: Vec::new(),
            records: [Record::default(); ENDPOINTS + 1],
            clients,
        }
    }

    /// Handles a sample of a request that was sent to this pool, and returns whether it is a bad result.
    pub(crate) fn handle_sample(
        &mut self,
        sample: Sample,
        is_guest: bool,
        tenant: Option<u64>,
        now: Moment,
    ) -> bool {
        let sample = self.attribute(sample, tenant, now);
        let grade = self.whole.handle_sample(sample, is_guest, now);
        let is_bad = grade.is_some_and(Grade::is_bad);
        let parts = [Part::Endpoint(sample.source.endpoint), Part::Writes];
        for part in parts.into_iter().filter(|part| grade.is_some() && part.contains(sample.source)) {
            if is_bad && !is_guest && self.whole.is_warm(now) && self.records[part.position()].is_good() {
                self.follow(part, now);
            }
            let has_incident =
                |(known, health): &(Part, RegionHealth)| *known == part && !health.is_healthy();
            if self.whole.is_healthy() && !self.parts.iter().any(has_incident) {
                self.records[part.position()].add(is_bad);
            }
        }
        for (_, health) in self.parts.iter_mut().filter(|(part, _)| part.contains(sample.source)) {
            health.handle_sample(sample, is_guest, now);
        }
        is_bad
    }

    /// Handles a sample of a request that was spilled from this pool to `region`.
    pub(crate) fn handle_spilled(
        &mut self,
        sample: Sample,
        region: RegionIndex,
        tenant: Option<u64>,
        now: Moment,
    ) {
        let sample = self.attribute(sample, tenant, now);
        self.whole.handle_spilled(sample, region, now);
        for (_, health) in self.parts.iter_mut().filter(|(part, _)| part.contains(sample.source)) {
            health.handle_spilled(sample, region, now);
        }
    }

    pub(crate) fn handle_tick(&mut self, pool: PoolFacts, now: Moment) -> PoolWeight {
        self.whole.handle_tick(pool, now);
        // While the whole is on trial, only a part that it leaves out needs a trial of its own.
        let whole = &self.whole;
        let is_apart = |part: Part| {
            whole.is_healthy() || matches!(part, Part::Endpoint(endpoint) if whole.leaves_out(endpoint))
        };
        for (part, health) in &mut self.parts {
            // Lost backends concern the whole.
            health.handle_tick(
                PoolFacts { usable: 1.0, is_credible: pool.is_credible && is_apart(*part), ..pool },
                now,
            );
        }
        let is_whole_moving = self.whole.is_spilling();
        self.parts
            .retain(|(_, health)| !is_whole_moving && (!health.is_healthy() || health.has_bad_results(now)));

        let weigh = |(part, health): &(Part, RegionHealth)| {
            let weight = health.weight(pool, now);
            let share = health.per_s() / self.whole.per_s().max(f32::MIN_POSITIVE);
            let of_all = |shift: Shift| Shift {
                percent: percent(share * f32::from(shift.percent) / 100.0).max(1),
                ..shift
            };
            (health.is_spilling() || !health.is_healthy() && is_apart(*part))
                .then(|| (*part, Weight { shift: weight.shift.map(of_all), ..weight }))
        };
        let mut weight = PoolWeight {
            whole: self.whole.weight(pool, now),
            parts: self.parts.iter().filter_map(weigh).collect(),
        };
        if !weight.is_full() {
            weight.whole.busy_clients = self.clients.bits();
        }
        weight
    }

    /// Returns whether it has moved traffic, has traced its bad results to a part, or has so many good ones that the verdict of
    /// others does not apply.
    pub(crate) fn has_own_verdict(&self, now: Moment) -> bool {
        let has_sick_part =
            self.whole.is_healthy() && self.parts.iter().any(|(_, health)| !health.is_healthy());
        self.is_spilling() || has_sick_part || self.whole.is_clean(now)
    }

    pub(crate) fn is_spilling(&self) -> bool {
        self.whole.is_spilling() || self.parts.iter().any(|(_, health)| health.is_spilling())
    }

    pub(crate) fn is_dispensable(&self, is_room_short: bool, now: Moment) -> bool {
        self.whole.is_dispensable(is_room_short, now) && self.parts.is_empty()
    }

    /// Returns what a neighbour should know. `None` stands for the whole.
    pub(crate) fn verdicts(&self, now: Moment) -> impl Iterator<Item = (Option<Part>, Verdict)> {
        let parts = self.parts.iter().map(|(part, health)| (Some(*part), health));
        let all = [(None, &self.whole)].into_iter().chain(parts);
        all.filter_map(move |(part, health)| Some((part, health.verdict(now)?)))
    }

    /// Begins with a neighbour's verdict, unless its own results speak against it.
    pub(crate) fn adopt(&mut self, part: Option<Part>, verdict: &Verdict, now: Moment) {
        let Some(part) = part else { return self.whole.adopt(verdict, now) };
        if self.records[part.position()].is_good() && self.whole.is_clean(now) {
            return;
        }
        self.follow(part, now);
        if let Some((_, health)) = self.parts.iter_mut().find(|(known, _)| *known == part) {
            health.adopt(verdict, now);
        }
    }

    /// Begins to judge a part by itself, if need be instead of the one that has failed least.
    fn follow(&mut self, part: Part, now: Moment) {
        if self.whole.is_spilling() || self.parts.iter().any(|(known, _)| *known == part) {
            return;
        }
        if self.parts.len() >= PARTS_MAX {
            let healthy = self.parts.iter().enumerate().filter(|(_, (_, health))| health.is_healthy());
            let least = healthy.min_by(|(_, (_, a)), (_, (_, b))| a.bad_share().total_cmp(&b.bad_share()));
            let Some((at, _)) = least else { return };
            self.parts.remove(at);
        }
        self.parts.push((part, self.whole.of_part(self.records[part.position()].bad_share(), now)));
    }

    fn attribute(&mut self, sample: Sample, tenant: Option<u64>, now: Moment) -> Sample {
        if sample.progress != Progress::Unanswered {
            self.clients.note(sample.source, now);
        }
        let client = tenant.map_or(sample.source.client, shorten);
        Sample { source: Source { client, ..sample.source }, ..sample }
    }
}

impl Record {
    fn add(&mut self, is_bad: bool) {
        self.results = (self.results + 1).min(RECORD_RESULTS_MAX);
        let step = |distance: u16| distance.div_ceil(self.results.into());
        self.bad = if is_bad { self.bad + step(u16::MAX - self.bad) } else { self.bad - step(self.bad) };
    }

    fn bad_share(self) -> f32 {
        f32::from(self.bad) / f32::from(u16::MAX)
    }

    /// An endpoint that is often late anyway, such as a long poll, is not.
    fn is_good(self) -> bool {
        self.results >= RECORD_RESULTS_MIN && self.bad_share() < USUAL_BAD_SHARE_MAX
    }
}

impl Part {
    fn position(self) -> usize {
        match self {
            Self::Endpoint(endpoint) => usize::from(endpoint) % ENDPOINTS,
            Self::Writes => ENDPOINTS,
        }
    }
}

const ENDPOINTS: usize = 256;
const PARTS_MAX: usize = 6;
const RECORD_RESULTS_MIN: u8 = 16;
const RECORD_RESULTS_MAX: u8 = 128;
const USUAL_BAD_SHARE_MAX: f32 = 0.15;
