//! CAs and nodes in memory, for tests and the benchmark.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_policy::document::testing::{loaded, tenant};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType, date_time_ymd};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;

use crate::bytes::{Bytes, first, sha256};
use crate::entry::StoredLeaf;
use crate::stamp::{Documents, Interval, Revision, Stamp};
use crate::{
    Activity, Authorities, Chain, ChainKey, Clients, Ending, Entry, Event, Facts, Head, Part, PartBuilder,
    Period, Rule, Rules, Sighting, Subject, TenantFile,
};

/// The beginning of January 2027.
pub const JANUARY_S: u64 = 1_798_761_600;
pub const HOUR_S: u64 = 3_600;
/// A validity that includes all times of tests.
pub const ALWAYS: Range<u64> = 0..2 * JANUARY_S;

pub struct Ca {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
    /// What its nodes present after their own certificates.
    intermediates: Vec<CertificateDer<'static>>,
}

/// A node with its disk. A clone is a backup.
#[derive(Clone)]
pub struct Node {
    pub name: String,
    pub certified: Arc<CertifiedKey>,
    pub run: u64,
    /// The number of further tenants that are active in every record.
    pub strangers: u16,
    pub entries: Vec<Vec<u8>>,
    pub files: BTreeMap<Subject, Vec<u8>>,
    key: ChainKey,
}

impl Ca {
    pub fn new(name: &str, validity_s: Range<u64>) -> Self {
        let (params, key) = (authority(name, validity_s), ed25519());
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem, intermediates: Vec::new() }
    }

    pub fn intermediate(&self, validity_s: Range<u64>) -> Self {
        let (params, key) = (authority("intermediate", validity_s), ed25519());
        let intermediates = vec![params.signed_by(&key, &self.issuer).unwrap().der().clone()];
        Self { issuer: Issuer::new(params, key), pem: self.pem.clone(), intermediates }
    }

    pub fn pem(&self) -> &str {
        &self.pem
    }

    pub fn authorities(&self) -> Authorities {
        Authorities::from_pem(self.pem.as_bytes()).unwrap()
    }

    /// Issues a certificate for a node whose region is the part of its name before `-`.
    pub fn issue(&self, node: &str, validity_s: Range<u64>) -> Arc<CertifiedKey> {
        let region = node.split('-').next().unwrap();
        self.issue_for(&ed25519(), &format!("spiffe://test/region/{region}/node/{node}"), validity_s)
    }

    pub fn issue_for(&self, key: &KeyPair, uri: &str, validity_s: Range<u64>) -> Arc<CertifiedKey> {
        let mut params = params("node", validity_s);
        params.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        let own = params.signed_by(key, &self.issuer).unwrap().der().clone();
        let chain = std::iter::once(own).chain(self.intermediates.iter().cloned()).collect();
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        Arc::new(CertifiedKey::from_der(chain, key.into(), &default_provider()).unwrap())
    }
}

impl Node {
    pub fn new(ca: &Ca, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            certified: ca.issue(name, ALWAYS),
            run: 1,
            strangers: 0,
            entries: Vec::new(),
            files: BTreeMap::new(),
            key: ChainKey::new(sha256(&[name.as_bytes()]).0),
        }
    }

    pub fn lose_disk(&mut self) {
        self.key = ChainKey::new(self.key.public().0);
        self.entries.clear();
        self.files.clear();
        self.run += 1;
    }

    pub fn sighting(&self) -> Sighting {
        Sighting { node: self.name.clone(), run: self.run }
    }

    /// Returns the facts of an uneventful hour, counted from the beginning of January.
    pub fn hour(&self, hour: u64, seen: impl IntoIterator<Item = Sighting>) -> Facts {
        let start_s = JANUARY_S + hour * HOUR_S;
        Facts {
            start_s,
            end_s: start_s + HOUR_S,
            signed_s: start_s + HOUR_S,
            run: self.run,
            ending: Ending::Continued,
            lossy: false,
            release: "0.4.0".to_owned(),
            fleet: "0123456789abcdef".to_owned(),
            country: self.name[..2].to_uppercase(),
            seen: seen.into_iter().filter(|sighting| sighting.node != self.name).collect(),
            precision: None,
        }
    }

    /// Appends a record. Everything passes through its stored form.
    pub fn seal(&mut self, facts: Facts, tenants: &[(Subject, Activity)]) {
        let chain = match self.entries.last() {
            Some(last) => Chain::resume(self.key.clone(), &Entry::decode(last).unwrap()).unwrap(),
            None => Chain::new(self.key.clone()),
        };
        let mut draft = chain.begin(facts);
        for (tenant, activity) in tenants {
            let secret = sha256(&[self.name.as_bytes(), tenant.to_string().as_bytes()]).0;
            let mut file = self.file(tenant).unwrap_or_else(|| TenantFile::new(secret));
            draft.add(tenant, &mut file, activity);
            self.files.insert(tenant.clone(), file.encode());
        }
        for stranger in 0..self.strangers {
            let commitment = sha256(&[&stranger.to_be_bytes()]);
            let position = Bytes(first(&commitment.0));
            draft.leaves.insert(position, StoredLeaf { position, commitment, encrypted: Vec::new() });
        }
        self.entries.push(draft.sign(&self.certified).unwrap().encode());
    }

    pub fn head(&self) -> Head {
        Entry::decode(self.entries.last().unwrap()).unwrap().head()
    }

    pub fn part(&self, tenant: &Subject, period: Period) -> Option<Part> {
        let mut builder = PartBuilder::new(self.key.clone(), tenant.clone(), self.file(tenant), period);
        let mut entries: Vec<Entry> =
            self.entries.iter().map(|entry| Entry::decode(entry).unwrap()).collect();
        let starts_s: Vec<u64> = entries.iter().map(|entry| entry.record().start).collect();
        for entry in entries.drain(PartBuilder::select(&starts_s, period)) {
            builder.push(entry);
        }
        builder.finish()
    }

    fn file(&self, tenant: &Subject) -> Option<TenantFile> {
        self.files.get(tenant).map(|file| TenantFile::decode(file).unwrap())
    }
}

/// Returns the first life of an id.
pub fn subject(id: &str) -> Subject {
    Subject { id: id.to_owned(), life: "first".to_owned() }
}

/// Returns the rules of a `[residency]` table in the test fleet of the policy.
pub fn rules(residency: &str) -> Rules {
    let policy = loaded(&[tenant("a", residency)]).policy;
    Rules::of(&policy, &policy.tenants[0])
}

/// Returns events under the tenant's own rule for all clients, in version 1 of its document and without times.
pub fn activity(rules: &Rules, counts: &[(Event, u64)]) -> Activity {
    let mut activity = Activity::default();
    for (event, count) in counts {
        activity.add(
            rules,
            &stamp(1, 0, 0),
            Rule { table: 0, clients: Clients::Other },
            event.clone(),
            *count,
        );
    }
    activity.into_version_1()
}

/// Returns the stamp for a version of a tenant without a plan.
pub fn stamp(version: u64, first_s: u64, last_s: u64) -> Stamp {
    let revision = Revision { version, documents: Some(Documents { fleet: 1, ..Documents::default() }) };
    Stamp { revision, time: Interval { first_ms: first_s * 1_000, last_ms: last_s * 1_000 } }
}

fn ed25519() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap()
}

fn authority(name: &str, validity_s: Range<u64>) -> CertificateParams {
    let mut params = params(name, validity_s);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn params(name: &str, validity_s: Range<u64>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(1970, 1, 1) + Duration::from_secs(validity_s.start);
    params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(validity_s.end);
    params
}
