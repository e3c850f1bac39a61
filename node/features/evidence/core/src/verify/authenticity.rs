//! Checks that a part is what a node has signed: certificates, signatures, the chain, and the proofs.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::clocks::{self, Dating};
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
    /// Whether a certificate was not issued by a trusted CA.
    pub(super) lacks_ca: bool,
}

/// The records of a part, in order, all of them authentic.
pub(super) struct AuthenticChain<'r> {
    pub(super) first: &'r Record,
    pub(super) last: &'r Record,
    pub(super) records: Vec<AuthenticRecord<'r>>,
    /// Why records outside the period were left out: an unknown CA, or a fork.
    pub(super) omissions: Vec<Finding>,
}

pub(super) struct AuthenticRecord<'r> {
    pub(super) record: &'r Record,
    pub(super) hash: Digest,
    pub(super) region: String,
    pub(super) was_certified: bool,
    pub(super) dating: Dating,
    /// Empty after the period, and before it if the report lacks the list.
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
    #[error("has the certificate of another node or another fleet")]
    OtherName,
    #[error("was changed, or not signed with the key of its certificate")]
    Signature,
    #[error("is out of order, repeated, or from another node's disk")]
    Order,
    #[error("does not continue the record before it, so the records exist in two versions")]
    Fork,
    #[error(
        "has no valid proof about this tenant; the report may have been made for another tenant or period"
    )]
    Position,
    #[error("has a proof that does not match what the node has signed")]
    Inclusion,
    #[error("has a proof that shows neither the tenant's counts nor that there are none")]
    Neighbours,
    #[error("was signed with other counts than those in the report")]
    Opening,
    #[error("has a count whose time is malformed")]
    Time,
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
            lacks_ca: false,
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
            (authenticator.check_part(part), authenticator.mesh, authenticator.lacks_ca)
        });
        let join = |(part, (checked, mesh, lacks_ca)): (&Part, (_, Option<String>, bool))| {
            self.lacks_ca |= lacks_ca;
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
        self.lacks_ca |= matches!(checked, Err(CertificateError::Untrusted));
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
            dating: Dating::RIGHT,
            seen: &[],
            contents: None,
        })
    }

    fn check_part<'r>(&mut self, part: &'r Part) -> Result<AuthenticChain<'r>, Finding> {
        let period = self.period;
        let mut shared = Shared::of(part);
        let mut records: Vec<AuthenticRecord<'r>> = Vec::new();
        let mut omissions = Vec::new();
        let trailing =
            part.records.iter().rposition(|own| own.record.start < period.to).map_or(0, |at| at + 1);
        for (at, signed) in part.records.iter().enumerate() {
            // The author could have left out these records too, and the same gaps follow.
            let is_outside = at >= trailing || (at == 0 && !signed.record.is_in(period));
            match self.check_record(signed, records.last(), &mut shared) {
                Ok(record) => {
                    records.push(record);
                    continue;
                }
                Err(Fault::Certificate(CertificateError::Untrusted)) if is_outside => {
                    omissions.push(unknown_ca(period));
                }
                Err(Fault::Fork) if at > trailing => {
                    omissions.push(Fault::Fork.finding("Record", &signed.record));
                }
                Err(fault) => return Err(fault.finding("Record", &signed.record)),
            }
            if at >= trailing {
                break;
            }
        }
        clocks::date(records.iter_mut().map(|own| (own.record, &mut own.dating)), period.to);
        let Some((first, last)) = records.first().zip(records.last()) else {
            let empty = || {
                Finding::new(
                    FindingKind::Altered,
                    None,
                    period,
                    "A part of the report has no records.".to_owned(),
                )
            };
            return Err(omissions.pop().unwrap_or_else(empty));
        };
        Ok(AuthenticChain { first: first.record, last: last.record, records, omissions })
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
        } else if record.start < self.period.to {
            authentic.seen = shared.seen.get(&record.seen).copied().unwrap_or_default();
        }
        Ok(authentic)
    }
}

impl<'r> AuthenticChain<'r> {
    /// Returns the record that reaches the end of a period for good, and those after it.
    pub(super) fn closing(&self, period: Period) -> &[AuthenticRecord<'r>] {
        let is_open = |own: &AuthenticRecord<'_>| own.record.end.min(own.dating.ceiling_s) < period.to;
        &self.records[self.records.iter().rposition(is_open).map_or(0, |at| at + 1)..]
    }

    /// Returns when another chain of its node began after its end, or `u64::MAX`.
    pub(super) fn replaced_s(&self, chains: &[Self]) -> u64 {
        let others = chains.iter().map(|chain| chain.first);
        let others = others.filter(|other| other.node == self.last.node && other.chain != self.last.chain);
        others.map(|other| other.since).filter(|since| *since >= self.last.end).min().unwrap_or(u64::MAX)
    }
}

impl<'r> AuthenticRecord<'r> {
    pub(super) fn rows(&self) -> &[(&'r Row, &'r Rules)] {
        match &self.contents {
            Some(Contents::Rows(rows)) => rows,
            Some(Contents::Absent | Contents::Withheld) | None => &[],
        }
    }

    /// Returns whether the node itself says that the record's times are wrong.
    pub(super) fn is_misdated(&self) -> bool {
        self.record.end > self.dating.ceiling_s || self.record.lead_s() > 0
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
                let is_well_formed = |row: &Row| {
                    row.time.is_some() == row.documents.is_some()
                        && row.time.is_none_or(|time| time.first_ms <= time.last_ms)
                };
                if !opening.rows.iter().all(is_well_formed) {
                    return Err(Fault::Time);
                }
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
        _ if !earlier.can_precede(record) => Err(Fault::Fork),
        _ => Ok(()),
    }
}

/// Returns the gap for records outside the period whose CA the auditor has not given.
pub(super) fn unknown_ca(period: Period) -> Finding {
    let text = "Records just before or after the period are of a CA that you have not given, so they cannot confirm it. \
                If the fleet has had several CAs, give all of them.";
    Finding::new(FindingKind::Certificate, None, period, text.to_owned())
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
