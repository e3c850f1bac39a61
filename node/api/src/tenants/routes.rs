//! The table of routes of the tenant API, from which the server, the client and the description are built.

use http::Method;
use schemars::{Schema, SchemaGenerator};

use super::apis::{ApiDescription, ApiList, ApiResource};
use super::call_log::{CallPage, Locations};
use super::certificate::{CertificateRemoval, CertificateResource, CertificateUpload};
use super::erasure::ErasureResource;
use super::placement::{
    Failover, NewFailover, NewHold, NewMove, NewRelease, PlacementChange, PlacementResource, PlacementSummary,
};
use super::portal::{NewPortalLink, PortalLink};
use super::types::{
    ConsumerDocument, ConsumerPage, ConsumerResource, DomainResource, KeyDocument, KeyPage, KeyResource,
    NewKey, Removal, ResolvedTenant, Rollout, TenantDocument, TenantPage, TenantResource,
};
use super::usage::TenantUsage;
use super::values::{ConsumerPatch, KeyPatch, NewTopUp, TenantPatch, TopUpResource};
use crate::budgets::QuotaUsage;
use crate::domains::Domains;
use crate::evidence::EvidenceDocument;
use crate::history::DocumentTexts;

/// Declares [`TenantRoute`]: for each route its method, path and description, the parameters of its query, and the
/// types of its body and response.
macro_rules! routes {
    ($($name:ident: $method:ident $path:literal, $summary:literal, $query:expr, $($body:ty)? => $response:ty;)*) => {
        /// A route of the tenant API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum TenantRoute {
            $(#[doc = $summary] $name,)*
        }

        impl TenantRoute {
            /// All routes.
            pub const ALL: [Self; [$($path),*].len()] = [$(Self::$name),*];

            /// Returns the method.
            pub const fn method(self) -> Method {
                match self {
                    $(Self::$name => Method::$method,)*
                }
            }

            /// Returns the path, with its parameters in braces.
            pub const fn path(self) -> &'static str {
                match self {
                    $(Self::$name => $path,)*
                }
            }

            /// Returns the parameters that its query may have.
            pub const fn query(self) -> &'static [Parameter] {
                match self {
                    $(Self::$name => $query,)*
                }
            }

            pub(super) const fn summary(self) -> &'static str {
                match self {
                    $(Self::$name => $summary,)*
                }
            }

            pub(super) fn body(self, schemas: &mut SchemaGenerator) -> Option<Schema> {
                match self {
                    $(Self::$name => routes!(@optional $(schemas.subschema_for::<$body>())?),)*
                }
            }

            pub(super) fn response(self, schemas: &mut SchemaGenerator) -> Schema {
                match self {
                    $(Self::$name => schemas.subschema_for::<$response>(),)*
                }
            }
        }
    };
    (@optional) => { None };
    (@optional $value:expr) => { Some($value) };
}

