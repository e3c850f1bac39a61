//! Finds the addresses that send a large part of a pool's requests, such as proxies.
//!
//! Moving such a client whole would move too much or too little, and the share of a region would never settle.

use graticule_node_atomics::Moment;

use super::sample::Source;

/// One client from each of the latest ticks, so that the burst of a page's files counts once.
#[derive(Debug, Default)]
pub(super) struct BusyClients {
    latest: [Option<Source>; SAMPLES],
    next: usize,
    sampled_at: Option<Moment>,
}

impl BusyClients {
    pub(super) fn note(&mut self, source: Source, now: Moment) {
        if self.sampled_at.replace(now) != Some(now) {
            self.latest[self.next] = Some(source);
            self.next = (self.next + 1) % SAMPLES;
        }
    }

    /// Returns the [bits](Source::client_bit) of the clients with over an eighth of the requests.
    pub(super) fn bits(&self) -> u64 {
        let sources = || self.latest.iter().flatten();
        let count = |source: &Source| sources().filter(|other| other.client == source.client).count();
        let limit = (sources().count() / 8).max(2);
        sources().filter(|source| count(source) > limit).fold(0, |bits, source| bits | source.client_bit())
    }
}

const SAMPLES: usize = 32;
