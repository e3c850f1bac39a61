//! The reasons for refusing a request, with their statuses and labels in one table.

use std::fmt;
use std::time::Duration;

/// Declares [`Reason`] with one row for each reason.
macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $value:expr,)* })*) => {
        /// Why a request was not forwarded, or got no response.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Reason {
            $($(#[$doc])* $name,)*
        }

        impl Reason {
            /// Every reason.
            pub const ALL: [Self; [$(stringify!($name)),*].len()] = [$(Self::$name),*];

            /// Returns the row of this reason.
            #[inline]
            pub const fn row(self) -> Row {
                let mut row = UNSET;
                match self {
                    $(Self::$name => { $(row.$field = $value;)* })*
                }
                row
            }
        }
    };
}

// `.ci/generate-docs` writes docs/generated/refusals.md from this table. Each comment has the meaning, then the remedy.
reasons! {
    /// No tenant matches, or the tenant has no pool for this request.
    ///
    /// Check `Host` and `[[match]]`, and run `graticule check`.
    UnknownTenant {
        label: "unknown-tenant", status: 404, grpc_status: UNIMPLEMENTED,
        proxy_error: "destination_not_found", title: "No tenant is configured for this address.",
        cause: Cause::Region,
    }
    /// The client has set up TLS for another tenant, or the host
    /// [cannot use HTTP/3](docs/reference/ingress.md#what-stays-on-tcp).
    ///
    /// Clients retry on a new connection.
    Misdirected {
        label: "misdirected", status: 421, grpc_status: UNAVAILABLE, proxy_error: "http_request_denied",
        title: "This connection was established for another tenant.", cause: Cause::Region,
    }
    /// The node is outside the tenant's [receiving regions](docs/reference/passthrough.md#receiving-regions).
    ///
    /// Use HTTPS with the host as the TLS server name (SNI).
    ReceiveNotAllowed {
        label: "receive-not-allowed", status: 421, grpc_status: PERMISSION_DENIED,
        proxy_error: "http_request_denied", title: "This tenant's requests may not be received here.",
        cause: Cause::Region,
    }
    /// The tenant's rules depend on the client's country, which is unknown, and the tenant has `unknown = "refuse"`.
    ///
    /// Set `ingress.trusted`, `geo.overrides` or `unknown = "home"`.
    UnknownLocation {
        label: "unknown-location", status: 403, grpc_status: PERMISSION_DENIED,
        proxy_error: "http_request_denied",
        title: "The client's country is unknown and the tenant's rules depend on it.", cause: Cause::Region,
    }
    /// The residency rules allow no region for this client or route.
    ///
    /// Run `graticule why --ip`.
    NotPermitted {
        label: "not-permitted", status: 403, grpc_status: PERMISSION_DENIED,
        proxy_error: "http_request_denied", title: "The tenant's rules allow no region for this request.",
        cause: Cause::Region,
    }
    /// No allowed region has a reachable, healthy backend.
    ///
    /// Run `graticule why`.
    NoCompliantRegion {
        label: "no-compliant-region", status: 503, grpc_status: UNAVAILABLE,
        proxy_error: "destination_unavailable",
        title: "No region that the tenant's rules allow can serve this request now.", cause: Cause::Region,
        retry_after: SOON, unprocessed: true,
    }
    /// The serving node's documents forbid a request that the edge node's documents allow.
    ///
    /// Compare `DIGEST` in `graticule status`.
    PolicySkew {
        label: "policy-skew", status: 503, grpc_status: UNAVAILABLE, proxy_error: "destination_unavailable",
        title: "The serving region's rules forbid what the receiving region's allow.", cause: Cause::Region,
        retry_after: SOON, unprocessed: true,
    }
    /// The node is shutting down.
    ///
    /// Use another node.
    Draining {
        label: "draining", status: 503, grpc_status: UNAVAILABLE, proxy_error: "destination_unavailable",
        title: "This node is leaving.", cause: Cause::Node, retry_after: SOON, unprocessed: true,
    }
    /// The node or a pool is at a [limit](docs/reference/limits.md#configurable-limits).
    ///
    /// Add capacity, or raise the limit.
    Overloaded {
        label: "overloaded", status: 503, grpc_status: RESOURCE_EXHAUSTED,
        proxy_error: "connection_limit_reached", title: "Too many requests are in flight.",
        cause: Cause::Node, retry_after: SOON, unprocessed: true,
    }
    /// The request violates HTTP, has an [ambiguous path](docs/reference/tenant.md#how-paths-are-matched), or is in a
    /// loop. A loop arises when a backend address leads back to a node, and is detected when `Via` names that node more
    /// than twice.
    ///
    /// Correct the client.
    BadRequest {
        label: "bad-request", status: 400, grpc_status: INTERNAL, proxy_error: "http_request_error",
        title: "The request breaks HTTP's rules.", cause: Cause::Request,
    }
    /// The request body has paused for `body_timeout`, or the request has lost its
    /// [slot](docs/reference/limits.md#request-slots).
    ///
    /// Correct the client.
    RequestTimeout {
        label: "request-timeout", status: 408, grpc_status: DEADLINE_EXCEEDED,
        proxy_error: "http_request_error", title: "The request's body was not received in time.",
        cause: Cause::Request,
    }
    /// The headers exceed a limit.
    ///
    /// Correct the client.
    HeadersTooLarge {
        label: "headers-too-large", status: 431, grpc_status: RESOURCE_EXHAUSTED,
        proxy_error: "http_request_error", title: "The request's headers exceed the limit.",
        cause: Cause::Request,
    }
    /// The body exceeds `limits.body_bytes_max`.
    ///
    /// Raise the limit.
    BodyTooLarge {
        label: "body-too-large", status: 413, grpc_status: RESOURCE_EXHAUSTED,
        proxy_error: "http_request_error", title: "The request's body exceeds the tenant's limit.",
        cause: Cause::Request,
    }
    /// Nodes do not forward this method, transfer coding or upgrade.
    ///
    /// See the [list of causes](docs/reference/refusals.md#unsupported-requests).
    NotSupported {
        label: "not-supported", status: 501, grpc_status: UNIMPLEMENTED, proxy_error: "http_request_denied",
        title: "This method or upgrade is not forwarded.", cause: Cause::Pool,
    }
    /// The node cannot connect to a backend. This includes a wrong certificate name or protocol, a missing file for
    /// `secret_headers`, and a pool that is still empty after
    /// [`wait_for_backends`](docs/reference/discovery.md#scale-from-zero).
    ///
    /// Check the backends.
    BackendUnreachable {
        label: "backend-unreachable", status: 502, grpc_status: UNAVAILABLE,
        proxy_error: "connection_refused", title: "No connection to a backend could be made.",
        cause: Cause::BackendConnection, retry_after: SOON, unprocessed: true,
    }
    /// The connection to the backend broke, or the response was not valid HTTP. The backend may have processed the
    /// request.
    ///
    /// Check the backend's log.
    BackendFailed {
        label: "backend-failed", status: 502, grpc_status: UNAVAILABLE,
        proxy_error: "http_response_incomplete",
        title: "The backend's connection broke, or its response was not valid HTTP.", cause: Cause::Backend,
    }
    /// The backend did not respond within `response_timeout`. It may have processed the request.
    ///
    /// Check the backend.
    BackendTimeout {
        label: "backend-timeout", status: 504, grpc_status: DEADLINE_EXCEEDED,
        proxy_error: "http_response_timeout", title: "The backend did not respond in time.",
        cause: Cause::BackendTime,
    }
    /// There was no response within `limits.request_timeout`. A backend may have processed the request.
    ///
    /// Check the backend.
    DeadlineExceeded {
        label: "deadline-exceeded", status: 504, grpc_status: DEADLINE_EXCEEDED,
        proxy_error: "http_response_timeout",
        title: "There was no response within the tenant's time limit.", cause: Cause::Request,
    }
    /// The tunnel to the serving node broke. A backend may have processed the request, so the edge node
    /// [could not repeat it](docs/reference/at-most-once.md#without-a-proof).
    ///
    /// Check whether the serving node is [suspected or unreachable](docs/guides/runbooks.md#node-suspected).
    TunnelLost {
        label: "tunnel-lost", status: 502, grpc_status: UNAVAILABLE, proxy_error: "connection_terminated",
        title: "The serving node was lost, and may have processed the request.", cause: Cause::Node,
    }
    /// The serving node did not say in time whether it accepts the request. A backend may have processed the request.
    ///
    /// Check whether the serving node is [suspected or unreachable](docs/guides/runbooks.md#node-suspected).
    TunnelTimeout {
        label: "tunnel-timeout", status: 504, grpc_status: DEADLINE_EXCEEDED,
        proxy_error: "connection_timeout",
        title: "The serving node did not respond in time, and may have processed the request.", cause: Cause::Node,
    }
    /// [NTLM](docs/reference/ingress.md#windows-authentication) cannot be forwarded, because it would authenticate a
    /// backend connection that clients share.
    ///
    /// Use Kerberos.
    NtlmNotSupported {
        label: "ntlm-not-supported", status: 501, grpc_status: UNIMPLEMENTED,
        proxy_error: "http_request_denied",
        title: "NTLM authentication is not supported; use Kerberos or another scheme.",
        cause: Cause::Request,
    }
    /// A [rate limit](docs/reference/budgets.md#rejections) or a [quota](docs/reference/quotas.md#responses) is used
    /// up.
    ///
    /// Wait for the time in `Retry-After`.
    BudgetExceeded {
        label: "budget-exceeded", status: 429, grpc_status: RESOURCE_EXHAUSTED,
        proxy_error: "http_request_denied", title: "The request exceeds a budget of the tenant.",
        cause: Cause::Request,
    }
    /// The node cannot get a share of a strict rate limit or quota from the leader.
    ///
    /// See the [runbook](docs/guides/runbooks.md#budget-without-a-lease).
    BudgetUnavailable {
        label: "budget-unavailable", status: 429, grpc_status: RESOURCE_EXHAUSTED,
        proxy_error: "http_request_denied", title: "This node has no share of a strict budget now.",
        cause: Cause::Request,
    }
    /// The client's [network](docs/reference/request-policies.md#networks) is denied or not allowed, or its proxy
    /// reports no address.
    ///
    /// Run `graticule why --ip`.
    NetworkNotPermitted {
        label: "network-not-permitted", status: 403, grpc_status: PERMISSION_DENIED,
        proxy_error: "http_request_denied", title: "Requests from this network are not permitted.",
        cause: Cause::Request,
    }
    /// The request has no valid key, token or certificate.
    ///
    /// See `consumer_fault` in the [access log](docs/reference/consumers.md#refusals).
    ConsumerUnknown {
        label: "consumer-unknown", status: 401, grpc_status: UNAUTHENTICATED,
        proxy_error: "http_request_denied", title: "The request has no valid credentials.",
        cause: Cause::Request,
    }
    /// The key or token has expired.
    ///
    /// Renew the key or token.
    ConsumerExpired {
        label: "consumer-expired", status: 401, grpc_status: UNAUTHENTICATED,
        proxy_error: "http_request_denied", title: "The key or token has expired.", cause: Cause::Request,
    }
    /// The [access rules](docs/reference/consumers.md#access) exclude this consumer, or it may not use this
    /// [model](docs/reference/models.md#models-of-a-consumer).
    ///
    /// Run `graticule why --consumer`.
    ConsumerNotPermitted {
        label: "consumer-not-permitted", status: 403, grpc_status: PERMISSION_DENIED,
        proxy_error: "http_request_denied", title: "These credentials do not permit this request.",
        cause: Cause::Request,
    }
    /// The node lacks the issuer's key for this token, and cannot fetch it now.
    ///
    /// See the [runbook](docs/guides/runbooks.md#issuer-keys-are-old).
    IssuerUnavailable {
        label: "issuer-unavailable", status: 503, grpc_status: UNAVAILABLE,
        proxy_error: "destination_unavailable", title: "The key of the token's issuer is not available now.",
        cause: Cause::Request, retry_after: SOON,
    }
    /// The [authorizer](docs/reference/request-policies.md#forward-authentication) did not respond.
    ///
    /// Check its pool.
    AuthorizerUnavailable {
        label: "authorizer-unavailable", status: 503, grpc_status: UNAVAILABLE,
        proxy_error: "destination_unavailable", title: "The tenant's authorizer did not respond.",
        cause: Cause::Region, retry_after: SOON, unprocessed: true,
    }
    /// The request's [WAF](docs/reference/waf.md) score has reached the threshold.
    ///
    /// Run `graticule waf explain` with the request id.
    WafBlocked {
        label: "waf-blocked", status: 403, grpc_status: PERMISSION_DENIED,
        proxy_error: "http_request_denied", title: "The firewall has blocked this request.",
        cause: Cause::Request,
    }
    /// The WAF cannot parse the request, or the request has too many fields.
    ///
    /// Correct the request, or use `skip_fields` or `body = false`.
    WafUnreadable {
        label: "waf-unreadable", status: 400, grpc_status: INTERNAL, proxy_error: "http_request_error",
        title: "The firewall cannot read this request: it is malformed or has too many fields.",
        cause: Cause::Request,
    }
    /// The WAF cannot inspect a compressed body.
    ///
    /// Send it uncompressed, or use `body = false`.
    WafBodyEncoded {
        label: "waf-body-encoded", status: 415, grpc_status: UNIMPLEMENTED,
        proxy_error: "http_request_error", title: "The firewall does not accept compressed bodies.",
        cause: Cause::Request,
    }
    /// No WAF engine answered in time.
    ///
    /// See the [runbook](docs/guides/runbooks.md#firewall-engine-down).
    WafUnavailable {
        label: "waf-unavailable", status: 503, grpc_status: UNAVAILABLE,
        proxy_error: "destination_unavailable", title: "The firewall cannot inspect this request now.",
        cause: Cause::Node, retry_after: SOON, unprocessed: true,
    }
    /// The WAF failed partway through an upload, of which a backend may have the beginning.
    ///
    /// See the [runbook](docs/guides/runbooks.md#firewall-engine-down).
    WafInterrupted {
        label: "waf-interrupted", status: 503, grpc_status: UNAVAILABLE,
        proxy_error: "connection_terminated", title: "The firewall cannot inspect the rest of this upload.",
        cause: Cause::Request, retry_after: SOON,
    }
    /// The [OpenAPI description](docs/reference/openapi.md#refusals) forbids the request. The status can also be 404,
    /// 405 or 415.
    ///
    /// Correct what `errors` in the response points at.
    RequestInvalid {
        label: "request-invalid", status: 400, grpc_status: INTERNAL, proxy_error: "http_request_error",
        title: "The request does not match the description of the API.", cause: Cause::Request,
    }
    /// The [rules for fields](docs/reference/fields.md#requests) cannot read the request.
    ///
    /// Send JSON with its media type, or use `pass_types`.
    RequestUnreadable {
        label: "request-unreadable", status: 400, grpc_status: INTERNAL, proxy_error: "http_request_error",
        title: "This route accepts only unambiguous JSON in UTF-8, with a JSON media type.",
        cause: Cause::Request,
    }
    /// The [rules for fields](docs/reference/fields.md#responses) cannot read the backend's response.
    ///
    /// Check the backend, `pass_types` and `body_bytes_max`.
    ResponseUnreadable {
        label: "response-unreadable", status: 502, grpc_status: INTERNAL, proxy_error: "http_protocol_error",
        title: "The backend has responded, but the rules for fields cannot read the response.",
        cause: Cause::Request,
    }
    /// Path and query exceed 16 KiB.
    ///
    /// Correct the client.
    TargetTooLong {
        label: "target-too-long", status: 414, grpc_status: RESOURCE_EXHAUSTED,
        proxy_error: "http_request_error", title: "The request's path and query exceed the limit.",
        cause: Cause::Request,
    }
    /// The tenant is [suspended](docs/reference/plans.md#suspended-tenants).
    ///
    /// Remove `suspended`.
    TenantSuspended {
        label: "tenant-suspended", status: 403, grpc_status: PERMISSION_DENIED,
        proxy_error: "http_request_denied", title: "This tenant is suspended.", cause: Cause::Request,
    }
    /// The region, edge or provider of a [request in flight](docs/reference/open-connections.md) is no longer
    /// permitted, or its rules are no longer confirmed.
    ///
    /// Retry if that is safe.
    RulesChanged {
        label: "rules-changed", status: 503, grpc_status: UNAVAILABLE, proxy_error: "connection_terminated",
        title: "The tenant's rules have changed while the request was in flight.", cause: Cause::Region,
        retry_after: SOON,
    }
    /// An operator has [ended](docs/reference/open-connections.md#disconnect-a-tenant) the request.
    ///
    /// Retry if that is safe.
    Disconnected {
        label: "disconnected", status: 503, grpc_status: UNAVAILABLE, proxy_error: "connection_terminated",
        title: "An operator has ended this request.", cause: Cause::Request, retry_after: SOON,
    }
    /// The rules permit no [provider](docs/reference/models.md#residency) of the model.
    ///
    /// See the [runbook](docs/guides/runbooks.md#provider-fails).
    ProviderNotPermitted {
        label: "provider-not-permitted", status: 403, grpc_status: PERMISSION_DENIED,
        proxy_error: "http_request_denied", title: "The tenant's rules permit no provider of this model.",
        cause: Cause::Request,
    }
    /// No node has a key for a permitted provider and reaches it.
    ///
    /// See the [runbook](docs/guides/runbooks.md#provider-fails).
    ProviderUnavailable {
        label: "provider-unavailable", status: 503, grpc_status: UNAVAILABLE,
        proxy_error: "destination_unavailable", title: "No permitted provider of this model is available.",
        cause: Cause::Node, retry_after: SOON, unprocessed: true,
    }
    /// The consumer [awaits approval](docs/reference/plans.md#pending-consumers).
    ///
    /// Remove `pending`.
    ConsumerPending {
        label: "consumer-pending", status: 403, grpc_status: PERMISSION_DENIED,
        proxy_error: "http_request_denied", title: "These credentials have not been approved yet.",
        cause: Cause::Request,
    }
    /// The [sunset](docs/reference/plans.md#deprecated-routes) of the route has passed.
    ///
    /// Use the route that replaces it.
    RouteRetired {
        label: "route-retired", status: 410, grpc_status: UNIMPLEMENTED,
        proxy_error: "http_request_denied", title: "This route has been retired.", cause: Cause::Request,
    }
    /// The node has not confirmed within the tenant's
    /// [`unconfirmed_max`](docs/reference/confirmations.md#limit-the-time-without-confirmation) that its rules are
    /// current, or it has started without the list of a [feed](docs/reference/request-policies.md#feeds).
    ///
    /// Use another node; see the [runbook](docs/guides/runbooks.md#rules-unconfirmed).
    RulesUnconfirmed {
        label: "rules-unconfirmed", status: 503, grpc_status: UNAVAILABLE,
        proxy_error: "destination_unavailable",
        title: "This node cannot confirm that the tenant's rules are current.", cause: Cause::Node,
        retry_after: SOON,
    }
    /// Only the [primary](docs/reference/primary.md) may serve the request, and it is down, has no pool or is not
    /// permitted.
    ///
    /// Run `graticule why`; repair the region, or move the tenant.
    PrimaryUnavailable {
        label: "primary-unavailable", status: 503, grpc_status: UNAVAILABLE,
        proxy_error: "destination_unavailable",
        title: "The tenant's primary region cannot serve this request now.", cause: Cause::Region,
        retry_after: SOON, unprocessed: true,
    }
    /// The request could not [wait for a hold or a move](docs/reference/primary.md#during-a-hold) any longer.
    ///
    /// Retry; move or release the tenant.
    PrimaryHeld {
        label: "primary-held", status: 503, grpc_status: UNAVAILABLE, proxy_error: "destination_unavailable",
        title: "The tenant's primary is on hold, and the request can wait no longer.", cause: Cause::Region,
        retry_after: SOON, unprocessed: true,
    }
    /// A hold or a move has [ended the request](docs/reference/primary.md#requests-in-flight).
    ///
    /// Retry if that is safe.
    PrimaryChanged {
        label: "primary-changed", status: 503, grpc_status: UNAVAILABLE, proxy_error: "connection_terminated",
        title: "The tenant's primary was held or moved while the request was in flight.",
        cause: Cause::Request, retry_after: SOON,
    }
    /// A backend, an authorizer or a token names a [pin](docs/reference/pins.md) that the tenant lacks, or the header
    /// is malformed.
    ///
    /// Correct the application, or add the pin to `pins`.
    PinInvalid {
        label: "pin-invalid", status: 502, grpc_status: INTERNAL, proxy_error: "destination_not_found",
        title: "The header of the application is malformed, or names no pin of this tenant.", cause: Cause::Request,
    }
    /// The tenant's rules, or the pin of the request's credential,
    /// [forbid its pin](docs/reference/pins.md#a-pin-only-narrows).
    ///
    /// Run `graticule why --pin`.
    PinForbidden {
        label: "pin-forbidden", status: 403, grpc_status: PERMISSION_DENIED, proxy_error: "http_request_denied",
        title: "The request is pinned to regions that its rules forbid.", cause: Cause::Request,
    }
    /// The client has sent `x-graticule-replay` or `x-graticule-pin`.
    ///
    /// Leave the header out.
    PinForged {
        label: "pin-forged", status: 400, grpc_status: PERMISSION_DENIED, proxy_error: "http_request_denied",
        title: "Only the application can pin or replay a request.", cause: Cause::Request,
    }
    /// Backends have [handed the request back](docs/reference/pins.md#handing-a-request-back) three times.
    ///
    /// Make the regions agree where the user lives.
    ReplayLoop {
        label: "replay-loop", status: 508, grpc_status: INTERNAL, proxy_error: "proxy_loop_detected",
        title: "Each region has handed the request to another.", cause: Cause::Request,
    }
    /// A backend has handed the request back after reading more of the body than the edge node
    /// [has kept](docs/reference/pins.md#bodies).
    ///
    /// Retry; hand requests back before reading their bodies.
    ReplayTooLarge {
        label: "replay-too-large", status: 503, grpc_status: UNAVAILABLE, proxy_error: "proxy_internal_response",
        title: "The request belongs to another region, and its body is too large to be sent again.",
        cause: Cause::Request, retry_after: SOON,
    }
}

