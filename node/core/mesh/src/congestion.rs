//! Congestion control for tunnels between regions. Clients' connections have CUBIC with a [`LossFilter`].
//!
//! As in BBR, the window follows a model of the path, its delivery rate and its shortest round trip, and not the loss of
//! single packets. The QUIC library derives its pacing rate from the window, so the window is the only output.
//!
//! - **Growing:** the rate doubles in each round trip, until a queue forms.
//! - **Cruising:** the window is the bandwidth-delay product and a small reserve, which is all that waits at the bottleneck.
//! - **Draining:** every few seconds, the window is less than that product for one round trip. The delay that remains is
//!   the queue of other flows. The tunnel then queues a little more than they do, which gives it about half of a shared link.
//! - **Loss** lowers the window only if it clearly exceeds the loss of the path without load.
//!
//! All tunnels drain at the same times of the clock, so that they do not take each other's queues for those of other flows.

use std::time::Duration;

use graticule_node_atomics::Moment;

mod loss;
mod loss_filter;
mod round;

use loss::{Ceiling, LossModel};
pub use loss_filter::{LossFilter, RoundTrip};
use round::Round;

/// The congestion control that a node uses for requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Algorithm {
    /// [`Backbone`].
    #[default]
    Backbone,
    /// CUBIC (RFC 9438), which takes every lost packet for congestion.
    Cubic,
}

/// The congestion controller for one direction of one tunnel.
#[derive(Debug, Clone)]
pub struct Backbone {
    phase: Phase,
    /// The window without `ceiling`, in bytes.
    window: u64,
    ceiling: Option<Ceiling>,
    /// The size of a full packet, and at least [`PACKET_BYTES`].
    packet_bytes: u64,
    round: Round,
    /// The delivery rate of the last round, in bytes per second.
    last_rate: u64,
    /// The delivery rates of the last rounds in which the window was used, the newest first.
    rates: [u64; RATE_ROUNDS],
    /// The round trip without queues; `None` before the first acknowledgement.
    rtt_min: Option<Duration>,
    /// When a round trip was last close to `rtt_min`.
    rtt_min_seen_at: Moment,
    /// The delay that the queues of other flows add to a round trip.
    foreign_delay: Duration,
    /// The percentage by which the cruising window is enlarged, because pauses of a busy machine or jitter leave it unused.
    slack_percent: u64,
    loss: LossModel,
    /// When the path was last known to be full; `None` if that is so long ago that it may have changed.
    full_at: Option<Moment>,
    /// When the window was last lowered because of loss.
    lowered_at: Moment,
    next_drain: Moment,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Growing,
    /// `spare_rounds` counts the consecutive rounds in which the whole window caused no queue.
    Cruising {
        spare_rounds: u8,
    },
    /// Sends less than the path carries. A deep drain measures `rtt_min` anew.
    Draining {
        is_deep: bool,
    },
    /// Receives the acknowledgements of the drain.
    Measuring {
        is_deep: bool,
    },
}

/// The packets that one acknowledgement confirms.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledgement {
    /// Their size.
    pub bytes: u64,
    /// When the last of them was sent.
    pub sent_at: Moment,
    /// Whether the sender has more data than it may send.
    pub is_backlogged: bool,
}

impl Backbone {
    /// Creates the controller of a new tunnel. All times must be those of a clock that agrees among nodes, within a
    /// fraction of a round trip; otherwise, their queues at a common bottleneck become longer.
    pub fn new(now: Moment) -> Self {
        Self {
            phase: Phase::Growing,
            window: INITIAL_WINDOW_BYTES,
            ceiling: None,
            packet_bytes: PACKET_BYTES,
            round: Round::new(now),
            last_rate: 0,
            rates: [0; RATE_ROUNDS],
            rtt_min: None,
            rtt_min_seen_at: now,
            foreign_delay: Duration::ZERO,
            slack_percent: 0,
            loss: LossModel::default(),
            full_at: None,
            lowered_at: Moment::default(),
            next_drain: now,
        }
    }

    /// Returns how many bytes may be in flight.
    #[inline]
    pub fn window(&self) -> u64 {
        let ceiling = self.ceiling.map_or(u64::MAX, Ceiling::bytes);
        self.window.min(ceiling).clamp(self.window_bytes_min(), WINDOW_BYTES_MAX)
    }

    /// Sets the size of the largest packet that the path carries.
    pub fn set_packet_bytes(&mut self, bytes: u16) {
        self.packet_bytes = PACKET_BYTES.max(bytes.into());
    }

