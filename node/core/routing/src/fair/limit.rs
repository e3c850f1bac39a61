//! Finds how many requests a pool serves at once without queueing them, from its response times.
//!
//! Time is divided into [`Round`]s. Slower responses alone do not prove a queue, so the limit goes through three
//! [`State`]s: it stays ahead of the demand until rounds are delayed, then tries whether less concurrency shortens
//! the delay, and only if so follows the capacity. As in TCP Vegas, that is the concurrency divided by the inflation
//! of response times.
//!
//! Chance decides how far each node raises its limit as a flood begins, and cuts in proportion would keep the
//! differences. So during a trial and just after it, the limit moves towards what the [`RestingLoad`] needs.
//!
//! While requests are held back, the [`Baseline`] is renewed by probes: short rounds at half the limit. Probes begin
//! at multiples of their period in wall-clock time, so that all nodes in front of a pool empty its queue together.

use std::time::Duration;

use graticule_node_atomics::Moment;

use super::baseline::{Baseline, Delay};
use super::measurement::{DELAY_SECONDS_MIN, INFLATION_CLEAR, Measurement, ObservedCapacity};
use super::resting_load::RestingLoad;
use super::round::{Round, Start};

/// The concurrency limit of one pool at one node. `K` identifies a tenant.
#[derive(Debug)]
pub(super) struct AdaptiveLimit<K> {
    limit: f64,
    state: State,
    baseline: Baseline<K>,
    /// The mean response time without a queue, in seconds.
    response_time: f64,
    /// The usual response time of the requests that are held back, in seconds.
    held_back_time: f64,
    round: Round<K>,
    /// The last round that was no probe.
    last: Option<Measurement<K>>,
    /// When the next probe begins. It is scheduled by a request that is held back.
    probe_at: Option<Moment>,
    /// Whether a probe has begun since `last`. A probe replaces the round under way, and in a long queue no round
    /// would end between two of them.
    has_probed: bool,
    /// Since when requests are held back without any news from the backends.
    silent_since: Option<Moment>,
    /// Whether a tenant that is usually answered quickly has started a request since the last response.
    is_response_due: bool,
    /// The share of prompt ones among the latest responses that have started close to the limit.
    prompt_share: f64,
    /// The concurrency of the last round without a queue.
    usual_concurrency: f64,
    resting_load: RestingLoad,
    /// The requests in flight at the latest start.
    latest_concurrency: f64,
    /// Since when every round has held requests back although no queue is known.
    full_since: Option<Moment>,
    pub(super) observed: Option<ObservedCapacity>,
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// No queue is known. The limit only bounds the queue that a sudden flood builds before it is measured.
    Open { delayed_since: Option<Moment> },
    /// The limit is cut for a few rounds at most, and returns to `open_limit` unless responses become faster.
    Trial { open_limit: f64, rounds_left: u32 },
    /// The backends have had a queue, and the limit follows their capacity.
    Congested(Congestion),
}

#[derive(Debug, Clone, Copy)]
struct Congestion {
    /// When the backends last had a queue, and what they served at once then.
    at: Moment,
    capacity: f64,
    /// Rounds since the trial that have held requests back and found a queue.
    rounds: u32,
    /// The limit to return to when the queue is gone.
    open_limit: f64,
    /// The limit to rise to, once, if the trial has cut more than necessary.
    resting_limit: Option<f64>,
    /// Consecutive rounds that held requests back although the backends had no queue.
    rounds_without_queue: i32,
    /// Consecutive cuts that have not shortened the response times.
    cuts_in_vain: u32,
    /// Whether the last probe has agreed with the baseline. Until then, probes are more frequent.
    is_baseline_stable: bool,
}

impl<K: Ord + Clone> AdaptiveLimit<K> {
    pub(super) fn new() -> Self {
        Self {
            limit: OPEN_LIMIT_MIN,
            state: OPEN,
            baseline: Baseline::new(),
            response_time: 0.0,
            held_back_time: 0.0,
            round: Round::new(0, Moment::default()),
            last: None,
            probe_at: None,
            has_probed: false,
            silent_since: None,
            is_response_due: false,
            prompt_share: 0.0,
            usual_concurrency: 0.0,
            resting_load: RestingLoad::default(),
            latest_concurrency: 0.0,
            full_since: None,
            observed: None,
        }
    }

