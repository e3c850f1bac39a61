//! Explains what a tenant's request policies would do with a request.

use graticule_node_api::{WhyQuery, WhyStage};
use graticule_node_core::Reason;
use graticule_node_core::document::reading::listed;
use graticule_node_core::gate::{Hypothesis, explain_access, explain_stages};
use graticule_node_core::policy::{Consumer, Gate, TokenKeys};
use http::Method;
use http::uri::PathAndQuery;
use serde_json::Value;

use crate::node_state::IssuerKeys;

/// The stages of a gate for a hypothetical request.
#[derive(Debug, Default)]
pub(super) struct GateExplanation {
    pub(super) stages: Vec<WhyStage>,
    /// The reason for which the access rules refuse the request.
    pub(super) refusal: Option<Reason>,
}

/// Explains the request that `query` describes; `path` is its normalized path. The error says what is wrong with
/// the query.
pub(super) fn explain(
    gate: Option<&Gate>,
    issuers: &IssuerKeys,
    query: &WhyQuery,
    method: &Method,
    path: &str,
) -> Result<GateExplanation, String> {
    let consumer = query.consumer.as_deref().map(|name| consumer(gate, name)).transpose()?;
    let scopes: Vec<Box<str>> =
        query.scope.iter().flat_map(|all| all.split_whitespace()).map(Into::into).collect();
    let claims = query.claims.as_deref().map_or(Ok(Vec::new()), claims)?;
    if consumer.is_none_or(|consumer| consumer.credential.token().is_none())
        && !(scopes.is_empty() && claims.is_empty())
    {
        return Err("scopes and claims belong to tokens, so they need a consumer with an issuer".to_owned());
    }
    let Some(gate) = gate else { return Ok(GateExplanation::default()) };
    let target =
        query.path.as_deref().and_then(|path| path.parse().ok()).unwrap_or(PathAndQuery::from_static("/"));
    let request =
        Hypothesis { method, target: &target, client: query.ip, consumer, scopes: &scopes, claims: &claims };
    let routes = gate.match_routes(path);
    let stages = explain_stages(gate, &routes, &request).into_iter().map(|stage| WhyStage {
        stage: stage.name.to_owned(),
        route: stage.route,
        result: stage.result.to_owned(),
        detail: stage.detail,
    });
    let unavailable = consumer.and_then(|consumer| lack_of_keys(consumer, issuers));
    let needs_keys = unavailable.is_some()
        && explain_access(gate, &routes, &Hypothesis { consumer: None, ..request }).is_some();
    let refusal =
        if needs_keys { Some(Reason::IssuerUnavailable) } else { explain_access(gate, &routes, &request) };
    Ok(GateExplanation { stages: unavailable.into_iter().chain(stages).collect(), refusal })
}

/// Returns a stage that says so if this node has no keys to verify the tokens of a consumer with.
fn lack_of_keys(consumer: &Consumer, issuers: &IssuerKeys) -> Option<WhyStage> {
    let TokenKeys::Fetched(source) = &consumer.credential.token()?.keys else { return None };
    issuers.get(source).is_none_or(|issuer| issuer.state().keys().is_none()).then(|| WhyStage {
        stage: "consumers".to_owned(),
        route: None,
        result: "refuses".to_owned(),
        detail: format!("this edge has no keys of {}; its log says why", source.location.url()),
    })
}

fn consumer<'g>(gate: Option<&'g Gate>, name: &str) -> Result<&'g Consumer, String> {
    gate.and_then(|gate| gate.consumers.named(name)).ok_or_else(|| {
        let known =
            gate.into_iter().flat_map(|gate| gate.consumers.all()).map(|consumer| consumer.name.as_str());
        match known.clone().next() {
            None => {
                "the tenant's active document has no consumers; `graticule status` shows refused documents"
                    .to_owned()
            }
            Some(_) => format!("the tenant has no such consumer, only {}", listed(known)),
        }
    })
}

fn claims(json: &str) -> Result<Vec<(Box<str>, Value)>, String> {
    let claims: serde_json::Map<String, Value> =
        serde_json::from_str(json).map_err(|_| "`claims` must be a JSON object")?;
    Ok(claims.into_iter().map(|(name, value)| (name.into(), value)).collect())
}
