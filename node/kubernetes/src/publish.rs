//! Brings one tenant of the fleet in line with its translation.
//!
//! Each attempt begins by reading the tenant, and changes only the version that it has read. So it needs no memory of
//! earlier ones, and never overwrites a tenant that somebody else has created meanwhile. Its certificate depends on that
//! version too, and the document has the certificate's digest, so that no late call replaces a newer one.
//!
//! Deleted routes wait for no rollout. They are closed in all versions in force.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_controller_core::model::Table;
use graticule_controller_core::{
    Failure, KeyPair, Memory, Objection, Salvage, Served, Tenant, closing_patch, is_reproducible,
    is_written_by,
};
use graticule_node_api::tenants::{
    CertificateRemoval, CertificateResource, Parameter, Removal, RolloutState, TenantCall, TenantPage,
    TenantResource, TenantRoute,
};
use serde_json::json;

use crate::admin::{Admin, AdminError};

#[derive(Clone, Copy)]
pub(crate) struct Publisher<'a> {
    pub(crate) admin: &'a Admin,
    pub(crate) controller_name: &'a str,
}

/// What this leader knows about its earlier attempts for a tenant.
pub(crate) struct Earlier {
    /// The translation and the result of the previous attempt.
    pub(crate) last: Option<(Arc<Tenant>, Publication)>,
    /// The last translation that the nodes have used.
    pub(crate) served: Option<Arc<Tenant>>,
}

/// How an attempt has ended, unless a call has failed.
#[derive(Debug, Clone)]
pub(crate) enum Publication {
    Served {
        served: Served,
        version: u64,
        is_own: bool,
    },
    /// A change is being rolled out in stages.
    Staged,
    Failed(Failure),
}

/// The tenants of the fleet.
#[derive(Default)]
pub(crate) struct Listing {
    /// The versions of those that this controller has created.
    pub(crate) versions: BTreeMap<String, u64>,
    /// The number of those that it could not publish again.
    pub(crate) others: usize,
    /// Changes with `fleet.toml` and the plans.
    pub(crate) shared_version: u64,
}

