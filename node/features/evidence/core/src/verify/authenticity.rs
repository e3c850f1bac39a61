//! Checks that a part is what a node has signed: certificates, signatures, the chain, and the proofs.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::parallel;
use crate::activity::Row;
use crate::audit::{Finding, FindingKind};
use crate::bytes::{Blob, Bytes, Digest, digest, first, sha256};
use crate::certificate::{Authorities, CertificateError, NodeCertificate};
use crate::merkle::{leaf_hash, root_of_path};
use crate::part::{Part, Proof, SignedRecord};
use crate::period::Period;
use crate::record::{Position, Record, Sighting, Subject};
use crate::report::printable;
use crate::rules::Rules;
use crate::vrf;

/// Checks the records of one report, and each certificate only once in a part.
pub(super) struct Authenticator<'a> {
    authorities: &'a Authorities,
    tenant: &'a Subject,
    period: Period,
    certificates: BTreeMap<Digest, Result<NodeCertificate, CertificateError>>,
    mesh: Option<String>,
    chains: BTreeSet<Bytes<32>>,
}

/// The records of a part, in order, all of them authentic.
pub(super) struct AuthenticChain<'r> {
    pub(super) first: &'r Record,
    pub(super) last: &'r Record,
    pub(super) records: Vec<AuthenticRecord<'r>>,
}

pub(super) struct AuthenticRecord<'r> {
    pub(super) record: &'r Record,
    pub(super) hash: Digest,
    pub(super) region: String,
    pub(super) was_certified: bool,
    /// Empty outside the period.
    pub(super) seen: &'r [Sighting],
    /// `None` outside the period.
    pub(super) contents: Option<Contents<'r>>,
}

/// What a record proves about the tenant.
pub(super) enum Contents<'r> {
    Absent,
    /// It has a leaf, which the report does not open.
    Withheld,
    Rows(Vec<(&'r Row, &'r Rules)>),
}

/// How a record fails. Each message continues "Record 7".
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(super) enum Fault {
    #[error("names {0} that the report lacks, or that were changed")]
    Lacks(&'static str),
    #[error("has a certificate that {0}")]
    Certificate(CertificateError),
    #[error("has the certificate of another node or another mesh")]
    OtherName,
    #[error("was changed, or not signed with the key of its certificate")]
    Signature,
    #[error("is out of order, repeated, or of another chain")]
    Order,
    #[error("does not continue the record before it, so the chain has forked")]
    Fork,
    #[error(
        "has no valid proof of this tenant's position; the report may have been made for another tenant or period"
    )]
    Position,
    #[error("has a proof that does not lead to its root")]
    Inclusion,
    #[error("has a proof that shows neither the tenant's leaf nor that there is none")]
    Neighbours,
    #[error("commits to other counts than those in the report")]
    Opening,
}

/// The values that the records of a part name.
struct Shared<'r> {
    certificates: BTreeMap<Digest, &'r [Blob]>,
    seen: BTreeMap<Digest, &'r [Sighting]>,
    rules: BTreeMap<Digest, &'r Rules>,
    /// By day, as are the positions that they have proven so far.
    position_proofs: BTreeMap<u64, &'r vrf::Proof>,
    positions: BTreeMap<u64, Position>,
}

impl<'a> Authenticator<'a> {
    pub(super) fn new(authorities: &'a Authorities, tenant: &'a Subject, period: Period) -> Self {
        Self {
            authorities,
            tenant,
            period,
            certificates: BTreeMap::new(),
            mesh: None,
            chains: BTreeSet::new(),
        }
    }

    /// Returns the mesh of all authentic records.
    pub(super) fn mesh(&self) -> Option<&str> {
        self.mesh.as_deref()
    }

    /// Returns the first fault of each part, if it has any.
    pub(super) fn check_parts<'r>(&mut self, parts: &'r [Part]) -> Vec<Result<AuthenticChain<'r>, Finding>> {
        let Self { authorities, tenant, period, .. } = *self;
        let separately = parallel::map(parts, |part| {
            let mut authenticator = Self::new(authorities, tenant, period);
            (authenticator.check_part(part), authenticator.mesh)
        });
        let join = |(part, (checked, mesh)): (&Part, (_, Option<String>))| {
            let Some(first) = part.first() else { return checked };
            if !self.chains.insert(first.chain) {
                return Err(Fault::Order.finding("Record", first));
            }
            if mesh.is_some_and(|mesh| *self.mesh.get_or_insert_with(|| mesh.clone()) != mesh) {
                return Err(Fault::OtherName.finding("Record", first));
            }
            checked
        };
        parts.iter().zip(separately).map(join).collect()
    }

    /// Checks who has signed a record. `certificates` are those that it names, if they are present.
    pub(super) fn check_signature<'r>(
        &mut self,
        record: &'r Record,
        signature: &Blob,
        certificates: Option<&[Blob]>,
    ) -> Result<AuthenticRecord<'r>, Fault> {
        let certificates = certificates.ok_or(Fault::Lacks("certificates"))?;
        let checked = self.certificates.entry(record.certificates);
        let checked = checked.or_insert_with(|| self.authorities.check(certificates));
        let certificate = checked.as_ref().map_err(|error| Fault::Certificate(*error))?;
        let bytes = record.signed_bytes();
        if !certificate.has_signed(&bytes, signature) {
            return Err(Fault::Signature);
        }
        let name = &certificate.name;
        if name.node != record.node || *self.mesh.get_or_insert_with(|| name.mesh.clone()) != name.mesh {
            return Err(Fault::OtherName);
        }
        if record.start > record.end {
            return Err(Fault::Order);
        }
        Ok(AuthenticRecord {
            record,
            hash: sha256(&[&bytes]),
            region: name.region.clone(),
            // With `signed` alone, the key of an expired certificate could sign for any later time.
            was_certified: certificate.was_valid_at(record.signed.max(record.end)),
            seen: &[],
            contents: None,
        })
    }

    fn check_part<'r>(&mut self, part: &'r Part) -> Result<AuthenticChain<'r>, Finding> {
        let Some((first, last)) = part.first().zip(part.last()) else {
            return Err(Finding::new(
                FindingKind::Altered,
                None,
                self.period,
                "A part has no records.".to_owned(),
            ));
        };
        let mut shared = Shared::of(part);
        let mut records = Vec::new();
        for signed in &part.records {
            let record = self.check_record(signed, records.last(), &mut shared);
            records.push(record.map_err(|fault| fault.finding("Record", &signed.record))?);
        }
        Ok(AuthenticChain { first, last, records })
    }

    fn check_record<'r>(
        &mut self,
        signed: &'r SignedRecord,
        before: Option<&AuthenticRecord<'r>>,
        shared: &mut Shared<'r>,
    ) -> Result<AuthenticRecord<'r>, Fault> {
        let SignedRecord { record, signature, proof } = signed;
        let certificates = shared.certificates.get(&record.certificates).copied();
        let mut authentic = self.check_signature(record, signature, certificates)?;
        if let Some(before) = before {
            check_link(before, record)?;
        }
        if record.is_in(self.period) {
            authentic.seen = shared.seen.get(&record.seen).copied().ok_or(Fault::Lacks("nodes"))?;
            let position = shared.position(record, self.tenant).ok_or(Fault::Position)?;
            let proof = proof.as_ref().ok_or(Fault::Neighbours)?;
            authentic.contents = Some(shared.contents(record, proof, position)?);
        }
        Ok(authentic)
    }
}

