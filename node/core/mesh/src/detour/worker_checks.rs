//! Checks which paths to a peer carry request tunnels, with large pings between the ports of workers.
//!
//! A path can pass probes and ordinary pings, and still drop those ports or large packets.

use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_atomics::Moment;

use super::records::{ALTERNATIVES_MAX, Forwarder, INTERVAL, Path, Records, SEARCH_TIME, SLOW_INTERVAL};

/// Schedules the large pings to one peer, and keeps their results.
///
/// The current path is checked while its request tunnels are in trouble, and the direct one while it seems ready to end a
/// detour.
#[derive(Debug)]
pub(super) struct WorkerChecks {
    pub(super) records: Records,
    doubt: Option<Doubt>,
    pub(super) watches_direct_path: bool,
    checked_at: Moment,
    round: u16,
}

/// The request tunnels are in trouble, and no check has passed on their path since.
#[derive(Debug, Clone, Copy)]
struct Doubt {
    since: Moment,
    renewed_at: Moment,
    searching_until: Moment,
}

impl WorkerChecks {
    pub(super) fn new(ends: [RegionName; 2]) -> Self {
        Self {
            records: Records::new(ends),
            doubt: None,
            watches_direct_path: false,
            checked_at: Moment::default(),
            round: 0,
        }
    }

    /// Begins, renews or ends the doubt about the `current` path.
    pub(super) fn set_trouble(&mut self, has_trouble: bool, current: &Path, now: Moment) {
        if has_trouble && !self.records.answers(current, now) {
            let new = Doubt { since: now, renewed_at: now, searching_until: now + SEARCH_TIME };
            self.doubt.get_or_insert(new).renewed_at = now;
        }
        self.doubt.take_if(|doubt| now.since(doubt.renewed_at) > DOUBT_TIME);
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    pub(super) fn end_doubt(&mut self) {
        self.doubt = None;
    }

    /// Returns whether the doubt remains, and another path has answered.
    pub(super) fn handle_pong(&mut self, token: u64, current: &Path, now: Moment) -> bool {
        let Some(pong) = self.records.pong(token, now) else { return false };
        self.doubt.take_if(|_| pong.path == *current);
        if pong.ends_silence
            && let Some(doubt) = &mut self.doubt
        {
            doubt.searching_until = now + SEARCH_TIME;
        }
        self.is_in_doubt()
    }

    /// Returns whether the latest checks of the direct path, whose round trip is `rtt`, have all failed.
    pub(super) fn is_direct_path_blocked(&self, rtt: Duration, now: Moment) -> bool {
        self.records.get(&None).is_some_and(|record| record.lost_in_a_row(rtt, now) >= BLOCKED_CHECKS_MIN)
    }

    pub(super) fn poll_timeout(&self, now: Moment) -> Option<Moment> {
        let interval = match self.doubt {
            Some(doubt) if now < doubt.searching_until => INTERVAL,
            _ if self.watches_direct_path => WATCH_INTERVAL,
            Some(_) => SLOW_INTERVAL,
            None => return None,
        };
        Some(self.checked_at + interval)
    }

    /// Returns the paths that are due for a check. Others are tried once the `current` one has had its round trip `rtt`.
    pub(super) fn paths_to_check<'f>(
        &self,
        current: &Path,
        rtt: Duration,
        candidates: impl Iterator<Item = &'f Forwarder>,
        now: Moment,
    ) -> Vec<Path> {
        let mut paths = Vec::new();
        if self.poll_timeout(now).is_none_or(|due| now < due) {
            return paths;
        }
        if self.watches_direct_path {
            paths.push(None);
        }
        if let Some(doubt) = self.doubt {
            paths.push(current.clone());
            if now.since(doubt.since) > rtt + INTERVAL {
                let count = if now < doubt.searching_until { ALTERNATIVES_MAX } else { 1 };
                paths.extend(self.records.alternatives(candidates, count, now));
            }
        }
        paths.dedup();
        paths
    }

    /// Begins a round of checks, and returns the endpoint that it uses at both nodes. Every second round uses the first
    /// worker, because a firewall that was made for fewer workers has its port open. The others take turns.
    pub(super) fn begin_round(&mut self, workers: u8, now: Moment) -> u8 {
        self.checked_at = now;
        self.round = self.round.wrapping_add(1);
        match (self.round / 2).checked_rem(workers.saturating_sub(1).into()) {
            Some(other) if self.round.is_multiple_of(2) => other as u8 + 2,
            _ => 1,
        }
    }
}

/// How long a doubt outlasts the trouble.
const DOUBT_TIME: Duration = Duration::from_secs(5);
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// These take less time than the direct path must be good to end a detour.
const BLOCKED_CHECKS_MIN: usize = 6;