    /// Returns the current limit, at least 1.
    #[expect(clippy::cast_sign_loss, reason = "the limit is positive")]
    pub(super) fn get(&self) -> u32 {
        let is_probing = self.round.is_probe && !self.round.is_closed;
        (if is_probing { self.limit / 2.0 } else { self.limit }.round() as u32).max(1)
    }

    /// Returns the mean response time without a queue; zero if it is unknown.
    pub(super) fn response_time(&self) -> Duration {
        Duration::from_secs_f64(self.response_time)
    }

    /// Returns by how much a request that took `latency` must have overtaken another for that to be a long poll.
    pub(super) fn long_poll_lead(&self, latency: Duration) -> Duration {
        let usual = if self.baseline.is_empty() { latency } else { self.response_time() };
        let slow = self.last.as_ref().map_or(0.0, |last| last.mean).max(self.held_back_time);
        (usual * LONG_POLL_RESPONSES).max(Duration::from_secs_f64(slow * 3.0)).max(LONG_POLL_MIN)
    }

    /// Returns whether the backends are known to have no room for the requests that wait.
    pub(super) fn is_confirmed(&self) -> bool {
        matches!(self.state, State::Congested(congestion) if congestion.rounds >= CONFIRMING_ROUNDS)
    }

    /// Returns whether the limit is cut in order to learn whether the backends have a queue.
    pub(super) fn is_on_trial(&self) -> bool {
        matches!(self.state, State::Trial { .. })
    }

    /// Handles the start of a request, which makes `concurrency` in flight. It must be followed by
    /// [`handle_end`](Self::handle_end).
    pub(super) fn handle_start(&mut self, tenant: &K, concurrency: u32, now: Moment) -> Start {
        self.latest_concurrency = concurrency.into();
        if self.silent_since.is_some() && !self.is_response_due {
            let silence = SILENCE_MAX.as_secs_f64();
            self.is_response_due = self.baseline.usual(tenant).is_some_and(|usual| usual < silence / 2.0);
        }
        let is_above_limit = self.latest_concurrency > self.limit * 1.1 + 2.0;
        self.round.handle_start(concurrency, is_above_limit, self.members_max(), now)
    }

    /// Handles the end of a request. `latency` is `None` if it says nothing about the backends' queue.
    pub(super) fn handle_end(&mut self, tenant: &K, start: Start, latency: Option<Duration>) {
        self.round.handle_end(tenant, start, latency);
        let Some(seconds) = latency.map(|latency| latency.as_secs_f64()) else { return };
        self.silent_since.take_if(|_| !self.baseline.is_empty());
        self.is_response_due = false;
        // Prompt responses show that there was no queue at their concurrency, long before a round does.
        let proven = f64::from(start.concurrency) * PROMPT_HEADROOM;
        if proven > self.limit
            && matches!(self.state, State::Open { delayed_since: None })
            && let Some(usual) = self.baseline.usual(tenant)
        {
            let is_prompt = seconds <= usual * PROMPT_FACTOR;
            self.prompt_share += (f64::from(is_prompt) - self.prompt_share) / 4.0;
            if is_prompt && self.prompt_share >= PROMPT_SHARE_MIN {
                self.limit = proven;
                self.prompt_share = 0.0;
            }
        }
    }

    /// Notes that the limit holds a request back. `wall` is the time since the Unix epoch.
    pub(super) fn handle_held_back(&mut self, tenant: &K, wall: Duration, now: Moment) {
        self.round.has_held_back = true;
        if let Some(usual) = self.baseline.usual(tenant) {
            self.held_back_time += (usual - self.held_back_time) / 8.0;
        }
        match self.state {
            State::Open { delayed_since: None } => _ = self.silent_since.get_or_insert(now),
            State::Congested(congestion) if self.probe_at.is_none() => {
                let period = (self.turnover() * PROBE_PERIOD_RESPONSES).max(PROBE_PERIOD_MIN);
                let period = if congestion.is_baseline_stable { period } else { period / 4 };
                // Powers of two, so that nodes with different periods still meet.
                let period = period.as_millis().div_ceil(1_000).next_power_of_two() * 1_000_000;
                self.probe_at =
                    Some(now + Duration::from_micros((period - wall.as_micros() % period) as u64));
            }
            _ => {}
        }
    }

