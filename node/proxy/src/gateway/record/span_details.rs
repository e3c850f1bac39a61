//! Finds the route and the model for the span of a request. All names come from documents, and none from the client.

use graticule_node_http::path;
use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_models_core::Endpoint;
use graticule_node_policy::policy::{Cloud, Content, Provider, Tenant};
use graticule_node_telemetry_core::access_log::CallResult;
use graticule_node_telemetry_core::otlp::ModelUse;

use super::RequestRecord;
use crate::gateway::api_record::ApiRecord;
use crate::message::UpstreamRequest;

impl RequestRecord {
    /// Returns the path template of the request's operation, or else the longest path of a matching route or rule.
    #[inline(never)]
    pub(super) fn span_route(&self, tenant: &Tenant, request: &UpstreamRequest) -> Option<String> {
        if self.decision.as_ref().is_some_and(|(_, summary)| summary.is_portal) {
            return None;
        }
        let path = path::read(request.target.path()).ok()?;
        let template = match self.api() {
            Some(api) => api.path_template(),
            // A request that is refused before its operation is known, as in an outage, still belongs to that route.
            None => tenant.gate.as_ref().and_then(|gate| {
                let routes = gate.match_routes(&path.path);
                ApiRecord::new(gate.openapi(&routes)?, request).path_template()
            }),
        };
        template
            .or_else(|| model_endpoint(tenant, request, &path.path).map(|(_, template)| template))
            .or_else(|| longest_match(tenant, request, &path.path).map(str::to_owned))
    }

    /// Returns `None` unless this node has served the request with a model.
    #[inline(never)]
    pub(super) fn span_model(&self, tenant: &Tenant, request: &UpstreamRequest) -> Option<Box<ModelUse>> {
        let calls = self.model_calls()?;
        let (active, _) = self.decision.as_ref()?;
        let (endpoint, _) = model_endpoint(tenant, request, &path::read(request.target.path()).ok()?.path)?;
        let last = calls.calls.last();
        let provider = last.and_then(|call| call.target.split_once('/')).and_then(|(name, _)| {
            active.policy.fleet.providers.iter().find(|provider| provider.name.as_str() == name)
        });
        Some(Box::new(ModelUse {
            operation: operation_name(endpoint),
            alias: calls.model.clone(),
            provider: provider.map(provider_name),
            target: last.map(|call| call.target.clone()),
            tokens: last.filter(|call| call.result != CallResult::Failed).map(|call| call.tokens),
        }))
    }
}

/// Returns the endpoint of the model API at a normalized path, and its path template.
fn model_endpoint(tenant: &Tenant, request: &UpstreamRequest, path: &str) -> Option<(Endpoint, String)> {
    let gate = tenant.gate.as_ref()?;
    let route = gate.route(gate.match_routes(path).exact);
    let prefix = &route.model.as_ref()?.path_prefix;
    if route.prompt().is_some() {
        return Some((Endpoint::ChatCompletions, prefix.as_path().to_owned()));
    }
    let below = path.strip_prefix(prefix.as_str())?;
    let endpoint = Endpoint::of(&request.method, below).ok()?;
    let version = if below.starts_with("/v1/") { "/v1" } else { "" };
    let variable = if endpoint == Endpoint::Model { "/{model}" } else { "" };
    Some((endpoint, [prefix.as_str(), version, endpoint.path(), variable].concat()))
}

fn longest_match<'t>(tenant: &'t Tenant, request: &UpstreamRequest, path: &str) -> Option<&'t str> {
    let UpstreamRequest { method, target, headers, .. } = request;
    let content = Content { method, path, query: target.query().unwrap_or_default(), headers };
    let rule =
        tenant.content_rule(&content).and_then(|at| tenant.content.get(at)).map(|rule| &rule.condition);
    let with_policies =
        tenant.gate.iter().filter_map(|gate| gate.routes.get(gate.match_routes(path).exact.position()));
    with_policies
        .map(|route| &route.path_prefix)
        .chain(tenant.routes.longest(path).map(|(_, route)| &route.path_prefix))
        .chain(rule.and_then(|rule| rule.path_prefix.as_ref()))
        .filter(|prefix| prefix.matches(path))
        .map(PathPrefix::as_path)
        .chain(rule.and_then(|rule| rule.path.as_deref()))
        .max_by_key(|matched| matched.len())
}

/// The semantic conventions name only some operations. The others are named by their path, as `embeddings` is.
fn operation_name(endpoint: Endpoint) -> &'static str {
    match endpoint {
        Endpoint::ChatCompletions | Endpoint::Responses | Endpoint::Messages => "chat",
        Endpoint::Completions => "text_completion",
        other => other.path().trim_start_matches('/'),
    }
}

fn provider_name(provider: &Provider) -> &'static str {
    match provider.cloud.as_ref().map(|access| &access.cloud) {
        Some(Cloud::Vertex) => "gcp.vertex_ai",
        Some(Cloud::Bedrock { .. }) => "aws.bedrock",
        Some(Cloud::Azure) => "azure.ai.openai",
        None => provider.api.into_str(),
    }
}
