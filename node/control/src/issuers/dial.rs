//! Opens connections to the servers of issuers of tokens and certificates, directly or through a forward proxy.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::BodyError;
use graticule_node_base::network_set::NetworkSet;
use graticule_node_http::forward_proxy::ForwardProxy;
use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::destination::{DestinationCheck, DestinationRefusal};
use graticule_node_runtime::world::{Net, Stream, World};
use graticule_node_tls::http_client::{NO_ADDRESS, connect_through, connect_to_any};
use tokio::time::timeout;

/// Connects to issuers, but not to refused destinations.
pub struct Dialer {
    /// Its network refuses those destinations itself.
    world: World,
    /// The network for the proxy, whose address comes from the operator and not from a document.
    unguarded: Arc<dyn Net>,
    /// Checks the destinations that the proxy is asked for.
    destinations: Arc<dyn DestinationCheck>,
    proxy: Option<ForwardProxy>,
}

impl Dialer {
    /// Creates a dialer with the proxy that the environment of `unguarded` names, if any.
    pub fn new(world: World, unguarded: Arc<dyn Net>, destinations: Arc<dyn DestinationCheck>) -> Self {
        let proxy = unguarded.forward_proxy().transpose().unwrap_or_else(|error| {
            tracing::warn!(%error, "ignoring HTTPS_PROXY; the keys of issuers are fetched directly");
            None
        });
        Self { world, unguarded, destinations, proxy }
    }

    pub(crate) fn world(&self) -> &World {
        &self.world
    }

    /// Connects to the server of `url`, which must be within `networks`. The caller must set a deadline.
    pub async fn connect(&self, url: &IssuerUrl, networks: Option<&NetworkSet>) -> Result<Stream, BodyError> {
        let Some(proxy) = self.proxy.as_ref().filter(|proxy| proxy.is_used_for(url)) else {
            return connect_to_any(&*self.world.net, &self.resolve(url, networks).await?).await;
        };
        let target = self.target_for_proxy(url, networks).await?;
        connect_through(&World { net: Arc::clone(&self.unguarded), ..self.world.clone() }, proxy, &target)
            .await
    }

    /// Returns the addresses of a URL that are within `networks`. Fails if it has only others.
    async fn resolve(
        &self,
        url: &IssuerUrl,
        networks: Option<&NetworkSet>,
    ) -> Result<Vec<SocketAddr>, BodyError> {
        let mut addresses = self.world.names.resolve(&url.host_and_port()).await?;
        // DNS may answer for `localhost` too.
        addresses.retain(|address| !url.is_cleartext || address.ip().is_loopback());
        let is_inside =
            |address: &SocketAddr| networks.is_none_or(|networks| networks.contains(address.ip()));
        match addresses.first() {
            Some(address) if !addresses.iter().any(is_inside) => {
                Err(refused(*address, DestinationRefusal::OutsideSignerNetworks))
            }
            _ => Ok(addresses.into_iter().filter(is_inside).collect()),
        }
    }

    /// Returns the `HOST:PORT` that the proxy is asked for.
    async fn target_for_proxy(
        &self,
        url: &IssuerUrl,
        networks: Option<&NetworkSet>,
    ) -> Result<String, BodyError> {
        if networks.is_some() || url.server_name().parse::<IpAddr>().is_ok() {
            // The proxy gets an address that was checked, because it might resolve the name to another one.
            let address = *self.resolve(url, networks).await?.first().ok_or(NO_ADDRESS)?;
            self.check(address)?;
            return Ok(address.to_string());
        }
        // Proxies permit servers by name, and machines behind them often cannot resolve public names.
        let name = url.host_and_port();
        if let Ok(Ok(addresses)) = timeout(OPTIONAL_LOOKUP_TIMEOUT, self.world.names.resolve(&name)).await {
            addresses.into_iter().try_for_each(|address| self.check(address))?;
        }
        Ok(name)
    }

    fn check(&self, address: SocketAddr) -> Result<(), BodyError> {
        self.destinations.refusal(address).map_or(Ok(()), |refusal| Err(refused(address, refusal)))
    }
}

fn refused(address: SocketAddr, refusal: DestinationRefusal) -> BodyError {
    format!("this node refuses `{address}`: {refusal}").into()
}

/// Short enough that a request which waits for discovery and keys does not run out of time.
const OPTIONAL_LOOKUP_TIMEOUT: Duration = Duration::from_millis(300);

#[cfg(test)]
mod tests {
    use std::io;

