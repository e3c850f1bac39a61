//! Sets the `host` and the `secret_headers` of a pool in a request.

use graticule_node_base::Reason;
use graticule_node_policy::policy::PoolHeaders;
use http::Method;

use super::Connections;
use crate::message::UpstreamRequest;

impl Connections {
    /// Returns a copy with the pool's headers. The original stays without secrets, because it is logged and may go on to
    /// another region.
    pub(crate) fn with_pool_headers(
        &self,
        original: &UpstreamRequest,
        pool: &PoolHeaders,
    ) -> Result<UpstreamRequest, Reason> {
        // A backend would return the secrets in its response.
        if !pool.secrets.is_empty()
            && [Method::TRACE.as_str(), "TRACK"]
                .iter()
                .any(|method| original.method.as_str().eq_ignore_ascii_case(method))
        {
            return Err(Reason::NotSupported);
        }
        let mut request = original.clone();
        if let Some(host) = &pool.host {
            // One that is present comes from a trusted proxy.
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
