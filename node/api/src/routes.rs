//! The table of routes of the admin API, from which the server, the client and the API description are built.

use std::marker::PhantomData;

use schemars::generate::SchemaGenerator;
use schemars::{JsonSchema, Schema};
use serde::de::DeserializeOwned;

use crate::acme_accounts::{AcmeAccountQuery, AcmeAccounts};
use crate::budgets::{Budget, BudgetQuery, QuotaQuery, QuotaResetQuery, QuotaUsage};
use crate::call::{Call, Method};
use crate::capacity::{Capacity, CapacityQuery};
use crate::debug::{DebugQuery, DebugReport};
use crate::disconnect::{DisconnectQuery, Disconnected};
use crate::discovery::{Demand, DemandParameters};
use crate::domains::{Domain, DomainQuery, Domains, RenewQuery};
use crate::drain::{DialQuery, DrainQuery, Drained};
use crate::evidence::{CheckpointQuery, DailyCheckpoint, EvidenceDocument, EvidenceQuery};
use crate::findings::{Finding, Refusals};
use crate::fleet::{Session, Update, WatchEnd, WatchQuery};
use crate::forecast::{Forecast, ForecastQuery};
use crate::forget::{ForgetQuery, Forgotten};
use crate::history::{
    ChangeQuery, Committed, DocumentTexts, HaltQuery, History, HistoryChange, HistoryDocument, HistoryQuery,
    NewChange, NewHistory, NewRecovery, TextsQuery, UnconfirmedQuery, UseQuery, VoterQuery,
};
use crate::purge::{NewPurge, Purged};
use crate::reports::{Event, FeatureStatus, LoggedRequest, NodeCertificate, Reported, Status, Traffic};
use crate::requests::{FoundRequests, RequestQuery};
use crate::snapshots::{FoundQuery, NewRestore, RegionSnapshots, SnapshotQuery};
use crate::survey::{SourceFile, Survey};
use crate::tenant_text::{TenantText, TenantTextQuery};
use crate::types::{Change, Health, Node, Pool, Ready, ReadyQuery, Region, Reload, Tenant, Tunnel};
use crate::usage::{
    UsageAcknowledgeQuery, UsageAcknowledged, UsagePage, UsagePageQuery, UsageQuery, UsageTotals,
};
use crate::waf::{WafBlockQuery, WafBlocks};
use crate::webhooks::{WebhookStatus, WebhookTest, WebhookTestQuery};
use crate::why::{Why, WhyQuery};

