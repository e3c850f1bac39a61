//! What a node needs to read one tenant's stored counts: the secret that encrypts them, and a dictionary of their *texts*.
//!
//! The texts are the residency rules and the kinds of rows, to which packed counts refer by number. Stored records have a
//! tenant's counts only in encrypted form, so deleting this file erases the tenant and leaves the chain as it is.

use std::collections::BTreeMap;
use std::fmt;

use aws_lc_rs::hmac;
use serde::{Deserialize, Serialize};

use crate::activity::{Activity, Counter, Opening, Row, RowKind};
use crate::bytes::{Bytes, Digest, canonical, digest, first};
use crate::entry::StoredLeaf;
use crate::record::Position;
use crate::rules::Rules;
use crate::stamp::{Documents, Interval, Revision};
use crate::stored::{Reader, StoredError, frame, put_number, put_slice, unframe};

/// The secret of one life of a tenant on one node, and the texts that its packed counts refer to by number.
#[derive(Clone)]
pub struct TenantFile {
    secret: Bytes<32>,
    rules: BTreeMap<Digest, Rules>,
    kinds: BTreeMap<u64, NumberedKind>,
    numbers: BTreeMap<RowKind, u64>,
    /// Numbers are never used again.
    next_number: u64,
    is_unsaved: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct NumberedKind {
    number: u64,
    kind: RowKind,
    /// No use is later than this.
    used_until_s: u64,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    secret: Bytes<32>,
    next_number: u64,
    rules: Vec<Rules>,
    /// These are apart, because a release that fails to read a file replaces it, and so loses all earlier counts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rules_of_version_3: Vec<Rules>,
    kinds: Vec<NumberedKind>,
}

impl TenantFile {
    /// Creates a file with a random secret.
    pub fn new(secret: [u8; 32]) -> Self {
        let stored = Stored {
            secret: Bytes(secret),
            next_number: 0,
            rules: Vec::new(),
            rules_of_version_3: Vec::new(),
            kinds: Vec::new(),
        };
        Self { is_unsaved: true, ..Self::from_stored(stored) }
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, StoredError> {
        serde_json::from_slice(unframe(bytes)?).map(Self::from_stored).map_err(|_| StoredError::Damaged)
    }

    pub fn encode(&self) -> Vec<u8> {
        let (rules_of_version_3, rules) = self.rules.values().cloned().partition(Rules::is_version_3);
        let body = canonical(&Stored {
            secret: self.secret,
            next_number: self.next_number,
            rules,
            rules_of_version_3,
            kinds: self.kinds.values().cloned().collect(),
        });
        frame(&body, self.numbers.keys().any(|kind| kind.event.is_version_2()))
    }

    /// Returns whether it has changed. It must be saved before anything that was packed or sealed with it.
    pub fn is_unsaved(&self) -> bool {
        self.is_unsaved
    }

    pub fn mark_saved(&mut self) {
        self.is_unsaved = false;
    }

    /// Returns whether it has no texts, so that nothing refers to it.
    pub fn is_empty(&self) -> bool {
        self.kinds.is_empty()
    }

    /// Removes texts that were last used before a time. They can stay up to 30 days longer.
    pub fn expire(&mut self, before_s: u64) {
        let count = self.kinds.len();
        self.kinds.retain(|_, numbered| numbered.used_until_s >= before_s);
        if self.kinds.len() < count {
            self.numbers.retain(|_, number| self.kinds.contains_key(number));
            self.rules.retain(|digest, _| self.numbers.keys().any(|kind| kind.rules == *digest));
            self.is_unsaved = true;
        }
    }

    /// Returns an activity in a few bytes for each row, and keeps its texts.
    pub fn pack(&mut self, activity: &Activity, now_s: u64) -> Vec<u8> {
        for (digest, rules) in &activity.rules {
            self.rules.entry(*digest).or_insert_with(|| rules.clone());
        }
        let mut packed = Vec::new();
        for (revision, counts) in &activity.counts {
            let times = counts.values().filter_map(|counter| counter.time);
            let base_ms = times.map(|time| time.first_ms).min().unwrap_or(0);
            put_number(&mut packed, revision.version);
            if let Some(documents) = &revision.documents {
                for number in [VERSION_2_MARK, base_ms, documents.fleet, documents.plan_version] {
                    put_number(&mut packed, number);
                }
                put_slice(&mut packed, documents.plan.as_bytes());
            }
            put_number(&mut packed, counts.len() as u64);
            for (kind, counter) in counts {
                put_number(&mut packed, self.number_of(kind, now_s));
                put_number(&mut packed, counter.count);
                if let Some(time) = counter.time {
                    put_number(&mut packed, time.first_ms - base_ms);
                    put_number(&mut packed, time.last_ms.wrapping_sub(time.first_ms));
                }
            }
        }
        packed
    }

    /// Reverses [`pack`](Self::pack).
    pub fn unpack(&self, packed: &[u8]) -> Result<Activity, StoredError> {
        let rows = self.rows(packed)?;
        Ok(Activity::from_rows(self.rules_of(&rows).ok_or(StoredError::Damaged)?, rows))
    }

    /// Returns the leaf for an activity in the record with this sequence number.
    pub(crate) fn seal(
        &mut self,
        activity: &Activity,
        position: Position,
        sequence: u64,
        now_s: u64,
    ) -> StoredLeaf {
        let commitment = digest(&Opening { rows: activity.rows(), salt: self.salt(sequence) });
        let packed = self.pack(activity, now_s);
        StoredLeaf { position, commitment, encrypted: self.apply_key_stream(&commitment, packed) }
    }

    /// Returns the contents of a leaf and the rules that they name, if it was sealed with this file.
    pub(crate) fn open(&self, leaf: &StoredLeaf, sequence: u64) -> Option<(Opening, Vec<Rules>)> {
        let rows = self.rows(&self.apply_key_stream(&leaf.commitment, leaf.encrypted.clone())).ok()?;
        let rules = self.rules_of(&rows)?;
        let opening = Opening { rows, salt: self.salt(sequence) };
        (digest(&opening) == leaf.commitment).then_some((opening, rules))
    }

    fn from_stored(stored: Stored) -> Self {
        let rules = stored.rules.into_iter().chain(stored.rules_of_version_3);
        Self {
            secret: stored.secret,
            rules: rules.map(|rules| (rules.digest(), rules)).collect(),
            numbers: stored.kinds.iter().map(|numbered| (numbered.kind.clone(), numbered.number)).collect(),
            kinds: stored.kinds.into_iter().map(|numbered| (numbered.number, numbered)).collect(),
            next_number: stored.next_number,
            is_unsaved: false,
        }
    }

    fn number_of(&mut self, kind: &RowKind, now_s: u64) -> u64 {
        let used_until_s = now_s.saturating_add(USE_AHEAD_S);
        if let Some(numbered) = self.numbers.get(kind).and_then(|number| self.kinds.get_mut(number)) {
            if numbered.used_until_s < now_s {
                numbered.used_until_s = used_until_s;
                self.is_unsaved = true;
            }
            return numbered.number;
        }
        let number = self.next_number;
        self.next_number += 1;
        self.numbers.insert(kind.clone(), number);
        self.kinds.insert(number, NumberedKind { number, kind: kind.clone(), used_until_s });
        self.is_unsaved = true;
        number
    }

    fn rows(&self, packed: &[u8]) -> Result<Vec<Row>, StoredError> {
        let mut reader = Reader(packed);
        let mut rows = Vec::new();
        while !reader.is_empty() {
            let mut revision = Revision { version: reader.number()?, documents: None };
            let mut length = reader.number()?;
            let mut base_ms = None;
            if length == VERSION_2_MARK {
                base_ms = Some(reader.number()?);
                let (fleet, plan_version) = (reader.number()?, reader.number()?);
                let plan = str::from_utf8(reader.slice()?).map_err(|_| StoredError::Damaged)?.to_owned();
                revision.documents = Some(Documents { fleet, plan, plan_version });
                length = reader.number()?;
            }
            for _ in 0..length {
                let numbered = self.kinds.get(&reader.number()?).ok_or(StoredError::Damaged)?;
                let mut counter = Counter { count: reader.number()?, time: None };
                if let Some(base_ms) = base_ms {
                    let first_ms = base_ms.wrapping_add(reader.number()?);
                    counter.time =
                        Some(Interval { first_ms, last_ms: first_ms.wrapping_add(reader.number()?) });
                }
                rows.push(numbered.kind.row(&revision, counter));
            }
        }
        Ok(rows)
    }

    fn rules_of(&self, rows: &[Row]) -> Option<Vec<Rules>> {
        rows.iter().map(|row| self.rules.get(&row.rules).cloned()).collect()
    }

    fn salt(&self, sequence: u64) -> Digest {
        Bytes(self.derive(b"salt", &sequence.to_be_bytes()))
    }

    /// Encrypts or decrypts with HMAC in counter mode. The commitment is both the nonce and the authentication tag, as in
    /// SIV, so a restored backup never uses one stream for two contents.
    fn apply_key_stream(&self, commitment: &Digest, mut bytes: Vec<u8>) -> Vec<u8> {
        for (counter, block) in (0u64..).zip(bytes.chunks_mut(32)) {
            let stream = self.derive(b"stream", &[&commitment.0[..], &counter.to_be_bytes()[..]].concat());
            for (byte, key) in block.iter_mut().zip(stream) {
                *byte ^= key;
            }
        }
        bytes
    }

    fn derive(&self, purpose: &[u8], input: &[u8]) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.secret.0);
        first(hmac::sign(&key, &[purpose, input].concat()).as_ref())
    }
}

impl fmt::Debug for TenantFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TenantFile").finish_non_exhaustive()
    }
}

/// A use is noted this far ahead, so that the file of an active tenant is written only that often.
const USE_AHEAD_S: u64 = 30 * 86_400;
/// Stands where version 1 has the number of rows, which is never 0.
const VERSION_2_MARK: u64 = 0;
