//! Reloads changed documents, and keeps the last known good version of those that are invalid.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use graticule_gossip_core::RefusedDocuments;
use graticule_node_control::documents::{Documents, TenantFiles};
use graticule_node_policy::document::{self, DocumentCache, ReloadedDocuments};
use graticule_node_policy::policy::Policy;
use graticule_node_proxy::upstream::{Trust, UnusableFile, authority_files};
use graticule_node_reader::diagnostics::{Diagnostic, Severity};
use graticule_node_runtime::world::World;
use graticule_node_state::{ReloadRefusal, Reloadable};
use graticule_node_tls::identity::Identity;

use super::{DropQueue, FileWatcher, LogDedup, ReadReason, Updates, own_region, removed};
use crate::node::lives::LivesFile;

/// Reloads the documents and the authority files that their pools name.
pub(super) struct DocumentFiles {
    pub(super) world: World,
    pub(super) identity: Identity,
    pub(super) documents: Documents,
    pub(super) watcher: FileWatcher,
    /// Remembers what was read last.
    pub(super) cache: DocumentCache,
    /// See [`shares_copied_files`](graticule_node_config::config::NodeConfig::shares_copied_files).
    pub(super) shares_copied_files: bool,
    pub(super) lives: LivesFile,
    /// The last known good documents.
    pub(super) loaded: document::Documents,
    /// The policy of `loaded`.
    pub(super) policy: Arc<Policy>,
    /// The certificate authorities by which pools verify their backends.
    pub(super) trust: Trust,
    /// The invalid documents, each with whether it became so together with a change of the fleet document.
    pub(super) is_broken_by_fleet: BTreeMap<String, bool>,
    pub(super) log_dedup: LogDedup,
    pub(super) drop_queue: DropQueue,
}

impl DocumentFiles {
    /// Starts to watch the files of `documents`. Authority files are added when the documents that name
    /// them are read.
    pub(super) fn watcher(documents: &Documents, world: &World) -> FileWatcher {
        FileWatcher::directory(
            &world.disk,
            shared_documents(documents),
            documents.tenants(),
            &[Documents::EXTENSION],
        )
    }

    /// Reloads the documents if they are due to be read, and adds the result to `updates`.
    pub(super) fn poll(&mut self, is_requested: bool, updates: &mut Updates) {
        self.drop_queue.drop_unused();
        if self.lives.settle_files() {
            self.watcher.read_again();
        }
        let Some(reason) = self.watcher.poll(is_requested) else { return };
        // The stamps of a history are exact. Those of a file system may miss a change, which is why files are also read
        // periodically and on request.
        let trusts_stamps = self.cache.may_go_back || reason == ReadReason::Changed && !is_requested;
        let stamps = self.watcher.directory_stamps();
        let provided = self.watcher.provided_files();
        let tenants = self.watcher.directory_files().map(|paths| TenantFiles {
            paths,
            stamps,
            provided,
            trusts_stamps,
        });
        self.cache.now_s = self.world.clock.wall_s();
        let mut reloaded = self.documents.reload(tenants, &self.loaded, &mut self.cache);
        if !self.watcher.finish_read() && !is_requested {
            return;
        }
        if let Some(loaded) = &reloaded.loaded {
            if self.shares_copied_files {
                reloaded.diagnostics.extend(loaded.documents.hazards_without_history());
            }
            let hazards = reloaded.diagnostics.iter().filter(|found| found.is_hazard());
            let named = |found: &Diagnostic| {
                (self.documents.relative_name(&found.file).to_owned(), found.message.clone())
            };
            updates.hazards = Some(hazards.map(named).collect());
        }
        self.log(&reloaded);
        self.apply(reloaded, updates);
    }

    /// Adds the new policy to `updates`, and what is refused.
    fn apply(&mut self, reloaded: ReloadedDocuments, updates: &mut Updates) {
        let (policy, mut refusal) = self.accept(reloaded);
        let authorities = self.read_authorities(policy.as_deref());
        let withheld = self.lives.withheld_files(policy.as_deref().unwrap_or(&self.policy));
        for (tenant, remedy) in withheld.iter().filter(|(_, remedy)| self.log_dedup.is_new(remedy)) {
            tracing::error!(%tenant, %remedy, "secret files are not used");
        }
        updates.withheld_files = Some(withheld);
        self.log_dedup.finish_pass();
        if !authorities.is_empty() {
            let refusal = refusal.get_or_insert_default();
            refusal.add(authorities.iter().map(|file| &file.error));
            if refusal.fleet_error.is_none() {
                refusal.fleet_error =
                    authorities.into_iter().find(|file| !file.is_of_tenant).map(|file| file.error);
            }
        }
        if let Some(policy) = policy {
            self.drop_queue.push(policy.clone());
            self.policy = Arc::clone(&policy);
            updates.policy = Some(policy);
        }
        if refusal.is_some() {
            self.watcher.retry_soon();
        }
        updates.results.push((Reloadable::Documents, refusal));
    }