routes! {
    ListTenants: GET "/v1/tenant-documents", "The tenants that the token may see, with their documents, in pages",
        &[Parameter::After, Parameter::Limit, Parameter::Plan, Parameter::Owner, Parameter::Metadata], => TenantPage;
    GetTenant: GET "/v1/tenants/{id}", "A tenant with its document",
        &[], => TenantResource;
    PutTenant: PUT "/v1/tenants/{id}", "Creates or replaces a tenant; it keeps `consumers`, `domains`, `suspended`, `owner`, `values`, `metadata` and uploaded APIs unless the body has them",
        CHANGE, TenantDocument => TenantResource;
    PatchTenant: PATCH "/v1/tenants/{id}", "Changes some keys of a tenant",
        CHANGE, TenantPatch => TenantResource;
    DeleteTenant: DELETE "/v1/tenants/{id}", "Removes a tenant",
        CHANGE, => Removal;
    GetResolved: GET "/v1/tenants/{id}/resolved", "A tenant's document merged with its plan, and where each key comes from",
        &[], => ResolvedTenant;
    GetChange: GET "/v1/tenants/{id}/changes/{change}", "The rollout of a change of a tenant",
        &[Parameter::Wait, Parameter::RequireAll], => Rollout;
    ListTexts: GET "/v1/tenants/{id}/texts", "The last 100 texts of a tenant's document, also after its removal",
        &[], => DocumentTexts;
    EraseTexts: DELETE "/v1/tenants/{id}/texts", "Erases a removed tenant from all nodes; `rollout.unconfirmed_nodes` names those that have not erased yet",
        &[Parameter::DryRun, Parameter::Adopt, Parameter::RequireAll], => Removal;
    GetErasure: GET "/v1/tenants/{id}/erasure", "The last erasure of an id, and the nodes that have not erased yet; `wait` waits up to 20 s for the live ones",
        &[Parameter::Wait], => ErasureResource;
    GetCertificate: GET "/v1/tenants/{id}/certificate", "The certificate that was uploaded for a tenant, without its key",
        &[], => CertificateResource;
    PutCertificate: PUT "/v1/tenants/{id}/certificate", "Uploads or replaces the certificate for a tenant's own hosts; the node must be in its receiving regions",
        &[Parameter::Wait, Parameter::RequireAll], CertificateUpload => CertificateResource;
    DeleteCertificate: DELETE "/v1/tenants/{id}/certificate", "Removes the uploaded certificate and its key",
        &[Parameter::Wait, Parameter::RequireAll], => CertificateRemoval;
    ListQuotas: GET "/v1/tenants/{id}/quotas", "What a tenant has used of its quotas, and when they begin again",
        &[Parameter::Consumer], => Vec<QuotaUsage>;
    ResetQuota: POST "/v1/tenants/{id}/quotas/{budget}/reset", "Sets what is used of a quota to 0",
        &[Parameter::Consumer, Parameter::RequireAll], => Vec<QuotaUsage>;
    GetUsage: GET "/v1/tenants/{id}/usage", "What all nodes have served for a tenant in a month; the called node must be in its regions",
        &[Parameter::Month], => TenantUsage;
    GetEvidence: GET "/v1/tenants/{id}/evidence", "The signed records of where all nodes have handled a tenant's requests in a month, also after its removal",
        &[Parameter::Month], => EvidenceDocument;
    ListCalls: GET "/v1/tenants/{id}/calls", "The call log of a tenant with a portal, newest first, in pages; the called node must be in its regions",
        CALL_SEARCH, => CallPage;
    GetLocations: GET "/v1/tenants/{id}/locations", "In which countries the calls of a tenant with a portal were received and served, by day",
        &[Parameter::Month], => Locations;
    CreatePortalLink: POST "/v1/tenants/{id}/portal-links", "Makes a link that signs a user in to the tenant's portal within 60 s; the called node must be in its regions",
        &[], NewPortalLink => PortalLink;
    DeletePortalSessions: DELETE "/v1/tenants/{id}/portal-sessions", "Ends all sessions and links of the tenant's portal",
        CHANGE, => Removal;
    GetTopUp: GET "/v1/tenants/{id}/top-ups/{top_up}", "A top-up",
        &[], => TopUpResource;
    PutTopUp: PUT "/v1/tenants/{id}/top-ups/{top_up}", "Adds an amount to a quota until its period ends, once for each id",
        CHANGE, NewTopUp => TopUpResource;
    DeleteTopUp: DELETE "/v1/tenants/{id}/top-ups/{top_up}", "Takes a top-up back",
        CHANGE, => Removal;
    ListDomains: GET "/v1/tenants/{id}/domains", "The hosts of a tenant, their DNS records and the state of their certificates",
        &[Parameter::Check], => Domains;
    GetDomain: GET "/v1/tenants/{id}/domains/{host}", "A domain with its status, and the records that the customer sets",
        &[Parameter::Check], => DomainResource;
    PutDomain: PUT "/v1/tenants/{id}/domains/{host}", "Adds a domain, without stages",
        CHANGE, => DomainResource;
    CheckDomain: POST "/v1/tenants/{id}/domains/{host}/check", "Looks up the records of a domain now, and records its proof if they have one",
        &[], => DomainResource;
    DeleteDomain: DELETE "/v1/tenants/{id}/domains/{host}", "Removes a domain, also from `match`",
        CHANGE, => Removal;
    ListApis: GET "/v1/tenants/{id}/apis", "The routes of a tenant that have the description of an API",
        &[], => ApiList;
    GetApi: GET "/v1/tenants/{id}/apis/{api}", "An API with its description",
        &[], => ApiResource;
    PutApi: PUT "/v1/tenants/{id}/apis/{api}", "Publishes a description in JSON or YAML, and its route; the API keeps the settings that the query lacks",
        API_CHANGE, ApiDescription => ApiResource;
    DeleteApi: DELETE "/v1/tenants/{id}/apis/{api}", "Removes a description, and with it the validation and the scope of its route",
        CHANGE, => Removal;
    ListConsumers: GET "/v1/tenants/{id}/consumers", "The consumers of a tenant, in pages",
        PAGE, => ConsumerPage;
    GetConsumer: GET "/v1/tenants/{id}/consumers/{consumer}", "A consumer",
        &[], => ConsumerResource;
    PutConsumer: PUT "/v1/tenants/{id}/consumers/{consumer}", "Creates or replaces a consumer; it keeps `keys`, `models`, `pin`, `pin_claim`, `pending`, and the team and scopes of an application, unless the body has them",
        CHANGE, ConsumerDocument => ConsumerResource;
    PatchConsumer: PATCH "/v1/tenants/{id}/consumers/{consumer}", "Changes some keys of a consumer, for example to approve it",
        CHANGE, ConsumerPatch => ConsumerResource;
    DeleteConsumer: DELETE "/v1/tenants/{id}/consumers/{consumer}", "Removes a consumer with its API keys",
        CHANGE, => Removal;
    ListKeys: GET "/v1/tenants/{id}/consumers/{consumer}/keys", "The API keys of a consumer, in pages",
        PAGE, => KeyPage;
    CreateKey: POST "/v1/tenants/{id}/consumers/{consumer}/keys", "Generates an API key and returns it once; creates the consumer if necessary",
        CHANGE, NewKey => KeyResource;
    GetKey: GET "/v1/tenants/{id}/consumers/{consumer}/keys/{key}", "The digest, expiry and last use of an API key",
        &[], => KeyResource;
    PutKey: PUT "/v1/tenants/{id}/consumers/{consumer}/keys/{key}", "Adds or replaces an API key that the caller has generated",
        CHANGE, KeyDocument => KeyResource;
    PatchKey: PATCH "/v1/tenants/{id}/consumers/{consumer}/keys/{key}", "Changes the expiry of an API key",
        CHANGE, KeyPatch => KeyResource;
    DeleteKey: DELETE "/v1/tenants/{id}/consumers/{consumer}/keys/{key}", "Revokes an API key under all its names, for good",
        CHANGE, => Removal;
    ErasePredecessors: DELETE "/v1/tenants/{id}/predecessors", "Erases the earlier tenants with this id from all nodes, and keeps the present one",
        &[Parameter::DryRun, Parameter::RequireAll], => Removal;
    GetPlacement: GET "/v1/tenants/{id}/placement", "The primary region, cell and epoch of a tenant, as the called node knows them",
        &[], => PlacementResource;
    HoldTenant: POST "/v1/tenants/{id}/hold", "Makes the writes of a tenant wait, and responds when none is in flight",
        &[], NewHold => PlacementChange;
    MoveTenant: POST "/v1/tenants/{id}/move", "Moves the primary of a tenant to another region or cell; repeat the call after an interruption",
        &[Parameter::DryRun, Parameter::Adopt, Parameter::RequireAll], NewMove => PlacementChange;
    ReleaseTenant: POST "/v1/tenants/{id}/release", "Ends a hold without a move",
        &[Parameter::RequireAll], NewRelease => PlacementChange;
    ListPlacements: GET "/v1/placements", "The number of primaries in each region, and the holds; for viewers and operators",
        &[], => PlacementSummary;
    FailOver: POST "/v1/failovers", "Moves all primaries out of a lost region, also without a majority of the voters; for operators",
        &[Parameter::DryRun, Parameter::RequireAll], NewFailover => Failover;
}

