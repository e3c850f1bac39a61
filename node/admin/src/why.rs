//! Explains how this node, or another one, would route a request, without sending one.

use std::sync::Arc;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_api::{Candidate, MovedTraffic, Problem, Why, WhyQuery, WhyStage};
use graticule_node_base::waf_outcome::WafResult;
use graticule_node_base::{Reason, RegionIndex};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{Access, CallError, CallRefusal, CallRouter, PeerCall};
use graticule_node_control::problems::{self, ProblemKind, panicked, tenant_index};
use graticule_node_mesh::mesh::{Condition, TunnelStatus};
use graticule_node_policy::policy::{ClientCountry, Tenant, TenantIndex};
use graticule_node_routing::decide::{self, Decision, ExplainedDecision, Snapshot, explain_portal};

use super::query::decode_query;
use super::why_gate::{self, GateExplanation, Request};
use super::why_model::{self, ModelQuestion};
use super::{
    AdminState, budget_states, pools, responses, unconfirmed_rules, why_decryption, why_listener, why_match,
    why_pin, why_pool, why_portal, why_primary, why_url,
};

/// Explains the decision of this node, or of the edge that the query names. `raw` is the query as the
/// client has sent it.
pub(super) async fn answer(
    state: &AdminState,
    query: &WhyQuery,
    raw: &str,
    token: Option<&str>,
) -> Result<Why, Problem> {
    let Some(edge) = query.edge.as_ref().filter(|edge| **edge != state.peers.node) else {
        return here(state, query);
    };
    ask(state, edge, &Explain { raw: raw.to_owned(), query: query.clone() }, token).await
}

/// Asks an edge for its decision. It never asks a third node.
struct Explain {
    /// The query as the client has sent it, which may have parameters that only the edge knows.
    raw: String,
    query: WhyQuery,
}

impl PeerCall for Explain {
    type Reply = Why;
    const PREFIX: &'static str = "/v1/why?";

    fn access(&self) -> Access {
        Access::Role(AdminRole::Viewer)
    }

    fn encode(&self) -> String {
        self.raw.clone()
    }

    fn decode(arguments: &str) -> Option<Self> {
        Some(Self { raw: arguments.to_owned(), query: decode_query(arguments)? })
    }
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, async |state, call: Explain| Ok(here(state, &call.query)?));
}

/// Returns the error for an invalid query.
pub(super) fn bad_query(what: &str) -> Problem {
    let detail = format!("{what}; expected tenant=ID and optionally ip=ADDRESS, edge=NODE, path=/PATH");
    ProblemKind::BadQuery.with(detail)
}

async fn ask(
    state: &AdminState,
    edge: &NodeName,
    call: &Explain,
    token: Option<&str>,
) -> Result<Why, Problem> {
    let unreachable = |detail: String| ProblemKind::EdgeUnreachable.with(detail);
    let bytes = Explain::PREFIX.len() + call.raw.len() + token.map_or(0, |token| token.len() + 1);
    if bytes > CALL_BYTES_MAX {
        return Err(bad_query(&format!(
            "the query is too long to be passed on to `{edge}`: {bytes} bytes with the token, of {CALL_BYTES_MAX}; \
             shorten `path` or `headers`, or call the admin API of that node"
        )));
    }
    state.peers.ask(edge, call, token).await.map_err(|error| match error {
        CallError::Refused(CallRefusal::Problem(problem)) => problem,
        CallError::Refused(CallRefusal::Status(status)) => {
            unreachable(format!("`{edge}` answered with status {status}"))
        }
        error => unreachable(error.to_string()),
    })
}

