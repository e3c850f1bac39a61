//! The kinds of problems, each with its runbook and the first thing to do.

use graticule_node_api::Finding;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub(crate) enum Severity {
    /// Requests fail, or a region cannot serve them.
    Critical,
    /// Requests are slow or limited, or will fail unless somebody acts.
    Warning,
    /// It may be intended.
    Notice,
}

impl Severity {
    /// Returns the severity of a finding. An unknown one, as from a later release, counts as a warning.
    pub(crate) fn of(finding: &Finding) -> Self {
        let known =
            [Self::Critical, Self::Notice].into_iter().find(|known| known.into_str() == finding.severity);
        known.unwrap_or(Self::Warning)
    }

    pub(crate) fn critical_if(condition: bool) -> Self {
        if condition { Self::Critical } else { Self::Warning }
    }
}

/// Declares [`Kind`]: for each its label, the anchor of its runbook, and the action.
macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident: $label:literal, $anchor:literal, $action:literal;)*) => {
        /// Within one severity, problems are listed in this order: causes before their effects.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Kind {
            $($(#[$doc])* $name,)*
        }

        const ROWS: &[[&str; 3]] = &[$([$label, $anchor, $action]),*];
    };
}

// `.ci/generate-docs` writes docs/generated/problems.md from this table, with a link to each runbook, which
// `.ci/checks/docs` follows. Each comment says when nodes report the problem.
kinds! {
    /// No node of a region responds. This is a notice if the region is cordoned.
    RegionDown: "region-down", "region-lost",
        "Ask a node of a third region whether it reaches this one, and remove its edges from DNS.";
    /// A [DNS name or service](docs/reference/discovery.md#failures) of a pool cannot be looked up. This is critical if
    /// the pool has no backend.
    DiscoveryFailing: "discovery-failing", "discovery-fails",
        "Restore the registry or the node's access to it, or correct the name in the pool.";
    /// A pool has lost all its backends. A backend counts as lost if it fails its health check, is ejected, or has
    /// three failed connections or five other failures in a row.
    BackendsDown: "backends-down", "backends-down",
        "Start the backends, or correct their addresses or their health check.";
    /// A pool has lost some backends, 10 % of a backend's requests fail, or 90 % of a backend's clients leave after a
    /// second or more without a response. Backends that respond with 5xx or a broken body cause this problem rather
    /// than `backends-down`, however many they are.
    BackendsFailing: "backends-failing", "backends-down",
        "Read the logs of these backends; replace one that fails alone, or undo the last deployment if all do.";
    /// A backend's median latency is four times the usual one, and 200 ms more.
    BackendsSlow: "backends-slow", "backends-slow",
        "Check the load of these backends, and what they depend on, such as a database.";
    /// A model is in [cooldown](docs/reference/models.md#cooldown) or has failed a tenant three times in a row, or a
    /// [key file](docs/reference/models.md#keys) is unusable or [yields no token](docs/reference/clouds.md#renewal).
    /// This is a notice if the file is only missing.
    ProviderFailing: "provider-failing", "provider-fails",
        "Check the provider's key on the nodes, its URL, and the name of the model.";
    /// A WAF engine fails its probe, or a tenant's residency forbids its place. This is critical if tenants need it and
    /// the node has no other engine.
    WafEngineDown: "waf-engine-down", "firewall-engine-down",
        "Start the engine with the files of `graticule waf config`, and name it in `[waf]` of node.toml.";
    /// A node refuses tenants because their
    /// [`unconfirmed_max`](docs/reference/confirmations.md#limit-the-time-without-confirmation) has passed. This is
    /// critical.
    RulesUnconfirmed: "rules-unconfirmed", "rules-unconfirmed",
        "Restore the node's links and a majority of the voters; meanwhile, send its clients to other nodes.";
    /// The [primary region](docs/guides/primary.md) of tenants is down, cut off or forbidden, or lacks their pool. This
    /// is critical.
    PrimaryUnusable: "primary-unusable", "primary-unusable",
        "Restore the region, its pool or its permission, or promote a standby and run `graticule tenant failover`.";
    /// A [name server](docs/reference/dns.md) is not ready, has no address for a tenant, or finds a fault in the
    /// delegation.
    NameServerFailing: "name-server-failing", "name-server-fails",
        "Run `graticule domains` for the delegation, and `graticule why` on the name server for its answers.";
    /// `networks` has refused a request that came through an
    /// [untrusted proxy](docs/reference/request-policies.md#behind-a-proxy).
    ClientUnknown: "client-unknown", "client-unknown",
        "Add the proxy to `ingress.trusted` in node.toml, and restart the nodes one at a time.";
    /// 5 % of a tenant's requests [fail](docs/reference/monitoring.md#results-of-requests), or 1 % if that is five
    /// times the usual share.
    TenantFailing: "tenant-failing", "tenant-failing",
        "Look at the tenant's pools and at its requests with status 5xx.";
    /// Nodes refuse half of a tenant's requests with 401 or 403, or 5 % for their credentials if that is three times
    /// the usual share of 4xx. This is a notice if the reason is a suspension, or credentials that are wrong, expired
    /// or insufficient. It is critical if more than five tenants are locked out, and these are half of the tenants with
    /// traffic.
    TenantLockedOut: "tenant-locked-out", "tenant-locked-out",
        "Check the last change of the tenant's keys, issuer and access rules.";
    /// In the last minute, a node has redirected a request to HTTPS that an untrusted proxy reports as HTTPS, or one
    /// client's URL ten times in 5 s.
    RedirectLoop: "redirect-loop", "redirect-loop",
        "If a proxy of yours ends TLS, add it to `ingress.trusted`, and let it send `X-Forwarded-Proto`.";
    /// A strict rate limit cannot be enforced exactly.
    BudgetWithoutLease: "budget-without-lease", "budget-without-a-lease",
        "Run `graticule voter list`, and restore a majority of the voters.";
    /// Live nodes have no tunnel, or a worker's port is blocked.
    LinkDown: "link-down", "udp-blocked",
        "Allow UDP in both directions, for the mesh port and one more for each worker.";
    /// Tunnels take a [detour](docs/reference/tunnels.md#detours), because the direct path is broken, slow or lossy.
    /// The problem appears once for each pair of regions, in place of `link-lossy` and `link-slow`.
    LinkDetoured: "link-detoured", "link-detoured",
        "Measure the direct route with `mtr --udp` in both directions, and check the firewalls.";
    /// A node has crashed or been killed three times within an hour.
    NodeRestarting: "node-restarting", "node-keeps-restarting",
        "Read the node's log from before each start, and look for kills by the kernel or the supervisor.";
    /// A node does not respond. This is a notice if the node is cordoned.
    NodeDown: "node-down", "node-down",
        "Read the node's log, and start it again.";
    /// A node's [readiness check](docs/reference/admin-api.md#ready) fails.
    NodeNotReady: "node-not-ready", "node-not-ready",
        "Read the node's log; load balancers avoid it meanwhile.";
    /// A node's load is at least 0.95.
    NodeOverloaded: "node-overloaded", "node-overloaded",
        "Add nodes to the region, or limit the busiest tenant.";
    /// Nodes [spill](docs/reference/graded-health.md) requests from a region. This is a notice while the region
    /// recovers.
    RegionDegraded: "region-degraded", "region-degraded",
        "Check the backends in the region and what they depend on; its traffic returns by itself.";
    /// Most tenants or all links of a region have become slow. This is a notice if the region was always four times
    /// slower than another region.
    RegionSlow: "region-slow", "region-slow",
        "Check the backends and the network of the region; `graticule cordon` moves its requests elsewhere.";
    /// Nodes refuse 5 % of a tenant's requests with 429. This is a notice if the reason is an exceeded limit or quota.
    TenantThrottled: "tenant-throttled", "tenant-throttled",
        "Run `graticule budget TENANT`; raise the limit, or tell the tenant.";
    /// 90 % of a tenant's requests get a 4xx status for another reason, or 25 % if that is three times the usual share.
    TenantRejected: "tenant-rejected", "tenant-rejected",
        "Look at the tenant's requests with status 4xx.";
    /// A tenant's requests queue for a [shared pool](docs/reference/pools.md#fair-sharing).
    TenantHeldBack: "tenant-held-back", "tenant-held-back",
        "Add backends to the pool, or raise the tenant's weight.";
    /// 1 % of the probes between two regions are lost. Between single nodes, detection is reliable from 3 %.
    LinkLossy: "link-lossy", "link-lossy-or-slow",
        "Measure the route with `mtr --udp`, and tell the provider.";
    /// A round trip takes 2.5 times what the distance explains, plus 20 ms.
    LinkSlow: "link-slow", "link-lossy-or-slow",
        "Measure the route with `mtr --udp`, and check the coordinates of both regions.";
    /// A tenant's median latency has doubled, and risen by 50 ms.
    TenantSlow: "tenant-slow", "unusual-traffic",
        "Check where its requests are served, and its backends there.";
    /// A node has a [key for a host](docs/reference/passthrough.md#keys-outside-the-receiving-regions) that its region
    /// may not receive.
    KeyOutsideRegions: "key-outside-regions", "key-outside-its-regions",
        "Remove the certificate from these nodes and replace its key, or give the tenant another host.";
    /// A node with `[evidence]` has recorded something that a tenant's rules forbid, or has
    /// [served by outdated rules](docs/reference/problems.md#outdated-rules).
    ResidencyViolated: "residency-violated", "residency-violated",
        "Run `graticule evidence report TENANT`, verify it to see what has happened, and tell the tenant.";
    /// A node uses an [unsafe document](docs/reference/formats.md#unsafe-documents).
    DocumentUnsafe: "document-unsafe", "unsafe-document",
        "Run `graticule check` on the documents, and write the safe form or the intent that it names.";
    /// A node ignores [secret files](docs/reference/erasure.md#secret-files) that may belong to an earlier tenant with
    /// the same id.
    SecretFilesWithheld: "secret-files-withheld", "secret-files-withheld",
        "Delete the directory on these nodes, or confirm that its files belong to the present tenant.";
    /// A node cannot read the [portal](docs/reference/portal.md) secret, or has recently found no node to sign a
    /// submitted form.
    PortalFailing: "portal-failing", "portal-fails",
        "Give all nodes the same file `fleet/portal`, and a node in the tenant's regions `admin.signing_key`.";
    /// A store in a node's [data directory](docs/reference/stores.md#stores) hangs, cannot be read or
    /// written, or has data that was moved aside.
    StoreFailing: "store-failing", "store-fails",
        "Check the node's disk and make room on it; then move or delete what the node has put aside.";
    /// A node cannot use its region's [archive](docs/guides/archive.md), or the bucket may keep old versions or deleted
    /// objects.
    ArchiveFailing: "archive-failing", "archive-fails",
        "Repair the bucket or the access to it, and replace no machine until the nodes have caught up.";
    /// A node's [copy](docs/reference/copies.md) has lagged for 2 minutes. This is a notice if no other node may hold
    /// one.
    CopyMissing: "copy-missing", "copy-missing",
        "Add or repair a node that may hold the copy, or give the region an `[archive]`; keep this node's disk.";
    /// A node cannot write or sign its [evidence](docs/reference/evidence.md#gaps).
    EvidenceFailing: "evidence-failing", "evidence-fails",
        "Read the node's log, and make room on its disk; after an hour, reports have a gap.";
    /// A node's [clock](docs/reference/quotas.md#clocks) is more than 2 s from most other nodes.
    ClockSkew: "clock-skew", "clock-skew",
        "Set the node's clock, and repair its time service; no restart is needed.";
    /// The time of a node's records has jumped, or is more than a minute ahead of the fleet's.
    EvidenceShifted: "evidence-shifted", "evidence-shifted",
        "Repair the node's time service, and let the node start only once its clock is set.";
    /// A node lacks `[evidence]` while another has it.
    EvidenceMissing: "evidence-missing", "evidence-missing",
        "Add `[evidence]` to the node.toml of these nodes, and restart them one at a time.";
    /// Nodes differ in a [setting that should be alike](docs/reference/problems.md#settings-that-should-be-alike).
    SettingsDiffer: "settings-differ", "settings-differ",
        "Compare the setting in the node.toml of these nodes with that of the others, and make them alike.";
    /// A node's `node.toml` has a change that only a restart applies. This is a notice.
    RestartNeeded: "restart-needed", "restart-needed",
        "Restart these nodes one at a time, or undo the change of their node.toml.";
    /// No node has the key of an [uploaded certificate](docs/reference/acme.md#uploaded-keys).
    KeyLost: "key-lost", "uploaded-key-lost",
        "Start a node that has the key, upload the certificate again, or remove the upload.";
    /// A certificate expires within 30 days (notice), 14 days (warning) or 2 days (critical), or
    /// [less for short lifetimes](docs/reference/problems.md#short-lived-certificates). Each node names at most ten
    /// certificates.
    CertificateExpires: "certificate-expires", "certificate-expires",
        "Replace the certificate and its key; no restart is needed.";
    /// An [automatic certificate](docs/reference/acme.md) is `failed` or `overdue`, and the CA or the fleet is the
    /// cause.
    CertificateOrderFails: "certificate-order-fails", "certificate-expires",
        "Run `graticule domains` for the error of each host.";
    /// A customer's DNS records prevent an automatic certificate. This is a notice.
    DomainMisconfigured: "domain-misconfigured", "domain-misconfigured",
        "Tell the owner of the domain; `graticule domains` shows the records to set.";
    /// A node rejects a changed file.
    FilesRefused: "files-refused", "invalid-document",
        "Correct the file before the node restarts; `graticule status` at that node shows how.";
    /// A node with `[history]` has neither a history nor tenants in its files.
    HistoryMissing: "history-missing", "history-missing",
        "Let the node reach one that has the history. If none has, restore or begin it.";
    /// The replicated configuration has no reachable leader, a conflict, a failing disk, or a voter that is no longer a
    /// member.
    HistoryImpaired: "history-impaired", "documents-cannot-be-changed",
        "Run `graticule voter list`, and read the logs of these nodes.";
    /// A Raft voter does not answer the leader, even after a graceful shutdown.
    VoterSilent: "voter-silent", "voter-silent",
        "Start the voter, or a successor in its region; or run `graticule voter remove` and add another one.";
    /// There are fewer than three Raft voters, so the loss of one machine can block all changes.
    FewVoters: "few-voters", "few-voters",
        "Run at least three nodes; if you have chosen the voters yourself, run `graticule voter auto`.";
    /// A failed change remains on some nodes.
    RolloutHalted: "rollout-halted", "rollout-halted",
        "Correct the change or roll it back.";
    /// A failed change remains on all nodes, because it
    /// [only tightens rules](docs/reference/tenant-api.md#failed-changes).
    RestrictionFailing: "restriction-failing", "rollout-halted",
        "Repair the backends that the tenant still permits, or ask its owner to permit more again.";
    /// [Webhook events](docs/guides/webhooks.md) have waited for 5 s after a failed attempt, or cannot be saved.
    WebhookFailing: "webhook-failing", "webhooks-fail",
        "Restore the receiver or correct the destination, then run `graticule webhooks test`.";
    /// The last refresh of a [feed](docs/reference/request-policies.md#feeds) has failed, its list is refused, or the
    /// first download from its URL has not ended. This is critical if a failure leaves a `deny` without that list.
    FeedFailing: "feed-failing", "feed-fails",
        "Restore the server of the feed or the access to it, or correct its URL in fleet.toml.";
    /// A tenant with usually at least 2 requests a second falls to a quarter of its lowest usual rate. This is a notice
    /// unless more than five tenants have it.
    TrafficDropped: "traffic-dropped", "unusual-traffic",
        "Check the tenant's DNS records and certificate, and the load balancers.";
    /// A tenant reaches four times its highest usual rate, and 10 requests a second more.
    TrafficSurged: "traffic-surged", "unusual-traffic",
        "Look at its requests, and give it a budget if it has none.";
    /// A node's documents differ from those of most nodes.
    DocumentsDiffer: "documents-differ", "invalid-document",
        "If this lasts, copy the documents to these nodes again.";
    /// An operator has cordoned a node or region, or has set a dial.
    Cordoned: "cordoned", "cordoned-or-draining",
        "Run `graticule uncordon` when the work is done.";
    /// A node is shutting down.
    Draining: "draining", "cordoned-or-draining",
        "Start the node again after it has ended; `graticule undrain` cancels a drain that has just begun.";
    /// A node has not reported yet, so the list may be incomplete.
    ReportMissing: "report-missing", "node-down",
        "Run `graticule status --admin` with the address of this node.";
}

impl Kind {
    pub(crate) fn finding(
        self,
        severity: Severity,
        subject: &str,
        summary: String,
        cause: String,
    ) -> Finding {
        let [label, anchor, action] = ROWS[self as usize];
        Finding {
            severity: severity.into_str().to_owned(),
            kind: label.to_owned(),
            subject: subject.to_owned(),
            summary,
            cause,
            action: action.to_owned(),
            runbook: format!("docs/guides/runbooks.md#{anchor}"),
            ..Finding::default()
        }
    }

    pub(crate) fn label(self) -> &'static str {
        ROWS[self as usize][0]
    }

    pub(crate) fn is_of(self, finding: &Finding) -> bool {
        Self::position(finding) == self as usize
    }

    /// Returns the position of a finding's kind. Those of later releases come last.
    pub(crate) fn position(finding: &Finding) -> usize {
        ROWS.iter().position(|[label, ..]| *label == finding.kind).unwrap_or(ROWS.len())
    }
}

/// The maximum number of tenants, and of nodes, in a finding.
pub(crate) const NAMES_MAX: usize = 100;
