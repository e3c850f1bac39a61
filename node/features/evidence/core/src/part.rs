//! One node's part of a report, and how the node makes it from its entries.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::activity::{Activity, Opening};
use crate::bytes::{Blob, Bytes, Digest};
use crate::chain::ChainKey;
use crate::entry::{Entry, Header, StoredLeaf, tree_of};
use crate::period::Period;
use crate::record::{DAY_S, Head, Position, Record, Sighting, Subject};
use crate::rules::Rules;
use crate::tenant_file::TenantFile;

/// The records of one chain, with what they prove about one tenant. Values that records share are listed once.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    pub(crate) records: Vec<SignedRecord>,
    pub(crate) positions: Vec<PositionProof>,
    pub(crate) certificates: Vec<Vec<Blob>>,
    pub(crate) seen: Vec<Vec<Sighting>>,
    pub(crate) rules: Vec<Rules>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SignedRecord {
    pub(crate) record: Record,
    pub(crate) signature: Blob,
    /// `None` outside the period.
    pub(crate) proof: Option<Proof>,
}

/// Proves where the tenant's leaf must be in the trees of a day.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PositionProof {
    pub(crate) day: u64,
    pub(crate) proof: Bytes<80>,
}

/// The tenant's leaf, or the neighbours of its position if it has none.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Proof {
    pub(crate) leaves: Vec<ProvenLeaf>,
    pub(crate) opening: Option<Opening>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProvenLeaf {
    pub(crate) index: u64,
    pub(crate) position: Position,
    pub(crate) commitment: Digest,
    pub(crate) path: Vec<Digest>,
}

impl Part {
    /// The largest JSON of a part that a node accepts from another. A month has 1 to 3 MB.
    pub const BYTES_MAX: usize = 32 * 1024 * 1024;

    /// Returns the node that it claims to be of.
    pub fn node(&self) -> Option<&str> {
        self.first().map(|record| record.node.as_str())
    }

    /// Returns whether both have records of one chain.
    pub fn is_same_chain(&self, other: &Self) -> bool {
        self.first().zip(other.first()).is_some_and(|(own, other)| own.chain == other.chain)
    }

    /// Returns the sum of its counts, without verifying them.
    pub fn activity(&self) -> Activity {
        let openings = self.records.iter().filter_map(|signed| signed.proof.as_ref()?.opening.as_ref());
        let rows = openings.flat_map(|opening| &opening.rows).cloned();
        Activity::from_rows(self.rules.iter().cloned(), rows.collect())
    }

    pub(crate) fn first(&self) -> Option<&Record> {
        self.records.first().map(|signed| &signed.record)
    }

    pub fn last(&self) -> Option<&Record> {
        self.records.last().map(|signed| &signed.record)
    }
}

/// Makes a part from entries, one at a time.
#[derive(Debug)]
pub struct PartBuilder {
    key: ChainKey,
    tenant: Subject,
    file: Option<TenantFile>,
    period: Period,
    records: Vec<SignedRecord>,
    /// By day.
    positions: BTreeMap<u64, Position>,
    certificates: BTreeMap<Digest, Vec<Blob>>,
    seen: BTreeMap<Digest, Vec<Sighting>>,
    rules: BTreeMap<Digest, Rules>,
}

impl PartBuilder {
    /// `file` is `None` if the node has never handled the tenant, or has erased it.
    pub fn new(key: ChainKey, tenant: Subject, file: Option<TenantFile>, period: Period) -> Self {
        Self {
            key,
            tenant,
            file,
            period,
            records: Vec::new(),
            positions: BTreeMap::new(),
            certificates: BTreeMap::new(),
            seen: BTreeMap::new(),
            rules: BTreeMap::new(),
        }
    }

    /// Returns the indexes of the entries that a part needs, given the starts of all entries in the order of the chain.
    pub fn select(starts_s: &[u64], period: Period) -> Range<usize> {
        // A chain that was rewound can enter the period more than once. By a right clock, it does so at its beginning.
        let time_at = |at: &usize| starts_s.get(*at).copied().unwrap_or(period.from);
        let enters = |at: &usize| time_at(at) >= period.from && (*at == 0 || starts_s[at - 1] < period.from);
        let entrance = (0..=starts_s.len()).filter(enters).min_by_key(time_at).unwrap_or(0);
        let horizon_s = period.to.saturating_add(TRAILING_S);
        let beyond = starts_s.iter().rposition(|start_s| *start_s < horizon_s).map_or(0, |at| at + 1);
        entrance.saturating_sub(1)..starts_s.len().min(beyond + 1)
    }

    /// Takes the next of the [selected](Self::select) entries.
    pub fn push(&mut self, entry: Entry) {
        let Entry { header: Header { head: Head { record, signature, certificates }, seen }, leaves } = entry;
        if record.chain != self.key.public() {
            return;
        }
        let proof = record.is_in(self.period).then(|| self.prove(&record, &leaves));
        if record.start < self.period.to {
            self.seen.insert(record.seen, seen);
        }
        self.certificates.insert(record.certificates, certificates);
        self.records.push(SignedRecord { record, signature, proof });
    }

    /// Returns `None` if there were no entries.
    pub fn finish(self) -> Option<Part> {
        if self.records.is_empty() {
            return None;
        }
        let prove =
            |day| PositionProof { day, proof: Bytes(self.key.0.prove(&self.tenant.position_input(day))) };
        let positions = self.positions.keys().copied().map(prove).collect();
        Some(Part {
            records: self.records,
            positions,
            certificates: self.certificates.into_values().collect(),
            seen: self.seen.into_values().collect(),
            rules: self.rules.into_values().collect(),
        })
    }

    fn prove(&mut self, record: &Record, leaves: &[StoredLeaf]) -> Proof {
        let day = record.day();
        let position = *self.positions.entry(day).or_insert_with(|| self.key.position(&self.tenant, day));
        let tree = tree_of(leaves);
        let proven = |index: usize| {
            let StoredLeaf { position, commitment, .. } = leaves[index];
            ProvenLeaf { index: index as u64, position, commitment, path: tree.path(index) }
        };
        match leaves.binary_search_by_key(&position, |leaf| leaf.position) {
            Ok(index) => {
                let opened = self.file.as_ref().and_then(|file| file.open(&leaves[index], record.sequence));
                let (opening, rules) = opened.unzip();
                self.rules.extend(rules.into_iter().flatten().map(|rules| (rules.digest(), rules)));
                Proof { leaves: vec![proven(index)], opening }
            }
            Err(next) => {
                let neighbours = next.saturating_sub(1)..leaves.len().min(next + 1);
                Proof { leaves: neighbours.map(proven).collect(), opening: None }
            }
        }
    }
}

/// How far a part goes beyond its period, so that it reaches the next checkpoint even after a weekend.
pub(crate) const TRAILING_S: u64 = 3 * DAY_S;