impl Publisher<'_> {
    pub(crate) async fn list(self) -> Result<Listing, AdminError> {
        let mut listing = Listing::default();
        listing.shared_version = self
            .for_each(|tenant| {
                listing.others += usize::from(!is_reproducible(self.controller_name, &tenant.document));
                if self.is_own(&tenant) {
                    listing.versions.insert(tenant.id, tenant.version);
                }
            })
            .await?;
        Ok(listing)
    }

    /// Returns what earlier leaders have published.
    pub(crate) async fn recall(self) -> Result<Memory, AdminError> {
        let mut memory = Memory::default();
        self.for_each_own(|tenant| memory.recall(&tenant.document)).await?;
        Ok(memory)
    }

    /// Returns the documents that this controller has published, by their ids.
    pub(crate) async fn documents(self) -> Result<BTreeMap<String, Table>, AdminError> {
        let mut documents = BTreeMap::new();
        self.for_each_own(|tenant| {
            documents.insert(tenant.id, tenant.document);
        })
        .await?;
        Ok(documents)
    }

    async fn for_each_own(self, mut visit: impl FnMut(TenantResource)) -> Result<(), AdminError> {
        self.for_each(|tenant| {
            if self.is_own(&tenant) {
                visit(tenant);
            }
        })
        .await
        .map(drop)
    }

    /// Returns the `shared_version` of the last page.
    async fn for_each(self, mut visit: impl FnMut(TenantResource)) -> Result<u64, AdminError> {
        let mut after = None;
        loop {
            let call = TenantCall::<TenantPage>::new(TenantRoute::ListTenants, &[]);
            let page = self.admin.call(&call.with(Parameter::After, after.as_deref())).await?;
            page.items.into_iter().for_each(&mut visit);
            if page.next <= after {
                return Ok(page.shared_version);
            }
            after = page.next;
        }
    }

    pub(crate) async fn remove(self, id: &str) -> Result<(), AdminError> {
        if let Some(tenant) = self.read(id).await?.filter(|tenant| self.is_own(tenant)) {
            let call =
                TenantCall::<Removal>::new(TenantRoute::DeleteTenant, &[id]).expecting(Some(tenant.version));
            self.admin.call(&call).await?;
            tracing::info!(tenant = id, "removed a tenant");
        }
        Ok(())
    }

    pub(crate) async fn publish(
        self,
        tenant: &Arc<Tenant>,
        earlier: Earlier,
    ) -> Result<Publication, AdminError> {
        let current = self.read(&tenant.id).await?;
        if tenant.is_vacant && current.as_ref().is_none_or(|current| !self.is_own(current)) {
            return Ok(Publication::Served { served: Served::default(), version: 0, is_own: false });
        }
        let attempt = Attempt {
            admin: self.admin,
            tenant,
            current: current.as_ref(),
            version: Cell::new(current.as_ref().map(|current| current.version)),
            served: earlier.served.as_deref(),
            may_lose_routes: earlier.last.as_ref().is_none_or(|(last, _)| last.loses_source_in(tenant)),
        };
        if let Some(current) = &current {
            let last = earlier.last.filter(|(last, _)| Arc::ptr_eq(last, tenant));
            let known = self.without_change(tenant, current, last.map(|(_, publication)| publication));
            let is_settled = !matches!(known, None | Some(Publication::Failed(Failure::Pending(_))));
            if !is_settled && has_other_versions(current) {
                Box::pin(attempt.close_deleted_routes()).await?;
            }
            if let Some(publication) = known {
                return Ok(publication);
            }
        }
        match Box::pin(attempt.publish()).await {
            Err(error) if error.is("other-owner") => {
                let owner = "another cluster or owner serves it with other rules, regions or another plan";
                Ok(refused("HostConflict", tenant, owner))
            }
            Err(error) if error.is_about_body() => {
                attempt.close_under_old_plan().await?;
                let reason = if error.is("match-taken") { "HostConflict" } else { "PublicationRefused" };
                Ok(refused(reason, tenant, &error.to_string()))
            }
            result => result,
        }
    }

    /// Returns the result if reading the tenant is enough to know it.
    fn without_change(
        self,
        tenant: &Tenant,
        current: &TenantResource,
        last: Option<Publication>,
    ) -> Option<Publication> {
        if !current.document.is_empty() && !self.is_own(current) {
            return Some(refused(
                "HostConflict",
                tenant,
                "a tenant that no controller has created has this id",
            ));
        }
        if current.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Rolling) {
            // If the rollout of an earlier translation fails, that says nothing about this one.
            let waiting =
                Failure::Pending(format!("an earlier change of {} is being rolled out", tenant.host));
            let is_own = matches!(last, Some(Publication::Staged));
            return Some(if is_own { Publication::Staged } else { Publication::Failed(waiting) });
        }
        match last? {
            Publication::Staged => {
                let failed =
                    current.failed_change.as_ref().filter(|change| change.state != RolloutState::Active)?;
                let reason = failed.reason.as_deref().unwrap_or_default();
                let message = format!("the change of {} was rolled back: {reason}", tenant.host);
                Some(Publication::Failed(Failure::RolledBack(message)))
            }
            last @ Publication::Served { version, is_own: false, .. } if version == current.version => {
                Some(last)
            }
            _ => None,
        }
    }

    async fn read(self, id: &str) -> Result<Option<TenantResource>, AdminError> {
        match self.admin.call(&TenantCall::new(TenantRoute::GetTenant, &[id])).await {
            Err(error) if error.is("unknown-tenant") => Ok(None),
            result => result.map(Some),
        }
    }

    /// The documents of other owners are empty.
    fn is_own(self, tenant: &TenantResource) -> bool {
        tenant.managed && is_written_by(self.controller_name, &tenant.document)
    }
}

struct Attempt<'a> {
    admin: &'a Admin,
    tenant: &'a Tenant,
    current: Option<&'a TenantResource>,
    /// The version of `current`, or the one that this attempt has made of it.
    version: Cell<Option<u64>>,
    served: Option<&'a Tenant>,
    /// Whether a route may have been deleted since the previous attempt.
    may_lose_routes: bool,
}

