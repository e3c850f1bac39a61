//! What nodes report to the leader about a change that is being rolled out.

use minicbor::{Decode, Encode};

/// What a node reports about the documents of a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct ChangeReport {
    /// Whether the node uses the new documents.
    #[n(0)]
    pub is_active: bool,
    /// Why the node does not accept them, if that is so.
    #[n(1)]
    pub refusal: Option<String>,
    /// The tenants of the change in its order; one element for all of them together if there are more than
    /// [`ChangeReport::TENANTS_MAX`].
    #[n(2)]
    pub tenants: Vec<TenantReport>,
}

/// How the requests of a tenant end. Counters are totals since the start of the node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct TenantReport {
    /// Requests of clients and of other nodes.
    #[n(0)]
    pub requests: u64,
    /// Those of them that failed, except for causes that are no tenant's fault.
    #[n(1)]
    pub failures: u64,
    /// Whether the tenant has pools in the node's region, but no usable backend there.
    #[n(2)]
    pub lacks_backends: bool,
    /// Those of the requests that the node has refused, as documents or its own state demand.
    #[n(3)]
    pub refused: Option<u64>,
    /// Requests of clients that a backend of the node's region has responded to, so that no other node had a part in them.
    #[n(4)]
    pub local: Option<u64>,
    /// Those of them that failed.
    #[n(5)]
    pub local_failures: Option<u64>,
}

impl ChangeReport {
    /// The maximum number of tenants that are reported separately.
    pub const TENANTS_MAX: usize = 256;

    pub(super) fn requests(&self) -> u64 {
        self.tenants.iter().map(|tenant| tenant.requests).sum()
    }

    pub(super) fn tenant(&self, at: usize) -> TenantReport {
        self.tenants.get(at).copied().unwrap_or_default()
    }
}
