//! Selects the path to one peer, and decides which paths to ping for that.
//!
//! - **A healthy direct path** is not pinged. Now and then, one ping tries a forwarder that could be faster.
//! - **If the peer fails,** the current path and some others are pinged. One that answers replaces one that does not.
//! - **If request tunnels are in trouble,** the same happens with [`WorkerChecks`].
//! - **A path that passes pings but no tunnels** is avoided for a while.
//! - **A path that is clearly better** is pinged beside the current one, and replaces it if it stays so.
//! - **On a detour,** the direct path is pinged, too. It is used again when it has been about as good for a while, and that
//!   while doubles with each relapse.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_atomics::Moment;
use graticule_node_base::backoff::Backoff;

use super::path_record::{OUTAGE_MIN, Quality};
use super::records::{
    ALTERNATIVES_MAX, Forwarder, INTERVAL, Path, Pong, Records, SEARCH_TIME, SILENCE_MAX, SLOW_INTERVAL,
};
use super::worker_checks::WorkerChecks;
use super::{Detour, DetourCause};

/// The selection of the path to one peer.
#[derive(Debug)]
pub struct PathSelector {
    peer: NodeName,
    detour: Option<Detour>,
    selected_at: Moment,
    records: Records,
    checks: WorkerChecks,
    /// Until when paths are not selected, because tunnels did not work on them.
    avoided: BTreeMap<Path, Moment>,
    /// How long the direct path was last avoided.
    direct_avoidance: Duration,
    standing: Standing,
    failing_since: Option<Moment>,
    /// Until when several paths are pinged quickly.
    searching_until: Moment,
    challenger: Option<Challenger>,
    /// Since when the direct path has been good enough to end the detour.
    direct_good_since: Option<Moment>,
    /// How long it must be so.
    hold: Duration,
    returned_at: Option<Moment>,
    pinged_at: Moment,
    explored_at: Moment,
    /// The lowest cost that the tunnels have had.
    cost_min: Duration,
    /// The round trip of the direct path when it was left for being slow.
    left_at_rtt: Duration,
    /// A round trip that the tunnels cause with their own queue, which they would take along to a detour, and until when
    /// that counts.
    self_inflicted: (Duration, Moment),
    is_reached_again: bool,
}

/// What the tunnels to the peer show.
#[derive(Debug, Clone, Copy, Default)]
pub struct Standing {
    /// Whether the peer is suspect or unreachable.
    pub is_failing: bool,
    /// Measured, or guessed from the distance.
    pub rtt: Duration,
    /// The share of packets that are lost on the way to the peer.
    pub loss: f32,
    /// Whether request tunnels are missing, stalled or losing packets.
    pub has_request_trouble: bool,
    /// The number of workers that both nodes have.
    pub workers: u8,
    /// Whether both nodes are dial-only and on different networks, so that a detour is permanent.
    pub lacks_direct_path: bool,
}

/// A ping to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ping {
    pub via: Option<NodeName>,
    pub token: u64,
    /// The number of the endpoint at both nodes. Pings between workers are as large as the packets that QUIC needs.
    pub endpoint: u8,
}

/// A detour that seems clearly better than the current path.
#[derive(Debug)]
struct Challenger {
    via: NodeName,
    /// When it last seemed so.
    seen_at: Moment,
    /// Since when the measurements of both have shown it.
    better_since: Option<Moment>,
}

impl PathSelector {
    /// `ends` are the regions of this node and of the peer.
    pub fn new(peer: NodeName, ends: [RegionName; 2], now: Moment) -> Self {
        Self {
            peer,
            detour: None,
            selected_at: now,
            records: Records::new(ends.clone()),
            checks: WorkerChecks::new(ends),
            avoided: BTreeMap::new(),
            direct_avoidance: Duration::ZERO,
            standing: Standing::default(),
            failing_since: None,
            searching_until: now,
            challenger: None,
            direct_good_since: None,
            hold: HOLD_MIN,
            returned_at: None,
            pinged_at: now,
            explored_at: now,
            cost_min: Duration::MAX,
            left_at_rtt: Duration::ZERO,
            self_inflicted: (Duration::ZERO, now),
            is_reached_again: false,
        }
    }

    pub fn detour(&self) -> Option<&Detour> {
        self.detour.as_ref()
    }

    /// Returns whether the failing peer has begun to answer on the selected path since the last call, so that dialling it
    /// may succeed.
    pub fn take_reached_again(&mut self) -> bool {
        std::mem::take(&mut self.is_reached_again)
    }

    /// Returns when to call [`update`](Self::update); `None` if once a second is enough.
    pub fn poll_timeout(&self, now: Moment) -> Option<Moment> {
        self.pings_due(now).into_iter().chain(self.checks.poll_timeout(now)).min()
    }

