//! The receive window of one stream, which follows the speed of its reader and the length of the path.
//!
//! The QUIC library has one fixed window for all streams of a connection. So that one is large, and the receiver limits each
//! stream itself by granting [credit](crate::framing::Credit).

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::client_key::ClientKey;

use crate::congestion::PATH_RTT_MIN;
use crate::framing::{BodyLength, Credit};

/// The window of one stream. Offsets are counted as for [`Credit`].
#[derive(Debug, Clone, Copy)]
pub struct Window {
    /// How far the sender may write.
    limit: u64,
    granted_at: Moment,
    /// How far the stream had been read at the last update.
    offset: u64,
    /// When the current measurement of the reader's speed began, and at which offset.
    period: (Moment, u64),
    /// What the reader has recently taken within a round trip.
    pace_bytes: u64,
}

impl Window {
    /// The window that every stream has, however slowly it is read.
    pub const BYTES_MIN: u64 = Credit::FIRST_LIMIT;
    /// The largest window.
    pub const BYTES_MAX: u64 = 32 * 1024 * 1024;

    /// Creates the window of a stream with a body of this length; `None` if such a body needs no credit.
    pub fn new(length: BodyLength) -> Option<Self> {
        let limit = Credit::first_limit(length)?;
        let never = Moment::default();
        Some(Self { limit, granted_at: never, offset: 0, period: (never, 0), pace_bytes: 0 })
    }

    /// Returns whether [`update`](Self::update) must be called, now that the stream has been read up to `offset`.
    #[inline]
    pub fn is_due(&self, offset: u64) -> bool {
        offset >= Credit::FIRST_GRANT_OFFSET_MIN && offset.saturating_sub(self.offset) >= UPDATE_BYTES
    }

    /// Handles the reading of the stream up to `offset`, and returns the limit to grant, if it is worth a message. The window
    /// exceeds its minimum by at most `growth_bytes_max`.
    pub fn update(&mut self, offset: u64, rtt: Duration, growth_bytes_max: u64, now: Moment) -> Option<u64> {
        self.measure(offset, rtt.max(PATH_RTT_MIN), now);
        // The first bytes only fill the buffers of the reader's socket.
        let target_bytes =
            if offset < Self::BYTES_MIN { 0 } else { self.pace_bytes.saturating_mul(ROUND_TRIPS) };
        let bytes_max = Self::BYTES_MIN.saturating_add(growth_bytes_max).min(Self::BYTES_MAX);
        let window = target_bytes.clamp(Self::BYTES_MIN, bytes_max);
        let limit = offset.saturating_add(window);
        let gain = limit.saturating_sub(self.limit);
        let is_worth = gain >= window / 8 || gain > 0 && now.since(self.granted_at) >= GRANT_INTERVAL;
        is_worth.then(|| {
            self.limit = limit;
            self.granted_at = now;
            limit
        })
    }

    /// Returns how much more than [`BYTES_MIN`](Self::BYTES_MIN) may wait for the reader.
    pub fn growth_bytes(&self) -> u64 {
        self.limit.saturating_sub(self.offset).saturating_sub(Self::BYTES_MIN)
    }

    fn measure(&mut self, offset: u64, rtt: Duration, now: Moment) {
        let elapsed = now.since(self.period.0);
        if elapsed >= rtt {
            // The pace falls slowly, because a reader gets nothing while a lost packet is sent again.
            let round_trips = (elapsed.as_micros() / rtt.as_micros()).min(DECAY_ROUND_TRIPS_MAX);
            self.pace_bytes = (0..round_trips).fold(self.pace_bytes, |pace, _| pace / 8 * 7);
            self.period = (now, self.offset);
        }
        self.offset = offset;
        self.pace_bytes = self.pace_bytes.max(offset.saturating_sub(self.period.1));
    }
}

/// The memory that the windows of one worker may use beyond their minimum.
#[derive(Debug)]
pub struct GrowthBudget {
    bytes_max: u64,
    bytes: u64,
    by_client: BTreeMap<ClientKey, u64>,
}

impl GrowthBudget {
    /// Creates a budget of `bytes_max`, half of which is the limit for one client.
    pub fn new(bytes_max: u64) -> Self {
        Self { bytes_max, bytes: 0, by_client: BTreeMap::new() }
    }

    /// Returns how much a stream of `client` may use if it uses `own_bytes` now: half of what other streams leave. So
    /// there is always room for another stream, and those that want more converge to equal windows.
    #[inline]
    pub fn available(&self, client: ClientKey, own_bytes: u64) -> u64 {
        let of_client = self.by_client.get(&client).copied().unwrap_or_default();
        let left = |bytes_max: u64, bytes: u64| bytes_max.saturating_sub(bytes.saturating_sub(own_bytes));
        left(self.bytes_max, self.bytes).min(left(self.bytes_max / 2, of_client)) / 2
    }

    /// Records that a stream of `client` uses `after` bytes instead of `before`.
    pub fn change(&mut self, client: ClientKey, before: u64, after: u64) {
        if before == after {
            return;
        }
        self.bytes = self.bytes.saturating_sub(before) + after;
        let of_client = self.by_client.entry(client).or_default();
        *of_client = of_client.saturating_sub(before) + after;
        if *of_client == 0 {
            self.by_client.remove(&client);
        }
    }
}

/// The window holds what the reader takes in this many round trips: one for the path, two while a packet is lost twice,
/// and one to grow.
const ROUND_TRIPS: u64 = 4;
const UPDATE_BYTES: u64 = 16 * 1024;
/// While data arrives, credit is granted at least this often. The acknowledgements show that the peer is alive.
const GRANT_INTERVAL: Duration = Duration::from_millis(50);
/// After this many round trips, nothing remains of any pace.
const DECAY_ROUND_TRIPS_MAX: u128 = 64;

#[cfg(test)]
mod tests;
