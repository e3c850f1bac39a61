//! The forward proxy through which a node calls providers.

use std::net::IpAddr;
use std::sync::Arc;

use graticule_node_http::forward_proxy::ForwardProxy;
use graticule_node_http::url::HttpUrl;
use graticule_node_policy::policy::{Backend, BackendHost, Policy, Pool, Provider};
use graticule_node_runtime::world::{Stream, World};
use graticule_node_tls::http_client::{HttpError, connect_through};

/// The proxy of `HTTPS_PROXY`.
#[derive(Debug)]
pub struct ProviderProxy {
    proxy: ForwardProxy,
    /// Its network has no rules, because the proxy's address comes from the operator and not from a document.
    unguarded: World,
}

impl ProviderProxy {
    /// Returns the proxy that the environment names, if it is usable.
    pub fn of(unguarded: World) -> Option<Self> {
        Some(Self { proxy: unguarded.net.forward_proxy()?.ok()?, unguarded })
    }

    /// Returns whether connections with TLS to `HOST:PORT` go through it.
    pub(super) fn is_used_for(&self, server: &str) -> bool {
        HttpUrl::parse(&format!("https://{server}")).is_some_and(|url| self.proxy.is_used_for(&url))
    }

    /// Opens a tunnel to `HOST:PORT`. The caller must set a deadline.
    pub(super) async fn connect(&self, server: &str) -> Result<Stream, HttpError> {
        connect_through(&self.unguarded, &self.proxy, server).await
    }

    /// Returns the policy by which the addresses of pools are found. In it, the proxy stands for the names of providers,
    /// which a machine behind a proxy often cannot resolve.
    pub(super) fn planned(&self, policy: &Arc<Policy>) -> Arc<Policy> {
        let is_replaced = |pool: &Pool| {
            pool.tls.is_some()
                && pool.backends.iter().all(|backend| {
                    matches!(backend.host, BackendHost::Name(_)) && self.is_used_for(&backend.to_string())
                })
        };
        let is_proxied = |provider: &&Provider| {
            let shared = policy.fleet.shared_pool(&provider.pool);
            shared.and_then(|shared| shared.pools.first()).is_some_and(|(_, pool)| is_replaced(pool))
        };
        let names: Vec<_> =
            policy.fleet.providers.iter().filter(is_proxied).map(|provider| &provider.pool).collect();
        let backend = if names.is_empty() { None } else { self.backend() };
        let Some(backend) = backend else { return Arc::clone(policy) };
        let mut planned = Policy::clone(policy);
        for shared in planned.fleet.pools.iter_mut().filter(|shared| names.contains(&&shared.name)) {
            let pools = shared.pools.iter();
            let through_proxy = |pool: &Pool| Pool { backends: vec![backend.clone()], ..pool.clone() };
            shared.pools = pools.map(|(region, pool)| (*region, through_proxy(pool))).collect();
        }
        Arc::new(planned)
    }

    fn backend(&self) -> Option<Backend> {
        let (host, port) = self.proxy.host_and_port().rsplit_once(':')?;
        let host = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => BackendHost::Address(address),
            Err(_) => BackendHost::Name(host.to_ascii_lowercase().into()),
        };
        Some(Backend { host, port: port.parse().ok()?, weight: 1 })
    }
}
