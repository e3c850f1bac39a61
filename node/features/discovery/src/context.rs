//! What all tasks of discovery share: settings, limits, and the queue of reports.

use std::sync::Arc;
use std::time::Duration;

use crate::protocols::ResponseError;
use graticule_node_base::backoff::{Backoff, jitter};
use graticule_node_base::shares::{Lane, ShareLimits};
use graticule_node_config::config::DiscoveryConfig;
use graticule_node_policy::policy::{Registry, Service};
use graticule_node_routing::pool::{Payer, ServiceReport, SourceReport};
use graticule_node_runtime::task::Background;
use graticule_node_runtime::turn_queue::{Turn, TurnQueue};
use graticule_node_runtime::world::World;
use rand::Rng;
use tokio::sync::{Semaphore, mpsc};

use super::client::{Client, QueryError};

/// The dependencies of discovery.
#[derive(Debug)]
pub struct Discovery {
    pub(super) world: World,
    pub(super) config: DiscoveryConfig,
    pub(super) background: Arc<Background>,
    reports: mpsc::Sender<ServiceReport>,
    /// Limits the queries that do not block, for each registry, so that a slow one delays no other.
    queries: [TurnQueue<Payer>; Registry::ALL.len()],
    /// Limits the services whose instances are being resolved.
    pub(super) resolutions: TurnQueue<Payer>,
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
            queries: Registry::ALL.map(|registry| {
                TurnQueue::new(if registry == Registry::Srv { DNS_QUERIES } else { QUERIES })
            }),
            resolutions: TurnQueue::new(DNS_QUERIES),
            consul_watches: Semaphore::new(
                config.consul.as_ref().map_or(0, |consul| consul.watches_max as usize),
            ),
            namespace_watches: Semaphore::new(NAMESPACE_WATCHES_MAX),
            world,
            config,
            background,
            reports,
        }
    }

    pub(super) fn client(&self, registry: Registry) -> Option<Client<'_>> {
        Some(Client { world: &self.world, registry, config: self.config.of(registry)?, server: 0 })
    }

    /// Waits until a query may begin.
    pub(super) async fn turn(&self, registry: Registry, lane: Lane<Payer>) -> Turn<'_, Payer> {
        self.queries[registry as usize].turn(lane).await
    }

    /// Reads a response of this size; in the background if that would block the control runtime.
    pub(super) async fn parse<T: Send + 'static>(
        &self,
        bytes: usize,
        read: impl FnOnce() -> Result<T, ResponseError> + Send + 'static,
    ) -> Result<T, QueryError> {
        let result = if bytes <= INLINE_BYTES_MAX { Ok(read()) } else { self.background.run(read).await };
        Ok(result.map_err(|_| ResponseError::Invalid("caused a panic"))??)
    }

    pub(super) async fn report(&self, service: Arc<Service>, report: SourceReport) {
        // The receiver ends only with the node.
        let _ = self.reports.send((service, report)).await;
    }

    pub(super) async fn pause(&self, backoff: &mut Backoff) {
        tokio::time::sleep(jitter(backoff.next_delay(), self.world.random.generator().next_u32())).await;
    }
}

/// Short, because pods come and go as soon as their registry is back.
pub(super) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
const NAMESPACE_WATCHES_MAX: usize = 1_000;
/// The queries to a registry of the operator. One tenant alone gets 16.
const QUERIES: ShareLimits = ShareLimits { permits: 32, reserved: 0 };
/// The same for DNS, where a tenant can choose names that are never answered.
const DNS_QUERIES: ShareLimits = ShareLimits { permits: 128, reserved: 96 };
const INLINE_BYTES_MAX: usize = 32 << 10;
