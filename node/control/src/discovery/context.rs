//! What all tasks of discovery share: settings, limits, and the queue of reports.

use std::sync::Arc;

use graticule_node_config::config::DiscoveryConfig;
use graticule_node_discovery::{Backoff, ResponseError};
use graticule_node_policy::policy::{Registry, Service};
use graticule_node_routing::pool::{ServiceReport, SourceReport};
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::World;
use rand::RngCore;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use super::client::{Client, QueryError};

/// The dependencies of discovery.
#[derive(Debug)]
pub struct Discovery {
    pub(super) world: World,
    pub(super) config: DiscoveryConfig,
    pub(super) background: Arc<Background>,
    reports: mpsc::Sender<ServiceReport>,
    /// Limits the queries that do not block, for each registry, so that a slow one delays no other.
    queries: [Semaphore; Registry::ALL.len()],
    pub(super) consul_watches: Semaphore,
    pub(super) namespace_watches: Semaphore,
}

impl Discovery {
    /// The network of `world` needs no guard, because the addresses of registries come from the operator.
    pub fn new(
        world: World,
        config: DiscoveryConfig,
        background: Arc<Background>,
        reports: mpsc::Sender<ServiceReport>,
    ) -> Self {
        Self {
            queries: Registry::ALL.map(|_| Semaphore::new(QUERIES_MAX)),
            consul_watches: Semaphore::new(
                config.consul.as_ref().map_or(0, |consul| consul.watches_max as usize),
            ),
            namespace_watches: Semaphore::new(NAMESPACES_MAX),
            world,
            config,
            background,
            reports,
        }
    }

    pub(super) fn client(&self, registry: Registry) -> Option<Client<'_>> {
        Some(Client { world: &self.world, registry, config: self.config.of(registry)? })
    }

    /// Waits until a query may begin.
    pub(super) async fn turn(&self, registry: Registry) -> Option<SemaphorePermit<'_>> {
        self.queries[registry as usize].acquire().await.ok()
    }

    /// Reads a response of this size; in the background if that would block the control runtime.
    pub(super) async fn parse<T: Send + 'static>(
        &self,
        bytes: usize,
        read: impl FnOnce() -> Result<T, ResponseError> + Send + 'static,
    ) -> Result<T, QueryError> {
        let result = if bytes <= INLINE_BYTES_MAX { Some(read()) } else { self.background.run(read).await };
        Ok(result.ok_or(ResponseError::Invalid("caused a panic"))??)
    }

    pub(super) async fn report(&self, service: Arc<Service>, report: SourceReport) {
        // The receiver ends only with the node.
        let _ = self.reports.send((service, report)).await;
    }

    pub(super) async fn pause(&self, backoff: &mut Backoff) {
        tokio::time::sleep(backoff.pause(self.world.random.generator().next_u32())).await;
    }
}

pub(super) const NAMESPACES_MAX: usize = 1_000;
const QUERIES_MAX: usize = 16;
const INLINE_BYTES_MAX: usize = 32 << 10;
