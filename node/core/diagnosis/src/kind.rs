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
    ($($name:ident: $label:literal, $anchor:literal, $action:literal;)*) => {
        /// Within one severity, problems are listed in this order: causes before their effects.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Kind {
            $($name,)*
        }

        const ROWS: &[[&str; 3]] = &[$([$label, $anchor, $action]),*];
    };
}

kinds! {
    RegionDown: "region-down", "region-lost",
        "Ask a node of a third region whether it reaches this one, and remove its edges from DNS.";
    DiscoveryFailing: "discovery-failing", "discovery-fails",
        "Restore the registry or the node's access to it, or correct the name in the pool.";
    BackendsDown: "backends-down", "backends-down",
        "Start the backends, or correct their addresses or their health check.";
    BackendsFailing: "backends-failing", "backends-down",
        "Read the logs of these backends; replace one that fails alone, or undo the last deployment if all do.";
    BackendsSlow: "backends-slow", "backends-slow",
        "Check the load of these backends, and what they depend on, such as a database.";
    ProviderFailing: "provider-failing", "provider-fails",
        "Check the provider's key on the nodes, its URL, and the name of the model.";
    WafEngineDown: "waf-engine-down", "firewall-engine-down",
        "Start the engine with the files of `graticule waf config`, and name it in `[waf]` of node.toml.";
    RulesUnconfirmed: "rules-unconfirmed", "rules-unconfirmed",
        "Restore the node's links and a majority of the voters; meanwhile, send its clients to other nodes.";
    PrimaryUnusable: "primary-unusable", "primary-unusable",
        "Restore the region, its pool or its permission, or promote a standby and run `graticule tenant failover`.";
    NameServerFailing: "name-server-failing", "name-server-fails",
        "Run `graticule domains` for the delegation, and `graticule why` on the name server for its answers.";
    ClientUnknown: "client-unknown", "client-unknown",
        "Add the proxy to `ingress.trusted` in node.toml, and restart the nodes one at a time.";
    TenantFailing: "tenant-failing", "tenant-failing",
        "Look at the tenant's pools and at its requests with status 5xx.";
    TenantLockedOut: "tenant-locked-out", "tenant-locked-out",
        "Check the last change of the tenant's keys, issuer and access rules.";
    RedirectLoop: "redirect-loop", "redirect-loop",
        "If a proxy of yours ends TLS, add it to `ingress.trusted`, and let it send `X-Forwarded-Proto`.";
    BudgetWithoutLease: "budget-without-lease", "budget-without-a-lease",
        "Run `graticule voter list`, and restore a majority of the voters.";
    LinkDown: "link-down", "udp-blocked",
        "Allow UDP in both directions, for the mesh port and one more for each worker.";
    LinkDetoured: "link-detoured", "link-detoured",
        "Measure the direct route with `mtr --udp` in both directions, and check the firewalls.";
    NodeRestarting: "node-restarting", "node-keeps-restarting",
        "Read the node's log from before each start, and look for kills by the kernel or the supervisor.";
    NodeDown: "node-down", "node-down",
        "Read the node's log, and start it again.";
    NodeNotReady: "node-not-ready", "node-not-ready",
        "Read the node's log; load balancers avoid it meanwhile.";
    NodeOverloaded: "node-overloaded", "node-overloaded",
        "Add nodes to the region, or limit the busiest tenant.";
    RegionDegraded: "region-degraded", "region-degraded",
        "Check the backends in the region and what they depend on; its traffic returns by itself.";
    RegionSlow: "region-slow", "region-slow",
        "Check the backends and the network of the region; `graticule cordon` moves its requests elsewhere.";
    TenantThrottled: "tenant-throttled", "tenant-throttled",
        "Run `graticule budget TENANT`; raise the limit, or tell the tenant.";
    TenantRejected: "tenant-rejected", "tenant-rejected",
        "Look at the tenant's requests with status 4xx.";
    TenantHeldBack: "tenant-held-back", "tenant-held-back",
        "Add backends to the pool, or raise the tenant's weight.";
    LinkLossy: "link-lossy", "link-lossy-or-slow",
        "Measure the route with `mtr --udp`, and tell the provider.";
    LinkSlow: "link-slow", "link-lossy-or-slow",
        "Measure the route with `mtr --udp`, and check the coordinates of both regions.";
    TenantSlow: "tenant-slow", "unusual-traffic",
        "Check where its requests are served, and its backends there.";
    KeyOutsideRegions: "key-outside-regions", "key-outside-its-regions",
        "Remove the certificate from these nodes and replace its key, or give the tenant another host.";
    ResidencyViolated: "residency-violated", "residency-violated",
        "Run `graticule evidence report TENANT`, verify it to see what has happened, and tell the tenant.";
    DocumentUnsafe: "document-unsafe", "unsafe-document",
        "Run `graticule check` on the documents, and write the safe form or the intent that it names.";
    SecretFilesWithheld: "secret-files-withheld", "secret-files-withheld",
        "Delete the directory on these nodes, or confirm that its files belong to the present tenant.";
    PortalFailing: "portal-failing", "portal-fails",
        "Give all nodes the same file `fleet/portal`, and a node in the tenant's regions `admin.signing_key`.";
    StoreFailing: "store-failing", "store-fails",
        "Check the node's disk and make room on it; then move or delete what the node has put aside.";
    ArchiveFailing: "archive-failing", "archive-fails",
        "Repair the bucket or the access to it, and replace no machine until the nodes have caught up.";
    CopyMissing: "copy-missing", "copy-missing",
        "Add or repair a node that may hold the copy, or give the region an `[archive]`; keep this node's disk.";
    EvidenceFailing: "evidence-failing", "evidence-fails",
        "Read the node's log, and make room on its disk; after an hour, reports have a gap.";
    ClockSkew: "clock-skew", "clock-skew",
        "Set the node's clock, and repair its time service; no restart is needed.";
    EvidenceShifted: "evidence-shifted", "evidence-shifted",
        "Repair the node's time service, and let the node start only once its clock is set.";
    EvidenceMissing: "evidence-missing", "evidence-missing",
        "Add `[evidence]` to the node.toml of these nodes, and restart them one at a time.";
    SettingsDiffer: "settings-differ", "settings-differ",
        "Compare the setting in the node.toml of these nodes with that of the others, and make them alike.";
    RestartNeeded: "restart-needed", "restart-needed",
        "Restart these nodes one at a time, or undo the change of their node.toml.";
    KeyLost: "key-lost", "uploaded-key-lost",
        "Start a node that has the key, upload the certificate again, or remove the upload.";
    CertificateExpires: "certificate-expires", "certificate-expires",
        "Replace the certificate and its key; no restart is needed.";
    CertificateOrderFails: "certificate-order-fails", "certificate-expires",
        "Run `graticule domains` for the error of each host.";
    DomainMisconfigured: "domain-misconfigured", "domain-misconfigured",
        "Tell the owner of the domain; `graticule domains` shows the records to set.";
    FilesRefused: "files-refused", "invalid-document",
        "Correct the file before the node restarts; `graticule status` at that node shows how.";
    HistoryMissing: "history-missing", "history-missing",
        "Let the node reach one that has the history. If none has, restore or begin it.";
    HistoryImpaired: "history-impaired", "documents-cannot-be-changed",
        "Run `graticule voter list`, and read the logs of these nodes.";
    VoterSilent: "voter-silent", "voter-silent",
        "Start the voter, or a successor in its region; or run `graticule voter remove` and add another one.";
    FewVoters: "few-voters", "few-voters",
        "Run at least three nodes; if you have chosen the voters yourself, run `graticule voter auto`.";
    RolloutHalted: "rollout-halted", "rollout-halted",
        "Correct the change or roll it back.";
    RestrictionFailing: "restriction-failing", "rollout-halted",
        "Repair the backends that the tenant still permits, or ask its owner to permit more again.";
    WebhookFailing: "webhook-failing", "webhooks-fail",
        "Restore the receiver or correct the destination, then run `graticule webhooks test`.";
    FeedFailing: "feed-failing", "feed-fails",
        "Restore the server of the feed or the access to it, or correct its URL in fleet.toml.";
    TrafficDropped: "traffic-dropped", "unusual-traffic",
        "Check the tenant's DNS records and certificate, and the load balancers.";
    TrafficSurged: "traffic-surged", "unusual-traffic",
        "Look at its requests, and give it a budget if it has none.";
    DocumentsDiffer: "documents-differ", "invalid-document",
        "If this lasts, copy the documents to these nodes again.";
    Cordoned: "cordoned", "cordoned-or-draining",
        "Run `graticule uncordon` when the work is done.";
    Draining: "draining", "cordoned-or-draining",
        "Start the node again after it has ended; `graticule undrain` cancels a drain that has just begun.";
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_documented_and_has_a_runbook() {
        let runbooks = include_str!("../../../../docs/guides/runbooks.md").to_lowercase();
        let reference = include_str!("../../../../docs/reference/problems.md");
        for [label, anchor, _] in ROWS {
            assert!(runbooks.contains(&format!("\n## {}\n", anchor.replace('-', " "))), "{anchor}");
            assert!(reference.contains(&format!("`{label}`")), "{label}");
        }
    }
}
