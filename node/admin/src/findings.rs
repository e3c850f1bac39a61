//! Gathers this node's findings about itself and its backends.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_node_api::{Budget, Finding, Reload};
use graticule_node_control::own_certificates::OwnCertificates;
use graticule_node_data::StoreFault;
use graticule_node_diagnosis::local::{self, Certificate, FailingStore, KeyOutside};
use graticule_node_diagnosis::{
    SkewedClock, SpilledTenant, Violation, degraded_region, dialled_region, shifted_chain, violated_residency,
};
use graticule_node_evidence::Incident;
use graticule_node_policy::policy::{Feed, FeedStage, TenantId};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::spill::Cause;
use graticule_node_tls::certificates::Certificates;

use super::{
    AdminState, copies, models, name_servers, pools, primaries, responses, settings, unconfirmed_rules,
};

/// Returns the problems that this node finds in its own state, such as failing backends and expiring certificates. This
/// takes a while with many tenants, so call it on the background thread.
pub(super) fn list(state: &AdminState, budgets: &[Budget]) -> Vec<Finding> {
    let snapshot = state.shared.snapshot();
    let now_s = state.clock.wall_s();
    let pools = pools::troubled(state);
    let tenants_down = snapshot
        .pools
        .exhausted()
        .filter_map(|index| snapshot.policy.tenant(index))
        .filter(|tenant| tenant.served_in().contains(snapshot.here.region))
        .map(|tenant| tenant.id.to_string());
    let mut findings = local::backends(state.peers.region.as_str(), &pools, tenants_down.collect());
    findings.extend(degraded_regions(&snapshot));
    findings.extend(snapshot.dials.iter().map(|(target, percent)| {
        dialled_region(target.region.as_str(), target.tenant.as_ref().map(TenantId::as_str), percent)
    }));
    findings.extend(local::certificates(certificates(state), now_s));
    findings.extend(
        state
            .domains
            .acme
            .iter()
            .flat_map(|acme| local::domains(&graticule_node_acme::report(acme, |_| true).domains, now_s)),
    );
    let looping = state.shared.redirect_loops.recent(state.clock.now());
    findings.extend(looping.map(|tenant| local::redirect_loop(tenant.as_str())));
    findings.extend(local::lost_keys(state.domains.uploads.with_lost_keys()));
    let misplaced = state.domains.certificates.removable_keys(&snapshot.policy, snapshot.here.region);
    let keys = misplaced.into_iter().map(|key| KeyOutside {
        tenant: key.tenant.to_string(),
        host: key.host.to_string(),
        certificate: key.file,
    });
    findings.extend(local::keys_outside(state.peers.region.as_str(), &keys.collect::<Vec<_>>()));
    let directory = state.documents.path.join("").display().to_string();
    for reload in responses::reloads(state) {
        // The key of a provider has a problem of its own.
        if reload.what != Reload::PROVIDER_KEYS {
            findings.extend(local::refused_files(&reload, &directory));
        }
    }
    let lacks_history = state.history.as_ref().is_some_and(|history| history.state().catalogue.index() == 0);
    if lacks_history && snapshot.policy.tenants.is_empty() {
        findings.push(local::missing_history(state.peers.node.as_str(), state.peers.region.as_str()));
    }
    findings.extend(settings::finding(state));
    findings.extend(local::unsafe_documents(&state.shared.hazards.load()));
    findings.extend(local::withheld_files(&state.shared.withheld_files.load()));
    findings.extend(
        snapshot.policy.fleet.feeds.iter().filter_map(|declared| feed(state, &snapshot, declared, now_s)),
    );
    findings.extend(state.shared.untrusted_proxy.recent(state.clock.now()).map(|refusal| {
        local::unknown_client(state.peers.node.as_str(), refusal.tenant.as_str(), refusal.proxy)
    }));
    findings.extend(unconfirmed_rules::finding(state));
    findings.extend(primaries::findings(state));
    findings.extend(local::budgets(budgets));
    findings.extend(models::findings(
        &state.shared.models,
        &snapshot.policy,
        state.peers.region.as_str(),
        state.clock.now(),
    ));
    findings.extend(models::key_findings(
        &state.shared.models.keys.table(),
        &snapshot.policy,
        snapshot.here.region,
        state.peers.region.as_str(),
    ));
    findings.extend(name_servers::findings(state));
    findings.extend(firewall(state, &snapshot));
    findings.extend(state.webhooks.reports.findings(now_s));
    findings.extend(state.portal.finding());
    let evidence = state.shared.accounting.evidence.get();
    if evidence.is_some_and(|queue| queue.is_failing.load(Ordering::Relaxed)) {
        findings.push(local::evidence(state.peers.node.as_str(), state.peers.region.as_str()));
    }
    findings.extend(incidents(state));
    let stores = state.data.faults().map(|(kind, fault)| FailingStore {
        path: kind.path(),
        cause: fault.to_string(),
        is_harmless: matches!(fault, StoreFault::Foreign(_)),
    });
    findings.extend(local::stores(state.peers.node.as_str(), state.peers.region.as_str(), stores.collect()));
    findings.extend(archive(state));
    findings.extend(copies::finding(state));
    findings.extend(clock(state));
    findings
}

