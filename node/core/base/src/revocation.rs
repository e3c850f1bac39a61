//! Why a node ends a request or connection that it has admitted.

use crate::Reason;

/// Why a request in flight is no longer permitted.
/// `into_str` returns the label in metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Revocation {
    /// The region that serves it is no longer permitted.
    Residency,
    /// The node that has received or decrypted it may no longer do that.
    Receive,
    /// The provider of its model is no longer permitted.
    Provider,
    /// Its key or certificate, or the key that has signed its token, is no longer listed.
    KeyRevoked,
    KeyExpired,
    ConsumerRemoved,
    ConsumerPending,
    TenantSuspended,
    /// No tenant has its id, or one of another life has.
    TenantRemoved,
    /// A TCP or TLS service no longer has its mode, port or host, or no longer admits the client's network. Or a tenant
    /// has another listener.
    Service,
    /// An operator has disconnected its tenant or consumer.
    Operator,
    /// The node has not confirmed its documents within the tenant's `unconfirmed_max`.
    RulesUnconfirmed,
    /// Its route has got rules for the fields of responses, which its response would avoid.
    Fields,
    /// The access rules no longer permit its consumer, or its application no longer has the scopes of its API.
    ScopeWithdrawn,
    /// Its tenant's primary is held, or has moved.
    Primary,
    /// Its route no longer admits the client's network.
    Network,
    /// It has no consumer, and its route now needs one.
    Anonymous,
}

impl Revocation {
    /// Returns the reason that the client and the access log get.
    pub const fn reason(self) -> Reason {
        match self {
            Self::Residency
            | Self::Receive
            | Self::Provider
            | Self::Service
            | Self::RulesUnconfirmed
            | Self::Fields => Reason::RulesChanged,
            Self::KeyRevoked | Self::ConsumerRemoved | Self::Anonymous => Reason::ConsumerUnknown,
            Self::KeyExpired => Reason::ConsumerExpired,
            Self::ConsumerPending => Reason::ConsumerPending,
            Self::ScopeWithdrawn => Reason::ConsumerNotPermitted,
            Self::TenantSuspended => Reason::TenantSuspended,
            Self::TenantRemoved => Reason::UnknownTenant,
            Self::Operator => Reason::Disconnected,
            Self::Primary => Reason::PrimaryChanged,
            Self::Network => Reason::NetworkNotPermitted,
        }
    }
}

#[cfg(test)]
mod tests {
    use strum::VariantArray;

    use super::*;

    #[test]
    fn causes_are_listed_in_the_order_of_their_counters() {
        assert!(Revocation::VARIANTS.iter().enumerate().all(|(at, cause)| *cause as usize == at));
    }

    /// Otherwise a request that a backend has received would be sent again, by an edge or, after 421, by a browser.
    #[test]
    fn no_reason_claims_that_the_request_is_unprocessed() {
        for reason in Revocation::VARIANTS.iter().copied().map(Revocation::reason) {
            let row = reason.row();
            assert!(!row.unprocessed && row.status != 421, "{reason}");
        }
    }
}