    /// Ends and begins rounds. Unless the pool `is_contended`, the limit has an effect only in a trial and through the
    /// ceiling. `is_holding_back` says whether any request waits.
    pub(super) fn advance(&mut self, is_contended: bool, is_holding_back: bool, now: Moment) {
        self.round.has_held_back |= is_holding_back;
        let silence_max = if self.baseline.is_empty() { COLD_SILENCE_MAX } else { SILENCE_MAX };
        if !is_holding_back {
            self.silent_since = None;
        } else if !self.is_response_due
            && self.silent_since.take_if(|since| now.since(*since) >= silence_max).is_some()
        {
            self.limit = self.limit.max(self.latest_concurrency * 2.0);
        }
        if let Some(due) = self.probe_at.take_if(|due| *due <= now)
            && now.since(due) < self.probe_duration()
            && !self.has_probed
            && matches!(self.state, State::Congested(_))
            && self.last.as_ref().is_some_and(|last| last.concurrency < self.limit * 2.0 + 2.0)
        {
            // The queue takes about one response time to drain.
            self.begin_round(due + self.turnover() * 3 / 2);
            self.round.is_probe = true;
            self.has_probed = true;
        }
        self.round.is_closed = self.round.is_closed || self.is_round_complete(now);
        if self.round.has_ended() {
            self.evaluate(now);
            self.begin_round(now.max(self.round.opens_at + ROUND_MIN));
        }
        // Without a trial, slower responses would keep a tenant that is alone at the ceiling for good.
        let is_stuck = is_holding_back && self.full_since.is_some_and(|since| now.since(since) >= STUCK_MIN);
        if (is_contended || is_stuck)
            && let State::Open { delayed_since: Some(since) } = self.state
            && let Some(last) = &self.last
            && last.at.since(since) >= DELAYED_MIN
        {
            self.state = State::Trial {
                open_limit: self.limit.max(last.concurrency * 2.0),
                rounds_left: TRIAL_ROUNDS_MAX - 1,
            };
            self.limit = if is_contended {
                last.trial_limit().min(self.resting_load.limit().unwrap_or(LIMIT_MAX))
            } else {
                last.concurrency / 2.0
            };
            self.silent_since = None;
            self.full_since = None;
            self.begin_round(now);
        }
    }

    fn begin_round(&mut self, opens_at: Moment) {
        self.round = self.round.next(opens_at);
        if let Some(last) = self.last.as_ref().filter(|_| !matches!(self.state, State::Open { .. })) {
            let growth = (self.latest_concurrency / last.concurrency.max(1.0)).max(1.0);
            let patience = Duration::from_secs_f64((last.mean * growth * 2.0).min(DRAIN_SECONDS_MAX));
            self.round.await_drain(self.latest_concurrency, patience);
        }
    }

    fn members_max(&self) -> u32 {
        // Only the very first requests are sure to find idle backends.
        if self.baseline.is_empty() { ROUND_MEMBERS_MIN } else { ROUND_MEMBERS_MAX }
    }

    fn is_round_complete(&self, now: Moment) -> bool {
        let Round { members, is_probe, opens_at, .. } = self.round;
        let age = now.since(opens_at);
        members >= self.members_max()
            || if is_probe {
                members as usize >= SAMPLES_MIN && age >= self.probe_duration()
            } else if age < self.round_min() {
                false
            } else {
                members >= ROUND_MEMBERS_USUAL && age >= ROUND_MIN
                    || members >= ROUND_MEMBERS_MIN && age >= ROUND_USUAL_MAX
            }
    }

    /// Returns how long a round must take requests. Slow ones of equal length move through a queue in waves, and a
    /// part of a wave is misleading.
    fn round_min(&self) -> Duration {
        match (self.state, &self.last) {
            (State::Open { delayed_since: Some(_) } | State::Trial { .. }, Some(last)) => {
                Duration::from_secs_f64(last.mean.min(WAVE_SECONDS_MAX))
            }
            (State::Congested(_), _) => self.turnover(),
            _ => Duration::ZERO,
        }
    }

    /// Returns how long a change of the limit takes to show.
    fn turnover(&self) -> Duration {
        Duration::from_secs_f64(self.response_time.max(self.held_back_time))
    }

    fn probe_duration(&self) -> Duration {
        (self.turnover() * PROBE_RESPONSES).max(PROBE_MIN)
    }

