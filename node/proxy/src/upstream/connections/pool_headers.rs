//! Sets the `host`, the `forwarded_headers` and the `secret_headers` of a pool in a request.

use graticule_node_base::Reason;
use graticule_node_http::headers::{self, ClientAddressRule, HTTP_PORT, HTTPS_PORT, Headers};
use graticule_node_policy::policy::PoolHeaders;
use http::Method;
use http::uri::Authority;

use super::{Connections, OutgoingRequest};
use crate::message::UpstreamRequest;

impl Connections {
    /// Returns a copy with the pool's headers. The original stays without secrets, because it is logged and may go on to
    /// another region.
    pub(crate) fn with_pool_headers(
        &self,
        outgoing: &OutgoingRequest<'_>,
        pool: &PoolHeaders,
        rule: &ClientAddressRule,
    ) -> Result<UpstreamRequest, Reason> {
        let original = outgoing.request;
        // A backend would return the secrets in its response.
        if !pool.secrets.is_empty()
            && [Method::TRACE.as_str(), "TRACK"]
                .iter()
                .any(|method| original.method.as_str().eq_ignore_ascii_case(method))
        {
            return Err(Reason::NotSupported);
        }
        let mut request = original.clone();
        if pool.is_forwarded {
            describe_original(
                &mut request.headers,
                outgoing.client_host.unwrap_or(&original.authority),
                rule,
            );
        }
        if let Some(host) = &pool.host {
            // One that is present comes from a trusted proxy, or from this node.
            if !request.headers.contains("x-forwarded-host") {
                request.headers.insert("x-forwarded-host", original.authority.as_str());
            }
            request.headers.insert("host", host.as_str());
            request.authority = host.clone();
        }
        for (name, secret) in &pool.secrets {
            request.headers.remove_in_any_spelling(name);
            request.headers.insert(name, self.trust.secret(secret).ok_or(Reason::BackendUnreachable)?);
        }
        Ok(request)
    }
}

/// Sets the headers that applications behind nginx expect. Those that have arrived are replaced even if a trusted proxy
/// has sent them, because many pass on what clients send.
fn describe_original(headers: &mut Headers, authority: &Authority, rule: &ClientAddressRule) {
    let (scheme, default_port) =
        if headers::forwarded_proto_is_tls(headers) { ("https", HTTPS_PORT) } else { ("http", HTTP_PORT) };
    let client = headers::forwarded_client_address(headers, rule).map(|address| address.to_string());
    let port = authority.port_u16().unwrap_or(default_port).to_string();
    for (name, value) in [
        ("x-forwarded-host", Some(authority.as_str())),
        ("x-forwarded-port", Some(port.as_str())),
        (headers::X_FORWARDED_PROTO, Some(scheme)),
        ("x-forwarded-scheme", Some(scheme)),
        ("x-real-ip", client.as_deref()),
    ] {
        headers.remove_in_any_spelling(name);
        if let Some(value) = value {
            headers.append(name, value);
        }
    }
}
