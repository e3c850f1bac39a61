//! Finds how many requests a pool serves at once without queueing them, from its response times.
//!
//! Time is divided into rounds. A round takes the requests that start in it, and waits for all of them, so that slow
//! ones are not missed. As in TCP Vegas, their concurrency divided by the inflation of their response times is what
//! the backends serve at once, and the limit is a little more than that.
//!
//! While requests are held back, the [`Baseline`] is renewed by probes: short rounds at half the limit. Probes begin
//! at multiples of their period in wall-clock time, so that all nodes in front of a pool empty its queue together.
//!
//! A tenant with slower requests raises the response times like a queue does. The [`Witness`] tells the two apart.

use std::time::Duration;

use graticule_node_base::Moment;

use super::baseline::{Baseline, JITTER_SECONDS, LogMoments};

/// The concurrency limit of one pool at one node.
#[derive(Debug)]
pub(super) struct AdaptiveLimit {
    limit: f64,
    baseline: Baseline,
    /// Whether the last probe has agreed with the baseline. Until then, probes are more frequent.
    is_baseline_confirmed: bool,
    round: Round,
    /// When the backends last had a queue.
    congested_at: Option<Moment>,
    /// The requests in flight at the latest start.
    latest_concurrency: u32,
    /// The last round, unless it was a probe.
    last: Option<Measurement>,
    /// The last round, while it is not certain that there is a queue: no cut has shortened the response times yet.
    suspicion: Option<Measurement>,
    /// Consecutive cuts that have not shortened the response times.
    cuts_in_vain: u32,
    /// The mean concurrency of rounds without a queue.
    usual_concurrency: f64,
    /// Whether the concurrency has since risen by more than slower responses explain.
    has_load_risen: bool,
    /// The baseline that was replaced when a suspicion was last refuted, and when that was.
    replaced: Option<(Baseline, Moment)>,
    /// Consecutive rounds that held requests back although the backends had no queue.
    rounds_without_queue: u32,
    /// When the next probe begins. It is scheduled by a request that is held back.
    probe_at: Option<Moment>,
    witness: Witness,
}

/// The response times, in seconds, of tenants that do not wait while others do. A queue would delay them, too.
#[derive(Debug, Default)]
struct Witness {
    mean: f64,
    latest: f64,
    /// When the youngest of these requests has started.
    started_at: Option<Moment>,
    /// The lowest mean of the baseline since the backends seem to have a queue.
    undelayed: Option<f64>,
}

/// Identifies the round that measures a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RoundId(u32);

#[derive(Debug, Default)]
struct Round {
    id: RoundId,
    is_probe: bool,
    /// When it begins to take requests.
    opens_at: Moment,
    is_closed: bool,
    members: u32,
    unfinished: u32,
    /// The sum of the requests in flight at the start of each member.
    concurrency_sum: u64,
    has_held_back: bool,
    /// Response times in seconds.
    samples: Vec<f64>,
}

#[derive(Debug, Clone, Copy)]
struct Measurement {
    concurrency: f64,
    logs: LogMoments,
}

impl Default for AdaptiveLimit {
    fn default() -> Self {
        Self {
            limit: UNCONGESTED_LIMIT_MIN,
            baseline: Baseline::default(),
            is_baseline_confirmed: false,
            round: Round::default(),
            congested_at: None,
            latest_concurrency: 0,
            last: None,
            suspicion: None,
            cuts_in_vain: 0,
            usual_concurrency: 0.0,
            has_load_risen: false,
            replaced: None,
            rounds_without_queue: 0,
            probe_at: None,
            witness: Witness::default(),
        }
    }
}

impl AdaptiveLimit {
    /// Returns the current limit, at least 1.
    #[expect(clippy::cast_sign_loss, reason = "the limit is positive")]
    pub(super) fn get(&self) -> u32 {
        let is_probing = self.round.is_probe && !self.round.is_closed;
        (if is_probing { self.limit / 2.0 } else { self.limit }.round() as u32).max(1)
    }

    /// Returns the mean response time without a queue; zero if it is unknown.
    pub(super) fn response_time(&self) -> Duration {
        Duration::from_secs_f64(self.baseline.mean())
    }

    /// Handles the start of a request, which makes `concurrency` in flight. Returns the round that measures it, if
    /// any. That round lasts until [`handle_end`](Self::handle_end).
    pub(super) fn handle_start(&mut self, concurrency: u32, now: Moment) -> Option<RoundId> {
        self.latest_concurrency = concurrency;
        let round = &mut self.round;
        // Only the very first requests are sure to find idle backends.
        let members_max = if self.baseline.is_empty() { ROUND_MEMBERS_MIN } else { ROUND_MEMBERS_MAX };
        if round.is_closed || now < round.opens_at || round.members >= members_max {
            return None;
        }
        round.members += 1;
        round.unfinished += 1;
        round.concurrency_sum += u64::from(concurrency);
        Some(round.id)
    }

