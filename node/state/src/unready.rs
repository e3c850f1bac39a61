//! The reasons why load balancers should not send requests to a node.

/// Why a node is not ready. Its text is the name in the admin API, and in the query of `ingress.ready_path`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::AsRefStr, strum::Display)]
#[strum(serialize_all = "kebab-case")]
pub enum Unready {
    Draining,
    Joining,
    TenantsMissing,
    CertificateExpired,
    Revoked,
    EndpointsMissing,
    FeedMissing,
    Cordoned,
}
