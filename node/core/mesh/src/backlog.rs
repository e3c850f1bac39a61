//! Selects the streams to evict before data that waits for slow readers fills a tunnel.
//!
//! Data that waits for its reader uses a share of its connection's receive window. If the whole window
//! were in use, no frame of any stream could arrive, so part of it must be free at all times. All
//! streams of a worker share one limit. The data that waits for a single client has a lower limit, so
//! that a client that reads nothing costs little.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use graticule_node_base::client_key::ClientKey;

mod window;

pub use window::{GrowthBudget, Window};

/// A stream whose reader may be behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stream {
    /// The client that sends the body, or that it is sent to.
    pub client: ClientKey,
    /// How the reader keeps up.
    pub progress: Progress,
}

/// How a reader keeps up with its stream. All streams are checked at regular intervals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The number of checks since the reader last had all data that had arrived.
    checks_behind: u32,
    /// The number of bytes that the reader has taken since then.
    taken_bytes: u64,
    /// The number of bytes that the stream may still carry.
    left_bytes: u64,
    /// By how much its [`Window`] has grown.
    growth_bytes: u64,
}

/// How much data may wait for readers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The receive window of one stream, unless it has grown.
    pub stream_bytes_max: u64,
    /// The limit for one client, if more data waits for it than for all others together. It does not count the
    /// growth of windows, which has a limit of its own: a client that pauses a fast download has done nothing wrong.
    pub client_bytes_max: u64,
    /// The limit for all streams. An eighth of it is always left free.
    pub bytes_max: u64,
}

impl Progress {
    /// Starts a stream that carries up to `left_bytes`, and whose reader has all data.
    pub fn new(left_bytes: u64) -> Self {
        Self { checks_behind: 0, taken_bytes: 0, left_bytes, growth_bytes: 0 }
    }

    /// Records that the reader has taken `bytes`.
    #[inline]
    pub fn take(&mut self, bytes: u64) {
        self.taken_bytes = self.taken_bytes.saturating_add(bytes);
        self.left_bytes = self.left_bytes.saturating_sub(bytes);
    }

    /// Records by how much the stream's window has grown.
    pub fn set_growth(&mut self, growth_bytes: u64) {
        self.growth_bytes = growth_bytes;
    }

    /// Records a check. `has_caught_up` is whether the reader had all data at some time since the last
    /// check.
    pub fn check(&mut self, has_caught_up: bool) {
        if has_caught_up {
            self.checks_behind = 0;
            self.taken_bytes = 0;
        } else {
            self.checks_behind = self.checks_behind.saturating_add(1);
        }
    }

    /// Records that the stream is evicted, so that no more data waits for its reader.
    pub fn evict(&mut self) {
        self.left_bytes = 0;
    }

    /// Returns how many bytes the reader takes between two checks.
    fn pace(self) -> u64 {
        self.taken_bytes / u64::from(self.checks_behind.max(1))
    }
}

impl Limits {
    /// Returns the positions of the streams to evict, given all streams of a worker after a check.
    pub fn select(&self, streams: &[Stream]) -> Vec<usize> {
        let mut streams = streams.to_vec();
        let mut evicted = self.of_greediest_client(&streams);
        for at in &evicted {
            streams[*at].progress.evict();
        }
        evicted.extend(self.slowest(&streams));
        evicted
    }

    /// Returns the streams to evict of the client with the most waiting data, so that no more than its
    /// limit waits for it. Returns none unless more data waits for that client than for all others
    /// together.
    fn of_greediest_client(&self, streams: &[Stream]) -> Vec<usize> {
        let without_growth =
            |stream: &Stream| Stream { progress: Progress { growth_bytes: 0, ..stream.progress }, ..*stream };
        let streams: &[_] = &streams.iter().map(without_growth).collect::<Vec<_>>();
        let mut by_client = BTreeMap::<_, (u64, Vec<usize>)>::new();
        for (at, Stream { client, progress }) in streams.iter().enumerate() {
            if progress.checks_behind >= CLIENT_CHECKS_BEHIND_MAX {
                let (waiting, behind) = by_client.entry(client).or_default();
                *waiting += self.waiting_bytes(*progress);
                behind.push(at);
            }
        }
        let all: u64 = by_client.values().map(|(waiting, _)| waiting).sum();
        let greediest = by_client.into_values().max_by_key(|(waiting, _)| *waiting);
        match greediest {
            Some((waiting, behind)) if waiting > all / 2 => {
                self.reduce(streams, behind, self.client_bytes_max)
            }
            _ => Vec::new(),
        }
    }

    /// Returns the streams to evict so that all slow readers together leave part of the limit to others.
    fn slowest(&self, streams: &[Stream]) -> Vec<usize> {
        let mut evicted = Vec::new();
        for (checks_min, eighths_max) in [(CHECKS_BEHIND_MAX, 6), (1, 7)] {
            let is_behind =
                |at: &usize| streams[*at].progress.checks_behind >= checks_min && !evicted.contains(at);
            let behind = (0..streams.len()).filter(is_behind).collect();
            evicted.extend(self.reduce(streams, behind, self.bytes_max / 8 * eighths_max));
        }
        evicted
    }

    /// Returns the streams among `behind` to evict, so that no more than `bytes_max` waits for the
    /// others. Readers that take the least come first; among equals, those that have been behind for
    /// longest.
    fn reduce(&self, streams: &[Stream], mut behind: Vec<usize>, bytes_max: u64) -> Vec<usize> {
        let waiting_bytes = |at: usize| self.waiting_bytes(streams[at].progress);
        behind.retain(|at| waiting_bytes(*at) > 0);
        let mut waiting: u64 = behind.iter().map(|at| waiting_bytes(*at)).sum();
        if waiting > bytes_max {
            behind.sort_by_key(|at| {
                let progress = streams[*at].progress;
                (progress.pace(), Reverse(progress.checks_behind), *at)
            });
        }
        let is_too_much = |at: &usize| {
            let evicts = waiting > bytes_max;
            waiting -= if evicts { waiting_bytes(*at) } else { 0 };
            evicts
        };
        behind.into_iter().take_while(is_too_much).collect()
    }

    /// Returns how much data may be waiting for a reader.
    fn waiting_bytes(&self, progress: Progress) -> u64 {
        progress.left_bytes.min(self.stream_bytes_max + progress.growth_bytes)
    }
}

/// The number of checks for which a reader may be behind without counting as slow, unless room is short
/// at once.
const CHECKS_BEHIND_MAX: u32 = 5;
/// Like [`CHECKS_BEHIND_MAX`], for the readers of the client that most of the waiting data belongs to.
const CLIENT_CHECKS_BEHIND_MAX: u32 = 2;

#[cfg(test)]
mod tests;