    /// Handles the end of a measured request. `latency` is `None` if it says nothing about the backends' queue.
    pub(super) fn handle_end(&mut self, round: RoundId, latency: Option<Duration>) {
        if round == self.round.id {
            self.round.unfinished = self.round.unfinished.saturating_sub(1);
            self.round.samples.extend(latency.map(|latency| latency.as_secs_f64()));
        }
    }

    /// Handles a response to a tenant that has no queue while others have one.
    pub(super) fn handle_witness(&mut self, started_at: Moment, latency: Duration) {
        let witness = &mut self.witness;
        witness.latest = latency.as_secs_f64();
        witness.mean +=
            (witness.latest - witness.mean) / if witness.started_at.is_some() { 8.0 } else { 1.0 };
        witness.started_at = witness.started_at.max(Some(started_at));
    }

    /// Notes that the limit holds a request back. `wall` is the time since the Unix epoch.
    pub(super) fn handle_held_back(&mut self, wall: Duration, now: Moment) {
        self.round.has_held_back = true;
        if self.probe_at.is_none() && self.is_congested(now) {
            let period = (self.response_time() * PROBE_PERIOD_RESPONSES).max(PROBE_PERIOD_MIN);
            let period = if self.is_baseline_confirmed { period } else { period / 4 };
            // Powers of two, so that nodes with different periods still meet.
            let period = period.as_millis().div_ceil(1_000).next_power_of_two() * 1_000_000;
            self.probe_at = Some(now + Duration::from_micros((period - wall.as_micros() % period) as u64));
        }
    }

    /// Ends and begins rounds.
    pub(super) fn advance(&mut self, now: Moment) {
        if let Some(due) = self.probe_at.take_if(|due| *due <= now)
            && now.since(due) < self.probe_duration()
            && !self.round.is_probe
            && self.last.is_some()
        {
            // The queue takes about one response time to drain.
            self.begin_round(true, due + self.response_time() * 3 / 2);
        }
        self.round.is_closed = self.round.is_closed || self.is_round_complete(now);
        if self.round.is_closed && self.round.unfinished == 0 {
            self.evaluate(now);
            self.begin_round(false, now.max(self.round.opens_at + ROUND_MIN));
        }
    }

    fn begin_round(&mut self, is_probe: bool, opens_at: Moment) {
        let mut samples = std::mem::take(&mut self.round.samples);
        samples.clear();
        let id = RoundId(self.round.id.0.wrapping_add(1));
        self.round = Round { id, is_probe, opens_at, samples, ..Round::default() };
    }

    fn is_round_complete(&self, now: Moment) -> bool {
        let Round { members, is_probe, opens_at, .. } = self.round;
        let age = now.since(opens_at);
        if is_probe {
            members >= ROUND_MEMBERS_MAX || members as usize >= SAMPLES_MIN && age >= self.probe_duration()
        } else if self.baseline.is_empty() {
            members >= ROUND_MEMBERS_MIN
        } else {
            members >= ROUND_MEMBERS_MAX
                || members >= ROUND_MEMBERS_USUAL && age >= ROUND_MIN
                || members >= ROUND_MEMBERS_MIN && age >= ROUND_USUAL_MAX
        }
    }

    fn probe_duration(&self) -> Duration {
        (self.response_time() * PROBE_RESPONSES).max(PROBE_MIN)
    }

    fn is_congested(&self, now: Moment) -> bool {
        self.congested_at.is_some_and(|at| now.since(at) < CONGESTION_MEMORY)
    }

    /// Returns whether the requests that exceeded the limit when it was cut have ended.
    fn is_drained(&self, concurrency: f64) -> bool {
        concurrency <= self.limit * 1.25 + 3.0
    }

    fn evaluate(&mut self, now: Moment) {
        if self.round.samples.len() < SAMPLES_MIN {
            return;
        }
        let logs = LogMoments::of(&self.round.samples);
        let concurrency = self.round.concurrency_sum as f64 / f64::from(self.round.members);
        let measured = Measurement { concurrency, logs };
        if self.baseline.len() >= ROUND_MEMBERS_MIN as usize {
            let mean = self.baseline.mean();
            let before = self.witness.undelayed.filter(|_| self.is_congested(now));
            self.witness.undelayed = Some(before.map_or(mean, |before| before.min(mean)));
        }
        if self.has_slower_tenants(now) {
            return self.accept_slower_tenants(concurrency, now);
        }
        let is_faster = self.baseline.is_empty() || self.baseline.is_undercut_by(logs);
        let is_slower = !is_faster && self.baseline.is_exceeded_by(logs);
        let is_wanted = self.round.is_probe || self.baseline.is_sparse() && !self.is_congested(now);
        if is_faster {
            self.baseline.replace(&self.round.samples);
        } else if !is_slower && is_wanted {
            self.baseline.extend(&self.round.samples);
        }
        if !self.round.is_probe {
            self.adjust(measured, is_slower, now);
            self.last = Some(measured);
            return;
        }
        self.is_baseline_confirmed = !is_faster && !is_slower;
        // A slow probe may have met a queue that other nodes keep. If so, it differs from the round before.
        let was_in_vain = self.last.take().is_some_and(|last| last.logs.resembles(logs));
        if is_slower && was_in_vain && self.is_drained(concurrency) {
            self.cuts_in_vain += 1;
            self.accept_slower_responses(now);
        }
    }

