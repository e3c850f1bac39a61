//! Keeps the results of pings on every path to one peer, direct or through a forwarder, and ranks those paths.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_atomics::Moment;

use super::path_record::{PathRecord, Quality};

/// The forwarder of a path; `None` for the direct one.
pub(super) type Path = Option<NodeName>;

/// A peer that may forward, and has a tunnel to this node.
#[derive(Debug, Clone)]
pub struct Forwarder {
    pub node: NodeName,
    pub region: RegionName,
    /// The round trip between this node and the forwarder.
    pub rtt: Duration,
    /// Whether it responds and does not drain.
    pub is_usable: bool,
}

/// The ping results of all paths to one peer. Ordinary pings and those between the ports of workers have separate records.
#[derive(Debug)]
pub(super) struct Records {
    by_path: BTreeMap<Path, PathRecord>,
    /// The regions of this node and of the peer, whose other nodes usually share the fate of the direct path.
    ends: [RegionName; 2],
}

/// A pong that has been matched with its ping.
#[derive(Debug)]
pub(super) struct Pong {
    pub(super) path: Path,
    pub(super) rtt: Duration,
    pub(super) ends_silence: bool,
}

impl Records {
    pub(super) fn new(ends: [RegionName; 2]) -> Self {
        Self { by_path: BTreeMap::new(), ends }
    }

    pub(super) fn get(&self, path: &Path) -> Option<&PathRecord> {
        self.by_path.get(path)
    }

    pub(super) fn sent(&mut self, path: &Path, token: u64, now: Moment) {
        self.by_path.retain(|_, record| record.pinged_at.is_some_and(|at| now.since(at) < MEMORY));
        self.by_path.entry(path.clone()).or_default().sent(token, now);
    }

    /// Returns `None` if no ping has the token.
    pub(super) fn pong(&mut self, token: u64, now: Moment) -> Option<Pong> {
        self.by_path.iter_mut().find_map(|(path, record)| {
            let ends_silence = !record.has_answered(SILENCE_MAX, now);
            record.pong(token, now).map(|rtt| Pong { path: path.clone(), rtt, ends_silence })
        })
    }

    pub(super) fn answers(&self, path: &Path, now: Moment) -> bool {
        self.get(path).is_some_and(|record| record.has_answered(SILENCE_MAX, now))
    }

    pub(super) fn quality(&self, path: &Path, now: Moment) -> Option<Quality> {
        self.get(path)?.quality(now)
    }

    pub(super) fn has_tried_detours(&self) -> bool {
        self.by_path.keys().any(Option::is_some)
    }

    /// Returns the fastest path that meets a condition.
    pub(super) fn fastest(&self, condition: impl Fn(&Path, &PathRecord) -> bool) -> Option<Path> {
        let paths = self.by_path.iter().filter(|(path, record)| condition(path, record));
        paths.min_by_key(|(_, record)| record.answered.map(|(_, rtt)| rtt)).map(|(path, _)| path.clone())
    }

    /// Returns the fastest permitted path that has answered since `current`, whose usual round trip is `rtt`, has stopped
    /// doing so.
    pub(super) fn replacement(
        &self,
        current: &Path,
        rtt: Duration,
        is_permitted: impl Fn(&Path) -> bool,
        now: Moment,
    ) -> Option<Path> {
        let current = self.get(current)?;
        let last_answered = current.answered.map(|(sent_at, _)| sent_at);
        self.fastest(|path, record| {
            let since = record.first_answered_after(last_answered, PROOF_VALIDITY, now);
            is_permitted(path) && since.is_some_and(|since| current.has_lost_all_since(since, rtt, now))
        })
    }

    /// Returns up to `count` paths through different regions: those that answer, then the others in turn.
    pub(super) fn alternatives<'f>(
        &self,
        candidates: impl Iterator<Item = &'f Forwarder>,
        count: usize,
        now: Moment,
    ) -> Vec<Path> {
        let mut candidates: Vec<_> = candidates.collect();
        candidates.sort_by_cached_key(|forwarder| {
            (!self.answers(&Some(forwarder.node.clone()), now), self.turn(forwarder))
        });
        let mut regions = Vec::new();
        candidates.retain(|forwarder| {
            let is_taken = regions.len() < count && !regions.contains(&&forwarder.region);
            if is_taken {
                regions.push(&forwarder.region);
            }
            is_taken
        });
        candidates.into_iter().map(|forwarder| Some(forwarder.node.clone())).collect()
    }

    /// Returns the rank of a forwarder: first the one that was tried longest ago, those of third regions, and near ones.
    pub(super) fn turn(&self, forwarder: &Forwarder) -> (Option<Moment>, bool, Duration) {
        let pinged_at = self.get(&Some(forwarder.node.clone())).and_then(|record| record.pinged_at);
        (pinged_at, self.ends.contains(&forwarder.region), forwarder.rtt)
    }
}

/// A path that answers does so at least this often, whatever the interval.
pub(super) const SILENCE_MAX: Duration = Duration::from_millis(2_500);
pub(super) const INTERVAL: Duration = Duration::from_millis(100);
/// The interval after a search that has found nothing.
pub(super) const SLOW_INTERVAL: Duration = Duration::from_secs(1);
/// How long several paths are pinged quickly.
pub(super) const SEARCH_TIME: Duration = Duration::from_secs(2);
/// How many forwarders are tried at once.
pub(super) const ALTERNATIVES_MAX: usize = 4;
/// How old the pong may be that shows that another path works.
const PROOF_VALIDITY: Duration = Duration::from_secs(1);
/// How long it is remembered that a forwarder has had its turn.
const MEMORY: Duration = Duration::from_mins(30);