fn here(state: &AdminState, query: &WhyQuery) -> Result<Why, Problem> {
    let snapshot = state.shared.snapshot();
    let resolved = why_url::resolve(&snapshot.policy, query)?;
    let query = &resolved.query;
    let tenant = tenant_index(&snapshot, &query.tenant)?;
    let document = snapshot.policy.tenant(tenant).ok_or_else(panicked)?;
    if resolved.is_portal {
        return of_portal(state, &snapshot, document, query);
    }
    let query = &why_model::complete(query, document).map_err(problems::bad_query)?;
    let request = Request::read(query).map_err(bad_query)?;
    let found_pin = why_pin::find(state, document, resolved.host.as_deref(), &request);
    let pin = found_pin.as_ref().map(|found| found.name.as_str());
    let mut decided = request.decide(&snapshot, tenant, pin);
    if found_pin.as_ref().is_some_and(|found| found.leaves_credential) {
        decided.decision = Decision::Refuse(Reason::PinForbidden);
    }
    state.shared.confirmations.enforce(&snapshot, &mut decided, &*state.clock);
    let routed = decided.decision;
    let gate = document.gate.as_deref();
    let whereabouts = snapshot.whereabouts(query.ip);
    let mut gate = why_gate::explain(gate, &state.shared.issuers, &snapshot.feeds, whereabouts, &request)
        .map_err(problems::bad_query)?;
    let firewall = &state.shared.firewall;
    let (fleet, client) = (&snapshot.policy.fleet, decided.rationale.client);
    let is_permitted = firewall.location().permits(fleet, document, &request.path.path, client, pin);
    gate.check_engines(&decided, firewall.outage().or((!is_permitted).then_some(WafResult::Unavailable)));
    gate.check_skipped_rules(firewall);
    let question = ModelQuestion {
        snapshot: &snapshot,
        tenant: document,
        path: &request.path.path,
        client,
        pin,
        state: matches!(routed, Decision::Local { .. }).then_some(&state.shared.models),
        now: state.clock.now(),
    };
    let without_model = question.explain_consumer(query, &mut gate.stages);
    let without_target =
        question.explain(query.model.as_deref(), &mut gate.stages).map_err(problems::bad_query)?;
    if let (Some(reason), Decision::Local { .. } | Decision::Relay { .. }) =
        (gate.refusal.or(without_model).or(without_target), decided.decision)
    {
        decided.decision = Decision::Refuse(reason);
    }
    let split = snapshot.in_cell(document, document.split_for(&request.content()));
    gate.locate_cache(decided.rationale.record_here, split.shares().len() > 1);
    gate.stages.splice(0..0, why_pin::stage(fleet, document, found_pin.as_ref(), routed));
    gate.stages.extend(why_primary::stage(&snapshot, document, decided.rationale.primary));
    if let Decision::Local { pool, .. } = decided.decision
        && let Some(pool) = snapshot.pools.pool(tenant, pool)
    {
        gate.stages.extend(why_pool::outage(pool));
    }
    if let (Decision::Local { .. } | Decision::Relay { .. }, Some(region)) =
        (decided.decision, decided.rationale.chosen())
    {
        gate.stages.extend(why_pool::stages(document, region, &split));
    }
    let rule = document.rule_name(&request.content());
    let budgets = budget_states::describe_selected(state, &snapshot, tenant, |budget| {
        budget.covers_rule(rule) && budget.covers_path(&request.path.path, &request.path.alternatives)
    });
    let tunnels = Arc::clone(&state.peers.tunnels.borrow());
    let names = RegionNames { snapshot: &snapshot, own: &state.peers.region };
    let refused_backends = refused_backends(&snapshot, tenant);
    // If no region is usable, the state of a permitted pool may be the reason.
    let is_for_own_pool =
        matches!(routed, Decision::Local { .. } | Decision::Refuse(Reason::NoCompliantRegion))
            && decided.rationale.record_here;
    let shared = split.shares().iter().find(|share| document.shared_pool_at(share.pool).is_some());
    let shared_pool = shared
        .filter(|_| is_for_own_pool)
        .and_then(|share| pools::shared_by(&state.shared, &snapshot, tenant, share.pool, state.clock.now()));
    let shared_pool_region = match routed {
        Decision::Relay { region, .. } if shared.is_some() => Some(names.name(region)),
        _ => None,
    };
    let mut described = describe(&names, &tunnels, &decided, &request);
    add_gate(&mut described, &gate, &decided);
    let stages = match routed {
        Decision::Refuse(Reason::TenantSuspended) => vec![suspension(document)],
        Decision::Refuse(Reason::RulesUnconfirmed) => {
            Vec::from_iter(unconfirmed_rules::stage(state, document))
        }
        _ => unconfirmed_rules::stage(state, document).into_iter().chain(gate.stages).collect(),
    };
    let host = document.api_hosts().next().map_or_default(ToString::to_string);
    let rules = document.residency_for(&request.path.path);
    Ok(Why {
        decryption: why_decryption::describe(&snapshot, document, &host, rules, query.ip),
        dns: graticule_node_dns::explain(&state.domains.name_server, &query.tenant, query.ip).map(Box::new),
        plan: document.plan.as_ref().map(ToString::to_string),
        matched: Some(Box::new(why_match::find(document, &request.content(), &split, routed))),
        budgets,
        stages: why_listener::stage(&snapshot.policy, document).into_iter().chain(stages).collect(),
        refused_backends,
        shared_pool,
        sources: pools::sources_of(&snapshot, tenant, state.clock.now()),
        shared_pool_region,
        ..described
    })
}

