//! Writes a tenant's objects, unless erasure or residency forbids them.

use super::Vault;
use crate::error::Result;
use crate::tenant::{DataClass, Permission, TenantLife, Written};

impl Vault {
    pub(crate) fn may_keep(&self, tenant: &TenantLife, class: DataClass) -> bool {
        matches!((self.rules)(tenant, class), Permission::Permitted | Permission::Unknown)
    }

    pub(crate) fn may_write(&self, tenant: &TenantLife, class: DataClass) -> bool {
        matches!(
            ((self.rules)(tenant, class), class),
            (Permission::Permitted, _) | (Permission::Unknown, DataClass::Anywhere)
        )
    }

    pub(crate) async fn put_tenant(
        &self,
        tenant: &TenantLife,
        class: DataClass,
        name: &str,
        contents: Vec<u8>,
    ) -> Result<Written> {
        if !self.may_write(tenant, class) {
            return Ok(Written::Refused);
        }
        let name = tenant.object(class, name);
        self.put(&name, contents).await?;
        // A sweep writes the marker and then lists, so either it finds the object, or this finds the marker.
        if self.storage.get(&tenant.erasure_marker(), None).await?.is_none() && self.may_keep(tenant, class) {
            return Ok(Written::Stored);
        }
        self.storage.delete(&name).await?;
        Ok(Written::Refused)
    }
}