    /// Returns whether the window is smaller than the delivery rate would allow, because packets were lost.
    pub fn is_limited_by_loss(&self) -> bool {
        self.ceiling.is_some_and(|ceiling| ceiling.bytes() < self.window)
    }

    /// Handles the sending of packets. A tunnel that has not filled its path for a while takes a burst like a new one.
    #[inline]
    pub fn handle_sent(&mut self, now: Moment) {
        if self.full_at.is_some_and(|full_at| now.since(full_at) > FULL_MEMORY) {
            self.full_at = None;
            self.ceiling = None;
            self.foreign_delay = Duration::ZERO;
            self.phase = Phase::Growing;
            self.window = self.window.max(INITIAL_WINDOW_BYTES);
        }
    }

    pub fn handle_acknowledgement(&mut self, acknowledgement: Acknowledgement, now: Moment) {
        let rtt = now.since(acknowledgement.sent_at);
        self.rtt_min = Some(self.rtt_min.map_or(rtt, |rtt_min| rtt_min.min(rtt)));
        if self.round.is_over(acknowledgement.sent_at, now) || LossModel::is_heavy(&self.round) {
            self.end_round(now);
        }
        self.round.record(acknowledgement, now);
        match self.phase {
            Phase::Growing => self.grow(rtt),
            Phase::Cruising { .. } if now >= self.next_drain => {
                // A tunnel that was idle at that time has missed the drain of the others.
                if acknowledgement.is_backlogged && now.since(self.next_drain) < self.path_rtt() {
                    self.drain(now);
                }
                self.schedule_drain(now);
            }
            Phase::Cruising { .. } | Phase::Draining { .. } | Phase::Measuring { .. } => {}
        }
    }

    /// Handles the loss of packets, the last of which was sent at `sent_at`.
    pub fn handle_loss(&mut self, bytes: u64, sent_at: Moment) {
        // Earlier packets were sent with a window that is already corrected.
        if sent_at >= self.lowered_at {
            self.round.record_loss(bytes);
        }
    }

    /// Handles a router's mark of congestion (ECN) on a packet that was sent at `sent_at`.
    pub fn handle_mark(&mut self, sent_at: Moment) {
        if sent_at >= self.lowered_at {
            self.round.record_mark();
        }
    }

    /// Handles an outage of several round trips, after which the path may be another one.
    pub fn handle_outage(&mut self, now: Moment) {
        let window = self.window().min(INITIAL_WINDOW_BYTES);
        let packet_bytes = self.packet_bytes;
        *self = Self { window, packet_bytes, full_at: Some(now), lowered_at: now, ..Self::new(now) };
    }

    /// The library spreads a window over most of a round trip, so only three times the delivered data doubles the rate.
    /// As soon as there is a queue, twice is the limit, which a queue of one round trip still holds.
    fn grow(&mut self, rtt: Duration) {
        let path_rtt = self.path_rtt();
        let delivered = self.round.delivered_within(path_rtt, self.last_rate);
        let delay = rtt.saturating_sub(path_rtt + self.foreign_delay + JITTER);
        if delay <= path_rtt / 16 {
            let excess = delivered.saturating_mul(2).min(delivered / 2 + GROWTH_BYTES);
            self.window = self.window.max(delivered.saturating_add(excess));
        } else if delay > path_rtt / 4 && self.round.was_backlogged() {
            self.window = delivered.saturating_mul(2).max(self.window.min(INITIAL_WINDOW_BYTES));
        }
    }

    fn end_round(&mut self, now: Moment) {
        self.round.end(now);
        let round = std::mem::replace(&mut self.round, Round::new(now));
        let path_rtt = self.path_rtt();
        let is_shared = self.foreign_delay > path_rtt / 8;
        let is_congested =
            self.loss.detect_congestion(&round, self.packet_bytes, is_shared) || round.is_marked();
        let is_below_capacity = round.sent_bytes() < bytes_in(self.rate(), path_rtt);
        if is_below_capacity || self.full_at.is_none() && !is_congested {
            self.loss.learn_background(&round, self.packet_bytes);
        }
        let lowest_rtt = round.lowest_rtt().unwrap_or(path_rtt);
        if lowest_rtt <= path_rtt + path_rtt / 8 {
            self.rtt_min_seen_at = now;
        }
        self.record_rate(&round);
        self.update_ceiling(&round, is_congested, now);
        self.advance(&round, is_congested, now);
    }