/// Declares the function of the client for one route, if the table names one.
macro_rules! call {
    ($route:ident $path:literal $summary:literal [] $($types:tt)*) => {};
    (
        $route:ident $path:literal $summary:literal [$(#[$note:meta])* $call:ident]
        [$($query:ty)?] [$($body:ty)?] [$response:ty]
    ) => {
        #[doc = concat!("`", $path, "`: ", $summary, ".")]
        $(#[$note])*
        pub fn $call($(query: &$query,)? $(body: &$body,)?) -> Call<$response> {
            Route::$route.call() $(.with_query::<$query>(query))? $(.with_body::<$body>(body))?
        }
    };
}

/// Declares [`Route`]: for each route its path, a one-line description for users of the API and any `details`, the
/// types of its query and of its JSON body if it has them, and the [`Content`] of its response. `call` names the
/// function of the client that takes exactly these types.
macro_rules! routes {
    ($(
        $name:ident: $path:literal, $summary:literal,
        $(details: $details:literal,)?
        $($(#[$note:meta])* call: $call:ident,)?
        $(query: $query:ty,)? $(body: $body:ty,)? response: $content:ident $(<$item:ty>)?;
    )*) => {
        /// A route of the admin API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Route {
            $(#[doc = $summary] $name,)*
        }

        impl Route {
            /// All routes.
            pub const ALL: [Self; [$($path),*].len()] = [$(Self::$name),*];

            /// Returns the path.
            pub const fn path(self) -> &'static str {
                match self {
                    $(Self::$name => $path,)*
                }
            }

            /// Returns a one-line description.
            pub const fn summary(self) -> &'static str {
                match self {
                    $(Self::$name => $summary,)*
                }
            }

            /// Returns what users of the API need to know beyond the summary.
            pub(crate) const fn details(self) -> Option<&'static str> {
                match self {
                    $(Self::$name => routes!(@optional $($details)?),)*
                }
            }

            pub(crate) fn types(self) -> RouteTypes {
                match self {
                    $(Self::$name => RouteTypes {
                        query: routes!(@optional $(SchemaGenerator::into_root_schema_for::<$query>)?),
                        body: routes!(@optional $(SchemaGenerator::subschema_for::<$body>)?),
                        media_type: <$content $(<$item>)?>::MEDIA_TYPE,
                        response: <$content $(<$item>)?>::schema,
                    },)*
                }
            }
        }

        /// The functions of the client that the table declares.
        pub(crate) mod calls {
            #[allow(clippy::wildcard_imports, reason = "they take and return the types of the table")]
            use super::*;

            $(call! { $name $path $summary [$($(#[$note])* $call)?] [$($query)?] [$($body)?] [$($item)?] })*
        }
    };
    (@optional) => { None };
    (@optional $value:expr) => { Some($value) };
}

routes! {
    Health: "/v1/health", "The node's name, region and version",
        /// It succeeds whenever the process is running.
        call: health, response: Json<Health>;
    Ready: "/v1/ready", "Whether the node is ready for requests: 200 if so, else 503 with the same type",
        query: ReadyQuery, response: Json<Ready>;
    Problems: "/v1/problems", "What is wrong in the fleet now, worst first",
        call: problems, response: Json<Vec<Finding>>;
    Nodes: "/v1/nodes", "Every node that this one knows by gossip, by name",
        call: nodes, response: Json<Vec<Node>>;
    Regions: "/v1/regions", "Every region of the fleet document, by name",
        call: regions, response: Json<Vec<Region>>;
    Tenants: "/v1/tenants", "Every tenant, by id",
        call: tenants, response: Json<Vec<Tenant>>;
    Document: "/v1/document", "The text of a tenant's document and of its plan",
        call: tenant_text, query: TenantTextQuery, response: Json<TenantText>;
    Pools: "/v1/pools", "The pools of this node's region",
        details: "A backend's `condition` is `usable`, `failed` (its health check fails), `unchecked` (it is new), \
            `ejected` (requests have failed), `standby` or `refused`. Its `traffic` has the latest requests of this \
            node, with their errors and latency.",
        call: pools, response: Json<Vec<Pool>>;
    Demand: "/v1/demand", "The requests for a pool at all nodes of this region, for autoscalers",
        details: "The demand is summed over the nodes of the called node's region that respond within 2 s. The \
            response includes a forecast and, with `failover=true`, the demand after the loss of another region.",
        call: demand_with, query: DemandParameters, response: Json<Demand>;
    Capacity: "/v1/capacity", "Whether the pools of each region could carry the demand after the loss of another",
        call: capacity, query: CapacityQuery, response: Json<Capacity>;
    Tunnels: "/v1/tunnels", "The peers that this node keeps control tunnels to",
        call: tunnels, response: Json<Vec<Tunnel>>;
    Reloads: "/v1/reloads", "Whether the node uses the current version of its files, and why not",
        call: reloads, response: Json<Vec<Reload>>;
    Why: "/v1/why", "The routing decision for a request, with all candidate regions",
        details: "Each region gets a verdict. `stages` lists the request policies, including policies that a refused \
            request would never reach. A region's `tier` is 0 for `residency.allow`, and 1 for the first fallback. \
            `headers` may have up to 4,096 bytes.",
        /// The request is not sent.
        call: why, query: WhyQuery, response: Json<Why>;
    Requests: "/v1/requests", "The recent requests of all nodes, with what has happened to each",
        details: "`missing_nodes` names the nodes whose requests are missing. `withheld_by` names the nodes that you \
            must call for details which may not leave their regions.",
        call: requests, query: RequestQuery, response: Json<FoundRequests>;
    WafBlocks: "/v1/waf/blocks", "Why the firewall of any node has refused the request with an id",
        call: waf_blocks, query: WafBlockQuery, response: Json<WafBlocks>;
    Events: "/v1/events", "Changes at this node from now on, as server-sent events",
        details: "The stream may miss a change that is reverted within 250 ms. The event `primary` reports a hold or \
            move of the tenant in `subject`, for example as `us-east held, epoch 1`.",
        response: Events<Change>;
    Watch: "/v1/watch", "Lists of the whole fleet, followed by their changes, as server-sent events",
        query: WatchQuery, response: Updates;
    Forecast: "/v1/forecast", "The estimated effect of nodes leaving",
        details: "The estimate assumes that the nodes of a region have equal capacity. With `copies=check`, the \
            response also says whether the copies of the nodes are whole. `copies=complete` first lets the remaining \
            nodes take the copies over, as `graticule drain` does. `copies=final` waits up to about 15 s for draining \
            nodes to hand over their last records. Repeat that call at once for nodes with `is_pending`, because a \
            node exits 2 s after its hand-over.",
        call: forecast, query: ForecastQuery, response: Json<Forecast>;
    Survey: "/v1/survey", "The status, tunnels and traffic of all nodes at one moment",
        call: survey, response: Json<Survey>;
    Sources: "/v1/sources", "The documents that this node uses, with the files that they name",
        details: "The response has up to 256 MiB of documents.",
        call: sources, response: Json<Vec<SourceFile>>;
    Budgets: "/v1/budgets", "The budgets of tenants at every node",
        details: "Unless you name a `tenant`, other nodes report only the limits that have traffic, were exceeded or \
            lack a lease.",
        call: budgets, query: BudgetQuery, response: Json<Vec<Reported<Budget>>>;
    Quotas: "/v1/quotas", "What a tenant has used of its quotas in the whole fleet, and when they begin again",
        details: "The counts lag by up to half a second.",
        call: quotas, query: QuotaQuery, response: Json<Vec<QuotaUsage>>;
    QuotaReset: "/v1/quotas/reset", "Sets what is used of a quota to 0",
        details: "The status is 503 if the leader does not confirm the reset.",
        call: reset_quota, query: QuotaResetQuery, response: Json<Vec<QuotaUsage>>;
    Domains: "/v1/domains", "The hosts of tenants, with the state of their automatic certificates",
        call: domains, query: DomainQuery, response: Json<Domains>;
    DomainRenew: "/v1/domains/renew", "Begins to replace the certificate of a host, and returns its state before",
        call: renew_domain, query: RenewQuery, response: Json<Domain>;
    AcmeAccounts: "/v1/domains/accounts", "The accounts of each region at each CA",
        call: acme_accounts, response: Json<AcmeAccounts>;
    AcmeAccountRenew: "/v1/domains/accounts/renew", "Replaces accounts at CAs with new ones, and returns all accounts",
        details: "The status is 502 if one of the accounts could not be replaced.",
        call: renew_acme_accounts, query: AcmeAccountQuery, response: Json<AcmeAccounts>;
    Purge: "/v1/purge", "Removes responses of a tenant from the caches of all nodes",
        /// Check [`Purged::is_complete`].
        call: purge, body: NewPurge, response: Json<Purged>;
    Disconnect: "/v1/disconnect", "Ends the requests in flight and open connections of a tenant at all nodes",
        /// Check [`Disconnected::is_complete`].
        call: disconnect, query: DisconnectQuery, response: Json<Disconnected>;
    Usage: "/v1/usage", "What this node has served in a month, by tenant and consumer",
        details: "The response has up to 100,000 totals, and sets `truncated` if there are more. `gaps` includes the \
            disks of departed nodes. To get the archived totals of such a disk, pass `disk` to a node of its region.",
        call: usage, query: UsageQuery, response: Json<UsageTotals>;
    UsageRecords: "/v1/usage/records", "This node's usage records that are not acknowledged, oldest first",
        details: "A page has up to 1,000 records. When all its own records are acknowledged, one node of each region \
            continues with the records of departed nodes, in pages of up to 5,000. On the last page, `stopped_nodes` \
            names the nodes that have left and may have further records.",
        call: usage_records, query: UsagePageQuery, response: Json<UsagePage>;
    UsageAcknowledge: "/v1/usage/acknowledge", "Removes the usage records up to a cursor, after their export",
        details: "You can safely repeat the call. A cursor deletes nothing on another node, or on a node that has \
            since lost its disk.",
        /// Call it only when the records are durable elsewhere.
        call: acknowledge_usage, query: UsageAcknowledgeQuery, response: Json<UsageAcknowledged>;
    EvidenceCheckpoint: "/v1/evidence/checkpoint", "The newest signed record of every node, for an auditor",
        details: "The call takes up to a minute. It succeeds even if nodes do not answer, and lists these nodes in \
            `missing`.",
        call: evidence_checkpoint, response: Json<EvidenceDocument>;
    EvidenceCheckpoints: "/v1/evidence/checkpoints", "The daily checkpoints of this node, the oldest first, up to 7 at a time",
        details: "Pass the last `day` as `after` until the list is empty.",
        call: evidence_checkpoints, query: CheckpointQuery, response: Json<Vec<DailyCheckpoint>>;
    EvidenceReport: "/v1/evidence/report", "The signed records of all nodes for a month, with what they say about one tenant",
        details: "The call takes up to a minute. It succeeds even if nodes do not answer, and lists these nodes in \
            `missing`. For a removed tenant, also pass its incarnation in `life`.",
        call: evidence_report, query: EvidenceQuery, response: Json<EvidenceDocument>;
    Webhooks: "/v1/webhooks", "How this node delivers events to each destination",
        call: webhooks, response: Json<Vec<WebhookStatus>>;
    WebhookTest: "/v1/webhooks/test", "Sends a test event from this node, and resumes the delivery if it is accepted",
        /// It fails unless all selected destinations accept the event.
        call: test_webhooks, query: WebhookTestQuery, response: Json<Vec<WebhookTest>>;
    Session: "/v1/session", "The name and role of the caller's token",
        call: session, response: Json<Session>;
    Drain: "/v1/drain", "Drains nodes without losing requests",
        details: "Without `node` or `region`, the called node drains. Check each node in the response: an `error` or a \
            null `stage` means that the node has refused the order, or has not confirmed it.",
        call: drain, query: DrainQuery, response: Json<Vec<Drained>>;
    Undrain: "/v1/undrain", "Cancels the drain of nodes that still accept connections",
        details: "You can cancel a drain only during `drain.delay` (the stage `draining`), and only if no signal such \
            as `SIGTERM` started it. The parameters and the response are those of `/v1/drain`.",
        call: undrain, query: DrainQuery, response: Json<Vec<Drained>>;
    Cordon: "/v1/cordon", "Takes traffic away from a node or a region, which keeps running",
        details: "Without `node` or `region`, the called node is cordoned. Check each node in the response: an `error` \
            or a null `stage` means that the node has refused the order, or has not confirmed it.",
        call: cordon, query: DrainQuery, response: Json<Vec<Drained>>;
    Uncordon: "/v1/uncordon", "Lifts the cordon of a node or a region",
        details: "The parameters and the response are those of `/v1/cordon`.",
        call: uncordon, query: DrainQuery, response: Json<Vec<Drained>>;
    Dial: "/v1/dial", "Moves a percentage of a region's requests to other regions",
        details: "Check each node in the response: an `error` or a null `stage` means that the node has refused the \
            order, or has not confirmed it.",
        call: dial, query: DialQuery, response: Json<Vec<Drained>>;
    Forget: "/v1/forget", "Forgets nodes that are gone for good, at all other nodes",
        call: forget, query: ForgetQuery, response: Json<Forgotten>;
    History: "/v1/history", "The history of the fleet's documents: changes, voters and leader",
        details: "A node may lag behind the leader. Before you read documents, call this path with `confirmed=true`, \
            which waits until the node has caught up, or returns 503.",
        query: HistoryQuery, response: Json<History>;
    HistoryDocuments: "/v1/history/documents", "The documents of the history, with their texts",
        call: history_documents, response: Json<Vec<HistoryDocument>>;
    HistoryTexts: "/v1/history/texts", "The last 100 texts of a document",
        call: history_texts, query: TextsQuery, response: Json<DocumentTexts>;
    HistoryUse: "/v1/history/use", "The live nodes that confirm that they use the history up to a change",
        call: history_use, query: UseQuery, response: Json<Vec<String>>;
    HistoryUnconfirmed: "/v1/history/unconfirmed", "The known nodes that do not confirm that they use the called node's history",
        call: unconfirmed_nodes, query: UnconfirmedQuery, response: Json<Committed>;
    HistoryFound: "/v1/history/found", "Begins the history of a fleet",
        query: FoundQuery, body: NewHistory, response: Json<Committed>;
    HistoryRecover: "/v1/history/recover", "Continues the history with the called node as the only voter",
        call: order_recovery, body: NewRecovery, response: Json<Committed>;
    HistoryChanges: "/v1/history/changes", "Publishes signed documents",
        details: "You can send a change to any node. A change that you send twice takes effect once. With \
            `require_all`, a change that is rolled back or halted gets 409 `rollout-failed`.",
        query: ChangeQuery, body: NewChange, response: Json<Committed>;
    HistoryVoters: "/v1/history/voters", "Adds or removes a voter, or lets the leader select them",
        call: change_voters, query: VoterQuery, response: Json<Committed>;
    HistoryHalt: "/v1/history/halt", "Halts the rollout of a change",
        call: halt_change, query: HaltQuery, response: Json<Committed>;
    HistorySnapshot: "/v1/history/snapshot", "A snapshot of all replicated state",
        query: SnapshotQuery, response: Binary;
    HistorySnapshots: "/v1/history/snapshots", "The snapshots in the archive of each region",
        call: snapshots, response: Json<Vec<RegionSnapshots>>;
    HistoryRestore: "/v1/history/restore", "Restores a snapshot in a fleet without history",
        body: NewRestore, response: Json<Committed>;
    DebugReport: "/v1/debug", "The settings and metrics of any node without secrets, for a bug report",
        call: debug_report, query: DebugQuery, response: Json<DebugReport>;
    Metrics: "/metrics", "The node's metrics, in Prometheus's text format",
        response: Text;
    OpenApi: "/openapi.json", "This description",
        response: AnyJson;
}

impl Route {
    /// Returns the route of a path without a query.
    pub fn of(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|route| route.path() == path)
    }

    /// Returns a call without a query and a body.
    pub(crate) fn call<T: DeserializeOwned>(self) -> Call<T> {
        Call::new(if self.is_change() { Method::Post } else { Method::Get }, self.path())
    }

    /// Returns whether the route changes something and therefore requires `POST`.
    pub const fn is_change(self) -> bool {
        self.effect().is_some()
    }

    /// Returns whether the route adds an entry to the history, and takes the parameter `no_wait`.
    pub const fn changes_history(self) -> bool {
        matches!(self.effect(), Some(Effect::History))
    }

    /// Returns whether the route names the nodes that have not confirmed its change, and takes the parameter
    /// `require_all`.
    pub const fn is_confirmed_by_nodes(self) -> bool {
        matches!(self.effect(), Some(Effect::Nodes | Effect::History))
    }

    /// Returns whether the route is available without a token and without a rate limit: probes, and
    /// content that is the same for all callers.
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Health | Self::Ready | Self::OpenApi)
    }

    /// Returns `None` if the route only reads.
    const fn effect(self) -> Option<Effect> {
        match self {
            Self::DomainRenew | Self::AcmeAccountRenew | Self::UsageAcknowledge | Self::WebhookTest => {
                Some(Effect::OneNode)
            }
            Self::Drain
            | Self::Undrain
            | Self::Cordon
            | Self::Uncordon
            | Self::Dial
            | Self::Forget
            | Self::QuotaReset
            | Self::Purge
            | Self::Disconnect => Some(Effect::Nodes),
            Self::HistoryFound
            | Self::HistoryRecover
            | Self::HistoryRestore
            | Self::HistoryChanges
            | Self::HistoryVoters
            | Self::HistoryHalt => Some(Effect::History),
            _ => None,
        }
    }
}

/// What a route changes.
enum Effect {
    /// The state of one node, which no other has to confirm.
    OneNode,
    /// The state of several nodes, each of which confirms the order.
    Nodes,
    /// The history, whose new entry every node confirms.
    History,
}

/// The functions that generate the schemas of a route.
pub(crate) struct RouteTypes {
    pub(crate) query: Option<fn(SchemaGenerator) -> Schema>,
    pub(crate) body: Option<fn(&mut SchemaGenerator) -> Schema>,
    pub(crate) media_type: &'static str,
    pub(crate) response: fn(&mut SchemaGenerator) -> Schema,
}

/// The content of a successful response.
trait Content {
    const MEDIA_TYPE: &'static str;

    fn schema(schemas: &mut SchemaGenerator) -> Schema;
}

struct Json<T>(PhantomData<T>);
struct AnyJson;
struct Text;
struct Binary;
/// Server-sent events, each with data of type `T`.
struct Events<T>(PhantomData<T>);
/// Server-sent events with the updates of lists.
struct Updates;

impl<T: JsonSchema> Content for Json<T> {
    const MEDIA_TYPE: &'static str = "application/json";

    fn schema(schemas: &mut SchemaGenerator) -> Schema {
        schemas.subschema_for::<T>()
    }
}

impl Content for AnyJson {
    const MEDIA_TYPE: &'static str = "application/json";

    fn schema(_: &mut SchemaGenerator) -> Schema {
        // Some generators of clients do not accept the equivalent `true`.
        schemars::json_schema!({})
    }
}

impl Content for Binary {
    const MEDIA_TYPE: &'static str = "application/octet-stream";

    fn schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({ "type": "string", "format": "binary" })
    }
}

impl Content for Text {
    const MEDIA_TYPE: &'static str = "text/plain";

    fn schema(schemas: &mut SchemaGenerator) -> Schema {
        schemas.subschema_for::<String>()
    }
}

impl<T: JsonSchema> Content for Events<T> {
    const MEDIA_TYPE: &'static str = "text/event-stream";

    fn schema(schemas: &mut SchemaGenerator) -> Schema {
        schemas.subschema_for::<T>()
    }
}

impl Content for Updates {
    const MEDIA_TYPE: &'static str = "text/event-stream";

    fn schema(schemas: &mut SchemaGenerator) -> Schema {
        let updates = [
            schemas.subschema_for::<Update<Node>>(),
            schemas.subschema_for::<Update<Region>>(),
            schemas.subschema_for::<Update<Tenant>>(),
            schemas.subschema_for::<Update<HistoryChange>>(),
            schemas.subschema_for::<Update<Reported<Status>>>(),
            schemas.subschema_for::<Update<Reported<Tunnel>>>(),
            schemas.subschema_for::<Update<Reported<Pool>>>(),
            schemas.subschema_for::<Update<Reported<Reload>>>(),
            schemas.subschema_for::<Update<Reported<Traffic>>>(),
            schemas.subschema_for::<Update<Reported<Budget>>>(),
            schemas.subschema_for::<Update<Reported<Event>>>(),
            schemas.subschema_for::<Update<Reported<LoggedRequest>>>(),
            schemas.subschema_for::<Update<Domain>>(),
            schemas.subschema_for::<Update<Reported<Refusals>>>(),
            schemas.subschema_for::<Update<Reported<Finding>>>(),
            schemas.subschema_for::<Update<Finding>>(),
            schemas.subschema_for::<Update<Reported<NodeCertificate>>>(),
            schemas.subschema_for::<Update<Reported<FeatureStatus>>>(),
            schemas.subschema_for::<WatchEnd>(),
        ];
        schemars::json_schema!({ "anyOf": updates })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_is_found_by_its_path() {
        for route in Route::ALL {
            assert_eq!(Route::of(route.path()), Some(route));
        }
        assert_eq!(Route::of("/v1/other"), None);
    }
}
