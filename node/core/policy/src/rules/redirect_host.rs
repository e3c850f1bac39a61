//! `redirect_host`: the host that requests for all other hosts are redirected to. Routes do not have this key.

use bytes::Bytes;
use graticule_node_http::headers::Headers;
use graticule_node_reader::diagnostics::shortened;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::parsed;
use http::StatusCode;

use super::explanation::{APPLIES, Explanation, Phase};
use super::route_policy::PolicyKey;
use super::shared::{GateReader, OwnResponse, RequestUrl};
use crate::effect::Effect;
use crate::names::HostPattern;

pub(crate) const KEY: PolicyKey = PolicyKey { name: "redirect_host", effect: |_| Effect::Neutral };

pub(crate) fn response(host: &str, url: RequestUrl<'_>) -> OwnResponse {
    let port = url.authority.port().map_or_else(String::new, |port| format!(":{port}"));
    let target = if url.target.as_str() == "*" { "" } else { url.target.as_str() };
    let location = format!("{}://{host}{port}{target}", url.scheme());
    let headers = Headers::from_iter([("location", location.as_str())]);
    OwnResponse { status: StatusCode::PERMANENT_REDIRECT, headers, body: Bytes::new() }
}

pub(super) fn explain(explanation: &mut Explanation<'_>) {
    if let Some(host) = &explanation.gate.redirect_host {
        let detail = format!("other hosts are redirected to {host}");
        explanation.add(Phase::Answer, KEY.name, None, APPLIES, detail);
    }
}

pub(crate) fn read(reader: &GateReader<'_>, node: &Node) -> Option<Box<str>> {
    let diagnostics = reader.diagnostics;
    let host: HostPattern = parsed(diagnostics, node)?;
    let is_claimed = reader.tenant.hosts.contains(&&host);
    if let (HostPattern::Exact(name), true) = (&host, is_claimed) {
        return Some(name.as_str().into());
    }
    let message = format!("no `[[match]]` claims exactly the host `{}`", shortened(&host.to_string()));
    diagnostics.error_with(node.location, message, "name one of the tenant's hosts, without `*`");
    None
}