    fn evaluate(&mut self, now: Moment) {
        let safe_concurrency = self.usual_concurrency * 1.5 + 8.0;
        let samples = &mut self.round.samples;
        if samples.len() < if self.baseline.is_empty() { 1 } else { SAMPLES_MIN } {
            // Without responses a trial never ends, and the backends may be fine.
            if let State::Trial { open_limit, .. } = self.state {
                self.state = OPEN;
                self.limit = open_limit;
            }
            return;
        }
        if matches!(self.state, State::Open { .. }) {
            self.baseline.add_tenants(samples, safe_concurrency, now);
            // What has started before a sudden rise says nothing about the concurrency after it.
            let peak = samples.iter().map(|sample| sample.concurrency).max().unwrap_or(0);
            samples.retain(|sample| sample.concurrency + 4 >= peak * 2 / 3);
        }
        let count = samples.len() as f64;
        let concurrency = samples.iter().map(|sample| f64::from(sample.concurrency)).sum::<f64>() / count;
        let mean = samples.iter().map(|sample| sample.seconds).sum::<f64>() / count;
        let profile = self.baseline.profile(samples);
        let was_too_slow = self.baseline.lower(&profile, now);
        let delay = self.baseline.delay(&profile).unwrap_or_else(|| {
            // New tenants that have raised the concurrency can only be compared with the earlier ones.
            let is_doubtful = matches!(self.state, State::Trial { .. })
                || concurrency > safe_concurrency
                    && mean > self.response_time * NEW_TENANT_FACTOR
                    && !self.baseline.is_empty()
                    && !self.round.is_probe;
            let usual = if is_doubtful { self.response_time.min(mean) } else { mean };
            Delay { seconds: mean - usual, standard_error: 0.0, usual }
        });
        let measured = Measurement { profile, concurrency, mean, delay, at: now };
        if !measured.is_delayed() {
            let share = if self.response_time > 0.0 { 0.25 } else { 1.0 };
            self.response_time += (mean - delay.seconds.clamp(0.0, mean) - self.response_time) * share;
        }
        match self.state {
            State::Open { delayed_since } => self.stay_ahead(&measured, delayed_since),
            State::Trial { open_limit, rounds_left } => {
                if !self.end_trial(&measured, open_limit, rounds_left) {
                    return;
                }
            }
            State::Congested(congestion) if self.round.is_probe => {
                return self.end_probe(&measured, congestion, was_too_slow);
            }
            State::Congested(congestion) => self.follow_capacity(&measured, congestion),
        }
        self.last = Some(measured);
        self.has_probed = false;
    }

    /// Adjusts the limit of a pool without a known queue.
    fn stay_ahead(&mut self, measured: &Measurement<K>, delayed_since: Option<Moment>) {
        let Delay { seconds, standard_error, usual } = measured.delay;
        let is_calm = seconds < DELAY_SECONDS_MIN.max(usual * (INFLATION_CLEAR - 1.0));
        let has_held_back = self.round.has_held_back;
        self.full_since = self.full_since.or(Some(measured.at)).filter(|_| has_held_back);
        // A pool that stays full may have had a queue since its first response, which no baseline shows.
        let overdue = self.full_since.filter(|since| measured.at.since(*since) >= FULL_MAX);
        let is_still_slow = delayed_since.is_some() && seconds > DELAY_SECONDS_MIN.max(usual * DELAY_LASTING);
        if measured.is_delayed()
            || overdue.is_some()
            || (is_still_slow || has_held_back && !is_calm) && seconds > 2.5 * standard_error
        {
            self.state = State::Open { delayed_since: overdue.or(delayed_since).or(Some(measured.at)) };
            return;
        }
        self.state = OPEN;
        if is_calm {
            self.baseline.learn(&measured.profile, false, measured.at);
            let age = self.last.as_ref().map_or(0.0, |last| measured.at.since(last.at).as_secs_f64());
            let memory = (-age / OPEN_MEMORY_SECONDS).exp();
            self.usual_concurrency = measured.concurrency;
            if !has_held_back {
                self.resting_load.learn(measured.concurrency, age);
            }
            self.limit = (self.limit * memory).max(measured.concurrency * OPEN_HEADROOM).max(OPEN_LIMIT_MIN);
        }
    }

