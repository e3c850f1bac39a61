//! Listening sockets that outlast the process in its supervisor, which passes them by the protocol of `sd_listen_fds(3)`.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Weak};

use listenfd::ListenFd;
use parking_lot::Mutex;

use crate::os::{Native, Os};
use crate::world::supervisor::STORED_NAME;

/// The TCP listeners that a process gets from its supervisor, and those that it can leave there for the next one.
#[derive(Debug, Default)]
pub struct InheritedSockets {
    /// Those of socket activation, which belong to the supervisor. All workers share each.
    activated: Vec<(SocketAddr, TcpListener)>,
    /// Those that the previous process has stored, and that are not in use yet. Each of its workers had its own.
    stored: Mutex<Vec<(SocketAddr, TcpListener)>>,
    /// Duplicates of the listeners in use, except for those of socket activation.
    own: Mutex<Vec<Weak<TcpListener>>>,
}

impl InheritedSockets {
    /// Takes the sockets that `LISTEN_FDS` announces. Fails if one of them is not a TCP listener.
    ///
    /// Call this before any thread starts, because it removes the variable from the environment.
    pub fn from_environment() -> io::Result<Self> {
        let mut descriptors = ListenFd::from_env();
        let names = std::env::var("LISTEN_FDNAMES").unwrap_or_default();
        let mut names = names.split(':');
        let mut sockets = Self::default();
        for index in 0..descriptors.len() {
            let is_stored = names.next() == Some(STORED_NAME);
            let Some(socket) = descriptors.take_tcp_listener(index)? else { continue };
            let address = socket.local_addr()?;
            if !Native::is_listening(&socket)? {
                return Err(io::Error::other(format!("{address} is not listening; set Accept=no")));
            }
            let list = if is_stored { sockets.stored.get_mut() } else { &mut sockets.activated };
            list.push((address, socket));
        }
        Ok(sockets)
    }

    /// Returns the address of a socket of socket activation that none of the `configured` addresses selects.
    pub fn unused(&self, configured: &[SocketAddr]) -> Option<SocketAddr> {
        let is_used = |index| configured.iter().any(|address| self.position(*address) == Some(index));
        (0..self.activated.len()).find(|index| !is_used(*index)).map(|index| self.activated[index].0)
    }

    pub fn has_activated(&self) -> bool {
        !self.activated.is_empty()
    }

    pub fn has_stored(&self) -> bool {
        !self.stored.lock().is_empty()
    }

    /// Closes the stored sockets that are not in use, except for those with one of the addresses in `kept`.
    pub fn close_stored(&self, kept: &[SocketAddr]) {
        self.stored.lock().retain(|(address, _)| kept.contains(address));
    }

    /// Returns the listeners that would close with this process.
    pub fn own(&self) -> Vec<Arc<TcpListener>> {
        self.own.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub(super) fn activated(&self, address: SocketAddr) -> Option<&TcpListener> {
        self.position(address).map(|index| &self.activated[index].1)
    }

    /// Returns a stored socket. A worker takes one of those that are `shared`. Any other stays in the list, because the caller
    /// may only test whether the address is free.
    pub(super) fn stored(&self, address: SocketAddr, shared: bool) -> io::Result<Option<TcpListener>> {
        let mut stored = self.stored.lock();
        let Some(index) = stored.iter().position(|(bound, _)| *bound == address) else { return Ok(None) };
        if shared { Ok(Some(stored.swap_remove(index).1)) } else { stored[index].1.try_clone().map(Some) }
    }

    /// Lists a socket in [`own`](Self::own) for as long as the result exists.
    pub(super) fn register(&self, socket: &TcpListener) -> io::Result<Arc<TcpListener>> {
        let duplicate = Arc::new(socket.try_clone()?);
        let mut own = self.own.lock();
        own.retain(|listener| listener.strong_count() > 0);
        own.push(Arc::downgrade(&duplicate));
        Ok(duplicate)
    }

    fn position(&self, configured: SocketAddr) -> Option<usize> {
        self.activated.iter().position(|(bound, _)| is_equivalent(*bound, configured))
    }
}

/// The wildcards of IPv4 and IPv6 are equivalent, because systemd binds `[::]` for a port without an address.
fn is_equivalent(bound: SocketAddr, configured: SocketAddr) -> bool {
    let are_wildcards = bound.ip().is_unspecified() && configured.ip().is_unspecified();
    bound.port() == configured.port() && (are_wildcards || bound.ip() == configured.ip())
}

#[cfg(test)]
mod tests {
    use super::super::{SystemNet, tcp_listener};
    use super::*;
    use crate::task::local_runtime;
    use crate::world::Net;

    #[test]
    fn workers_take_stored_sockets_with_their_queues_and_bind_the_rest() {
        let stored = tcp_listener("127.0.0.1:0".parse().unwrap(), true).unwrap();
        let address = stored.local_addr().unwrap();
        let queued = std::net::TcpStream::connect(address).unwrap();
        let sockets = Arc::new(InheritedSockets::default());
        sockets.stored.lock().push((address, stored));
        sockets.close_stored(&[address]);
        let net = SystemNet { inherited: Arc::clone(&sockets) };
        local_runtime().unwrap().block_on(async {
            drop(net.listen(address, false).unwrap());
            let workers = [net.listen(address, true).unwrap(), net.listen(address, true).unwrap()];
            assert_eq!(workers.each_ref().map(|listener| listener.is_inherited()), [true, false]);
            let accepted = std::future::poll_fn(|cx| workers[0].poll_accept(cx)).await.unwrap();
            assert_eq!(accepted.peer, queued.local_addr().unwrap());
            assert_eq!((sockets.own().len(), sockets.has_stored()), (2, false));
        });
        assert!(sockets.own().is_empty());
    }

    #[test]
    fn wildcard_matches_only_wildcards_with_its_port() {
        let matches = |address: &str| is_equivalent("[::]:80".parse().unwrap(), address.parse().unwrap());
        assert!(matches("0.0.0.0:80") && matches("[::]:80"));
        assert!(!matches("127.0.0.1:80") && !matches("0.0.0.0:81"));
    }
}