    /// Selects the path, and returns the pings to send. `token` returns random numbers.
    pub fn update(
        &mut self,
        standing: Standing,
        forwarders: &[Forwarder],
        mut token: impl FnMut() -> u64,
        now: Moment,
    ) -> Vec<Ping> {
        self.set_standing(standing, now);
        if self.detour.as_ref().is_some_and(|detour| forwarders.iter().all(|one| one.node != detour.via)) {
            self.select(None, DetourCause::Broken, now);
        }
        self.review(now);
        let mut pings = Vec::new();
        for via in self.paths_to_ping(forwarders, now) {
            let token = token();
            self.records.sent(&via, token, now);
            pings.push(Ping { via, token, endpoint: 0 });
        }
        let checked =
            self.checks.paths_to_check(&self.path(), self.standing.rtt, self.candidates(forwarders), now);
        if !checked.is_empty() {
            let endpoint = self.checks.begin_round(standing.workers, now);
            for via in checked {
                let token = token();
                self.checks.records.sent(&via, token, now);
                pings.push(Ping { via, token, endpoint });
            }
        }
        pings
    }

    /// Handles a pong. Returns whether to call [`update`](Self::update) at once.
    pub fn handle_pong(&mut self, token: u64, now: Moment) -> bool {
        let Some(Pong { path, rtt, ends_silence }) = self.records.pong(token, now) else {
            return self.checks.handle_pong(token, &self.path(), now);
        };
        let is_current = path == self.path();
        if self.standing.is_failing && ends_silence {
            self.searching_until = now + SEARCH_TIME;
            // If the first pings are answered, the path was never down, and a handshake may be under way.
            let was_down = self.failing_since.is_some_and(|since| since + rtt + INTERVAL * 2 < now);
            self.is_reached_again |= is_current && was_down;
        }
        if let Some(via) = path
            && !is_current
            && is_clearly_below(rtt, self.current_quality(now).cost())
        {
            let challenger = self.challenger.get_or_insert(Challenger {
                via: via.clone(),
                seen_at: now,
                better_since: None,
            });
            if challenger.via == via {
                challenger.seen_at = now;
                return challenger.better_since.is_none();
            }
        }
        self.standing.is_failing
    }

    fn set_standing(&mut self, standing: Standing, now: Moment) {
        self.standing = standing;
        if !standing.is_failing {
            self.failing_since = None;
            self.cost_min = self.cost_min.min(standing.rtt);
        } else if self.failing_since.is_none() {
            self.failing_since = Some(now);
            self.searching_until = now + SEARCH_TIME;
        }
        // Workers are not checked on a path that passes nothing.
        let path = self.path();
        if standing.is_failing && !self.records.answers(&path, now) {
            self.checks.end_doubt();
        } else {
            self.checks.set_trouble(standing.is_failing || standing.has_request_trouble, &path, now);
        }
        self.checks.watches_direct_path = self.detour.is_some() && self.records.answers(&None, now);
        self.avoided.retain(|_, until| now < *until);
    }

    fn review(&mut self, now: Moment) {
        if let Some(failing_since) = self.failing_since {
            self.review_failure(failing_since.max(self.selected_at), now);
        }
        if self.checks.is_in_doubt()
            && let Some(path) = self.replacement(&self.checks.records, now)
        {
            if self.detour.is_some() {
                self.avoided.insert(self.path(), now + AVOIDANCE_MIN);
            }
            self.replace(path, now);
        }
        self.review_challenger(now);
        self.review_direct_path(now);
    }

    /// Leaves a path on which the peer has failed `since` then, if the path is to blame.
    fn review_failure(&mut self, since: Moment, now: Moment) {
        if let Some(path) = self.replacement(&self.records, now) {
            self.replace(path, now);
        } else if self.detour.is_none() {
            self.review_filtering(since, now);
        } else if now.since(since) >= FAILING_DETOUR_MAX {
            // A forwarder that passes pings but no tunnels must not keep them. Without pongs, the peer is down.
            if self.records.answers(&self.path(), now) {
                self.avoided.insert(self.path(), now + AVOIDANCE_MIN);
            }
            self.avoided.remove(&None);
            self.select(None, DetourCause::Broken, now);
        }
    }