impl<'r> Shared<'r> {
    fn of(part: &'r Part) -> Self {
        Self {
            certificates: part.certificates.iter().map(|list| (digest(list), list.as_slice())).collect(),
            seen: part.seen.iter().map(|list| (digest(list), list.as_slice())).collect(),
            rules: part.rules.iter().map(|rules| (rules.digest(), rules)).collect(),
            position_proofs: part
                .positions
                .iter()
                .map(|position| (position.day, &position.proof.0))
                .collect(),
            positions: BTreeMap::new(),
        }
    }

    fn position(&mut self, record: &Record, tenant: &Subject) -> Option<Position> {
        let day = record.day();
        match self.positions.entry(day) {
            Entry::Occupied(known) => Some(*known.get()),
            Entry::Vacant(unknown) => {
                let output = vrf::verify(
                    &record.chain.0,
                    &tenant.position_input(day),
                    self.position_proofs.get(&day)?,
                )?;
                Some(*unknown.insert(Bytes(first(&output))))
            }
        }
    }

    fn contents(&self, record: &Record, proof: &'r Proof, position: Position) -> Result<Contents<'r>, Fault> {
        let is_present = is_present(record, proof, position)?;
        match &proof.opening {
            None if is_present => Ok(Contents::Withheld),
            None => Ok(Contents::Absent),
            Some(opening) if is_present && digest(opening) == proof.leaves[0].commitment => {
                let rows = opening.rows.iter().map(|row| Some((row, *self.rules.get(&row.rules)?)));
                rows.collect::<Option<_>>().map(Contents::Rows).ok_or(Fault::Lacks("rules"))
            }
            Some(_) => Err(Fault::Opening),
        }
    }
}

/// Returns whether a proof shows a leaf at the position, or else that there is none.
fn is_present(record: &Record, proof: &Proof, position: Position) -> Result<bool, Fault> {
    let is_present = match proof.leaves.as_slice() {
        [own] if own.position == position => true,
        [] if record.leaves == 0 => false,
        [lowest] if lowest.index == 0 && lowest.position > position => false,
        [highest] if highest.index.checked_add(1) == Some(record.leaves) && highest.position < position => {
            false
        }
        [lower, higher]
            if lower.index.checked_add(1) == Some(higher.index)
                && lower.position < position
                && position < higher.position =>
        {
            false
        }
        _ => return Err(Fault::Neighbours),
    };
    let are_included = proof.leaves.iter().all(|leaf| {
        let hash = leaf_hash(&leaf.position.0, &leaf.commitment);
        root_of_path(hash, leaf.index, record.leaves, &leaf.path) == Some(record.root)
    });
    if are_included { Ok(is_present) } else { Err(Fault::Inclusion) }
}

fn check_link(before: &AuthenticRecord<'_>, record: &Record) -> Result<(), Fault> {
    let earlier = before.record;
    if record.chain != earlier.chain || record.node != earlier.node || record.sequence < earlier.sequence {
        return Err(Fault::Order);
    }
    match record.sequence - earlier.sequence {
        0 if record == earlier => Err(Fault::Order),
        0 => Err(Fault::Fork),
        1 if record.previous != before.hash => Err(Fault::Fork),
        _ if record.start < earlier.end => Err(Fault::Fork),
        _ => Ok(()),
    }
}

impl Fault {
    /// `noun` says where the record is from.
    pub(super) fn finding(self, noun: &str, record: &Record) -> Finding {
        let kind = if matches!(self, Self::Fork) { FindingKind::Fork } else { FindingKind::Altered };
        let period = Period { from: record.start, to: record.end };
        Finding::new(
            kind,
            Some(&printable(&record.node)),
            period,
            format!("{noun} {} {self}.", record.sequence),
        )
    }
}
