//! A request that got no response: why, and how far it can have come.

use graticule_node_base::Reason;

use super::alternatives;
use crate::pool::Fault;

/// A request that got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Failure {
    /// The reason to refuse the request with.
    pub reason: Reason,
    /// How far the request can have come.
    pub reach: Reach,
}

/// How far a request that got no response can have come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// No byte of it can have reached a backend.
    NotSent,
    /// The backend or node reported that no backend has processed the request.
    Unprocessed,
    /// A backend may have processed the request.
    Sent,
}

impl Failure {
    /// The request has reached no backend.
    pub const fn not_sent(reason: Reason) -> Self {
        Self { reason, reach: Reach::NotSent }
    }

    /// The backend or node has reported that no backend has processed the request.
    pub const fn unprocessed(reason: Reason) -> Self {
        Self { reason, reach: Reach::Unprocessed }
    }

    /// A backend may have processed the request.
    pub const fn sent(reason: Reason) -> Self {
        Self { reason, reach: Reach::Sent }
    }

    /// Returns the failure of a request that a node refuses after it has accepted it. The node accepts a
    /// request before it contacts a backend.
    pub const fn after_acceptance(reason: Reason) -> Self {
        if reason.row().unprocessed { Self::unprocessed(reason) } else { Self::sent(reason) }
    }

    /// Returns the fault that a backend is blamed for; `None` if the client, a limit or a node is the
    /// cause.
    pub const fn fault(self) -> Option<Fault> {
        alternatives::to_failure(self.reason).fault
    }

    /// Returns whether the request might fare better in another region.
    pub const fn concerns_its_place(self) -> bool {
        // A node that refuses a request may have other documents, or another release.
        matches!(self.reach, Reach::Unprocessed) || alternatives::to_failure(self.reason).to_pool.is_some()
    }

    /// Returns whether a node has not responded, so that it may only be late.
    pub const fn is_silence(self) -> bool {
        matches!(self.reason, Reason::TunnelTimeout | Reason::TunnelLost)
    }

    /// Returns whether no backend can have processed the request.
    pub const fn is_unprocessed(self) -> bool {
        matches!(self.reach, Reach::NotSent | Reach::Unprocessed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_after_acceptance_is_unprocessed_only_if_its_reason_says_so() {
        assert!(Failure::after_acceptance(Reason::BackendUnreachable).is_unprocessed());
        assert!(!Failure::after_acceptance(Reason::BackendFailed).is_unprocessed());
    }

    #[test]
    fn backends_are_blamed_for_their_own_failures_only() {
        assert!(Failure::sent(Reason::BackendFailed).fault().is_some());
        assert_eq!(Failure::not_sent(Reason::Overloaded).fault(), None);
    }
}
