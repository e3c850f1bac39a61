//! Everything that a node knows about automatic certificates. Handshakes and the disk follow its changes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_acme_core::{
    Account, Accounts, FileNames, Hosts, Inventory, Leaders, Queue, Record, Registration, Survey, Trouble,
};
use graticule_node_control::mirror::Mirror;
use graticule_node_policy::policy::Policy;
use graticule_node_state::ErasedLives;
use graticule_node_tls::certificates::{Certificates, WildcardExceptions};

use super::files::{self, Files, certified};

pub(super) struct State {
    pub(super) inventory: Inventory,
    pub(super) queue: Queue,
    pub(super) leaders: Leaders,
    pub(super) certificates: Certificates,
    /// The public addresses of this node and of its peers.
    pub(super) addresses: BTreeMap<NodeName, Vec<IpAddr>>,
    /// Only those of this node's region have keys.
    pub(super) accounts: BTreeMap<RegionName, Accounts>,
    /// By directory.
    pub(super) registrations: BTreeMap<String, Registration>,
    pub(super) survey: Survey,
    pub(super) file_names: FileNames,
    /// Why this node reaches no CA.
    pub(super) problem: Option<Trouble>,
    /// Why it does not order, for this or another reason.
    pub(super) obstacle: Option<Trouble>,
    /// Whether the caller of the present job has to wait for the disk.
    pub(super) needs_flush: bool,
    pub(super) files: Files,
    pub(super) mirror: Arc<Mirror>,
    /// The hosts whose own certificates have given way to a wildcard.
    superseded: BTreeSet<String>,
    unsaved: BTreeSet<String>,
    are_accounts_unsaved: bool,
}

impl State {
    pub(super) fn load(
        files: Files,
        mirror: Arc<Mirror>,
        region: RegionName,
        policy: Arc<Policy>,
        certificates: Certificates,
    ) -> io::Result<Self> {
        let file_names = file_names(&certificates);
        let mut state = Self {
            inventory: Inventory::new(
                region.clone(),
                Hosts::of(policy),
                files::records(&files.certificates)?.into_iter(),
            ),
            queue: Queue::default(),
            leaders: Leaders::default(),
            certificates,
            addresses: BTreeMap::new(),
            accounts: [(region, files.accounts())].into(),
            registrations: BTreeMap::new(),
            survey: Survey::default(),
            file_names,
            problem: None,
            obstacle: None,
            needs_flush: false,
            files,
            mirror,
            superseded: BTreeSet::new(),
            unsaved: BTreeSet::new(),
            are_accounts_unsaved: false,
        };
        state.present_exceptions();
        state.inventory.records().for_each(|record| state.present(&record.host));
        state.publish();
        Ok(state)
    }

    pub(super) fn follow(&mut self, policy: &Arc<Policy>) {
        if !Arc::ptr_eq(policy, &self.inventory.hosts().policy) {
            self.inventory.set_hosts(Hosts::of(Arc::clone(policy)));
            self.present_exceptions();
        }
    }

    /// Lets wildcards serve the hosts whose own certificates are no longer renewed.
    pub(super) fn supersede(&mut self, now: u64) {
        let inventory = &self.inventory;
        let own = inventory.records().filter(|record| record.key.is_some()).map(|record| &record.host);
        let superseded = own.filter(|host| inventory.wildcard_for(host, now).is_some()).cloned().collect();
        let before = std::mem::replace(&mut self.superseded, superseded);
        before.symmetric_difference(&self.superseded).for_each(|host| self.present(host));
    }

    pub(super) fn own_accounts(&self) -> &[Account] {
        self.accounts.get(self.inventory.region()).map_or(&[], Accounts::all)
    }

    pub(super) fn add_account(&mut self, region: &RegionName, account: Account) {
        let is_own = region == self.inventory.region();
        if account.key.is_some() == is_own {
            self.are_accounts_unsaved |=
                self.accounts.entry(region.clone()).or_default().merge(account) && is_own;
        }
    }

    /// Checks and merges the record of a peer.
    pub(super) fn merge(&mut self, from: &RegionName, record: Record) {
        if self.inventory.get(&record.host).is_some_and(|own| self.survey.rejects(own, &record)) {
            return;
        }
        match certified(&record) {
            Ok(_) => self.inventory.merge(from, record),
            Err(problem) => tracing::debug!(region = %from, problem, "ignoring a certificate of a peer"),
        }
    }

    /// Applies changes to handshakes. Keys that this node has lost leave its disk at once.
    pub(super) fn publish(&mut self) {
        for host in self.inventory.take_changed() {
            self.mirror.handle_change();
            self.present(&host);
            let record = self.inventory.get(&host);
            let is_keyless = record.is_none_or(|record| record.certificate.is_some() && record.key.is_none());
            if is_keyless {
                self.files.save(&host, record);
            } else {
                self.unsaved.insert(host);
            }
        }
    }

    /// Removes the records of erased tenants, the keys of their hosts that others have claimed since, and those of the files
    /// `names` that have no record.
    pub(super) fn erase(&mut self, erased: &ErasedLives, names: &[String]) {
        self.inventory.erase(|id, life| erased.covers(id, life));
        files::retain(&self.files.certificates, names, self.inventory.records());
    }

    /// Has some of the changes written before the job returns. What cannot be written is served from memory.
    pub(super) fn save(&mut self) {
        self.publish();
        self.needs_flush = true;
        if std::mem::take(&mut self.are_accounts_unsaved) {
            self.mirror.handle_change();
            self.files.save_accounts(self.accounts.get(self.inventory.region()).cloned().unwrap_or_default());
        }
        let has_key = |host: &&String| {
            let record = self.inventory.get(host);
            record.is_some_and(|record| record.key.is_some() || !record.progress.attempts.orders.is_empty())
        };
        let others = self.unsaved.iter().filter(|host| !has_key(host));
        let batch: Vec<_> =
            self.unsaved.iter().filter(has_key).chain(others).take(BATCH_FILES_MAX).cloned().collect();
        for host in batch {
            self.files.save(&host, self.inventory.get(&host));
            self.unsaved.remove(&host);
        }
    }

    fn present(&self, host: &str) {
        let record = self.inventory.get(host).filter(|_| self.inventory.hosts().wanted.contains_key(host));
        let record = if self.superseded.contains(host) { None } else { record };
        self.certificates.issued().set(host, record.and_then(|record| certified(record).ok()?));
    }

    fn present_exceptions(&self) {
        let Hosts { wildcards, wanted, .. } = self.inventory.hosts();
        let sealed = wildcards.sealed.iter().filter(|host| wanted.contains_key(*host)).cloned().collect();
        self.certificates
            .issued()
            .set_exceptions(WildcardExceptions { foreign: wildcards.foreign.clone(), sealed });
    }
}

pub(super) fn file_names(certificates: &Certificates) -> FileNames {
    FileNames::of(certificates.shown().iter().flat_map(|file| &file.names).map(String::as_str))
}

/// Orders wait while files are written.
const BATCH_FILES_MAX: usize = 32;
