//! Counts client connections that were closed before their first request, by reason.

use crate::atomic::{AtomicU64, Ordering};

/// The reason why the node closes a connection before its first request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// The connection comes from a network of `proxy_protocol`, but does not begin with a PROXY header.
    ProxyMissing,
    /// The PROXY header is malformed or too long.
    ProxyMalformed,
    /// The PROXY header was not received in time.
    ProxyTimeout,
    /// There is no certificate for the requested server name.
    UnknownServerName,
    /// The TLS handshake failed.
    TlsHandshake,
    /// The TLS handshake timed out.
    TlsTimeout,
    /// The first bytes of a request were not received in time.
    FirstBytesTimeout,
    /// The first bytes are not HTTP.
    NotHttp,
    /// This node must not decrypt the connection, and no node that may has accepted it.
    NoReceivingNode,
    /// The client uses QUIC for a host that this node serves or forwards only over TCP.
    NeedsTcp,
}

impl Rejection {
    /// All reasons, in the order of their counters.
    pub const ALL: [Self; 10] = [
        Self::ProxyMissing,
        Self::ProxyMalformed,
        Self::ProxyTimeout,
        Self::UnknownServerName,
        Self::TlsHandshake,
        Self::TlsTimeout,
        Self::FirstBytesTimeout,
        Self::NotHttp,
        Self::NoReceivingNode,
        Self::NeedsTcp,
    ];

    /// Returns the label in metrics.
    pub const fn label(self) -> &'static str {
        match self {
            Self::ProxyMissing => "proxy-header-missing",
            Self::ProxyMalformed => "proxy-header-malformed",
            Self::ProxyTimeout => "proxy-header-timeout",
            Self::UnknownServerName => "unknown-server-name",
            Self::TlsHandshake => "tls-handshake",
            Self::TlsTimeout => "tls-timeout",
            Self::FirstBytesTimeout => "first-bytes-timeout",
            Self::NotHttp => "not-http",
            Self::NoReceivingNode => "no-receiving-node",
            Self::NeedsTcp => "needs-tcp",
        }
    }
}

/// The number of rejected connections since the node's start, by reason.
#[derive(Debug, Default)]
pub struct RejectionCounts([AtomicU64; Rejection::ALL.len()]);

impl RejectionCounts {
    /// Counts a rejected connection.
    pub fn count(&self, rejection: Rejection) {
        self.0[rejection as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the label of each reason with its count.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Rejection::ALL
            .into_iter()
            .map(|rejection| (rejection.label(), self.0[rejection as usize].load(Ordering::Relaxed)))
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn each_reason_has_its_own_counter() {
        let counts = RejectionCounts::default();
        for (at, rejection) in Rejection::ALL.into_iter().enumerate() {
            (0..at).for_each(|_| counts.count(rejection));
        }
        let counted: Vec<_> = counts.counts().collect();
        let expected: Vec<_> = Rejection::ALL.into_iter().map(Rejection::label).zip(0..).collect();
        assert_eq!(counted, expected);
    }
}