    fn record_rate(&mut self, round: &Round) {
        let rate = round.rate(self.path_rtt());
        // If less was sent than the window allows, the path may carry more than was delivered.
        let is_restrained = !round.was_backlogged() || matches!(self.phase, Phase::Measuring { .. });
        if !is_restrained || rate > self.rate() {
            self.rates.rotate_right(1);
            self.rates[0] = rate;
        }
        self.last_rate = rate;
    }

    fn update_ceiling(&mut self, round: &Round, is_congested: bool, now: Moment) {
        if is_congested {
            self.ceiling = Some(Ceiling::after_congestion(round, self.window()));
            self.lowered_at = now;
            self.full_at = Some(now);
        } else if round.was_backlogged() {
            let raised = self.ceiling.map(Ceiling::raised);
            self.ceiling = raised.filter(|ceiling| ceiling.bytes() / 2 < self.window);
        }
    }

    /// Selects the phase and the window of the next round.
    fn advance(&mut self, round: &Round, is_congested: bool, now: Moment) {
        let path_rtt = self.path_rtt();
        let idle_rtt = path_rtt + self.foreign_delay;
        let lowest_rtt = round.lowest_rtt().unwrap_or(idle_rtt);
        match self.phase {
            Phase::Growing => {
                let has_queue = round.was_backlogged() && lowest_rtt > idle_rtt + path_rtt / 8 + JITTER;
                if has_queue || is_congested {
                    self.full_at = Some(now);
                    self.schedule_drain(now);
                    self.cruise(0);
                }
            }
            Phase::Cruising { .. } if !round.was_backlogged() => {}
            Phase::Cruising { spare_rounds } => {
                self.update_slack(lowest_rtt);
                // The mean, because every pause of the sender empties the queue for a moment.
                let has_queue = round.mean_rtt() > idle_rtt + path_rtt / 32 + JITTER / 2;
                if has_queue || self.ceiling.is_some() {
                    self.full_at = Some(now);
                    self.cruise(0);
                } else if spare_rounds < SPARE_ROUNDS_MAX || !self.is_rate_rising() {
                    self.cruise((spare_rounds + 1).min(SPARE_ROUNDS_MAX));
                } else {
                    self.phase = Phase::Growing;
                }
            }
            Phase::Draining { is_deep } => {
                self.window = self.cruising_window();
                self.phase = Phase::Measuring { is_deep };
            }
            Phase::Measuring { is_deep } => {
                if is_deep {
                    self.rtt_min = Some(lowest_rtt);
                    self.rtt_min_seen_at = now;
                }
                // Other flows make the queue oscillate, so the mean counts, unless the queue was nearly empty at times.
                let delay = |rtt: Duration| rtt.saturating_sub(self.path_rtt() + JITTER);
                let measured = delay(round.mean_rtt()).min(delay(lowest_rtt) * 3);
                // They may have been draining, too.
                let remembered = (self.foreign_delay / 3 * 2).saturating_sub(JITTER * 2);
                self.foreign_delay = if is_deep { measured } else { measured.max(remembered) };
                self.schedule_drain(now);
                self.cruise(0);
            }
        }
    }

    /// If much less than the window is delivered in a round trip although the queue runs empty, a window that follows the
    /// rate would shrink with every round.
    fn update_slack(&mut self, lowest_rtt: Duration) {
        let path_rtt = self.path_rtt();
        let is_unused = bytes_in(self.last_rate, path_rtt) < self.window / 7 * 6;
        if is_unused && self.ceiling.is_none() && lowest_rtt <= path_rtt + path_rtt / 50 + JITTER / 2 {
            self.slack_percent = (self.slack_percent + self.slack_percent / 4 + 5).min(SLACK_PERCENT_MAX);
        } else {
            self.slack_percent /= 2;
        }
    }

    /// A queue can be too short to be seen. Then only the rate shows whether the path has room.
    fn is_rate_rising(&self) -> bool {
        self.rates[0] > self.rates[2] + self.rates[2] / 32
    }

    fn cruise(&mut self, spare_rounds: u8) {
        self.phase = Phase::Cruising { spare_rounds };
        self.window = self.cruising_window();
    }

