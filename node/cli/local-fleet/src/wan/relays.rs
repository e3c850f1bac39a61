//! Runs links on a separate thread, so that other work of the process does not delay datagrams.

use std::io;
use std::net::SocketAddr;
use std::thread::{self, JoinHandle};

use graticule_node_runtime::task;
use tokio::sync::oneshot;

use super::{Link, LinkConditions};

/// The target and the conditions of a link.
#[derive(Clone)]
pub struct Route {
    /// The node's control endpoint; its workers are on the ports after it.
    pub target: SocketAddr,
    /// The number of ports of the node.
    pub ports: u16,
    /// The delay and loss of datagrams.
    pub conditions: LinkConditions,
}

/// A thread with running links. It ends when this is dropped.
#[derive(Debug)]
pub struct Relays {
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Relays {
    /// Starts a link for each of `roads`, and returns the addresses to dial in the same order. Fails if
    /// there are not enough free ports or the thread cannot be started.
    pub async fn start(roads: Vec<Route>) -> io::Result<(Self, Vec<SocketAddr>)> {
        let (stop, stopped) = oneshot::channel();
        let (ready, bases) = oneshot::channel();
        let thread =
            thread::Builder::new().name("wan".to_owned()).spawn(move || match task::local_runtime() {
                Ok(runtime) => runtime.block_on(async {
                    // Fails if the caller has stopped waiting.
                    let _ = ready.send(roads.into_iter().map(open).collect::<io::Result<Vec<_>>>());
                    let _ = stopped.await;
                }),
                Err(error) => drop(ready.send(Err(error))),
            })?;
        let relays = Self { running: Some((stop, thread)) };
        let bases = bases.await.map_err(io::Error::other)??;
        Ok((relays, bases))
    }
}

impl Drop for Relays {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            // A panic of that thread has been printed already.
            let _ = thread.join();
        }
    }
}

fn open(route: Route) -> io::Result<SocketAddr> {
    let link = Link::bind(route.target, route.ports, route.conditions)?;
    let base = link.base()?;
    link.start();
    Ok(base)
}