/// How a [`Reason`] is reported to clients, operators and metrics, and what it means for retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Row {
    /// The label in problem+json, `Proxy-Status`, metrics and documentation.
    pub label: &'static str,
    /// The HTTP status.
    pub status: u16,
    /// The `grpc-status` for gRPC clients.
    pub grpc_status: u8,
    /// The error type of RFC 9209 for `Proxy-Status`.
    pub proxy_error: &'static str,
    /// A sentence for people who read the response.
    pub title: &'static str,
    /// What has failed.
    pub cause: Cause,
    /// How long to wait before a retry, if one may succeed.
    pub retry_after: Option<Duration>,
    /// Whether no backend has processed the request if a node gives this reason after it has accepted
    /// the request.
    pub unprocessed: bool,
}

/// What has failed. This determines where the request may be sent instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The request or its client is the cause, or there is no time left.
    Request,
    /// The pool's backends, which are alike, do not support the request.
    Pool,
    /// The region, because all its nodes have the same documents and pools.
    Region,
    /// The node, while others of its region may be healthy.
    Node,
    /// The connection to a backend could not be made.
    BackendConnection,
    /// The backend closed the connection, or its response was invalid.
    Backend,
    /// The backend did not respond in time.
    BackendTime,
}

impl Reason {
    /// Returns the `grpc-status` for gRPC clients.
    pub const fn grpc_status(self) -> u8 {
        self.row().grpc_status
    }

    /// Returns the reason with this label.
    pub fn from_label(label: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.row().label == label)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.row().label)
    }
}

/// The values of columns that most rows leave out; the others are always set.
const UNSET: Row = Row {
    label: "",
    status: 0,
    grpc_status: 0,
    proxy_error: "",
    title: "",
    cause: Cause::Request,
    retry_after: None,
    unprocessed: false,
};

const SOON: Option<Duration> = Some(Duration::from_secs(1));

// The gRPC status codes that are used here.
const DEADLINE_EXCEEDED: u8 = 4;
const PERMISSION_DENIED: u8 = 7;
const RESOURCE_EXHAUSTED: u8 = 8;
const UNIMPLEMENTED: u8 = 12;
const INTERNAL: u8 = 13;
const UNAVAILABLE: u8 = 14;
const UNAUTHENTICATED: u8 = 16;

#[cfg(test)]
mod tests;