    fn cruising_window(&self) -> u64 {
        let mut rates = self.rates;
        rates.sort_unstable();
        // With a queue, the highest rate is that of acknowledgements that have arrived in a bunch.
        let has_queue = self.phase == Phase::Cruising { spare_rounds: 0 } && self.foreign_delay.is_zero();
        let rate = rates[RATE_ROUNDS - if has_queue { 2 } else { 1 }].max(self.rate() / 8 * 7);
        let window = self.loss.compensate(bytes_in(rate, self.path_rtt() + self.foreign_delay * 5 / 2));
        // The reserve is relatively larger for slower tunnels, so that those on one link converge to equal rates.
        let converging =
            window.saturating_mul(CONVERGENCE_BYTES).isqrt().min(window / 7) + 2 * self.packet_bytes;
        let slack = window / 100 * self.slack_percent;
        window.saturating_add(converging.max(window / 18).max(bytes_in(rate, JITTER)) + slack)
    }

    fn drain(&mut self, now: Moment) {
        let is_deep = now.since(self.rtt_min_seen_at) > RTT_MIN_MEMORY;
        let product = bytes_in(self.last_rate.max(self.rate() / 2), self.path_rtt());
        self.window =
            if is_deep { product / 2 } else { (product / 8 * 7).saturating_sub(4 * self.packet_bytes) };
        self.phase = Phase::Draining { is_deep };
        self.round = Round::new(now);
    }

    /// The intervals are powers of two, so that tunnels with different round trips drain together, too.
    fn schedule_drain(&mut self, now: Moment) {
        let interval = (self.path_rtt() * ROUNDS_PER_DRAIN).clamp(DRAIN_INTERVAL_MIN, DRAIN_INTERVAL_MAX);
        let interval_micros = (interval.as_micros() as u64).next_power_of_two();
        self.next_drain =
            Moment::from_micros((now.as_micros() / interval_micros + 1).saturating_mul(interval_micros));
    }

    /// Twelve jumbo frames would be a long queue on a slow link.
    fn window_bytes_min(&self) -> u64 {
        WINDOW_BYTES_MIN.max(WINDOW_PACKETS_MIN * self.packet_bytes)
    }

    /// Returns the estimate of the bandwidth, in bytes per second.
    fn rate(&self) -> u64 {
        self.rates.into_iter().max().unwrap_or_default()
    }

    fn path_rtt(&self) -> Duration {
        self.rtt_min.unwrap_or_default().max(PATH_RTT_MIN)
    }
}

/// Returns how many bytes pass in `duration` at `rate` bytes per second.
fn bytes_in(rate: u64, duration: Duration) -> u64 {
    rate.saturating_mul(duration.as_micros() as u64) / 1_000_000
}

/// The window of a new tunnel, which carries all tenants of a region from its first moment.
pub const INITIAL_WINDOW_BYTES: u64 = 384 * 1024;
/// How long the peer may delay an acknowledgement. On a slow link, longer delays would release bursts that fill its queue.
pub const ACKNOWLEDGEMENT_DELAY: Duration = Duration::from_millis(5);
/// More than the ten packets after which the peer acknowledges without delay.
const WINDOW_BYTES_MIN: u64 = 12 * PACKET_BYTES;
const WINDOW_PACKETS_MIN: u64 = 4;
/// The largest window, which allows 1 Gbit/s at 250 ms.
pub const WINDOW_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// The size of a full packet on the Internet.
const PACKET_BYTES: u64 = 1_452;
const CONVERGENCE_BYTES: u64 = 8 * PACKET_BYTES;
/// Shorter round trips say more about the scheduling of processes than about the path.
pub const PATH_RTT_MIN: Duration = Duration::from_millis(5);
/// The delay that timers and busy processes add to a round trip.
const JITTER: Duration = Duration::from_millis(2);
/// A large window grows by less than its size, which bounds the packets that are lost when it overshoots.
const GROWTH_BYTES: u64 = 4 * 1024 * 1024;
const SLACK_PERCENT_MAX: u64 = 150;
const RATE_ROUNDS: usize = 6;
/// After more rounds than this without a queue, the path has become faster.
const SPARE_ROUNDS_MAX: u8 = 2;
const ROUNDS_PER_DRAIN: u32 = 16;
const DRAIN_INTERVAL_MIN: Duration = Duration::from_secs(1);
const DRAIN_INTERVAL_MAX: Duration = Duration::from_secs(8);
/// If no round trip was close to the minimum for this long, the path may have become longer.
const RTT_MIN_MEMORY: Duration = Duration::from_secs(10);
/// How long the capacity of a path is relied on after it was last reached.
const FULL_MEMORY: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests;
