//! What a node remembers of one copied document: its highest version, its suspension, and the credentials that it has lost.

use std::collections::{BTreeMap, BTreeSet};

use super::Lives;
use crate::document::{ListedCredential, TenantDocument};
use crate::policy::DocumentVersion;
use crate::rules::consumers::Consumer;

/// The document of a tenant or a plan.
pub(super) struct Subject<'d> {
    /// `tenant` or `plan`.
    pub(super) kind: &'static str,
    pub(super) name: &'d str,
    pub(super) version: DocumentVersion,
    /// Of a plan, this is its specimen.
    pub(super) document: &'d TenantDocument,
    /// The specimen of a tenant's plan, whose credentials have a record of their own.
    pub(super) plan: Option<&'d TenantDocument>,
}

#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) version: u64,
    /// A hash of the residency rules of that version.
    pub(super) residency: u64,
    /// When the document was removed. It can then return with any version, unless it was suspended.
    pub(super) removed_s: Option<u64>,
    /// Whether any document with that version has been suspended.
    pub(super) is_suspended: bool,
    /// The fingerprints of the credentials that it admits, in ascending order.
    pub(super) listed: Vec<u64>,
    /// The credentials that it has lost, the oldest first.
    pub(super) revoked: Vec<Revoked>,
    /// Those of them that its text or its files have again. They are not saved.
    pub(super) withheld: BTreeSet<ListedCredential>,
    /// The digest of the document that this process has followed last.
    pub(super) digest: u64,
}

#[derive(Debug)]
pub(super) struct Revoked {
    pub(super) fingerprint: u64,
    /// It may return before this second, because its file was only missing.
    pub(super) final_s: u64,
}

impl Record {
    /// How many revoked credentials are kept when a document loses further ones.
    const REVOKED_MAX: usize = 100_000;

    pub(super) fn is_newer_than(&self, subject: &Subject<'_>) -> bool {
        (self.removed_s.is_none() || self.is_suspended) && subject.version.0 < self.version
    }

    /// Returns whether the node has to suspend the tenants of a document that it has tried to follow.
    pub(super) fn holds_back(&self, subject: &Subject<'_>) -> bool {
        self.is_newer_than(subject) || self.is_suspended && !subject.document.suspended
    }

    /// Takes note of a document unless it is older or unchanged, and returns whether it has.
    pub(super) fn follow(&mut self, subject: &Subject<'_>, now_s: u64) -> bool {
        let digest = subject.document.digest().prefix();
        if self.is_newer_than(subject) || digest == self.digest && self.removed_s.is_none() {
            return false;
        }
        let present = subject.credentials();
        let is_raised = subject.version.0 > self.version;
        if is_raised && !self.revoked.is_empty() {
            let readmitted = subject.readmitted_after(self.version);
            self.revoked.retain(|old| {
                !(present.contains_key(&old.fingerprint) && readmitted.contains(&old.fingerprint))
            });
        }
        self.revoked.retain(|old| !(present.contains_key(&old.fingerprint) && now_s < old.final_s));
        let returned = self.revoked.iter().filter_map(|old| present.get(&old.fingerprint));
        let withheld: BTreeSet<_> = returned.cloned().collect();
        let mut lost: Vec<_> = self.listed.iter().copied().filter(|old| !present.contains_key(old)).collect();
        if !lost.is_empty() {
            // What the plan has gained, the tenant has not lost.
            let inherited = subject.inherited();
            lost.retain(|old| !inherited.contains(old));
        }
        let admitted = present.iter().filter(|(_, credential)| !withheld.contains(*credential));
        self.listed = admitted.map(|(fingerprint, _)| *fingerprint).collect();
        if withheld.is_empty() || !is_raised && withheld.is_subset(&self.withheld) {
            let final_s =
                if subject.document.lacks_file { now_s.saturating_add(Lives::ABSENCE_S_MAX) } else { 0 };
            self.revoked.drain(..self.revoked.len().saturating_sub(Self::REVOKED_MAX));
            self.revoked.extend(lost.into_iter().map(|fingerprint| Revoked { fingerprint, final_s }));
        } else {
            // An old copy has arrived, or lies beside a new document. It lacks the newer credentials, which must work
            // again once it is replaced.
            self.listed.extend(lost);
            self.listed.sort_unstable();
        }
        self.withheld = withheld;
        self.is_suspended = subject.has_own_suspension() || self.is_suspended && !is_raised;
        self.version = subject.version.0;
        self.residency = subject.residency();
        self.removed_s = None;
        self.digest = digest;
        true
    }
}

impl Subject<'_> {
    pub(super) fn residency(&self) -> u64 {
        self.document.residency_meaning().digest().prefix()
    }

    /// A plan's suspension ends with a version of the plan.
    fn has_own_suspension(&self) -> bool {
        self.document.suspended && self.plan.is_none_or(|plan| !plan.suspended)
    }

    /// Returns the fingerprints of the credentials whose return this version asks for, if it replaces a lower one. The
    /// version says nothing about the age of files, so their consumer must name what it replaces.
    fn readmitted_after(&self, replaced: u64) -> BTreeSet<u64> {
        let earlier = replaced..self.version.0;
        let is_meant = |consumer: &Consumer| {
            !consumer.names_files || consumer.readmit.is_some_and(|version| earlier.contains(&version))
        };
        let meant = self.document.credentials().filter(|(_, consumer)| is_meant(consumer));
        meant.map(|(credential, _)| credential.fingerprint()).collect()
    }

    /// Returns the fingerprints of its plan's credentials.
    fn inherited(&self) -> BTreeSet<u64> {
        let of_plan = self.plan.iter().flat_map(|plan| plan.credentials());
        of_plan.map(|(credential, _)| credential.fingerprint()).collect()
    }

    /// Returns the credentials that it does not inherit, by their fingerprints.
    fn credentials(&self) -> BTreeMap<u64, ListedCredential> {
        // This spares most tenants of a plan the work for all its credentials.
        if self.plan.is_some_and(|plan| plan.consumer_tables().eq(self.document.consumer_tables())) {
            return BTreeMap::new();
        }
        let inherited = self.inherited();
        let all = self.document.credentials().map(|(credential, _)| (credential.fingerprint(), credential));
        all.filter(|(fingerprint, _)| !inherited.contains(fingerprint)).collect()
    }
}
