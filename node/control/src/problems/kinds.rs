//! The kinds of errors in calls of operators, tenants and other nodes, with their statuses and titles in one table.

use std::fmt::Display;

use graticule_node_api::Problem;

/// Declares [`ProblemKind`]: for each kind its status, the last part of its type, and its title.
macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident: $status:literal, $label:literal, $title:literal;)*) => {
        /// Why a call has failed. Kinds can share a type, and then differ in their status or title.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ProblemKind {
            $($(#[$doc])* $name,)*
        }

        /// The row of each kind, at the position of its variant.
        const ROWS: &[Row] = &[
            $(Row { status: $status, urn: concat!("urn:graticule:admin:", $label), title: $title },)*
        ];
    };
}

struct Row {
    status: u16,
    urn: &'static str,
    title: &'static str,
}

impl ProblemKind {
    /// Returns a problem of this kind. `detail` says what is wrong, and what to do.
    pub fn with(self, detail: impl Display) -> Problem {
        let Row { status, urn, title } = ROWS[self as usize];
        Problem { r#type: urn.to_owned(), title: title.to_owned(), status, detail: detail.to_string() }
    }

    /// Returns whether a problem has the type of this kind.
    pub fn is_kind_of(self, problem: &Problem) -> bool {
        problem.r#type == ROWS[self as usize].urn
    }
}

// `.ci/generate-docs` writes docs/generated/api-errors.md from this table. Each comment tells the caller the cause.
kinds! {
    /// The body is invalid. In the tenant API, it must be a JSON object that TOML can represent.
    BadBody: 400, "bad-body", "Bad body";
    /// A node has sent an invalid call to another node.
    BadCall: 400, "bad-call", "Bad call";
    /// A signed document in the body is malformed.
    BadDocument: 400, "bad-document", "Bad document";
    /// An id, a name or a parameter of a call to the tenant API is invalid.
    BadParameter: 400, "bad-parameter", "Bad parameter";
    /// The body of a [purge](docs/reference/cache.md#purging) is invalid.
    BadPurge: 400, "bad-purge", "Invalid purge";
    /// The query is invalid, or a change has an unknown parameter.
    BadQuery: 400, "bad-query", "Bad query";
    /// The snapshot in the body cannot be read.
    BadSnapshot: 400, "bad-snapshot", "Bad snapshot";

    /// The call has no [token](docs/reference/admin-api.md#access).
    NoToken: 401, "no-token", "Token required";
    /// The node does not know the token.
    UnknownToken: 401, "unknown-token", "Unknown token";
    /// The change has an `Origin` header, so it may come
    /// [from a web page](docs/reference/admin-api.md#requests-from-browsers).
    Browser: 403, "browser", "Not for web pages";
    /// The called node has no [tokens](docs/reference/admin-api.md#tokens), but other nodes do, and the change would
    /// reach them.
    FleetHasTokens: 403, "fleet-has-tokens", "Other nodes require tokens";
    /// The token's [role](docs/reference/admin-api.md#tokens) does not permit the call.
    InsufficientRole: 403, "role", "Insufficient role";
    /// You read a tenant of [another owner](docs/reference/tenant-api.md#owners).
    OtherOwnerRead: 403, "other-owner", "Other owner";
    /// The token is limited to other tenants.
    OtherTenant: 403, "other-tenant", "Other tenant";
    /// `fleet.toml` does not let the node's key sign this tenant or its files.
    SignerNotPermitted: 403, "signer", "Not permitted to the signer";
    /// The call has come [through a gateway](docs/reference/admin-api.md#requests-through-a-gateway).
    ThroughGateway: 403, "through-gateway", "Request through a gateway";

    /// The id was never [erased](docs/reference/erasure.md).
    NotErased: 404, "not-erased", "Not erased";
    /// The fleet has no such ACME account.
    UnknownAccount: 404, "unknown-account", "Unknown account";
    /// The tenant has no such API.
    UnknownApi: 404, "unknown-api", "Unknown API";
    /// No certificate was uploaded for the tenant.
    UnknownCertificate: 404, "unknown-certificate", "Unknown certificate";
    /// The text of the change is not kept, or the change failed more than 1,000 changes ago.
    UnknownChange: 404, "unknown-change", "Unknown change";
    /// The tenant has no such consumer.
    UnknownConsumer: 404, "unknown-consumer", "Unknown consumer";
    /// There is no such destination of [webhooks](docs/guides/webhooks.md).
    UnknownDestination: 404, "unknown-destination", "Unknown destination";
    /// The tenant has no such domain, or the host gets no automatic certificate.
    UnknownDomain: 404, "unknown-domain", "Unknown domain";
    /// The consumer has no such key.
    UnknownKey: 404, "unknown-key", "Unknown key";
    /// The called node knows no such node.
    UnknownNode: 404, "unknown-node", "Unknown node";
    /// The API has no such path.
    UnknownPath: 404, "unknown-path", "Unknown path";
    /// The called node knows no such pool.
    UnknownPool: 404, "unknown-pool", "Unknown pool";
    /// The tenant has no such quota.
    UnknownQuota: 404, "unknown-quota", "Unknown quota";
    /// The fleet has no such region, or the region has no live node.
    UnknownRegion: 404, "unknown-region", "Unknown region";
    /// The called node knows no such tenant.
    UnknownTenant: 404, "unknown-tenant", "Unknown tenant";
    /// The tenant has no such top-up.
    UnknownTopUp: 404, "unknown-top-up", "Unknown top-up";

    /// The body takes more than 10 s, or an OpenAPI description more than 2 min.
    SlowBody: 408, "slow-body", "Slow body";

    /// You restore a snapshot while a node of the old fleet still writes to the archive.
    ArchiveInUse: 409, "archive-in-use", "The archive is in use";
    /// No live node would stay in service, 512 targets are cordoned, 256 dials are set, or the tenant has no other
    /// region. Nothing has changed.
    CordonRefused: 409, "cordon-refused", "The cordon is refused";
    /// Another document names the uploaded description.
    DescriptionShared: 409, "description-shared", "Description shared";
    /// The target region of a move has no live node, no working backend, or not yet the keys of the tenant.
    DestinationUnavailable: 409, "destination-unavailable", "Destination unavailable";
    /// The documents on the node's disk differ from the documents that it serves by, so `/v1/sources` cannot return
    /// them.
    DocumentsNotInUse: 409, "documents-not-in-use", "Documents not in use";
    /// The host comes from the plan, so you cannot add or remove it.
    DomainOfPlan: 409, "domain-of-plan", "Domain of the plan";
    /// The host comes from the portal, so you cannot add or remove it.
    DomainOfPortal: 409, "domain-of-portal", "Domain of the portal";
    /// The host is in the fleet's DNS zone, and is not this tenant's name there.
    DomainOfZone: 409, "domain-of-zone", "Domain of the zone";
    /// The lost region may only be cut off, so the [failover](docs/guides/primary.md) has moved nothing.
    FailoverUnfenced: 409, "failover-unfenced", "Old primary may still write";
    /// The [hold](docs/guides/primary.md) has expired, and writes have resumed.
    HoldExpired: 409, "hold-expired", "Hold expired";
    /// A node of the primary region has not confirmed the [hold](docs/guides/primary.md), so writes go on.
    HoldUnconfirmed: 409, "hold-unconfirmed", "Hold not confirmed";
    /// The name of the key is taken.
    KeyExists: 409, "key-exists", "Key exists";
    /// The call adds a credential that was [revoked](docs/reference/tenant-api.md#keys).
    KeyRevoked: 409, "key-revoked", "Key revoked";
    /// Another tenant already gets these requests.
    MatchTaken: 409, "match-taken", "Match taken";
    /// A [move](docs/guides/primary.md) has failed halfway. Repeat it.
    MoveIncomplete: 409, "move-incomplete", "Move incomplete";
    /// The uploaded certificate also covers a host whose key may be in fewer regions.
    NarrowerHost: 409, "narrower-host", "Host with narrower regions";
    /// You have passed `now`, but the change permits something new, or replaces a halted change.
    NeedsStages: 409, "needs-stages", "Needs stages";
    /// `node.toml` lacks `[acme]`.
    NoAcme: 409, "no-acme", "No ACME";
    /// `node.toml` lacks `[archive]`.
    NoArchive: 409, "no-archive", "No archive";
    /// `node.toml` lacks `[evidence]`.
    NoEvidence: 409, "no-evidence", "No evidence";
    /// `node.toml` lacks `[history]`, or the fleet has no history yet.
    NoHistory: 409, "no-history", "No history";
    /// No node of the region is down, so there is none to forget.
    NoNodeDown: 409, "forget-refused", "No node is down";
    /// The tenant has no [portal](docs/reference/portal.md).
    NoPortal: 409, "no-portal", "No portal";
    /// The tenant is the first with its id.
    NoPredecessors: 409, "no-predecessors", "No predecessors";
    /// The tenant has no [primary](docs/reference/primary.md).
    NoPrimary: 409, "no-primary", "No primary";
    /// `node.toml` lacks `admin.signing_key`. Call a node that has one.
    NoSigningKey: 409, "no-signing-key", "No signing key";
    /// There is no such snapshot, or it cannot be used.
    NoSnapshot: 409, "no-snapshot", "No snapshot";
    /// `node.toml` lacks `[usage]`.
    NoUsage: 409, "no-usage", "No usage records";
    /// `node.toml` configures no webhooks.
    NoWebhooks: 409, "no-webhooks", "No webhooks";
    /// The node that you want to forget is alive.
    NodeAlive: 409, "forget-refused", "The node is alive";
    /// Nodes do not decrypt the tenant's connections, so they need no certificate.
    NotDecrypted: 409, "not-decrypted", "Not decrypted";
    /// The tenant was [published with `graticule apply`](docs/reference/tenant-api.md#tenants-from-files).
    NotManaged: 409, "not-managed", "Not managed by the API";
    /// You must remove the tenant before you erase it.
    NotRemoved: 409, "not-removed", "Not removed";
    /// You change a tenant of [another owner](docs/reference/tenant-api.md#owners).
    OtherOwner: 409, "other-owner", "Other owner";
    /// The called node may not have the key of the uploaded certificate. `detail` says where to call.
    OutsideReceivingRegions: 409, "outside-regions", "Outside the receiving regions";
    /// The called node may not have the tenant's data. `detail` says where to call.
    OutsideRegions: 409, "outside-regions", "Outside the tenant's regions";
    /// Another command has held or moved the tenant's primary first.
    PlacementChanged: 409, "placement-changed", "Placement changed";
    /// Another API has this path prefix.
    PrefixTaken: 409, "prefix-taken", "Prefix taken";
    /// The leader does not accept the change.
    Rejected: 409, "rejected", "Rejected";
    /// You have passed `wait` or `require_all`, and the change was rolled back or halted.
    RolloutFailed: 409, "rollout-failed", "Rollout failed";
    /// An earlier change of the tenant is still being rolled out. See `Retry-After`.
    RolloutInProgress: 409, "rollout-in-progress", "Rollout in progress";
    /// The tenant's OpenAPI descriptions would exceed 64 MiB.
    TooManyDescriptions: 409, "too-many-descriptions", "Too many descriptions";
    /// The fleet has 100,000 tenants.
    TooManyTenants: 409, "too-many-tenants", "Too many tenants";
    /// The tenant has 50,000 top-ups from the last 93 days.
    TooManyTopUps: 409, "too-many-top-ups", "Too many top-ups";
    /// The tenant has a different top-up with this name, or has had one that was taken back or has expired.
    TopUpExists: 409, "top-up-exists", "Top-up exists";
    /// The cursor is not from this node.
    UnknownCursor: 409, "unknown-cursor", "Unknown cursor";
    /// The node cannot read the tenant's published document. An operator has to repair it.
    UnreadableDocument: 409, "unreadable-document", "Unreadable document";

    /// `If-Match` or `If-None-Match` does not hold.
    PreconditionFailed: 412, "precondition", "Precondition failed";
    /// The body exceeds 1 MiB, or an OpenAPI description exceeds [its limits](docs/reference/openapi.md#uploads).
    LargeBody: 413, "large-body", "Large body";
    /// The `Host` header suggests [DNS rebinding](docs/reference/admin-api.md#requests-from-browsers).
    UnknownHost: 421, "unknown-host", "Unknown host";
    /// A different request had this `Idempotency-Key`.
    IdempotencyKeyReused: 422, "idempotency-key-reused", "Idempotency key reused";
    /// The uploaded certificate or its key cannot be used.
    InvalidCertificate: 422, "invalid-certificate", "Invalid certificate";
    /// The uploaded OpenAPI description is invalid. `detail` has the line and column.
    InvalidDescription: 422, "invalid-description", "Invalid description";
    /// The resulting document is invalid, or exceeds the [limits](docs/reference/tenant-api.md#access) of the signer or
    /// the plan.
    InvalidDocument: 422, "invalid-document", "Invalid document";
    /// A value in the body of a hold, move or failover cannot be used.
    InvalidValue: 422, "invalid-document", "Invalid value";
    /// The uploaded certificate covers no host that the tenant has to itself.
    NoOwnHost: 422, "no-own-host", "No own host";
    /// A destination has not accepted the [test event](docs/guides/webhooks.md).
    WebhookFailed: 424, "webhook-failed", "The test event was not accepted";
    /// You exceed a limit of the [admin API](docs/reference/admin-api.md#limits) or the
    /// [tenant API](docs/reference/tenant-api.md#limits).
    TooManyCalls: 429, "too-many-calls", "Too many calls";
    /// The stream has reached its [limit](docs/reference/admin-api.md#limits) of subscribers.
    TooManySubscribers: 429, "too-many-subscribers", "Too many subscribers";
    /// A large OpenAPI description has waited 2 min for other uploads.
    TooManyUploads: 429, "too-many-uploads", "Too many uploads";

    /// The node has failed to sign the document.
    CannotSign: 500, "cannot-sign", "Internal error";
    /// The node cannot get random numbers.
    NoRandomness: 500, "no-randomness", "Internal error";
    /// The called node has forgotten a node, but cannot save this.
    OrderNotSaved: 500, "not-saved", "Not saved";
    /// An internal error has occurred.
    Panicked: 500, "panicked", "Internal error";
    /// An old [ACME account](docs/reference/acme.md#accounts) could not be replaced, and remains in use.
    AccountNotRenewed: 502, "account-not-renewed", "Account not renewed";
    /// The requested edge node did not respond.
    EdgeUnreachable: 502, "edge-unreachable", "The edge is unreachable";
    /// The node that `/v1/debug` names did not respond, or has refused the token.
    NoReport: 502, "no-report", "No report";
    /// The called node cannot pass the call on to the node that you have named.
    NodeUnreachable: 502, "edge-unreachable", "The node is unreachable";
    /// The node has not completed the call in time. Repeat the call.
    Busy: 503, "busy", "The node is busy";
    /// The [call log](docs/reference/calls.md) cannot be read now.
    CallsUnavailable: 503, "calls-unavailable", "Calls are unavailable";
    /// The demand would be 0, but a live node gave no value.
    DemandUnknown: 503, "demand-unknown", "Demand unknown";
    /// The called node cannot assemble the evidence. Its log has the reason.
    EvidenceUnavailable: 503, "evidence-unavailable", "Evidence is unavailable";
    /// The node does not know all other nodes yet. Repeat the call, or call another node.
    Joining: 503, "joining", "The node is joining";
    /// There is no leader. A change may still take effect. Repeat the call.
    NoMajority: 503, "no-majority", "No majority";
    /// No node that can order the certificate has responded.
    NoOrderer: 503, "no-orderer", "No orderer";
    /// The node cannot use the secret file [`fleet/portal`](docs/reference/portal.md#sessions).
    NoPortalSecret: 503, "no-portal-secret", "No secret for portals";
    // Clients know the type `no-majority` as the one after which they may repeat a call.
    /// No leader has confirmed the call in time, because a node is slow, behind or cut off. A change may still take
    /// effect. Repeat the call.
    NotConfirmed: 503, "no-majority", "Not confirmed";
    /// Another node has asked for the list of problems while this node is still collecting reports.
    NotKnown: 503, "not-known", "Not known yet";
    /// The node is not ready for the upload of a certificate. Repeat the call, or call another node.
    NotReady: 503, "not-ready", "Not ready";
    /// The leader has not confirmed a quota reset, or the node is too busy to ask.
    QuotasUnavailable: 503, "quotas-unavailable", "Quotas unavailable";
    /// The archive with the snapshots has failed.
    SnapshotUnavailable: 503, "no-snapshot", "No snapshot";
    /// The node is still copying [earlier texts](docs/reference/tenant-api.md#earlier-texts), or its disk fails. Call
    /// another node.
    TextsUnavailable: 503, "texts-unavailable", "Texts unavailable";
    /// The file of usage records cannot be read or written.
    UsageUnavailable: 503, "usage-unavailable", "Usage is unavailable";
    /// You have passed `require_all`. The change is published, but
    /// [some nodes have not confirmed it](docs/reference/confirmations.md). `result` has the usual body.
    Unconfirmed: 504, "unconfirmed", "Not confirmed by all nodes";
    /// The node cannot save the uploaded certificate. Nothing has changed.
    CannotSave: 507, "cannot-save", "Cannot save";
    /// The node cannot save a forced placement.
    NotSaved: 507, "not-saved", "Not saved";
}

#[cfg(test)]
mod tests {
    use graticule_node_api::UnconfirmedProblem;

    use super::*;

    #[test]
    fn problem_has_the_status_type_and_title_of_its_kind() {
        let problem = ProblemKind::InsufficientRole.with("use another token");
        assert_eq!(
            serde_json::to_string(&problem).unwrap(),
            r#"{"type":"urn:graticule:admin:role","title":"Insufficient role","status":403,"detail":"use another token"}"#
        );
        assert!(ProblemKind::InsufficientRole.is_kind_of(&problem));
        assert!(!ProblemKind::Browser.is_kind_of(&problem));
    }

    #[test]
    fn kinds_agree_with_the_constants_of_the_client_library() {
        assert_eq!(ProblemKind::UnknownPath.with("").r#type, Problem::UNKNOWN_PATH);
        assert_eq!(ProblemKind::Unconfirmed.with("").status, UnconfirmedProblem::STATUS);
    }
}