fn of_portal(
    state: &AdminState,
    snapshot: &Snapshot,
    tenant: &Tenant,
    query: &WhyQuery,
) -> Result<Why, Problem> {
    let request = Request::read(query).map_err(bad_query)?;
    let mut decided = explain_portal(
        snapshot,
        tenant.listener,
        tenant.portal_host.as_deref().unwrap_or_default(),
        query.ip,
    );
    state.shared.confirmations.enforce(snapshot, &mut decided, &*state.clock);
    let last = match decided.decision {
        Decision::Refuse(Reason::TenantSuspended) => suspension(tenant),
        _ => why_portal::stage(&snapshot.policy.fleet, tenant),
    };
    let tunnels = Arc::clone(&state.peers.tunnels.borrow());
    let names = RegionNames { snapshot, own: &state.peers.region };
    let portal = tenant.portal_host.as_deref().zip(tenant.portal.as_deref());
    Ok(Why {
        decryption: portal.and_then(|(host, portal)| {
            why_decryption::describe(snapshot, tenant, host, &portal.residency, query.ip)
        }),
        plan: tenant.plan.as_ref().map(ToString::to_string),
        stages: why_listener::stage(&snapshot.policy, tenant)
            .into_iter()
            .chain(unconfirmed_rules::stage(state, tenant))
            .chain([last])
            .collect(),
        ..describe(&names, &tunnels, &decided, &request)
    })
}

/// Adds what only the request policies know.
fn add_gate(why: &mut Why, gate: &GateExplanation, decided: &ExplainedDecision) {
    if let (Some(country), ClientCountry::NotAsked) = (gate.country_for_fields, decided.rationale.client) {
        why.client_country = country_label(country);
    }
    if matches!(decided.decision, Decision::Refuse(Reason::RequestInvalid)) {
        why.status = gate.undescribed_status.or(why.status);
    }
}

/// Returns the only stage of a suspended tenant, whose requests reach none of its policies.
fn suspension(tenant: &Tenant) -> WhyStage {
    let detail = if tenant.is_held_back {
        "this node has an old copy of the tenant or its plan, and treats it as suspended; see `graticule status`"
    } else {
        "the tenant is suspended"
    };
    WhyStage {
        stage: "suspended".to_owned(),
        route: None,
        result: "refuses".to_owned(),
        detail: detail.to_owned(),
    }
}

fn refused_backends(snapshot: &Snapshot, tenant: TenantIndex) -> Vec<String> {
    let members = snapshot.pools.pools(tenant).flat_map(|pool| pool.members());
    let refused = members.filter_map(|member| Some(format!("{}: {}", member.address, member.refusal()?)));
    refused.take(REFUSED_BACKENDS_MAX).collect()
}

/// Finds the names of regions. An index that is not in the fleet stands for the node's own region.
struct RegionNames<'a> {
    snapshot: &'a Snapshot,
    own: &'a RegionName,
}

