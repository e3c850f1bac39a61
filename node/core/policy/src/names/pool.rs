//! Identifies the pools of a tenant: by name in documents, and by position in decisions.

use std::str::FromStr;
use std::sync::Arc;

/// The position of a pool among a tenant's pools in one region: 0 is the unnamed one, the others are
/// ordered by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct PoolIndex(pub u16);

impl PoolIndex {
    pub const UNNAMED: Self = Self(0);
    /// Stands for the providers of models, which every region can call.
    pub const MODELS: Self = Self(u16::MAX);
    /// Stands for the pool of a rule that only responds, which no region has.
    pub const NONE: Self = Self(u16::MAX - 1);
    /// Stands for the tenant's portal, which the nodes serve themselves.
    pub const PORTAL: Self = Self(u16::MAX - 2);

    /// Returns the position among the named pools; `None` for the unnamed one.
    pub fn named(self) -> Option<usize> {
        usize::from(self.0).checked_sub(1)
    }
}

/// The name of a pool: 1 to 63 of `a-z`, `0-9` and `-`, beginning and ending with a letter or digit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct PoolName(Arc<str>);

/// The error for a text that is not the name of a pool.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PoolNameError(String);

impl PoolName {
    /// Returns the name of the pool of the provider with this name. No document can write it.
    pub(crate) fn of_provider(&self) -> Self {
        Self(format!("provider:{self}").into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for PoolName {
    type Err = PoolNameError;

    fn from_str(text: &str) -> Result<Self, PoolNameError> {
        // Pool names have the form of region names, which are the keys of the table of unnamed pools.
        match text.parse::<graticule_gossip_core::RegionName>() {
            Ok(_) => Ok(Self(text.into())),
            Err(error) => Err(PoolNameError(error.to_string())),
        }
    }
}
