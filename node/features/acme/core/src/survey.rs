//! What a node has heard from others about their CAs, accounts and certificate files.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use graticule_gossip_core::{Generation, NodeName, RegionName, View};
use serde::{Deserialize, Serialize};

use crate::agreement::Agreement;
use crate::cause::Trouble;
use crate::inventory::Inventory;
use crate::record::Record;
use crate::stable_hash;

/// What a node tells a peer that asks about its ACME settings, accounts and certificate files.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Offer {
    /// The URLs of the ACME directories of its CAs.
    pub directories: Vec<String>,
    /// Whether it has an account at a CA that the fleet uses.
    pub has_account: bool,
    /// Why it has no account, by directory.
    pub refusals: BTreeMap<String, Trouble>,
    /// Why it does not order.
    pub problem: Option<Trouble>,
    /// The digest of its [`FileNames`].
    pub files: u64,
}

/// The hashes of the names in a node's certificate files.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FileNames(BTreeSet<u64>);

/// A node that has answered.
#[derive(Debug)]
pub struct Peer {
    pub region: RegionName,
    pub addresses: Vec<IpAddr>,
    pub offer: Offer,
    /// Whether it has `[acme]`. Otherwise, `offer` is empty.
    pub has_offered: bool,
    /// Only if they differ from this node's.
    pub files: Option<FileNames>,
    pub heard: u64,
}

/// The latest answers of the peers, and the CAs that the fleet uses according to them.
#[derive(Debug, Default)]
pub struct Survey {
    pub peers: BTreeMap<NodeName, Peer>,
    pub agreement: Agreement,
    /// When a node, a leader or an account has last appeared, which may have mended a fault of the fleet.
    pub changed: u64,
    generations: BTreeMap<NodeName, Generation>,
    updated: u64,
}

impl Survey {
    /// Forgets the peers that are gone, and counts the votes. `own` are the directories of `node`.
    pub fn update(
        &mut self,
        node: &NodeName,
        own: &[String],
        view: &View,
        connected: &BTreeSet<NodeName>,
        inventory: &Inventory,
        now: u64,
    ) {
        self.updated = now;
        self.peers
            .retain(|name, peer| connected.contains(name) && now.abs_diff(peer.heard) < ANSWER_AGE_MAX_S);
        self.generations.retain(|name, _| view.members.contains_key(name));
        for live in view.live().filter(|live| live.node == *node || connected.contains(&live.node)) {
            if self.generations.insert(live.node.clone(), live.generation) != Some(live.generation) {
                self.handle_change(now);
            }
        }
        let unheard =
            view.members.keys().filter(|name| *name != node && !self.peers.contains_key(*name)).count();
        let lists: Vec<_> = self.peers.values().map(|peer| &*peer.offer.directories).chain([own]).collect();
        self.agreement = Agreement::of(&lists, unheard, |directory| {
            inventory
                .records()
                .filter_map(|record| record.valid(now))
                .filter(|valid| valid.directory == directory)
                .count()
        });
    }

    /// Notes that a node has started, or that other nodes lead.
    pub fn handle_change(&mut self, now: u64) {
        self.changed = now + START_S;
    }

    /// Returns whether a peer's record would replace a certificate of the fleet's CAs with one of another CA. Nodes that
    /// are cut off order such certificates.
    pub fn rejects(&self, own: &Record, other: &Record) -> bool {
        let Some((own_certificate, others)) = own.certificate.as_ref().zip(other.certificate.as_ref()) else {
            return false;
        };
        own.key.is_some()
            && !own_certificate.is_about_to_expire(self.updated)
            && self.agreement.uses(&own_certificate.directory)
            && !self.agreement.uses(&others.directory)
    }
}

impl FileNames {
    /// Names beyond the limit count as missing, so that their hosts get automatic certificates.
    pub fn of<'n>(names: impl Iterator<Item = &'n str>) -> Self {
        Self(names.map(stable_hash).collect::<BTreeSet<_>>().into_iter().take(NAMES_MAX).collect())
    }

    pub fn digest(&self) -> u64 {
        self.0.iter().fold(0, |digest, name| digest ^ name)
    }

    pub fn covers(&self, host: &str) -> bool {
        let has = |name: &str| self.0.contains(&stable_hash(name));
        has(host) || host.split_once('.').is_some_and(|(_, parent)| has(&format!("*.{parent}")))
    }
}

const ANSWER_AGE_MAX_S: u64 = 300;
/// The time that a new node needs until it answers challenges.
const START_S: u64 = 3;
/// This many fit into an answer.
const NAMES_MAX: usize = 45_000;
