//! The outcome of one request, as recorded by counters, logs and traces.

use std::time::Duration;

use http::Version;

use crate::Reason;
use crate::cache_outcome::CacheOutcome;

/// The role of this node for a request.
/// `into_str` returns the role in one word, for logs and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Role {
    /// This node holds the client's connection.
    Edge,
    /// Another node has relayed the request to this one.
    Serving,
}

impl Role {
    /// Both roles.
    pub const ALL: [Self; 2] = [Self::Edge, Self::Serving];
}

/// The protocol by which a request has reached this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.0, from a client.
    Http10,
    /// HTTP/1.1, from a client.
    Http11,
    /// HTTP/2, from a client.
    Http2,
    /// HTTP/3, from a client.
    Http3,
    /// A connection of a client whose bytes are passed on unread.
    Tcp,
    /// A tunnel, from another node.
    Tunnel,
}

impl Protocol {
    /// Returns the protocol of client requests with this HTTP version.
    #[inline]
    pub fn of(version: Version) -> Self {
        match version {
            Version::HTTP_3 => Self::Http3,
            Version::HTTP_2 => Self::Http2,
            Version::HTTP_11 => Self::Http11,
            _ => Self::Http10,
        }
    }

    /// Returns the role of this node for requests of this protocol.
    #[inline]
    pub const fn role(self) -> Role {
        match self {
            Self::Tunnel => Role::Serving,
            Self::Http10 | Self::Http11 | Self::Http2 | Self::Http3 | Self::Tcp => Role::Edge,
        }
    }

    /// Returns the client's HTTP version; `None` for requests from another node, and for connections.
    #[inline]
    pub const fn version(self) -> Option<&'static str> {
        match self {
            Self::Http10 => Some("1.0"),
            Self::Http11 => Some("1.1"),
            Self::Http2 => Some("2"),
            Self::Http3 => Some("3"),
            Self::Tcp | Self::Tunnel => None,
        }
    }

    /// Returns the name of the protocol in logs.
    #[inline]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Http10 => "HTTP/1.0",
            Self::Http11 => "HTTP/1.1",
            Self::Http2 => "HTTP/2",
            Self::Http3 => "HTTP/3",
            Self::Tcp => "TCP",
            Self::Tunnel => "tunnel",
        }
    }
}

/// The outcome of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outcome {
    /// The role of this node.
    pub role: Role,
    /// The status of the response; `None` if the client disconnected before there was one.
    pub status: Option<u16>,
    /// The `grpc-status` of a backend's response, from its head or its trailers.
    pub grpc_status: Option<u8>,
    /// Why the client did not get the whole response, if that matters more than the status.
    pub interruption: Option<Interruption>,
    /// The reason, if the request was refused.
    pub reason: Option<Reason>,
    /// The number of attempts to send the request to a backend or a peer, including the first.
    pub attempts: u8,
    /// Bytes of the request body that were read.
    pub bytes_up: u64,
    /// Bytes of the response body that were forwarded.
    pub bytes_down: u64,
    /// Whether the response was complete.
    pub complete: bool,
    /// Whether the response came from a backend of this node's region.
    pub served_here: bool,
    /// What the cache of this node has done, if it was involved.
    pub cache: Option<CacheOutcome>,
    /// Time from the request head to the response head, if a response has begun.
    pub head: Option<Duration>,
    /// Time from the request head to the end of the response.
    pub total: Duration,
}

impl Outcome {
    /// Returns the outcome of a request that was refused immediately.
    pub const fn refused(role: Role, reason: Reason) -> Self {
        Self {
            role,
            status: Some(reason.row().status),
            grpc_status: None,
            interruption: None,
            reason: Some(reason),
            attempts: 0,
            bytes_up: 0,
            bytes_down: 0,
            complete: true,
            served_here: false,
            cache: None,
            head: None,
            total: Duration::ZERO,
        }
    }

    /// Returns how long the client has waited: for the response head, or until it gave up.
    #[inline]
    pub fn latency(&self) -> Duration {
        self.head.unwrap_or(self.total)
    }

    #[inline]
    pub fn result(&self) -> RequestResult {
        RequestResult::of(self.status, self.grpc_status, self.interruption)
    }
}

/// Why a client did not get its whole response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interruption {
    /// The client has left, and the backend is not to blame.
    Cancelled,
    /// The client has left after the backend had been silent for much longer than usual.
    TimedOut,
    /// The body has broken off.
    Broken,
}