/// A running node also reports a download that a change waits for. With copied files, no command does.
fn feed(state: &AdminState, snapshot: &Snapshot, declared: &Feed, now_s: u64) -> Option<Finding> {
    let name = &declared.name;
    let status = state.shared.feeds.load().get(name)?.clone();
    let is_lacking = !snapshot.feeds.is_current(declared);
    let is_pending = is_lacking && snapshot.feeds.stage != FeedStage::Starting;
    let error =
        status.error.as_deref().or(is_pending.then_some("the first download from its URL has not ended"))?;
    let age = status.fetched_s.map(|fetched_s| Duration::from_secs(now_s.saturating_sub(fetched_s)));
    let lacks_denylist = is_lacking && snapshot.policy.deny_feeds.contains(name);
    let is_awaited = lacks_denylist && snapshot.feeds.awaits(name);
    Some(local::feed(name.as_str(), error, age, is_awaited, lacks_denylist && status.error.is_some()))
}

fn degraded_regions(snapshot: &Snapshot) -> impl Iterator<Item = Finding> {
    let mut by_region = BTreeMap::<_, Vec<_>>::new();
    for (tenant, pool, shift) in snapshot.weights.shifts() {
        by_region.entry(pool.region).or_default().push(SpilledTenant {
            tenant: tenant.as_str(),
            percent: shift.percent,
            cause: shift.cause.description(),
            is_recovering: shift.cause == Cause::Recovering,
        });
    }
    let fleet = &snapshot.policy.fleet;
    by_region
        .into_iter()
        .filter_map(|(region, spilled)| degraded_region(fleet.region(region)?.name.as_str(), &spilled))
}

fn incidents(state: &AdminState) -> Vec<Finding> {
    let Ok(recorder) = state.evidence.recorder() else { return Vec::new() };
    let (node, region) = (state.peers.node.as_str(), state.peers.region.as_str());
    let mut findings = Vec::new();
    let mut violations = Vec::new();
    let now_s = state.shared.time.now_s(&*state.clock);
    for (incident, noticed_s) in recorder.incidents().current(&state.shared, now_s) {
        let is_by_outdated_rules = matches!(incident, Incident::OutdatedRules(_));
        match incident {
            Incident::Shift => findings.push(shifted_chain(node, region, noticed_s)),
            Incident::Violation(tenant) | Incident::OutdatedRules(tenant) => {
                violations.push(Violation { tenant: tenant.id, is_by_outdated_rules, noticed_s });
            }
        }
    }
    findings.extend(violated_residency(node, region, &violations));
    findings
}

fn archive(state: &AdminState) -> Option<Finding> {
    let jobs = state.shared.archive()?.job_statuses();
    let failures: Vec<_> = jobs.into_iter().filter_map(|job| Some((job.name, job.failure?))).collect();
    local::archive(state.peers.region.as_str(), &failures)
}

fn clock(state: &AdminState) -> Option<Finding> {
    let skew = state.shared.time.skew()?;
    let rival = skew.is_tie.then(|| skew.reference.as_str());
    Some(
        SkewedClock { node: state.peers.node.as_str(), amount: skew.amount, is_ahead: skew.is_ahead, rival }
            .finding(),
    )
}

fn firewall(state: &AdminState, snapshot: &Snapshot) -> Option<Finding> {
    let firewall = &state.shared.firewall;
    let engines = firewall.engines();
    let faults =
        engines.iter().filter_map(|engine| Some(format!("{}: {}", engine.address, engine.health.fault()?)));
    let mut faults: Vec<_> = faults.collect();
    let mut tenants = firewall.affected.load().all.clone();
    if tenants.is_empty() {
        tenants = graticule_node_waf::task::tenants_forbidding_engines(firewall, snapshot);
        if !tenants.is_empty() {
            let cause =
                "residency does not permit the engines' place; run them in this region, and set `waf.region`";
            faults.insert(0, cause.to_owned());
        }
    }
    let tenants = tenants.iter().map(ToString::to_string).collect();
    local::firewall(state.peers.node.as_str(), state.peers.region.as_str(), &faults, tenants)
}

fn certificates(state: &AdminState) -> Vec<Certificate> {
    let OwnCertificates { mesh, ingress, admin } = &state.domains.certificates;
    let mut all = Vec::from_iter(mesh.as_ref().map(|identity| Certificate {
        name: format!("certificate of node {}", state.peers.node),
        verifiers: "peers",
        validity: identity.validity(),
    }));
    for (what, certificates) in [("certificate", ingress), ("admin certificate", admin)] {
        all.extend(certificates.iter().flat_map(Certificates::expiries).map(|(name, validity)| {
            Certificate { name: format!("{what} {name}"), verifiers: "clients", validity }
        }));
    }
    all.extend(state.domains.uploads.irreplaceable().into_iter().map(|(tenant, validity)| Certificate {
        name: format!("uploaded certificate of tenant {tenant}"),
        verifiers: "clients",
        validity,
    }));
    all
}