impl RegionNames<'_> {
    fn name(&self, region: RegionIndex) -> RegionName {
        self.snapshot.policy.fleet.region(region).map_or(self.own, |region| &region.name).clone()
    }

    fn here(&self) -> RegionName {
        self.name(self.snapshot.here.region)
    }

    /// Returns the region that serves the request, if one does.
    fn serving(&self, decision: Decision) -> Option<RegionName> {
        match decision {
            Decision::Local { .. } => Some(self.here()),
            Decision::Relay { region, .. } => Some(self.name(region)),
            // The query assumes a request over TLS, which is not redirected.
            Decision::Redirect { .. } | Decision::Respond { .. } | Decision::Refuse(_) => None,
        }
    }

    fn candidate(&self, candidate: decide::Candidate, tunnels: &[TunnelStatus]) -> Candidate {
        let dial = (candidate.dial_percent > 0).then_some((candidate.dial_percent, "dial"));
        let moved =
            dial.into_iter().chain(candidate.shift.map(|shift| (shift.percent, shift.cause.into_str())));
        let usable = usable_tunnels(self.snapshot, tunnels, candidate.region);
        Candidate {
            region: self.name(candidate.region),
            tier: candidate.tier,
            cost_ms: responses::cost_ms(candidate.cost),
            verdict: candidate.verdict.into_str().to_owned(),
            via: common_detour(&usable),
            dial_only: !usable.is_empty() && usable.iter().all(|tunnel| tunnel.is_dial_only),
            moved: moved.map(|(percent, cause)| MovedTraffic { percent, cause: cause.to_owned() }).collect(),
        }
    }
}

/// Returns the tunnels to the usable nodes of a region, and none for this node's own.
fn usable_tunnels<'t>(
    snapshot: &Snapshot,
    tunnels: &'t [TunnelStatus],
    region: RegionIndex,
) -> Vec<&'t TunnelStatus> {
    let state = snapshot.mesh.region(region).filter(|_| region != snapshot.here.region);
    let usable =
        state.into_iter().flat_map(|state| &state.peers).filter(|peer| peer.condition == Condition::Usable);
    usable.filter_map(|peer| tunnels.iter().find(|tunnel| tunnel.id == peer.id)).collect()
}

/// Returns a node in between, if all of the tunnels take detours.
fn common_detour(tunnels: &[&TunnelStatus]) -> Option<NodeName> {
    let detours = tunnels.iter().map(|tunnel| tunnel.detour.as_ref());
    Some(detours.collect::<Option<Vec<_>>>()?.first()?.via.clone())
}

fn describe(
    names: &RegionNames<'_>,
    tunnels: &[TunnelStatus],
    decided: &ExplainedDecision,
    request: &Request<'_>,
) -> Why {
    let ExplainedDecision { decision, rationale, .. } = decided;
    let refusal =
        if let Decision::Refuse(reason) = decision { Some(rationale.refusal(*reason).row()) } else { None };
    Why {
        edge: names.snapshot.here.node.clone(),
        edge_region: names.here(),
        tenant: request.query.tenant.clone(),
        path: request.target.to_owned(),
        client_country: country_label(rationale.client),
        decision: decision.into_str().to_owned(),
        region: names.serving(*decision),
        reason: refusal.map(|row| row.label.to_owned()),
        status: refusal.map(|row| row.status),
        record_here: rationale.record_here,
        cordoned: is_served_by_cordoned_node(names.snapshot, *decision),
        candidates: rationale
            .candidates
            .iter()
            .map(|candidate| names.candidate(*candidate, tunnels))
            .collect(),
        budgets: Vec::new(),
        stages: Vec::new(),
        refused_backends: Vec::new(),
        dns: None,
        sources: Vec::new(),
        plan: None,
        shared_pool: None,
        shared_pool_region: None,
        matched: None,
        decryption: None,
    }
}

fn is_served_by_cordoned_node(snapshot: &Snapshot, decision: Decision) -> bool {
    match decision {
        Decision::Local { .. } => snapshot.is_cordoned_here(),
        Decision::Relay { tenant, region } => snapshot
            .policy
            .tenant(tenant)
            .and_then(|tenant| decide::peers::choose(snapshot, region, &tenant.id, &[], |_| 0, 0))
            .is_some_and(|peer| snapshot.is_cordoned(&peer.node, region)),
        Decision::Redirect { .. } | Decision::Respond { .. } | Decision::Refuse(_) => false,
    }
}

fn country_label(country: ClientCountry) -> String {
    match country {
        ClientCountry::NotAsked => "not-asked".to_owned(),
        ClientCountry::Unknown => "unknown".to_owned(),
        ClientCountry::Known(country) => country.to_string(),
    }
}

const REFUSED_BACKENDS_MAX: usize = 8;

/// The length of a call that nodes of every release accept.
const CALL_BYTES_MAX: usize = 2_048;

#[cfg(test)]
mod tests;
