//! Counts one request at a backend and at its pool, for as long as it holds a connection.

use std::rc::Rc;

use graticule_node_atomics::BreakerGuard;

use super::backends::{Backend, Backends};
use super::connection::Connection;
use super::handle::{PoolHandle, Requests};

/// Counts a request to a backend of a pool until this is dropped.
#[derive(Debug)]
pub(super) struct InFlight {
    backends: Rc<Backends>,
    backend: Rc<Backend>,
    _requests: BreakerGuard<Requests>,
}

impl InFlight {
    /// Counts a request to a member of a pool, unless the pool is at its limit.
    pub(super) fn enter(backends: &Rc<Backends>, handle: &Rc<PoolHandle>, member: usize) -> Option<Self> {
        let backend = Rc::clone(handle.backend(member)?);
        let requests = handle.enter()?;
        backend.add_request();
        Some(Self { backends: Rc::clone(backends), backend, _requests: requests })
    }

    pub(super) fn backend(&self) -> &Rc<Backend> {
        &self.backend
    }

    /// Keeps the connection for another request, if it is reusable and the limits allow it.
    pub(super) fn keep(&self, connection: Connection) {
        self.backends.keep(&self.backend, connection);
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.backend.remove_request();
    }
}