    /// Returns whether the trial has ended.
    fn end_trial(&mut self, measured: &Measurement<K>, open_limit: f64, rounds_left: u32) -> bool {
        let has_held_back = self.round.has_held_back;
        if self.last.as_ref().is_some_and(|last| measured.has_relieved(last)) {
            self.state = State::Congested(Congestion {
                at: measured.at,
                capacity: measured.capacity(),
                rounds: 0,
                open_limit,
                resting_limit: self.resting_load.limit().map(|limit| limit.min(open_limit / 2.0)),
                rounds_without_queue: 0,
                cuts_in_vain: 0,
                is_baseline_stable: false,
            });
            self.limit = measured.target().clamp(self.limit * FIRST_CUT, self.limit * 1.2 + 1.0).max(1.0);
        } else if has_held_back
            && rounds_left > 0
            && !self.last.as_ref().is_some_and(|last| measured.refutes(last))
        {
            // Samples are too few, or other nodes keep a queue until their own trials begin.
            self.state = State::Trial { open_limit, rounds_left: rounds_left - 1 };
            self.limit = (self.limit / 2.0).max(1.0);
            return false;
        } else {
            self.accept_slower_responses(measured);
            self.state = OPEN;
            self.limit = open_limit;
        }
        true
    }

    fn end_probe(&mut self, measured: &Measurement<K>, mut congestion: Congestion, was_too_slow: bool) {
        let Delay { seconds, standard_error, usual } = measured.delay;
        congestion.is_baseline_stable = !was_too_slow && seconds.abs() < 2.0 * standard_error + 0.03 * usual;
        if seconds < 3.0 * standard_error + 0.03 * usual {
            self.baseline.learn(&measured.profile, true, measured.at);
        } else if let Some(last) = &self.last
            && measured.concurrency < last.concurrency * PROBE_CONCURRENCY_SHARE_MAX
            && measured.resembles(last)
        {
            // A slow probe may have met a queue that other nodes keep. If so, it differs from the round before.
            self.accept_slower_responses(measured);
        }
        self.state = State::Congested(congestion);
    }

    /// Adjusts the limit of a pool that has recently had a queue.
    fn follow_capacity(&mut self, measured: &Measurement<K>, mut congestion: Congestion) {
        let has_held_back = self.round.has_held_back;
        let is_delayed = measured.is_delayed();
        let is_in_vain = is_delayed
            && self.last.as_ref().is_some_and(|last| {
                last.is_delayed()
                    && (measured.concurrency < last.concurrency * 0.85 || congestion.cuts_in_vain > 0)
                    && (measured.resembles(last)
                        || measured.concurrency < last.concurrency / 2.0 && measured.refutes(last))
            });
        congestion.cuts_in_vain = if is_in_vain { congestion.cuts_in_vain + 1 } else { 0 };
        let is_evident = measured.delay.seconds > measured.delay.standard_error;
        if is_in_vain {
            congestion.rounds = 0;
        } else if has_held_back && is_evident && !is_delayed {
            congestion.rounds = congestion.rounds.saturating_add(1);
            if congestion.rounds >= CONFIRMING_ROUNDS {
                self.observed = Some(measured.observed());
            }
        }
        if measured.delay.seconds > 2.0 * measured.delay.standard_error {
            congestion.at = measured.at;
        }
        let memory = if congestion.rounds < CONFIRMING_ROUNDS { DOUBTFUL_MEMORY } else { CONGESTION_MEMORY };
        if !has_held_back && measured.at.since(congestion.at) >= memory {
            self.limit = self.limit.max(congestion.open_limit);
            self.state = OPEN;
            return;
        }
        if congestion.cuts_in_vain >= CUTS_IN_VAIN_MAX {
            self.accept_slower_responses(measured);
            self.limit = self.limit.max(congestion.capacity);
            congestion.is_baseline_stable = false;
        } else if is_delayed || has_held_back && measured.has_queue() {
            congestion.at = measured.at;
            congestion.rounds_without_queue = 0;
            self.limit = if !is_delayed {
                congestion.capacity = measured.capacity();
                let limit = self.limit.midpoint(measured.target());
                // A queue that is short for slow requests may be long for their neighbours.
                let is_harmful = measured.delay.seconds > measured.delay.usual;
                if is_harmful { limit.min(self.limit - HARM_STEP) } else { limit }
            } else if self.last.as_ref().is_some_and(Measurement::is_delayed) {
                self.limit.min(measured.target())
            } else {
                measured.target().clamp(self.limit * FIRST_CUT, self.limit)
            };
        } else if has_held_back {
            let step = measured.margin() * 2f64.powi(congestion.rounds_without_queue - 1);
            congestion.rounds_without_queue += 1;
            self.limit = (self.limit + step.min(self.limit)).min(LIMIT_MAX);
            if let Some(resting_limit) = congestion.resting_limit.take()
                && congestion.rounds < CONFIRMING_ROUNDS
            {
                self.limit = resting_limit.clamp(self.limit, self.limit * RISE_MAX);
            }
        } else {
            self.limit = self.limit.max(measured.target());
        }
        self.limit = self.limit.max(1.0);
        let has_room = congestion.rounds_without_queue >= ROUNDS_WITHOUT_QUEUE_MAX
            && measured.concurrency > congestion.capacity * 2.0 + 8.0;
        if has_room {
            self.observed = None;
        }
        self.state = if has_room { OPEN } else { State::Congested(congestion) };
    }

