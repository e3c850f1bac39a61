//! The network of a running node, which opens no connection to a refused destination.
//!
//! It replaces the network of the node's world, so it covers every connection that a document can cause, after
//! names are resolved. Pools apply the same rules in advance, so that requests are not sent to such backends.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use graticule_node_policy::destination::{DestinationCheck, DestinationRefusal, DestinationRules};
use graticule_node_runtime::world::{CloseMode, DatagramSocket, Listener, Net, Stream, World};
use graticule_node_tls::http_client::{Destinations, HttpClient, ProxyUse};

use super::Addresses;

/// A network with [`DestinationRules`].
#[derive(Debug)]
pub(super) struct GuardedNet {
    net: Arc<dyn Net>,
    rules: ArcSwap<DestinationRules>,
}

impl GuardedNet {
    pub(super) fn new(net: Arc<dyn Net>, rules: DestinationRules) -> Self {
        Self { net, rules: ArcSwap::from_pointee(rules) }
    }

    /// Replaces the configured listeners by those that are bound. They differ for port 0 and inherited sockets.
    pub(super) fn set_listeners(&self, addresses: Addresses, others: &[SocketAddr]) {
        let Addresses { http, https, admin, metrics, .. } = addresses;
        let listeners =
            [admin, http].into_iter().chain(https).chain(metrics).chain(others.iter().copied()).collect();
        let allow_link_local = self.rules.load().allow_link_local.clone();
        self.rules.store(Arc::new(DestinationRules { listeners, allow_link_local }));
    }

    /// Returns the network without the rules, for addresses in the node's own configuration.
    pub(super) fn unguarded(&self) -> Arc<dyn Net> {
        Arc::clone(&self.net)
    }

    /// Returns the client for the URLs that documents name.
    pub(super) fn http_client(self: &Arc<Self>, world: &World) -> HttpClient {
        let unguarded = World { net: self.unguarded(), ..world.clone() };
        HttpClient::new(unguarded, Destinations::Guarded(self.clone()), ProxyUse::FromEnvironment)
    }

    fn try_refusal(&self, address: SocketAddr) -> io::Result<Option<DestinationRefusal>> {
        self.rules.load().refusal(address, |address| self.net.is_local(address))
    }
}

impl DestinationCheck for GuardedNet {
    fn refusal(&self, address: SocketAddr) -> Option<DestinationRefusal> {
        // A passing error must not disable a backend. Each connection is checked again.
        self.try_refusal(address).ok().flatten()
    }
}

#[async_trait]
impl Net for GuardedNet {
    fn listen(&self, address: SocketAddr, shared: bool) -> io::Result<Box<dyn Listener>> {
        self.net.listen(address, shared)
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        Ok(self.connect_resettable(address).await?.0)
    }

    async fn connect_resettable(
        &self,
        address: SocketAddr,
    ) -> io::Result<(Stream, Option<Arc<dyn CloseMode>>)> {
        if let Some(refusal) = self.try_refusal(address)? {
            let message = format!("this node refuses `{address}`: {refusal}");
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        self.net.connect_resettable(address).await
    }

    fn is_local(&self, address: IpAddr) -> io::Result<bool> {
        self.net.is_local(address)
    }

    fn route_mtu(&self, address: SocketAddr) -> Option<u32> {
        self.net.route_mtu(address)
    }

    fn bind_udp(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        self.net.bind_udp(address)
    }

    fn bind_shared_udp(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        self.net.bind_shared_udp(address)
    }

    fn bind_datagrams(&self, address: SocketAddr, shared: bool) -> io::Result<Box<dyn DatagramSocket>> {
        self.net.bind_datagrams(address, shared)
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_base::network_set::NetworkSet;
    use graticule_node_state::testing::MemoryNet;

    use super::*;

    fn guarded(net: &Arc<MemoryNet>, listener: &str) -> GuardedNet {
        let listeners = vec![listener.parse().unwrap()];
        GuardedNet::new(
            net.world().net,
            DestinationRules { listeners, allow_link_local: NetworkSet::default() },
        )
    }

    #[tokio::test(flavor = "local")]
    async fn refused_destination_gets_no_connection_attempt() {
        let net = Arc::new(MemoryNet::default());
        let guarded = guarded(&net, "0.0.0.0:1");
        let (backend, _connections) = net.listen_in_memory();
        for (address, expected) in [
            ((MemoryNet::OWN_ADDRESS, 1).into(), "a listener of this node"),
            ("169.254.169.254:80".parse().unwrap(), "backends.allow_link_local"),
        ] {
            let error = guarded.connect(address).await.err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert!(guarded.connect(backend).await.is_ok(), "the same port of another machine");
        assert_eq!(*net.attempts.lock().unwrap(), [backend]);
    }

    #[test]
    fn listeners_with_chosen_ports_are_refused_once_they_are_bound() {
        let guarded = guarded(&Arc::default(), "127.0.0.1:0");
        let [http, https, admin, metrics, mesh] =
            [1, 2, 3, 4, 5].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        guarded
            .set_listeners(Addresses { http, https: Some(https), mesh, admin, metrics: Some(metrics) }, &[]);
        let is_refused =
            [http, https, admin, metrics, mesh].map(|address| guarded.refusal(address).is_some());
        assert_eq!(is_refused, [true, true, true, true, false], "the mesh uses UDP");
    }
}