    use async_trait::async_trait;
    use graticule_node_base::resolved::Resolved;
    use graticule_node_runtime::world::Names;
    use graticule_node_state::testing::MemoryNet;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Knows `inside.test` and `own.test`, and refuses the address of the second.
    #[derive(Debug)]
    struct Surroundings;

    #[async_trait]
    impl Names for Surroundings {
        async fn resolve(&self, host_and_port: &str) -> io::Result<Vec<SocketAddr>> {
            let address = host_and_port.replace("inside.test", "10.1.0.1").replace("own.test", "10.1.0.7");
            Ok(vec![address.replace("localhost", "10.1.0.2").parse().map_err(io::Error::other)?])
        }

        async fn lookup(&self, _: &str) -> io::Result<Resolved> {
            Err(io::ErrorKind::NotFound.into())
        }
    }

    impl DestinationCheck for Surroundings {
        fn refusal(&self, address: SocketAddr) -> Option<DestinationRefusal> {
            (address.ip() == IpAddr::from([10, 1, 0, 7])).then_some(DestinationRefusal::OwnListener)
        }
    }

    fn dialer(net: &Arc<MemoryNet>, proxy: Option<SocketAddr>) -> Dialer {
        Dialer {
            world: World { names: Arc::new(Surroundings), ..net.world() },
            unguarded: net.clone(),
            destinations: Arc::new(Surroundings),
            proxy: proxy.map(|address| ForwardProxy::parse(&address.to_string(), "").unwrap()),
        }
    }

    fn url(text: &str) -> IssuerUrl {
        IssuerUrl::parse(text).unwrap()
    }

    fn networks() -> NetworkSet {
        vec!["10.1.0.0/16".parse().unwrap()].into()
    }

    #[tokio::test(flavor = "local")]
    async fn server_outside_the_networks_or_with_cleartext_beyond_loopback_gets_no_connection_attempt() {
        let net = Arc::new(MemoryNet::default());
        for (text, is_outside) in
            [("https://10.2.0.1", true), ("http://localhost", false), ("https://10.1.0.1", false)]
        {
            let error = dialer(&net, None).connect(&url(text), Some(&networks())).await.err().unwrap();
            assert_eq!(error.to_string().contains("`backend_networks`"), is_outside, "{error}");
        }
        assert_eq!(*net.attempts.lock().unwrap(), [SocketAddr::from(([10, 1, 0, 1], 443))]);
    }

    #[tokio::test(flavor = "local")]
    async fn proxy_is_not_asked_for_refused_destinations_and_gets_addresses_for_confined_documents() {
        let dialer = dialer(&Arc::default(), None);
        for (host, is_confined, expected) in [
            ("inside.test", false, Some("inside.test:443")),
            ("unresolved.test", false, Some("unresolved.test:443")),
            ("own.test", false, None),
            ("10.1.0.7", false, None),
            ("inside.test", true, Some("10.1.0.1:443")),
            ("unresolved.test", true, None),
            ("own.test", true, None),
            ("10.2.0.1", true, None),
        ] {
            let networks = is_confined.then(networks);
            let target = dialer.target_for_proxy(&url(&format!("https://{host}")), networks.as_ref()).await;
            assert_eq!(target.ok().as_deref(), expected, "{host}, confined: {is_confined}");
        }
    }

    #[tokio::test(flavor = "local")]
    async fn tunnel_needs_a_complete_success_of_the_proxy() {
        let net = Arc::new(MemoryNet::default());
        let (address, mut connections) = net.listen_in_memory();
        let dialer = dialer(&net, Some(address));
        let issuer = url("https://inside.test");
        for (response, expected) in [
            ("HTTP/1.1 200 OK\r\n\r\n", None),
            ("HTTP/1.1 407 Who\r\n\r\n", Some("has status 407")),
            ("HTTP/1.1 200 OK\r\n", Some("is incomplete or too long")),
        ] {
            let proxy = async {
                let mut stream = connections.recv().await.unwrap();
                let mut request = Vec::new();
                stream.read_buf(&mut request).await.unwrap();
                assert!(request.starts_with(b"CONNECT inside.test:443 HTTP/1.1\r\n"));
                stream.write_all(response.as_bytes()).await.unwrap();
            };
            let (connected, ()) = tokio::join!(dialer.connect(&issuer, None), proxy);
            let expected =
                expected.map(|problem| format!("proxy {address}: its response to CONNECT {problem}"));
            assert_eq!(connected.err().map(|error| error.to_string()), expected);
        }
    }
}
