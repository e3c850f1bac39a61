//! The time by which a node chooses the periods of quotas: its wall clock, unless most clocks of the fleet say otherwise.
//!
//! Every clock is kept as its distance from this node's boot clock, which never steps. So the readings of peers stay
//! valid when the own wall clock jumps, and while the node is cut off.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use minicbor::{Decode, Encode};

use crate::codec;

/// The wall clocks of a node and its peers.
#[derive(Debug)]
pub struct FleetClock {
    own: WallClock,
    /// Each with the time of its reading.
    peers: BTreeMap<NodeName, (WallClock, Moment)>,
    started_at: Moment,
    agreed: Offset,
    skew: Option<Skew>,
    /// The earliest time that the fleet has jumped away from lately, and until when it may return to that.
    abandoned: Option<(Offset, Moment)>,
    /// The latest time that more than half of the clocks had reached, when those of peers were last known.
    reached: Option<Offset>,
}

/// What a node tells its peers about its wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ClockReading {
    /// Since 1970.
    #[n(0)]
    wall_ms: u64,
    /// The time since the clock has last jumped, or the node has started.
    #[n(1)]
    steady_ms: u64,
}

/// How a node's wall clock differs from the time of the fleet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skew {
    pub amount: Duration,
    pub is_ahead: bool,
    /// A node whose clock has the time of the fleet.
    pub reference: NodeName,
    /// Whether as many clocks say otherwise, so that the reference may be the one that is wrong.
    pub is_tie: bool,
}

/// A wall clock minus the boot clock, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offset(pub i64);

#[derive(Debug, Clone, Copy)]
struct WallClock {
    offset: Offset,
    /// On the boot clock in microseconds; negative if that was before this machine's boot.
    steady_since: i64,
}

impl FleetClock {
    /// Clocks that differ by up to this much agree. Readings whose exchange takes longer are dropped.
    pub const TOLERANCE: Duration = Duration::from_secs(2);

    /// `wall` is the time since 1970.
    pub fn new(wall: Duration, now: Moment) -> Self {
        let own = WallClock { offset: Offset::of(wall, now), steady_since: micros(now) };
        Self {
            own,
            peers: BTreeMap::new(),
            started_at: now,
            agreed: own.offset,
            skew: None,
            abandoned: None,
            reached: None,
        }
    }

    /// Takes this node's wall clock. Returns whether it has jumped, in which case the peers should be read again.
    pub fn observe_own(&mut self, wall: Duration, now: Moment) -> bool {
        let offset = Offset::of(wall, now);
        let has_jumped = !offset.agrees_with(self.own.offset);
        self.own.offset = offset;
        if has_jumped {
            self.own.steady_since = micros(now);
        } else if self.skew.is_none() {
            self.agreed = offset;
        }
        has_jumped
    }

    /// Takes the reading that a peer has made during an `exchange`.
    pub fn observe_peer(&mut self, node: &NodeName, reading: ClockReading, exchange: Range<Moment>) {
        let elapsed = exchange.end.since(exchange.start);
        let has_room = self.peers.len() < PEERS_MAX || self.peers.contains_key(node);
        if elapsed > Self::TOLERANCE || reading.wall_ms.max(reading.steady_ms) > READING_MS_MAX || !has_room {
            return;
        }
        let read_at = exchange.start + elapsed / 2;
        let clock = WallClock {
            offset: Offset::of(Duration::from_millis(reading.wall_ms), read_at),
            steady_since: micros(read_at) - reading.steady_ms.cast_signed() * 1_000,
        };
        self.peers.insert(node.clone(), (clock, read_at));
    }