    /// Accepts the valid documents. Returns the new policy, if it differs, and which documents are
    /// refused, if any are.
    fn accept(&mut self, reloaded: ReloadedDocuments) -> (Option<Arc<Policy>>, Option<ReloadRefusal>) {
        let ReloadedDocuments { loaded, kept, absent, mut diagnostics } = reloaded;
        let Some(mut loaded) = loaded else {
            if self.log_dedup.is_new("documents not reloaded") {
                tracing::error!("documents not reloaded; the old ones stay");
            }
            let refusal = self.refusal_of(&diagnostics);
            let fleet_error = refusal.errors.first().cloned();
            return (None, Some(ReloadRefusal { kept, absent, fleet_error, ..refusal }));
        };
        if let Err(reason) = own_region(&loaded.policy, &self.identity.own()) {
            return (None, Some(self.refuse_fleet(&reason)));
        }
        let is_new_fleet = loaded.documents.fleet.digest() != self.loaded.fleet.digest();
        let fleet_error = self.error_caused_by_fleet(&diagnostics, is_new_fleet);
        let rollbacks = self.lives.follow(&mut loaded);
        for diagnostic in rollbacks.iter().filter(|diagnostic| self.log_dedup.is_new(diagnostic)) {
            tracing::error!(%diagnostic, "documents");
        }
        diagnostics.extend(rollbacks);
        let refusal = ReloadRefusal { kept, absent, fleet_error, ..self.refusal_of(&diagnostics) };
        let is_refused = !(refusal.errors.is_empty() && refusal.kept.is_empty() && refusal.absent.is_empty());
        removed::log(&self.policy, &loaded.policy);
        self.loaded = loaded.documents;
        let policy = (!loaded.policy.is_same_as(&self.policy)).then(|| Arc::new(loaded.policy));
        (policy, is_refused.then_some(refusal))
    }

    /// Returns the first error of a document that was valid until the fleet document changed.
    fn error_caused_by_fleet(&mut self, diagnostics: &[Diagnostic], is_new_fleet: bool) -> Option<String> {
        let before = std::mem::take(&mut self.is_broken_by_fleet);
        let mut first = None;
        for error in diagnostics.iter().filter(|diagnostic| diagnostic.is_error()) {
            let file = self.documents.relative_name(&error.file).to_owned();
            let is_caused = before.get(&file).copied().unwrap_or(is_new_fleet);
            self.is_broken_by_fleet.insert(file, is_caused);
            if is_caused {
                first.get_or_insert_with(|| error.to_string());
            }
        }
        first
    }

    /// Returns the errors among `diagnostics`, with the names of their files.
    fn refusal_of(&self, diagnostics: &[Diagnostic]) -> ReloadRefusal {
        let errors = || diagnostics.iter().filter(|diagnostic| diagnostic.is_error());
        let files: BTreeSet<_> = errors().map(|error| self.documents.relative_name(&error.file)).collect();
        let refusal = ReloadRefusal::of(errors());
        let paths =
            errors().take(refusal.errors.len()).map(|error| self.documents.relative_name(&error.file));
        ReloadRefusal {
            files: RefusedDocuments::new(files),
            error_paths: paths.map(String::from).collect(),
            ..refusal
        }
    }

    /// Refuses a fleet document that has no place for this node, which keeps the documents of all tenants.
    fn refuse_fleet(&mut self, reason: &str) -> ReloadRefusal {
        if self.log_dedup.is_new(reason) {
            tracing::error!(%reason, "documents not reloaded; the old ones stay");
        }
        let kept = self.loaded.tenants.iter().map(|tenant| tenant.id().clone()).collect();
        ReloadRefusal {
            kept,
            files: RefusedDocuments::new(["fleet.toml"]),
            fleet_error: Some(reason.to_owned()),
            ..ReloadRefusal::of([reason])
        }
    }

    /// Reads the authority files that pools name, so that requests need not. Returns an error for each
    /// unusable file.
    fn read_authorities(&mut self, new: Option<&Policy>) -> Vec<UnusableFile> {
        let shared = shared_documents(&self.documents);
        let has_plans = shared.len() > 2;
        let directory = self.documents.directory();
        let mut named = authority_files(directory, new.unwrap_or(&self.policy));
        named.extend(self.trust.credential_files(new.unwrap_or(&self.policy)));
        let gate_files = self.cache.named_files().iter().map(|path| directory.join(&**path));
        if self.watcher.set_named_files(shared.into_iter().chain(gate_files).chain(named).collect())
            && (has_plans || !self.cache.named_files().is_empty())
        {
            // They were read before they were watched.
            self.watcher.read_again();
        }
        let policies: Vec<_> = new.into_iter().chain([&*self.policy]).collect();
        let errors = self.trust.adopt(&self.world, directory, &policies);
        for error in errors.iter().map(|file| &file.error).filter(|error| self.log_dedup.is_new(error)) {
            tracing::error!(%error, "cannot load a TLS file, secret or provider key");
        }
        errors
    }

    fn log(&mut self, reloaded: &ReloadedDocuments) {
        for diagnostic in
            worth_logging(&reloaded.diagnostics).filter(|diagnostic| self.log_dedup.is_new(diagnostic))
        {
            match diagnostic.severity {
                Severity::Error => tracing::error!(%diagnostic, "documents"),
                Severity::Warning => tracing::warn!(%diagnostic, "documents"),
            }
        }
        for tenant in
            reloaded.kept.iter().filter(|tenant| self.log_dedup.is_new(format_args!("kept {tenant}")))
        {
            tracing::error!(%tenant, "this tenant's last good document stays in force");
        }
        for tenant in
            reloaded.absent.iter().filter(|tenant| self.log_dedup.is_new(format_args!("absent {tenant}")))
        {
            tracing::error!(%tenant, "this tenant is not served: its only document is broken");
        }
    }
}

/// Leaves out all hazards but the first. Generated documents can have thousands, and `graticule check` shows them all.
pub(in crate::node) fn worth_logging(diagnostics: &[Diagnostic]) -> impl Iterator<Item = &Diagnostic> {
    let others = diagnostics.iter().filter(|found| !found.is_hazard());
    others.chain(diagnostics.iter().find(|found| found.is_hazard()))
}

/// Returns the fleet document, the directory of plans, and the plans.
fn shared_documents(documents: &Documents) -> Vec<PathBuf> {
    [documents.fleet(), documents.plans()]
        .into_iter()
        .chain(documents.plan_files().unwrap_or_default())
        .collect()
}

#[cfg(test)]
mod tests;