    /// Returns whether the round was slow because of the requests of the tenants that wait, and not of a queue.
    fn has_slower_tenants(&self, now: Moment) -> bool {
        let Witness { mean, latest, started_at, undelayed: Some(undelayed) } = self.witness else {
            return false;
        };
        let round = &self.round;
        let round_mean = round.samples.iter().sum::<f64>() / round.samples.len() as f64;
        !round.is_probe
            && round.has_held_back
            && self.is_congested(now)
            && started_at.is_some_and(|at| at >= round.opens_at)
            && mean <= undelayed * WITNESS_FACTOR + JITTER_SECONDS
            && round_mean > mean.max(latest).max(undelayed) * WITNESS_FACTOR + JITTER_SECONDS
    }

    /// Takes the round as the baseline, and raises the limit by one step, after which the witness is asked again.
    fn accept_slower_tenants(&mut self, concurrency: f64, now: Moment) {
        self.baseline.replace(&self.round.samples);
        self.congested_at = Some(now);
        self.rounds_without_queue = ROUNDS_BEFORE_FAST_GROWTH;
        self.suspicion = None;
        self.last = None;
        self.limit = self.limit.max(concurrency * FAST_GROWTH);
    }

    fn adjust(&mut self, measured: Measurement, is_slower: bool, now: Moment) {
        let Measurement { concurrency, logs } = measured;
        let inflation = self.baseline.inflation(logs);
        let is_clear = is_slower && inflation >= INFLATION_CLEAR;
        let suspicion = self.suspicion.take().filter(|before| is_clear && !before.was_relieved(measured));
        let was_cut =
            self.round.has_held_back && self.is_drained(concurrency) && inflation < INFLATION_IMPLAUSIBLE;
        let in_vain = suspicion.filter(|before| was_cut && before.was_cut_in_vain(measured));
        self.cuts_in_vain = if in_vain.is_some() { self.cuts_in_vain + 1 } else { 0 };
        if in_vain.is_some() && self.is_suspicion_refuted() {
            self.suspicion = in_vain;
            self.accept_slower_responses(now);
        } else if suspicion.is_none() && self.is_congested(now) {
            self.follow_capacity(concurrency, inflation, now);
        } else if is_clear {
            self.congested_at = Some(now);
            let relapse_max = (self.response_time() * RELAPSE_RESPONSES).max(RELAPSE_MIN);
            if let Some((baseline, _)) = self.replaced.take().filter(|(_, at)| now.since(*at) < relapse_max) {
                // There was a queue after all, which other nodes kept up during the cut.
                self.baseline = baseline;
                return self.follow_capacity(concurrency, self.baseline.inflation(logs), now);
            }
            // Slower responses raise the concurrency, which the round has seen only in part.
            let peak = concurrency.max(self.latest_concurrency.into());
            self.has_load_risen |= inflation >= INFLATION_SEVERE && self.round.has_held_back
                || peak > (self.usual_concurrency + 2.0) * inflation * LOAD_RISE;
            self.suspicion = Some(Measurement { concurrency: peak, logs });
            let is_severe = inflation >= INFLATION_SEVERE;
            self.limit = if is_severe { target(concurrency, inflation) } else { target(peak, 2.0) }.max(1.0);
        } else {
            self.has_load_risen = false;
            self.usual_concurrency += (concurrency - self.usual_concurrency) / 8.0;
            self.limit =
                (concurrency * UNCONGESTED_HEADROOM).max(self.limit * 0.99).max(UNCONGESTED_LIMIT_MIN);
        }
    }

    /// Returns whether a cut in vain shows that there never was a queue. One proves little while the load rises,
    /// because other nodes may fill the queue meanwhile.
    fn is_suspicion_refuted(&self) -> bool {
        !self.has_load_risen || self.cuts_in_vain > 1
    }

