//! Deletes the archived data of tenants that are erased, or whose residency rules forbid this region.
//!
//! All nodes of a region share the archive. A node with outdated documents could delete valid data, such as that of a new
//! tenant with the id of an erased one, or of a tenant that has just moved here. So a sweep first lists candidates, then
//! confirms that the node's documents are current, and checks each candidate again before deleting it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use graticule_node_policy::policy::TenantId;

use crate::error::Result;
use crate::storage::{CONCURRENCY_MAX, Entry};
use crate::tenant::{DataClass, ERASED, Permission, TENANTS, TenantLife, parse_object};
use crate::vault::Vault;

/// The tenants that a sweep looks at.
#[derive(Debug, Clone)]
pub enum Scope {
    All,
    /// All lives of these ids.
    Ids(Arc<BTreeSet<String>>),
    Lives(Arc<BTreeSet<TenantLife>>),
}

/// The tenants for which a node uses older rules, because it refuses their current documents.
#[derive(Debug)]
pub enum Outdated {
    All,
    Tenants(Vec<TenantId>),
}

/// An object that has to go if the node's documents are current.
pub(crate) enum Suspect {
    Data {
        tenant: TenantLife,
        class: DataClass,
        name: String,
    },
    /// The marker of a tenant that is in force, as in a fleet that was rebuilt without knowing of the erasure. It would
    /// keep the tenant's new data from being saved.
    Marker(TenantLife),
}

impl Vault {
    pub(crate) async fn find_suspects(&self, scope: &Scope) -> Result<Vec<Suspect>> {
        let mut suspects = Vec::new();
        for folder in self.folders_of(scope).await? {
            for Entry { name, .. } in self.storage.list(&folder).await? {
                if let Some((tenant, class, _)) = parse_object(&name) {
                    // Erasure also reaches the classes of later releases.
                    suspects.push(Suspect::Data {
                        tenant,
                        class: class.unwrap_or(DataClass::Anywhere),
                        name,
                    });
                }
            }
        }
        if matches!(scope, Scope::All) {
            let markers = self.storage.list(ERASED).await?;
            let tenants = markers.iter().filter_map(|entry| TenantLife::parse(entry.name.split_once('/')?.1));
            suspects.extend(tenants.map(Suspect::Marker));
        }
        if !matches!(scope, Scope::Lives(_)) {
            self.keys.forget(|tenant, class| !self.may_keep(tenant, class));
            self.storage.delete_temporary().await?;
        }
        suspects.retain(|suspect| self.must_go(suspect));
        Ok(suspects)
    }

    pub(crate) async fn delete_suspects(
        &self,
        mut suspects: Vec<Suspect>,
        outdated: &Outdated,
    ) -> Result<()> {
        let mut erased = BTreeSet::new();
        suspects.retain(|suspect| match suspect {
            Suspect::Data { tenant, class, .. } if (self.rules)(tenant, *class) == Permission::Erased => {
                erased.insert(tenant.clone());
                false
            }
            Suspect::Data { tenant, .. } | Suspect::Marker(tenant) => {
                matches!(outdated, Outdated::Tenants(ids) if !ids.contains(&tenant.id))
            }
        });
        stream::iter(erased)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENCY_MAX, |tenant| self.erase(tenant))
            .await?;
        stream::iter(suspects)
            .map(Ok)
            .try_for_each_concurrent(CONCURRENCY_MAX, |suspect| self.delete_suspect(suspect))
            .await
    }

    async fn folders_of(&self, scope: &Scope) -> Result<Vec<String>> {
        let mut lives = Vec::new();
        match scope {
            Scope::Ids(ids) if ids.len() <= LISTINGS_MAX => {
                for id in &**ids {
                    let start = format!("{id}+");
                    lives.extend(self.storage.folders(TENANTS, &start).await?);
                }
            }
            Scope::Lives(all) if all.len() <= LISTINGS_MAX => {
                lives.extend(all.iter().map(ToString::to_string));
            }
            Scope::All | Scope::Ids(_) | Scope::Lives(_) => return Ok(vec![TENANTS.to_owned()]),
        }
        Ok(lives.iter().map(|life| format!("{TENANTS}/{life}")).collect())
    }

    fn must_go(&self, suspect: &Suspect) -> bool {
        match suspect {
            Suspect::Data { tenant, class, .. } => !self.may_keep(tenant, *class),
            Suspect::Marker(tenant) => (self.rules)(tenant, DataClass::Anywhere) == Permission::Permitted,
        }
    }

    async fn delete_suspect(&self, suspect: Suspect) -> Result<()> {
        match &suspect {
            _ if !self.must_go(&suspect) => Ok(()),
            Suspect::Data { name, .. } => self.storage.delete(name).await,
            Suspect::Marker(tenant) => self.storage.delete(&tenant.erasure_marker()).await,
        }
    }

    async fn erase(&self, tenant: TenantLife) -> Result<()> {
        self.put(&tenant.erasure_marker(), Vec::new()).await?;
        let folder = format!("{TENANTS}/{tenant}");
        for entry in self.storage.list(&folder).await? {
            self.storage.delete(&entry.name).await?;
        }
        Ok(())
    }
}

/// For more tenants, one listing of all is faster.
const LISTINGS_MAX: usize = 32;