    /// Finds the time of the fleet. Call this after a jump, and soon after readings of peers.
    pub fn decide(&mut self, now: Moment) {
        self.peers.retain(|_, (_, read_at)| now.since(*read_at) < MEMORY);
        let peers = self.peers.iter().map(|(node, (clock, _))| (*clock, Some(node)));
        let mut clocks: Vec<_> = peers.chain([(self.own, None)]).collect();
        clocks.sort_by_key(|(clock, _)| clock.offset);
        let [earlier, later] = [(clocks.len() - 1) / 2, clocks.len() / 2].map(|at| clocks[at]);
        if clocks.len() > 1 {
            self.reached = Some(earlier.0.offset);
        }
        let is_tie = !earlier.0.offset.agrees_with(later.0.offset);
        // Both halves have to choose the same. A clock that has jumped or started lately is the likelier to be wrong.
        let (first, second) = clocks.split_at(clocks.len() / 2);
        let [first, second] = [first, second]
            .map(|half| half.iter().map(|(clock, _)| clock.steady_since).min().unwrap_or_default());
        let (median, node) = if is_tie && first - second > TOLERANCE_MICROS { later } else { earlier };
        let own = self.own.offset;
        self.skew = node.filter(|_| !own.agrees_with(median.offset)).map(|node| Skew {
            amount: Duration::from_micros(own.0.abs_diff(median.offset.0)),
            is_ahead: own > median.offset,
            reference: node.clone(),
            is_tie,
        });
        let before =
            std::mem::replace(&mut self.agreed, if self.skew.is_some() { median.offset } else { own });
        self.abandoned.take_if(|(_, until)| now >= *until);
        if self.agreed > before && !self.agreed.agrees_with(before) {
            let earliest = self.abandoned.map_or(before, |(earlier, _)| earlier.min(before));
            self.abandoned = Some((earliest, now + MEMORY));
        }
    }

    /// Returns the answer to a peer.
    pub fn reading(&self, now: Moment) -> ClockReading {
        let steady_ms = (micros(now) - self.own.steady_since).unsigned_abs() / 1_000;
        ClockReading { wall_ms: self.own.offset.micros_at(now) / 1_000, steady_ms }
    }

    /// Returns the time of the fleet.
    pub fn agreed(&self) -> Offset {
        self.agreed
    }

    pub fn skew(&self) -> Option<&Skew> {
        self.skew.as_ref()
    }

    /// Returns a time in seconds since 1970 that has passed even if clocks turn out to be wrong. Counts are deleted by
    /// this time, so that a period which returns does not begin again at 0.
    pub fn passed_s(&self, now: Moment) -> u64 {
        if now.since(self.started_at) < FIRST_READINGS_TIME {
            return 0;
        }
        let others = self.abandoned.map(|(earlier, _)| earlier).into_iter().chain(self.reached);
        let earlier = others.filter(|other| !other.agrees_with(self.agreed));
        earlier.fold(self.agreed, Offset::min).seconds_at(now)
    }

    /// Returns whether the clock of any peer has had a say since the start.
    pub fn is_compared(&self) -> bool {
        self.reached.is_some()
    }
}

codec::encoded!(ClockReading);

impl Offset {
    fn of(wall: Duration, now: Moment) -> Self {
        Self(i64::try_from(wall.as_micros()).unwrap_or(i64::MAX) - micros(now))
    }

    /// Returns the time of the wall clock in seconds since 1970.
    #[inline]
    pub fn seconds_at(self, now: Moment) -> u64 {
        self.micros_at(now) / 1_000_000
    }

    #[inline]
    fn micros_at(self, now: Moment) -> u64 {
        now.as_micros().saturating_add_signed(self.0)
    }

    fn agrees_with(self, other: Self) -> bool {
        self.0.abs_diff(other.0) <= TOLERANCE_MICROS.unsigned_abs()
    }
}

fn micros(moment: Moment) -> i64 {
    moment.as_micros().cast_signed()
}

const TOLERANCE_MICROS: i64 = FleetClock::TOLERANCE.as_secs().cast_signed() * 1_000_000;
/// How long the reading of a peer that is out of reach counts, and how long a time is remembered after a jump.
const MEMORY: Duration = Duration::from_hours(1);
/// After this time, a node that has started has read the clocks of its peers.
const FIRST_READINGS_TIME: Duration = Duration::from_secs(30);
const PEERS_MAX: usize = 4_096;
/// The year 9999. Calculations with later times could overflow.
const READING_MS_MAX: u64 = 253_370_764_800_000;

#[cfg(test)]
mod tests;