/// What the client has got. Everything that tells failures from successes uses this.
/// `into_str` returns the label in logs, spans and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum RequestResult {
    ServerError,
    GrpcError,
    Broken,
    TimedOut,
    Succeeded,
    /// A 4xx status, or a gRPC status that blames the call.
    Rejected,
    Cancelled,
}

impl RequestResult {
    /// The failures, in the order of their discriminants.
    pub const FAILURES: [Self; 4] = [Self::ServerError, Self::GrpcError, Self::Broken, Self::TimedOut];

    #[inline]
    pub fn of(status: Option<u16>, grpc_status: Option<u8>, interruption: Option<Interruption>) -> Self {
        match (interruption, status, grpc_status.map(http_status_of_grpc)) {
            (Some(Interruption::TimedOut), ..) => Self::TimedOut,
            (Some(Interruption::Broken), ..) => Self::Broken,
            (Some(Interruption::Cancelled), ..) | (_, None, _) => Self::Cancelled,
            (_, Some(500..), _) => Self::ServerError,
            (_, _, Some(500..)) => Self::GrpcError,
            (_, Some(400..), _) | (_, _, Some(400..)) => Self::Rejected,
            _ => Self::Succeeded,
        }
    }

    #[inline]
    pub fn is_failure(self) -> bool {
        Self::FAILURES.contains(&self)
    }
}

/// Reads a `grpc-status`. Like clients, it takes anything but a number for `UNKNOWN`.
pub fn read_grpc_status(text: &[u8]) -> u8 {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(2)
}

/// Returns the status that `google.rpc.Code` gives the failures of a server, and 400 for other errors.
pub const fn http_status_of_grpc(status: u8) -> u16 {
    match status {
        0 => 200,
        // UNKNOWN, INTERNAL and DATA_LOSS
        2 | 13 | 15 => 500,
        // UNAVAILABLE
        14 => 503,
        // DEADLINE_EXCEEDED
        4 => 504,
        _ => 400,
    }
}

/// The class of a response status, as counted in metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// 1xx: the connection was upgraded to another protocol.
    Switched,
    /// 2xx.
    Success,
    /// 3xx.
    Redirect,
    /// 4xx.
    ClientError,
    /// 5xx, and everything that is not a valid status.
    ServerError,
    /// No status: the client disconnected before there was a response.
    Gone,
}

impl Class {
    /// All classes, in the order of the counters.
    pub const ALL: [Self; 6] =
        [Self::Switched, Self::Success, Self::Redirect, Self::ClientError, Self::ServerError, Self::Gone];

    /// Returns the class of a status.
    #[inline]
    pub const fn of(status: Option<u16>) -> Self {
        match status {
            None => Self::Gone,
            Some(status) => match status / 100 {
                1 => Self::Switched,
                2 => Self::Success,
                3 => Self::Redirect,
                4 => Self::ClientError,
                _ => Self::ServerError,
            },
        }
    }

    /// Returns the label of the class in metrics.
    #[inline]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Switched => "1xx",
            Self::Success => "2xx",
            Self::Redirect => "3xx",
            Self::ClientError => "4xx",
            Self::ServerError => "5xx",
            Self::Gone => "gone",
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn class_is_first_digit_of_status(status in 100u16..600) {
            let label = Class::of(Some(status)).label();
            prop_assert_eq!(label, format!("{}xx", status / 100));
        }
    }

    #[test]
    fn role_is_serving_for_tunnels_and_edge_for_clients() {
        for (version, label) in [
            (Version::HTTP_10, "HTTP/1.0"),
            (Version::HTTP_11, "HTTP/1.1"),
            (Version::HTTP_2, "HTTP/2"),
            (Version::HTTP_3, "HTTP/3"),
        ] {
            let protocol = Protocol::of(version);
            assert_eq!((protocol.label(), protocol.role()), (label, Role::Edge));
            assert!(label.ends_with(protocol.version().unwrap()), "{label}");
        }
        assert_eq!((Protocol::Tunnel.role(), Protocol::Tunnel.version()), (Role::Serving, None));
    }

    #[test]
    fn classes_are_ordered_by_discriminant() {
        for (at, class) in Class::ALL.into_iter().enumerate() {
            assert_eq!(class as usize, at);
        }
        for (at, failure) in RequestResult::FAILURES.into_iter().enumerate() {
            assert_eq!(failure as usize, at);
        }
        assert_eq!(Class::of(None), Class::Gone);
        assert_eq!(Class::of(Some(999)), Class::ServerError, "an invalid status of a backend");
    }
}