    /// Concludes that the backends or the requests have become slower, and lets the limit recover.
    fn accept_slower_responses(&mut self, now: Moment) {
        let before = std::mem::take(&mut self.baseline);
        self.witness.undelayed = None;
        self.baseline.replace(&self.round.samples);
        self.rounds_without_queue = ROUNDS_BEFORE_FAST_GROWTH;
        if let Some(suspicion) = self.suspicion.take().filter(|_| self.is_suspicion_refuted()) {
            self.replaced = Some((before, now));
            self.congested_at = None;
            self.limit = (suspicion.concurrency * 2.0).max(UNCONGESTED_LIMIT_MIN);
        }
    }

    /// Adjusts the limit of a pool that has recently had a queue.
    fn follow_capacity(&mut self, concurrency: f64, inflation: f64, now: Moment) {
        let has_queue = inflation >= INFLATION_SLIGHT;
        if inflation >= INFLATION_CLEAR || has_queue && self.round.has_held_back {
            self.congested_at = Some(now);
        }
        let is_too_low = self.round.has_held_back && !has_queue;
        self.rounds_without_queue = if is_too_low { self.rounds_without_queue.saturating_add(1) } else { 0 };
        let target = target(concurrency, inflation);
        if inflation >= INFLATION_CLEAR {
            self.limit = self.limit.min(target);
        } else if self.rounds_without_queue > ROUNDS_BEFORE_FAST_GROWTH {
            self.limit = self.limit.max(target).max(concurrency * FAST_GROWTH);
        } else if has_queue || target > self.limit {
            self.limit = self.limit.midpoint(target);
        }
        self.limit = self.limit.max(1.0);
    }
}

impl Measurement {
    /// Returns whether response times have become shorter.
    fn was_relieved(self, later: Self) -> bool {
        later.logs.mean < self.logs.mean && !self.logs.resembles(later.logs)
    }

    /// Returns whether less concurrency has left the response times as they were.
    fn was_cut_in_vain(self, later: Self) -> bool {
        later.concurrency <= self.concurrency * 0.85 && self.logs.resembles(later.logs)
    }
}

/// Returns the limit that keeps the backends just busy.
fn target(concurrency: f64, inflation: f64) -> f64 {
    concurrency / inflation * (1.0 + QUEUE_SHARE) + QUEUE_REQUESTS
}

/// The limit of a pool that shows no queue is this multiple of its concurrency, and at least the minimum. It bounds
/// the queue that a sudden flood builds before a round has measured it.
const UNCONGESTED_HEADROOM: f64 = 4.0;
const UNCONGESTED_LIMIT_MIN: f64 = 32.0;
/// How long after the last queue the limit stays close to the capacity.
const CONGESTION_MEMORY: Duration = Duration::from_secs(10);
/// The queue that one node keeps in the backends, so that they stay busy: a share of its requests, and a constant,
/// which lets the limits of several nodes converge.
const QUEUE_SHARE: f64 = 0.08;
const QUEUE_REQUESTS: f64 = 0.5;
/// The inflation from which backends count as having a queue, and from which the limit is cut at once.
const INFLATION_SLIGHT: f64 = 1.04;
const INFLATION_CLEAR: f64 = 1.5;
/// Below this inflation, a cut on suspicion only halves the concurrency, because it may be a mistake.
const INFLATION_SEVERE: f64 = 4.0;
/// From this inflation on, only a probe can show that the backends have become slower.
const INFLATION_IMPLAUSIBLE: f64 = 8.0;
/// How soon after a refuted suspicion another one shows that it was right, in mean response times and at least.
const RELAPSE_RESPONSES: u32 = 32;
const RELAPSE_MIN: Duration = Duration::from_secs(3);
/// The factor from which more requests per second count as more load.
const LOAD_RISE: f64 = 1.6;
const ROUNDS_BEFORE_FAST_GROWTH: u32 = 5;
const FAST_GROWTH: f64 = 1.4;
/// The factor within which the witness counts as undelayed, and from which a round is slower than the witness.
const WITNESS_FACTOR: f64 = 2.0;

const ROUND_MEMBERS_MIN: u32 = 8;
const ROUND_MEMBERS_USUAL: u32 = 32;
const ROUND_MEMBERS_MAX: u32 = 128;
const ROUND_MIN: Duration = Duration::from_millis(50);
/// How long a round waits for its usual number of members.
const ROUND_USUAL_MAX: Duration = Duration::from_millis(500);
/// A round with fewer response times is ignored.
const SAMPLES_MIN: usize = 4;

/// The duration and the period of probes, in mean response times and at least.
const PROBE_RESPONSES: u32 = 4;
const PROBE_MIN: Duration = Duration::from_millis(80);
const PROBE_PERIOD_RESPONSES: u32 = 64;
const PROBE_PERIOD_MIN: Duration = Duration::from_secs(2);
