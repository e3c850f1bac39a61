//! What the archive keeps of automatic certificates and accounts, and which orders wait for it.
//!
//! A certificate is a file of the first tenant that claims its host, so no later tenant finds it.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use graticule_node_acme_core::{Account, Record, stable_hash};
use graticule_node_archive::{DataClass, TenantLife};
use graticule_node_control::mirror::{FileId, Mirror, MirroredFiles, MirroredStore};

use super::files;
use super::handle::Acme;
use super::state::State;

impl Acme {
    /// Returns whether this node has no account, and the archive may have one.
    pub(super) async fn awaits_accounts(self: &Arc<Self>) -> bool {
        let is_awaited =
            |state: &mut State, _| state.own_accounts().is_empty() && state.mirror.awaits(&accounts_id());
        self.shared.archive().is_some() && self.with(is_awaited).await == Some(true)
    }

    /// Returns the hosts without a key for which the archive may have a certificate, a wildcard or an upload.
    pub(super) fn awaited_hosts(&self, state: &State) -> BTreeSet<String> {
        if self.shared.archive().is_none() {
            return BTreeSet::new();
        }
        let hosts = state.inventory.hosts();
        let lacks_key = |name: &str| state.inventory.get(name).is_none_or(|record| record.key.is_none());
        let is_awaited = |name: &str| state.file_id(name).is_some_and(|id| self.mirror.awaits(&id));
        let awaited = hosts.wanted.iter().filter(|(name, _)| lacks_key(name)).filter(|(name, host)| {
            is_awaited(name)
                || name.split_once('.').is_some_and(|(_, parent)| is_awaited(&format!("*.{parent}")))
                || self.uploads.awaits(&hosts.policy, host.tenant.as_str())
        });
        awaited.map(|(name, _)| name.clone()).collect()
    }
}

impl MirroredStore for Acme {
    const FOLDER: &'static str = "acme";
    const CLASS: DataClass = DataClass::Receiving;
    const MIRRORS_DELETIONS: bool = true;
    const CONCURRENT_FILES_MAX: usize = 32;

    fn mirror(&self) -> &Arc<Mirror> {
        &self.mirror
    }

    async fn with_files<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&mut dyn MirroredFiles) -> T + Send + 'static,
    ) -> Option<T> {
        self.with(move |state, _| job(state)).await
    }
}

impl MirroredFiles for State {
    fn digests(&self) -> Vec<(FileId, u64)> {
        let records = self.inventory.records();
        let certificates =
            records.filter_map(|record| self.file_id(&record.host).zip(record.archived_digest()));
        certificates
            .chain(accounts_digest(self.own_accounts()).map(|digest| (accounts_id(), digest)))
            .collect()
    }

    fn wants(&self, id: &FileId) -> bool {
        *id == accounts_id() || self.host_of(id).is_some()
    }

    fn export(&self, id: &FileId) -> io::Result<Option<(u64, Vec<u8>)>> {
        if *id == accounts_id() {
            let accounts = self.accounts.get(self.inventory.region()).cloned().unwrap_or_default();
            return Ok(
                accounts_digest(accounts.all()).map(|digest| (digest, self.files.encode_accounts(accounts)))
            );
        }
        let record = self.host_of(id).and_then(|host| self.inventory.get(&host));
        Ok(record
            .and_then(|record| Some((record.archived_digest()?, files::encode(record.archived()).into()))))
    }

    fn import(&mut self, id: &FileId, contents: &[u8]) -> io::Result<bool> {
        let region = self.inventory.region().clone();
        if *id == accounts_id() {
            let Ok(accounts) = self.files.decode_accounts(contents) else { return Ok(false) };
            for account in accounts.all() {
                self.add_account(&region, account.clone());
            }
            return Ok(true);
        }
        let found = self.host_of(id).zip(files::decode(contents));
        let Some((host, record)) = found.filter(|(host, record)| *host == record.host) else {
            return Ok(false);
        };
        let counter = |record: &Record| record.certificate.as_ref().map(|certificate| certificate.counter);
        let archived = counter(&record);
        self.merge(&region, record);
        Ok(self.inventory.get(&host).is_some_and(|own| own.key.is_some() && counter(own) >= archived))
    }
}

impl State {
    /// Returns `None` unless the host needs a certificate, and this region may have its key.
    fn file_id(&self, name: &str) -> Option<FileId> {
        let hosts = self.inventory.hosts();
        let host = hosts.wanted.get(name).filter(|host| host.regions.contains(self.inventory.region()))?;
        let tenant = hosts.policy.tenant(hosts.policy.tenant_by_id(&host.tenant)?)?;
        // The names of objects cannot have an asterisk.
        Some(FileId { tenant: Some(TenantLife::of(tenant)), name: name.replace('*', "@") })
    }

    fn host_of(&self, id: &FileId) -> Option<String> {
        let host = id.name.replace('@', "*");
        (self.file_id(&host)? == *id).then_some(host)
    }
}

fn accounts_id() -> FileId {
    FileId { tenant: None, name: "accounts".to_owned() }
}

/// Returns `None` without accounts. Their order differs between nodes, and does not count.
fn accounts_digest(accounts: &[Account]) -> Option<u64> {
    let digests =
        accounts.iter().map(|account| stable_hash(format!("{} {}", account.url, account.generation)));
    digests.reduce(u64::wrapping_add)
}
