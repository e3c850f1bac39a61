//! Lets commands reach a pod's admin API without its name, which the cluster's DNS may cache for 30 s as missing or outdated.
//! The API's certificate has no address of a pod, but that of loopback.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Forwards the connections to `address` until it is dropped.
pub(super) struct PortForward {
    pub(super) address: SocketAddr,
    _accepting: JoinSet<()>,
}

impl PortForward {
    pub(super) async fn open(target: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let mut accepting = JoinSet::new();
        accepting.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut command, _)) = listener.accept().await {
                connections.spawn(async move {
                    copy_bidirectional(&mut command, &mut TcpStream::connect(target).await?).await
                });
            }
        });
        Ok(Self { address, _accepting: accepting })
    }
}