    /// Leaves a direct path that passes pings but drops QUIC. Only tunnels can test it, and suffer from each test, so it is
    /// avoided twice as long after each relapse.
    fn review_filtering(&mut self, since: Moment, now: Moment) {
        let is_relapse = self.is_relapse(now) && !self.direct_avoidance.is_zero();
        let time = if is_relapse { FILTERED_AGAIN_TIME } else { FILTERED_TIME };
        if !self.records.get(&None).is_some_and(|direct| direct.has_answered_for(time, since, now)) {
            return;
        }
        let detour = self.records.fastest(|path, record| {
            path.is_some() && !self.avoided.contains_key(path) && record.has_answered_for(time, since, now)
        });
        if let Some(detour) = detour {
            self.direct_avoidance = AVOIDANCE.after(is_relapse.then_some(self.direct_avoidance));
            self.avoided.insert(None, now + self.direct_avoidance);
            self.replace(detour, now);
        }
    }

    fn replacement(&self, records: &Records, now: Moment) -> Option<Path> {
        records.replacement(&self.path(), self.standing.rtt, |path| !self.avoided.contains_key(path), now)
    }

    /// Selects a path in place of one that does not work.
    fn replace(&mut self, path: Path, now: Moment) {
        self.select(path, DetourCause::Broken, now);
        self.is_reached_again = true;
    }

    fn is_relapse(&self, now: Moment) -> bool {
        self.returned_at.is_some_and(|at| now.since(at) < RELAPSE_TIME)
    }

    fn review_challenger(&mut self, now: Moment) {
        let Some(mut challenger) = self.challenger.take() else { return };
        let via = Some(challenger.via.clone());
        if self.avoided.contains_key(&via) || now.since(challenger.seen_at) > SILENCE_MAX {
            return;
        }
        if let Some((current, other)) =
            self.records.quality(&self.path(), now).zip(self.records.quality(&via, now))
        {
            let (queue_rtt, until) = self.self_inflicted;
            let is_self_inflicted = self.detour.is_none() && now < until && current.cost() <= queue_rtt * 2;
            if is_self_inflicted || !is_clearly_below(other.cost(), current.cost()) {
                return;
            }
            if now.since(*challenger.better_since.get_or_insert(now)) >= STEADY_TIME {
                let cause = if current.is_lossy() { DetourCause::Lossy } else { DetourCause::Slow };
                let was_direct = self.detour.is_none();
                self.select(via, self.detour.as_ref().map_or(cause, |detour| detour.cause), now);
                if was_direct && cause == DetourCause::Slow {
                    self.left_at_rtt = current.rtt;
                }
                return;
            }
        }
        self.challenger = Some(challenger);
    }

    fn review_direct_path(&mut self, now: Moment) {
        if self.detour.is_none() {
            return;
        }
        let answers = self.records.get(&None).is_some_and(|record| record.has_answered(OUTAGE_MIN, now));
        let cost_max = self.current_quality(now).cost() * 11 / 10 + RETURN_SLACK;
        let cause = match self.records.quality(&None, now) {
            _ if !answers || self.avoided.contains_key(&None) => Some(DetourCause::Broken),
            Some(direct) if self.checks.is_direct_path_blocked(direct.rtt, now) => Some(DetourCause::Broken),
            Some(direct) if direct.cost() <= cost_max => {
                if now.since(self.selected_at) <= DRAIN_TIME && !self.left_at_rtt.is_zero() {
                    self.self_inflicted = (self.left_at_rtt, now + SELF_INFLICTED_MEMORY);
                }
                if now.since(*self.direct_good_since.get_or_insert(now)) >= self.hold {
                    self.select(None, DetourCause::Broken, now);
                }
                return;
            }
            Some(direct) if direct.rtt > cost_max => Some(DetourCause::Slow),
            Some(_) => Some(DetourCause::Lossy),
            None => None,
        };
        self.direct_good_since = None;
        if let Some((detour, cause)) = self.detour.as_mut().zip(cause) {
            detour.cause = cause;
        }
    }

    /// `cause` applies if the path is a detour.
    fn select(&mut self, path: Path, cause: DetourCause, now: Moment) {
        if path.is_none() {
            self.returned_at = Some(now);
        } else if self.detour.is_none() {
            self.hold = HOLD.after(self.is_relapse(now).then_some(self.hold));
        }
        let answered = |records: &Records| records.get(&path)?.answered;
        let answered = answered(&self.records).max(answered(&self.checks.records));
        let rtt = answered.map_or(self.standing.rtt, |(_, rtt)| rtt);
        self.detour = path.map(|via| Detour { via, cause, rtt });
        self.selected_at = now;
        self.challenger = None;
        self.checks.end_doubt();
        self.left_at_rtt = Duration::ZERO;
        self.direct_good_since = None;
        self.standing.rtt = rtt;
        // The next ping tells the peer.
        self.pinged_at = Moment::default();
    }

