//! The HTTP/1.1 connections that workers have not needed for a second, and that any of them may take over.
//!
//! Otherwise, each worker would keep connections for its own peak of the last minute, and a backend with a request now and
//! then would get one connection from each.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::descriptors::Descriptors;
use super::http1::SpareHttp1;
use crate::upstream::transport::Endpoint;

/// The spare connections of a node. Clones are the same.
#[derive(Debug, Clone, Default)]
pub struct SpareConnections(Arc<Mutex<HashMap<BackendKey, Arc<Spares>>>>);

/// An endpoint and an idle timeout. Pools share connections only if they agree in both.
pub(super) type BackendKey = (Endpoint, Duration);

/// The spare connections to one backend, of which the last is taken first. A worker closes those that have its descriptors.
#[derive(Debug, Default)]
pub(super) struct Spares(Mutex<Vec<Spare>>);

#[derive(Debug)]
pub(super) struct Spare {
    pub(super) connection: SpareHttp1,
    /// When it became idle, in ticks of the worker that has offered it.
    pub(super) since: u32,
}

impl SpareConnections {
    /// Returns the spare connections to a backend, which exist from then on until the last worker leaves.
    pub(super) fn join(&self, key: &BackendKey) -> Arc<Spares> {
        Arc::clone(self.0.lock().entry(key.clone()).or_default())
    }

    /// Like [`join`](Self::join), for the path of a request. Returns `None` if another worker is joining or leaving.
    pub(super) fn try_join(&self, key: &BackendKey) -> Option<Arc<Spares>> {
        Some(Arc::clone(self.0.try_lock()?.entry(key.clone()).or_default()))
    }

    /// Forgets the backend if no other worker uses it.
    pub(super) fn leave(&self, key: &BackendKey, spares: Arc<Spares>) {
        let mut by_backend = self.0.lock();
        drop(spares);
        if by_backend.get(key).is_some_and(|spares| Arc::strong_count(spares) == 1) {
            by_backend.remove(key);
        }
    }
}

impl Spares {
    /// Returns `None` also if another worker is using the list, because a request would rather connect than wait.
    pub(super) fn take(&self) -> Option<SpareHttp1> {
        Some(self.0.try_lock()?.pop()?.connection)
    }

    /// Adds `offered`, and then removes the connections of one worker that have expired or exceed `count_max`. Returns
    /// these, and how many of that worker remain.
    pub(super) fn renew(
        &self,
        offered: Vec<Spare>,
        worker: &Descriptors,
        count_max: usize,
        now: u32,
    ) -> (Vec<SpareHttp1>, usize) {
        let mut spares = self.0.lock();
        spares.extend(offered);
        let mut excess = spares.len().saturating_sub(count_max);
        let mut remaining = 0;
        let removed = spares.extract_if(.., |Spare { connection, since }| {
            if !connection.has_descriptor_of(worker) {
                return false;
            }
            let stays = excess == 0 && connection.may_stay_idle(now.wrapping_sub(*since));
            excess = excess.saturating_sub(1);
            remaining += usize::from(stays);
            !stays
        });
        (removed.map(|spare| spare.connection).collect(), remaining)
    }

    /// Closes the connections of one worker, and returns their number. This waits for the list, because the request that has
    /// run out of descriptors would otherwise fail.
    pub(super) fn close(&self, worker: &Descriptors) -> usize {
        self.0.lock().extract_if(.., |spare| spare.connection.has_descriptor_of(worker)).count()
    }
}