    /// Concludes that the backends or the requests have become slower.
    fn accept_slower_responses(&mut self, measured: &Measurement<K>) {
        self.baseline.replace(&measured.profile, measured.at);
        self.response_time = measured.mean;
    }
}

const OPEN: State = State::Open { delayed_since: None };
/// The limit of a pool that shows no queue is this multiple of its concurrency, and at least the minimum. It falls
/// slowly, so that a burst that has been served does not wait the next time.
const OPEN_HEADROOM: f64 = 3.0;
const OPEN_LIMIT_MIN: f64 = 32.0;
const OPEN_MEMORY_SECONDS: f64 = 60.0;
/// The multiple of the concurrency at the start of a response that took at most the factor times its baseline.
const PROMPT_HEADROOM: f64 = 3.0;
const PROMPT_FACTOR: f64 = 1.25;
/// One prompt response may be luck.
const PROMPT_SHARE_MIN: f64 = 0.4;
/// The limit doubles after this time without a response, unless one is due.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Until there is a baseline, it doubles after this time in any case.
const COLD_SILENCE_MAX: Duration = Duration::from_millis(200);
const LIMIT_MAX: f64 = 1e6;

/// A trial needs consecutive delayed rounds that end this far apart. A pause of the backends or the node delays
/// only one.
const DELAYED_MIN: Duration = Duration::from_millis(500);
/// The share of the usual response time from which a delay that has begun still lasts.
const DELAY_LASTING: f64 = 0.25;
/// After holding requests back for this long, a trial begins without any delay.
const FULL_MAX: Duration = Duration::from_secs(30);
/// How long the ceiling must have held back a tenant that is alone before a trial begins.
const STUCK_MIN: Duration = Duration::from_secs(2);
const TRIAL_ROUNDS_MAX: u32 = 3;
/// The rounds after a trial in which it may still turn out to be wrong.
const CONFIRMING_ROUNDS: u32 = 3;
/// One delayed round may be chance, and leaves this share of the limit.
const FIRST_CUT: f64 = 0.88;
/// The largest factor by which the limit rises to the resting load's, which new long polls may have inflated.
const RISE_MAX: f64 = 4.0;
/// By how much the limit falls at least in a round whose delay doubles a neighbour's response time.
const HARM_STEP: f64 = 0.5;
const CUTS_IN_VAIN_MAX: u32 = 2;
const ROUNDS_WITHOUT_QUEUE_MAX: i32 = 4;
/// How long after the last queue the limit stays close to the capacity.
const CONGESTION_MEMORY: Duration = Duration::from_secs(10);
/// The same before the queue is confirmed: the trial may have coincided with the end of a slow spell.
const DOUBTFUL_MEMORY: Duration = Duration::from_secs(1);

/// New tenants without a baseline may be this much slower than the earlier ones before they count as delayed.
const NEW_TENANT_FACTOR: f64 = 2.5;

/// A request is a long poll once another is answered that started this many mean response times later, and at least
/// the minimum.
const LONG_POLL_RESPONSES: u32 = 8;
const LONG_POLL_MIN: Duration = Duration::from_secs(1);

const ROUND_MEMBERS_MIN: u32 = 8;
const ROUND_MEMBERS_USUAL: u32 = 32;
/// The longest that a round waits for the concurrency to fall further.
const DRAIN_SECONDS_MAX: f64 = 10.0;
/// The longest that a round takes requests for the sake of a whole wave.
const WAVE_SECONDS_MAX: f64 = 1.0;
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
/// A probe with a larger share of the concurrency before it has not outlasted this node's own queue.
const PROBE_CONCURRENCY_SHARE_MAX: f64 = 2.0 / 3.0;
