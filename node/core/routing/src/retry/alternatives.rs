//! Which backends, nodes or regions may serve a request that got no response, by the cause.

use graticule_node_base::Reason;
use graticule_node_base::refusal::Cause;

use crate::pool::Fault;

/// What a request may be sent to after an attempt that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alternative {
    /// A backend of the same pool that the request was not sent to.
    OtherBackend,
    /// The same, or the same backend again if there is no other: it may only have closed an idle
    /// connection.
    AnyBackend,
    /// Another node of the same region, or another region.
    OtherNode,
    /// Another region.
    OtherRegion,
}

/// The alternatives to what has failed for one reason, and what the reason says about backends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Alternatives {
    pub(super) to_backend: Option<Alternative>,
    /// The alternative to a pool of this region.
    pub(super) to_pool: Option<Alternative>,
    /// The alternative to a node of another region.
    pub(super) to_node: Option<Alternative>,
    /// The fault that the backend is blamed for.
    pub(super) fault: Option<Fault>,
}

/// Returns the alternatives for requests that fail for `reason`.
pub(super) const fn to_failure(reason: Reason) -> Alternatives {
    match reason.row().cause {
        Cause::Request => NONE,
        // Backends of another region may support more.
        Cause::Pool => Alternatives { to_pool: Some(Alternative::OtherRegion), ..NONE },
        Cause::Region => OTHER_REGION,
        Cause::Node => OTHER_NODE,
        Cause::BackendConnection => Alternatives {
            to_backend: Some(Alternative::OtherBackend),
            fault: Some(Fault::Unreachable),
            ..OTHER_REGION
        },
        Cause::Backend => Alternatives {
            to_backend: Some(Alternative::AnyBackend),
            fault: Some(Fault::Broken),
            ..OTHER_NODE
        },
        // Another backend of the pool would take as long, and the client has waited long enough.
        Cause::BackendTime => Alternatives { fault: Some(Fault::Late), ..OTHER_REGION },
    }
}

const NONE: Alternatives = Alternatives { to_backend: None, to_pool: None, to_node: None, fault: None };

const OTHER_REGION: Alternatives =
    Alternatives { to_pool: Some(Alternative::OtherRegion), to_node: Some(Alternative::OtherRegion), ..NONE };

const OTHER_NODE: Alternatives = Alternatives { to_node: Some(Alternative::OtherNode), ..OTHER_REGION };