    fn pings_due(&self, now: Moment) -> Option<Moment> {
        let interval = match self.failing_since {
            Some(since) if now.since(since) < FIRST_INTERVAL * 2 => FIRST_INTERVAL,
            Some(_) if now >= self.searching_until => SLOW_INTERVAL,
            None if self.detour.is_none() && self.challenger.is_none() => return None,
            None if self.standing.lacks_direct_path && self.challenger.is_none() => SLOW_INTERVAL,
            _ => INTERVAL,
        };
        Some(self.pinged_at + interval)
    }

    fn paths_to_ping(&mut self, forwarders: &[Forwarder], now: Moment) -> Vec<Path> {
        let mut paths = Vec::new();
        if self.pings_due(now).is_some_and(|due| due <= now) {
            self.pinged_at = now;
            paths.extend([
                None,
                self.path(),
                self.challenger.as_ref().map(|challenger| challenger.via.clone()),
            ]);
            if self.standing.is_failing {
                let count = if now < self.searching_until { ALTERNATIVES_MAX } else { 1 };
                paths.extend(self.records.alternatives(self.candidates(forwarders), count, now));
            }
        }
        paths.extend(self.exploration(forwarders, now).map(Some));
        paths.sort();
        paths.dedup();
        paths
    }

    /// Returns the next forwarder that may be clearly better than a working path, if it is time to try one.
    fn exploration(&mut self, forwarders: &[Forwarder], now: Moment) -> Option<NodeName> {
        if self.standing.is_failing || now.since(self.explored_at) < EXPLORATION_INTERVAL_MIN {
            return None;
        }
        let cost = self.current_quality(now).cost();
        let is_degraded = is_clearly_below(self.cost_min, cost) || !self.records.has_tried_detours();
        if !is_degraded && now.since(self.explored_at) < EXPLORATION_INTERVAL_MAX {
            return None;
        }
        self.explored_at = now;
        let promising = self.candidates(forwarders).filter(|forwarder| is_clearly_below(forwarder.rtt, cost));
        promising.min_by_key(|forwarder| self.records.turn(forwarder)).map(|forwarder| forwarder.node.clone())
    }

    fn candidates<'f>(&self, forwarders: &'f [Forwarder]) -> impl Iterator<Item = &'f Forwarder> {
        forwarders.iter().filter(|forwarder| {
            let path = Some(forwarder.node.clone());
            forwarder.is_usable
                && forwarder.node != self.peer
                && path != self.path()
                && !self.avoided.contains_key(&path)
        })
    }

    fn path(&self) -> Path {
        self.detour.as_ref().map(|detour| detour.via.clone())
    }

    fn current_quality(&self, now: Moment) -> Quality {
        // Probes measure the loss of one direction.
        self.records
            .quality(&self.path(), now)
            .unwrap_or(Quality { rtt: self.standing.rtt, loss: self.standing.loss * 2.0 })
    }
}

/// Returns whether a path with the cost `lower` is worth the change, and the load on a forwarder.
fn is_clearly_below(lower: Duration, higher: Duration) -> bool {
    lower.saturating_add(lower / 4).saturating_add(GAIN_MIN) < higher
}

const GAIN_MIN: Duration = Duration::from_millis(20);
/// The direct path may cost a tenth and this much more than the detour that it ends.
const RETURN_SLACK: Duration = Duration::from_millis(5);
/// How long a working path must be clearly worse than another to be replaced.
const STEADY_TIME: Duration = Duration::from_secs(5);
const HOLD_MIN: Duration = Duration::from_secs(5);
const HOLD: Backoff = Backoff::new(HOLD_MIN, Duration::from_secs(80));
/// A detour that begins this soon after the last one is a relapse.
const RELAPSE_TIME: Duration = Duration::from_mins(1);
/// The interval of the first three pings after a failure.
const FIRST_INTERVAL: Duration = Duration::from_millis(50);
/// How long a peer may fail on a detour, which is enough for two handshakes.
const FAILING_DETOUR_MAX: Duration = Duration::from_secs(8);
/// How long a peer must fail while it answers pings on the direct path and on a detour, and how long after a relapse.
const FILTERED_TIME: Duration = Duration::from_secs(3);
const FILTERED_AGAIN_TIME: Duration = Duration::from_millis(300);
const AVOIDANCE_MIN: Duration = Duration::from_secs(30);
const AVOIDANCE: Backoff = Backoff::new(AVOIDANCE_MIN, Duration::from_mins(16));
/// A direct path that is fast this soon after the tunnels have left it was slow because of their queue.
const DRAIN_TIME: Duration = Duration::from_secs(3);
const SELF_INFLICTED_MEMORY: Duration = Duration::from_mins(30);
/// The interval of exploration if the current path has become worse, or no other has been tried.
const EXPLORATION_INTERVAL_MIN: Duration = Duration::from_secs(2);
const EXPLORATION_INTERVAL_MAX: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests;