impl Attempt<'_> {
    async fn publish(&self) -> Result<Publication, AdminError> {
        let mut served = Served::default();
        let result = match self.put(self.tenant.document()).await {
            Err(error) if error.is_about_body() => {
                let salvage = self.salvage().await?;
                let document = salvage.document();
                served.refused = salvage.into_refusals();
                self.put(document).await?
            }
            result => result?,
        };
        match &result.rollout {
            Some(rollout) if rollout.state == RolloutState::Rolling => return Ok(Publication::Staged),
            Some(rollout) if rollout.state != RolloutState::Active => {
                let reason = rollout.reason.clone().unwrap_or_default();
                return Ok(Publication::Failed(Failure::RolledBack(reason)));
            }
            Some(rollout) if !rollout.pending_nodes.is_empty() => {
                return Ok(unconfirmed(&rollout.pending_nodes));
            }
            _ => {}
        }
        if self.current.is_none_or(|current| current.version != result.version) {
            tracing::info!(tenant = self.tenant.id, version = result.version, "published a tenant");
        }
        let is_own = self.current.map_or(!result.document.is_empty(), |current| !current.document.is_empty());
        if is_own {
            match self.set_certificate(result.version).await {
                Ok(pending_nodes) if pending_nodes.is_empty() => {}
                Ok(pending_nodes) => return Ok(unconfirmed(&pending_nodes)),
                Err(AdminError::Problem { status: 400 | 409 | 413 | 422 | 507, detail, .. }) => {
                    served.certificate_error = Some(detail);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Publication::Served { served, version: result.version, is_own })
    }

    /// Fails if even a document without rules is refused.
    async fn salvage(&self) -> Result<Salvage<'_>, AdminError> {
        let mut salvage = Salvage::new(self.tenant);
        self.try_out(salvage.document()).await?;
        while let Some(document) = salvage.trial() {
            match self.try_out(document).await {
                Ok(()) => salvage.conclude(None),
                Err(error) if error.is_about_body() => salvage.conclude(Some(error.to_string())),
                Err(error) => return Err(error),
            }
        }
        Ok(salvage)
    }

    /// A host whose new plan is refused must not stay open under the old one, which may permit more.
    async fn close_under_old_plan(&self) -> Result<(), AdminError> {
        let plan = self.current.and_then(|current| current.plan.as_ref());
        let Some(plan) = plan.filter(|plan| **plan != self.tenant.plan) else { return Ok(()) };
        match self.put(self.tenant.closed_document(plan)).await {
            Err(error) if !error.is_about_body() && !error.is("other-owner") => Err(error),
            _ => Ok(()),
        }
    }

    async fn try_out(&self, document: Table) -> Result<(), AdminError> {
        match self.admin.call(&self.call(document).with(Parameter::DryRun, Some("true"))).await {
            Err(error) if !error.is("other-owner") => Err(error),
            _ => Ok(()),
        }
    }

    async fn put(&self, document: Table) -> Result<TenantResource, AdminError> {
        match self.admin.call(&self.call(document.clone()).with(Parameter::Now, Some("true"))).await {
            Err(error) if error.is("needs-stages") => {
                self.close_deleted_routes().await?;
                self.admin.call(&self.call(document)).await
            }
            result => result,
        }
    }

    /// Closes the deleted routes at once in all versions in force, so that no rollback restores them.
    async fn close_deleted_routes(&self) -> Result<(), AdminError> {
        let Some(current) = self.current else { return Ok(()) };
        let mut patch = closing_patch(&current.document, self.served, self.tenant);
        if patch.is_none() && self.may_lose_routes && has_other_versions(current) {
            // Only the latest version can be read. Given its rules, the API closes what the others serve differently.
            patch = current.document.get("content").map(|content| json!({"content": content}));
        }
        let Some(patch) = patch else { return Ok(()) };
        let call = TenantCall::<TenantResource>::new(TenantRoute::PatchTenant, &[&self.tenant.id]);
        let call = call.with_body(&patch).with(Parameter::Now, Some("true")).expecting(self.version.get());
        match self.admin.call(&call).await {
            Err(error)
                if error.is_about_body() || error.is("needs-stages") || error.is("rollout-in-progress") =>
            {
                // An invalid document is replaced at once instead. A node of an earlier release can do neither.
                tracing::warn!(tenant = self.tenant.id, %error, "cannot close deleted routes in the published document");
                Ok(())
            }
            result => {
                self.version.set(Some(result?.version));
                Ok(())
            }
        }
    }

    fn call(&self, mut document: Table) -> TenantCall<TenantResource> {
        // The API keeps consumers that a body does not mention.
        if self.current.is_some_and(|current| current.document.contains_key("consumers")) {
            document.entry("consumers").or_insert(json!({}));
        }
        // Another cluster may have seen the namespaces in another order, which is no conflict. The API keeps its metadata.
        if self.current.is_some_and(|current| current.document.is_empty()) {
            document.remove("metadata");
        }
        let call = TenantCall::new(TenantRoute::PutTenant, &[&self.tenant.id]);
        call.with_body(&document.into()).expecting(self.version.get())
    }

    /// Uploads or removes the certificate if necessary, as long as the tenant has `version`. Returns the nodes that have not
    /// confirmed that.
    async fn set_certificate(&self, version: u64) -> Result<Vec<String>, AdminError> {
        let id = [self.tenant.id.as_str()];
        let mut uploaded = None;
        if self.current.is_some() {
            match self
                .admin
                .call(&TenantCall::<CertificateResource>::new(TenantRoute::GetCertificate, &id))
                .await
            {
                Err(error) if error.is("unknown-certificate") => {}
                result => uploaded = Some(result?),
            }
        }
        match (&self.tenant.certificate, uploaded) {
            (_, Some(uploaded)) if self.tenant.keeps_certificate && is_usable(&uploaded) => Ok(Vec::new()),
            (Some(wanted), Some(uploaded)) if is_in_use(&wanted.pair, &uploaded) => Ok(Vec::new()),
            (Some(wanted), _) => self.upload(&wanted.pair, version).await,
            (None, Some(_)) => {
                let call = TenantCall::<CertificateRemoval>::new(TenantRoute::DeleteCertificate, &id);
                Ok(self.admin.call(&call.expecting(Some(version))).await?.spread.pending_nodes)
            }
            (None, None) => Ok(Vec::new()),
        }
    }

    async fn upload(&self, pair: &KeyPair, version: u64) -> Result<Vec<String>, AdminError> {
        if !self.admin.is_confidential() {
            let detail = "the controller sends keys only over TLS; use https:// in --admin".to_owned();
            return Err(AdminError::Problem { status: 400, kind: String::new(), detail });
        }
        let call = TenantCall::<CertificateResource>::new(TenantRoute::PutCertificate, &[&self.tenant.id]);
        // A node that may not have the key says so before it reads the body, and thus never gets it.
        match self.admin.call(&call.clone().with_body(&json!({}))).await {
            Err(error) if !error.is("bad-body") => return Err(error),
            _ => {}
        }
        let call = call.with_body(&json!({"certificate": pair.certificate, "key": pair.key}));
        let uploaded = self.admin.call(&call.expecting(Some(version))).await?;
        tracing::info!(tenant = self.tenant.id, serial = pair.serial, "uploaded a certificate");
        Ok(uploaded.spread.pending_nodes)
    }
}

/// Returns whether some nodes use another document, because a change is being rolled out or was halted.
fn has_other_versions(tenant: &TenantResource) -> bool {
    let mut changes = tenant.rollout.iter().chain(&tenant.failed_change);
    changes.any(|change| matches!(change.state, RolloutState::Rolling | RolloutState::Halted))
}

fn is_usable(uploaded: &CertificateResource) -> bool {
    matches!(uploaded.state.as_str(), "active" | "expiring")
}

fn is_in_use(pair: &KeyPair, uploaded: &CertificateResource) -> bool {
    is_usable(uploaded)
        && uploaded.serial.eq_ignore_ascii_case(&pair.serial)
        && i64::try_from(uploaded.expires) == Ok(pair.expires)
}

fn refused(reason: &'static str, tenant: &Tenant, why: &str) -> Publication {
    Publication::Failed(Failure::Refused(Objection::new(
        reason,
        format!("{} is not published: {why}", tenant.host),
    )))
}

fn unconfirmed(nodes: &[String]) -> Publication {
    Publication::Failed(Failure::Pending(format!(
        "these nodes have not confirmed the change: {}",
        nodes.join(", ")
    )))
}

#[cfg(test)]
mod tests;