impl TenantRoute {
    /// Returns the name of the flag that forces a change, if the route has it beside its [`query`](Self::query).
    pub fn force_flag(self) -> Option<&'static str> {
        matches!(self, Self::PutTenant | Self::PatchTenant | Self::FailOver).then_some("force")
    }
}

/// A parameter of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parameter {
    /// The `next` of the previous page.
    After,
    /// The maximum number of items of a page.
    Limit,
    /// Only tenants of this plan.
    Plan,
    /// Only tenants of this owner.
    Owner,
    /// Only tenants with this metadata, as `KEY=VALUE`.
    Metadata,
    /// Only the counts or calls of this consumer.
    Consumer,
    /// A month in UTC, such as `2026-12`.
    Month,
    /// Only calls of this API.
    Api,
    /// Only calls of this operation.
    Operation,
    /// Only calls with a status of this class, such as `4xx`.
    Status,
    /// Only calls with this request id.
    RequestId,
    /// The `next` of the previous page of calls.
    Cursor,
    /// Whether to look up DNS records.
    Check,
    /// The `path_prefix` of the route of an API.
    Prefix,
    /// Whether requests are validated: `off`, `detect` or `block`.
    Validate,
    /// The state of an API: `draft` or `published`.
    State,
    /// The scope that the callers of an API need; empty for none.
    Scope,
    /// Checks a change without publishing it.
    DryRun,
    /// Waits for rollouts.
    Wait,
    /// Changes all nodes at once, or fails if the change needs stages.
    Now,
    /// Takes over a tenant that `graticule apply` manages.
    Adopt,
    /// Waits for rollouts, and fails unless all known nodes confirm the change.
    RequireAll,
}

