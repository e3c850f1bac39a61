//! The kinds of registries, each in a file. A service is followed by repeating a query, except in Kubernetes.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::protocols::eureka::Memory;
use graticule_node_base::resolved::Instance;
use graticule_node_base::shares::Lane;
use graticule_node_policy::policy::{Registry, Service};
use graticule_node_routing::pool::{Payer, SourceReport};
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep_until, timeout};

use super::client::{QUERY_TIMEOUT, QueryError, WATCH_GRACE};
use super::context::{BACKOFF, Discovery};
use super::instances::{InstanceResolver, has_names};

mod consul;
mod eureka;
pub(crate) mod kubernetes;
mod srv;

/// Reports every change of a service, until it is dropped.
pub(super) async fn follow(discovery: Rc<Discovery>, service: Arc<Service>, payer: Payer) {
    let mut query = Query {
        discovery: &discovery,
        service: &service,
        index: None,
        watching: None,
        server: 0,
        memory: Memory::default(),
    };
    let mut resolver = InstanceResolver::default();
    let mut backoff = BACKOFF;
    let mut last = SourceReport::default();
    loop {
        let started_at = Instant::now();
        let lane = Lane { tenant: payer.clone(), is_failing: last.error.is_some() };
        // Boxed, because most of thousands of these tasks are asleep.
        let (report, interval) = match Box::pin(query.run(lane.clone())).await {
            Ok((instances, interval)) => {
                let _turn =
                    if has_names(&instances) { Some(discovery.resolutions.turn(lane).await) } else { None };
                let mut report = resolver.report(&*discovery.world.names, instances).await;
                report.error = query.warning().map(Arc::from).or(report.error);
                (report, interval)
            }
            Err(error) => (SourceReport::failed(&error.to_string()), Duration::ZERO),
        };
        if report.error != last.error {
            if let Some(error) = &report.error {
                tracing::warn!(%service, %error, "cannot look up service; its last endpoints stay in use");
            } else {
                tracing::info!(%service, "service can be looked up again");
            }
        }
        if report != last {
            last = report.clone();
            discovery.report(Arc::clone(&service), report).await;
        }
        if last.endpoints.is_none() {
            query.index = None;
            discovery.pause(&mut backoff).await;
        } else {
            backoff.reset();
            sleep_until(started_at + interval).await;
        }
    }
}

struct Query<'a> {
    discovery: &'a Discovery,
    service: &'a Service,
    /// The index of Consul's last response, if the next query blocks.
    index: Option<u64>,
    /// Held by the services that may use blocking queries.
    watching: Option<SemaphorePermit<'a>>,
    /// The Eureka server that is asked first.
    server: usize,
    memory: Memory,
}

/// The instances, and the time from the start of this query to that of the next.
type QueryResult = Result<(Vec<Instance>, Duration), QueryError>;

impl Query<'_> {
    async fn run(&mut self, lane: Lane<Payer>) -> QueryResult {
        let registry = self.service.registry;
        let _turn = if self.index.is_none() { Some(self.discovery.turn(registry, lane).await) } else { None };
        match (registry, self.discovery.client(registry)) {
            (Registry::Consul, Some(client)) => {
                // Consul adds up to a sixteenth to the time.
                let limit =
                    self.index.map_or(QUERY_TIMEOUT, |_| client.config.interval * 17 / 16 + WATCH_GRACE);
                timeout(limit, self.consul(client)).await?
            }
            (Registry::Eureka, Some(client)) => self.eureka(client).await,
            (Registry::Srv, _) => timeout(QUERY_TIMEOUT, self.srv()).await?,
            // Kubernetes is watched, and services of a registry without settings are not followed.
            (Registry::Kubernetes, _) | (Registry::Consul | Registry::Eureka, None) => {
                Err(QueryError::Settings("this node cannot query the registry".to_owned()))
            }
        }
    }
}

const RESPONSE_BYTES_MAX: usize = 8 << 20;
const POLL_INTERVAL_MIN: Duration = Duration::from_secs(1);
