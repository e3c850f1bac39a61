//! Follows one service in Consul, Eureka or DNS by repeating a query.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::resolved::Instance;
use graticule_node_base::shares::Lane;
use graticule_node_discovery_core::registries::{consul, eureka};
use graticule_node_discovery_core::{Backoff, ResponseError};
use graticule_node_policy::policy::{Registry, Service};
use graticule_node_routing::pool::{Payer, SourceReport};
use http::StatusCode;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep_until, timeout};

use super::client::{Client, QUERY_TIMEOUT, QueryError, WATCH_GRACE, read_body};
use super::context::Discovery;
use super::instances::{InstanceResolver, has_names};

/// Reports every change of a service, until it is dropped.
pub(super) async fn follow(discovery: Rc<Discovery>, service: Arc<Service>, payer: Payer) {
    let mut query = Query { discovery: &discovery, service: &service, index: None, watching: None };
    let mut resolver = InstanceResolver::default();
    let mut backoff = Backoff::default();
    let mut last = SourceReport { endpoints: None, error: None };
    loop {
        let started_at = Instant::now();
        let lane = Lane { tenant: payer.clone(), is_failing: last.error.is_some() };
        // Boxed, because most of thousands of these tasks are asleep.
        let (report, interval) = match Box::pin(query.run(lane.clone())).await {
            Ok((instances, interval)) => {
                let _turn =
                    if has_names(&instances) { Some(discovery.resolutions.turn(lane).await) } else { None };
                (resolver.report(&*discovery.world.names, instances).await, interval)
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
            backoff = Backoff::default();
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
}

/// The instances, and the time from the start of this query to that of the next.
type QueryResult = Result<(Vec<Instance>, Duration), QueryError>;

impl Query<'_> {
    async fn run(&mut self, lane: Lane<Payer>) -> QueryResult {
        let registry = self.service.registry;
        let _turn = if self.index.is_none() { Some(self.discovery.turn(registry, lane).await) } else { None };
        match self.discovery.client(registry) {
            Some(client) if registry == Registry::Consul => {
                // Consul adds up to a sixteenth to the time.
                let limit =
                    self.index.map_or(QUERY_TIMEOUT, |_| client.config.interval * 17 / 16 + WATCH_GRACE);
                timeout(limit, self.consul(client)).await?
            }
            Some(client) => timeout(QUERY_TIMEOUT, self.eureka(client)).await?,
            None => timeout(QUERY_TIMEOUT, self.srv()).await?,
        }
    }

    async fn consul(&mut self, client: Client<'_>) -> QueryResult {
        let sent = self.index;
        let response = client.get(&consul::target(self.service, sent, client.config.interval)).await?;
        let header = |name| response.headers().get(name)?.to_str().ok();
        let index = header("x-consul-index").and_then(|index| index.parse().ok());
        let index =
            index.ok_or(ResponseError::Invalid("has no X-Consul-Index; check `discovery.consul.url`"))?;
        let is_filtered = header("x-consul-results-filtered-by-acls") == Some("true");
        let body = read_body(response, RESPONSE_BYTES_MAX).await?;
        let instances = self.discovery.parse(body.len(), move || consul::instances(&body)).await?;
        if is_filtered && instances.is_empty() {
            return Err(ResponseError::Invalid(
                "hides all instances; give the token `service:read` and `node:read`",
            )
            .into());
        }
        if self.watching.is_none() {
            self.watching = self.discovery.consul_watches.try_acquire().ok();
        }
        if self.watching.is_none() {
            return Ok((instances, client.config.interval));
        }
        self.index = consul::next_index(sent, index);
        Ok((instances, if self.index == sent { POLL_INTERVAL_MIN } else { CHANGE_INTERVAL_MIN }))
    }

    async fn eureka(&self, client: Client<'_>) -> QueryResult {
        let instances = match client.get(&eureka::target(self.service)).await {
            // Eureka forgets an application with its last instance.
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => Vec::new(),
            response => {
                let body = read_body(response?, RESPONSE_BYTES_MAX).await?;
                let is_secure = self.service.selector.is_some();
                self.discovery.parse(body.len(), move || eureka::instances(&body, is_secure)).await?
            }
        };
        Ok((instances, client.config.interval))
    }

    async fn srv(&self) -> QueryResult {
        let (mut instances, ttl) =
            self.discovery.world.names.lookup_srv(&self.service.name).await.map_err(QueryError::Dns)?;
        // This target means that the service is deliberately absent (RFC 2782).
        instances.retain(|instance| instance.host != ".");
        Ok((instances, ttl.clamp(POLL_INTERVAL_MIN, SRV_INTERVAL_MAX)))
    }
}

const RESPONSE_BYTES_MAX: usize = 8 << 20;
const POLL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Limits the blocking queries for a service that changes all the time.
const CHANGE_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The addresses of targets are looked up with the SRV records, and may expire before them.
const SRV_INTERVAL_MAX: Duration = Duration::from_secs(30);