impl Parameter {
    /// The maximum value of `limit`.
    pub const LIMIT_MAX: usize = 1_000;

    /// Returns the name in a query.
    pub const fn name(self) -> &'static str {
        match self {
            Self::After => "after",
            Self::Limit => "limit",
            Self::Plan => "plan",
            Self::Owner => "owner",
            Self::Metadata => "metadata",
            Self::Consumer => "consumer",
            Self::Month => "month",
            Self::Api => "api",
            Self::Operation => "operation",
            Self::Status => "status",
            Self::RequestId => "request_id",
            Self::Cursor => "cursor",
            Self::Check => "check",
            Self::Prefix => "prefix",
            Self::Validate => "validate",
            Self::State => "state",
            Self::Scope => "scope",
            Self::DryRun => "dry_run",
            Self::Wait => "wait",
            Self::Now => "now",
            Self::Adopt => "adopt",
            Self::RequireAll => crate::confirmation::REQUIRE_ALL,
        }
    }
}

const PAGE: &[Parameter] = &[Parameter::After, Parameter::Limit];
const CALL_SEARCH: &[Parameter] = &[
    Parameter::Consumer,
    Parameter::Api,
    Parameter::Operation,
    Parameter::Status,
    Parameter::RequestId,
    Parameter::Cursor,
    Parameter::Limit,
];
const API_CHANGE: &[Parameter] = &[
    Parameter::Prefix,
    Parameter::Validate,
    Parameter::State,
    Parameter::Scope,
    Parameter::DryRun,
    Parameter::Wait,
    Parameter::Now,
    Parameter::Adopt,
    Parameter::RequireAll,
];
const CHANGE: &[Parameter] =
    &[Parameter::DryRun, Parameter::Wait, Parameter::Now, Parameter::Adopt, Parameter::RequireAll];
