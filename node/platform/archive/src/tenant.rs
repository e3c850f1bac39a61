//! The objects of one tenant: their names, and whether the region may have them.

use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::{Life, Tenant, TenantId};

/// One incarnation of a tenant, written as `ID+LIFE`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{id}+{life}")]
pub struct TenantLife {
    pub id: TenantId,
    pub life: Life,
}

/// The regions that may keep a kind of a tenant's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum DataClass {
    Anywhere,
    /// Those that all its rules permit.
    Serving,
    /// Those that some rule permits. The writer enforces the others.
    PartlyServing,
    /// Those that may have its private keys.
    Receiving,
}

/// What a node's documents say about a class of a tenant's data in its region.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    Permitted,
    /// The tenant is removed, or the node does not know it yet.
    Unknown,
    Forbidden,
    Erased,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    Stored,
    /// The tenant is erased, or does not permit the region.
    Refused,
}

pub(crate) type Rules = Box<dyn Fn(&TenantLife, DataClass) -> Permission + Send + Sync>;

impl TenantLife {
    pub fn of(tenant: &Tenant) -> Self {
        Self { id: tenant.id.clone(), life: tenant.life.clone() }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let (id, life) = text.split_once('+')?;
        Some(Self { id: id.parse().ok()?, life: life.parse().ok()? })
    }

    /// Returns the full name of one of its objects or folders.
    pub(crate) fn object(&self, class: DataClass, name: &str) -> String {
        format!("{TENANTS}/{self}/{}/{name}", class.into_str())
    }

    pub(crate) fn erasure_marker(&self) -> String {
        format!("{ERASED}/{self}")
    }
}

impl DataClass {
    pub const ALL: [Self; 4] = [Self::Anywhere, Self::Serving, Self::PartlyServing, Self::Receiving];

    pub fn is_permitted(self, tenant: &Tenant, region: RegionIndex) -> bool {
        match self {
            Self::Anywhere => true,
            Self::Serving => tenant.common_regions().contains(region),
            Self::PartlyServing => tenant.permitted_regions().contains(region),
            Self::Receiving => !tenant.forbids_keys_in(region),
        }
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|class| class.into_str() == name)
    }
}

/// Undoes [`TenantLife::object`]. A class of a later release is `None`.
pub(crate) fn parse_object(name: &str) -> Option<(TenantLife, Option<DataClass>, &str)> {
    let mut segments = name.splitn(4, '/').skip(1);
    Some((TenantLife::parse(segments.next()?)?, DataClass::parse(segments.next()?), segments.next()?))
}

pub(crate) const TENANTS: &str = "tenants";
pub(crate) const ERASED: &str = "erased";
