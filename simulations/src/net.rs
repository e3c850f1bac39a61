//! Simulated sockets of one host.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use graticule_node_runtime::world::{Listener, Net, Stream};

use crate::network::{HostBoot, Network, tcp, udp};

/// The network as seen by one host, until it crashes.
#[derive(Debug)]
pub(crate) struct MemoryNet {
    network: Arc<Network>,
    life: HostBoot,
}

impl MemoryNet {
    pub(crate) fn new(network: Arc<Network>, life: HostBoot) -> Self {
        Self { network, life }
    }
}

#[async_trait]
impl Net for MemoryNet {
    fn listen(&self, address: SocketAddr, shared: bool) -> io::Result<Box<dyn Listener>> {
        Ok(Box::new(tcp::MemoryListener::bind(&self.network, self.life, address, shared)?))
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        Ok(Box::new(tcp::MemoryStream::connect(&self.network, self.life, address).await?))
    }

    fn is_local(&self, address: IpAddr) -> io::Result<bool> {
        Ok(self.network.enter(|state| state.wire.hosts.owns(self.life.host, address)))
    }

    fn bind_udp(&self, address: SocketAddr) -> io::Result<Arc<dyn quinn::AsyncUdpSocket>> {
        Ok(Arc::new(udp::UdpSocket::bind(&self.network, self.life, address)?))
    }
}
