//! Explains how this node, or another one, would route a request, without sending one.

use std::net::IpAddr;

use axum::extract::Query;
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_api::{Candidate, Problem, Why, WhyQuery};
use graticule_node_core::decide::{ClientCountry, Decision, ExplainedDecision, explain};
use graticule_node_core::framing::{ADMIN_PATH_BYTES_MAX, AdminCall};
use graticule_node_core::{RegionIndex, Snapshot, path as paths};
use http::Method;

use super::{AdminState, budget_states, problem, remote, responses, why_gate};

/// Explains the decision of this node, or of the edge that the query names.
pub(super) async fn answer(
    state: &AdminState,
    query: WhyQuery,
    (raw, token): (&str, Option<&str>),
) -> Result<Why, Problem> {
    match &query.edge {
        Some(edge) if *edge != state.node => ask(state, edge.clone(), (raw, token)).await,
        _ => here(state, &query),
    }
}

/// Responds to a call from another node. Never forwards it to a third one.
pub(super) fn answer_remote(state: &AdminState, path: &str) -> (u16, Vec<u8>) {
    let answered = path
        .parse::<http::Uri>()
        .ok()
        .filter(|uri| uri.path() == PATH)
        .and_then(|uri| Query::<WhyQuery>::try_from_uri(&uri).ok())
        .map_or_else(|| Err(bad_query("not a call that nodes forward")), |Query(query)| here(state, &query));
    match answered {
        Ok(why) => (200, serde_json::to_vec(&why).unwrap_or_default()),
        Err(problem) => (problem.status, serde_json::to_vec(&problem).unwrap_or_default()),
    }
}

/// Returns the error for an invalid query.
pub(super) fn bad_query(what: &str) -> Problem {
    let detail = format!("{what}; expected tenant=ID and optionally ip=ADDRESS, edge=NODE, path=/PATH");
    problem(400, "bad-query", "Bad query", detail)
}

async fn ask(state: &AdminState, edge: NodeName, (raw, token): (&str, Option<&str>)) -> Result<Why, Problem> {
    let unreachable = |detail: String| problem(502, "edge-unreachable", "The edge is unreachable", detail);
    let call = AdminCall { path: format!("{PATH}?{raw}"), token: token.map(str::to_owned) };
    let bytes = call.path.len() + token.map_or(0, |token| token.len() + 1);
    if bytes > ADMIN_PATH_BYTES_MAX {
        return Err(bad_query(&format!(
            "the query is too long to be passed on to `{edge}`: {bytes} bytes with the token, of {ADMIN_PATH_BYTES_MAX}; \
             shorten `path`, or call the admin API of that node"
        )));
    }
    let answered = remote::ask(state, &edge, call).await.map_err(unreachable)?;
    if answered.status == 200 {
        return serde_json::from_slice(&answered.body).map_err(|error| unreachable(error.to_string()));
    }
    Err(serde_json::from_slice(&answered.body)
        .unwrap_or_else(|_| unreachable(format!("`{edge}` answered with status {}", answered.status))))
}

fn here(state: &AdminState, query: &WhyQuery) -> Result<Why, Problem> {
    let snapshot = state.shared.snapshot();
    let tenant = responses::find_tenant(&snapshot, &query.tenant)?;
    let path = query.path.clone().unwrap_or_else(|| "/".to_owned());
    let matched = paths::read(path.split('?').next().unwrap_or_default()).map_err(|_| {
        bad_query("a path must begin with `/` and must not have dot segments or malformed escapes")
    })?;
    let client: Option<IpAddr> = query.ip;
    let query_of = |path: &str| path.split_once('?').map_or(String::new(), |(_, query)| query.to_owned());
    let method =
        query.method.as_deref().map_or(Ok(Method::GET), |method| method.to_ascii_uppercase().parse());
    let method = method.map_err(|_| bad_query("`method` is not the name of a method"))?;
    let mut decided = explain(&snapshot, tenant, &method, &matched, &query_of(&path), client);
    let gate = snapshot.policy.tenant(tenant).and_then(|tenant| tenant.gate.as_deref());
    let gate = why_gate::explain(gate, &state.shared.issuers, query, &method, &matched.path)
        .map_err(|detail| problem(400, "bad-query", "Bad query", detail))?;
    if let (Some(reason), Decision::Local { .. } | Decision::Relay { .. }) = (gate.refusal, decided.decision)
    {
        decided.decision = Decision::Refuse(reason);
    }
    let (limiters, leases) = (snapshot.budgets.of(tenant).iter(), state.shared.leases.status());
    let limiters =
        limiters.filter(|limiter| limiter.budget.covers_path(&matched.path, &matched.alternatives));
    let budgets = limiters.map(|limiter| budget_states::describe(limiter, &leases)).collect();
    Ok(Why {
        budgets,
        stages: gate.stages,
        ..describe((&snapshot, &state.region), &decided, &query.tenant, path)
    })
}

fn describe(
    (snapshot, own): (&Snapshot, &RegionName),
    decided: &ExplainedDecision,
    tenant: &str,
    path: String,
) -> Why {
    let fleet = &snapshot.policy.fleet;
    let name = |region: RegionIndex| fleet.region(region).map_or(own, |region| &region.name).clone();
    let here = name(snapshot.here.region);
    let (region, reason) = match decided.decision {
        Decision::Local { .. } => (Some(here.clone()), None),
        Decision::Relay { region, .. } => (Some(name(region)), None),
        // The query assumes a request over TLS, which is not redirected.
        Decision::Redirect { .. } | Decision::Respond { .. } => (None, None),
        Decision::Refuse(reason) => (None, Some(reason.row())),
    };
    let candidate = |candidate: &graticule_node_core::decide::Candidate| Candidate {
        region: name(candidate.region),
        tier: candidate.tier,
        cost_ms: responses::cost_ms(candidate.cost),
        verdict: candidate.verdict.label().to_owned(),
    };
    Why {
        edge: snapshot.here.node.clone(),
        edge_region: here,
        tenant: tenant.to_owned(),
        path,
        client_country: match decided.rationale.client {
            ClientCountry::NotAsked => "not-asked".to_owned(),
            ClientCountry::Unknown => "unknown".to_owned(),
            ClientCountry::Known(country) => country.to_string(),
        },
        decision: decided.decision.label().to_owned(),
        region,
        reason: reason.map(|row| row.label.to_owned()),
        status: reason.map(|row| row.status),
        record_here: decided.rationale.record_here,
        candidates: decided.rationale.candidates.iter().map(candidate).collect(),
        budgets: Vec::new(),
        stages: Vec::new(),
    }
}

const PATH: &str = "/v1/why";
