//! Lists and watches the endpoint slices of one namespace, or of the cluster.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::protocols::kubernetes::{Event, EventLines, Mirror, Slices, list_target, watch_target};
use graticule_node_base::backoff::Backoff;
use graticule_node_base::shares::Lane;
use graticule_node_policy::policy::{Registry, Service};
use graticule_node_routing::pool::SourceReport;
use graticule_node_runtime::task::{self, Task};
use http::StatusCode;
use tokio::sync::Notify;
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until, timeout};

use crate::client::{Client, QUERY_TIMEOUT, QueryError, WATCH_GRACE, read_body};
use crate::context::{BACKOFF, Discovery, NAMESPACES_MAX};

/// A running watch, which ends when this is dropped.
pub(crate) struct Watch {
    scope: Rc<Scope>,
    _tasks: [Task; 2],
}

struct Scope {
    discovery: Rc<Discovery>,
    namespace: Option<Box<str>>,
    mirror: RefCell<Mirror>,
    changed: Notify,
}

impl Watch {
    pub(crate) fn start(discovery: Rc<Discovery>, namespace: Option<Box<str>>) -> Self {
        let scope =
            Rc::new(Scope { discovery, namespace, mirror: RefCell::default(), changed: Notify::new() });
        let tasks = [
            task::spawn("discovery", Rc::clone(&scope).follow()),
            task::spawn("discovery", Rc::clone(&scope).report()),
        ];
        Self { scope, _tasks: tasks }
    }

    pub(crate) fn add(&self, service: Arc<Service>) {
        self.scope.update(|mirror| mirror.add(service));
    }

    /// Returns whether other services need the watch.
    pub(crate) fn remove(&self, service: &Service) -> bool {
        self.scope.update(|mirror| mirror.remove(service))
    }
}

impl Scope {
    async fn follow(self: Rc<Self>) {
        let Some(client) = self.discovery.client(Registry::Kubernetes) else { return };
        if self.discovery.namespace_watches.available_permits() == 0 {
            self.fail(&format!("a node watches at most {NAMESPACES_MAX} namespaces; set `discovery.kubernetes.all_namespaces`"));
        }
        let _watching = self.discovery.namespace_watches.acquire().await;
        let mut backoff = BACKOFF;
        loop {
            // Every error leads to a new list: a restored API server accepts a version from its future, and sends nothing.
            let Err(error) = Box::pin(self.list_and_watch(client, &mut backoff)).await;
            if error.has_status(StatusCode::FORBIDDEN) {
                self.fail(&format!("the node needs `list` and `watch` on `endpointslices`: {error}"));
            } else if !(error.has_status(StatusCode::GONE) && backoff.is_reset()) {
                // An expired version is routine, unless it repeats.
                self.fail(&error.to_string());
            }
            self.discovery.pause(&mut backoff).await;
        }
    }

    async fn list_and_watch(
        &self,
        client: Client<'_>,
        backoff: &mut Backoff,
    ) -> Result<Infallible, QueryError> {
        let slices = self.list(client).await?;
        if let Some(previous) = self.update(|mirror| mirror.handle_list(slices)) {
            let _ = self.discovery.background.run(move || drop(previous)).await;
        }
        loop {
            let next = Instant::now() + WATCH_INTERVAL_MIN;
            timeout(client.config.interval + WATCH_GRACE, self.watch(client, backoff)).await??;
            sleep_until(next).await;
        }
    }

    async fn list(&self, client: Client<'_>) -> Result<Slices, QueryError> {
        let _turn = self.discovery.turn(Registry::Kubernetes, Lane::of(None)).await;
        let mut slices = Slices::default();
        let mut next = Some(String::new());
        while let Some(token) = next {
            let target = list_target(self.namespace.as_deref(), &token);
            let body =
                timeout(QUERY_TIMEOUT, async { read_body(client.get(&target).await?, PAGE_BYTES_MAX).await })
                    .await??;
            (next, slices) =
                self.discovery.parse(body.len(), move || Ok((slices.add_page(&body)?, slices))).await?;
        }
        Ok(slices)
    }

    /// Applies events until the server ends the watch.
    async fn watch(&self, client: Client<'_>, backoff: &mut Backoff) -> Result<(), QueryError> {
        let target =
            watch_target(self.namespace.as_deref(), self.mirror.borrow().version(), client.config.interval);
        let mut response = client.get(&target).await?;
        let mut lines = EventLines::default();
        loop {
            // A watch that fails at once is no recovery, so it counts only after an event or a moment without an error.
            let chunk = if backoff.is_reset() {
                Ok(response.chunk().await)
            } else {
                timeout(RECOVERY_TIME, response.chunk()).await
            };
            if let Ok(chunk) = chunk {
                let Some(chunk) = chunk? else { return Ok(lines.finish()?) };
                let complete = lines.push(&chunk)?;
                if complete.is_empty() {
                    continue;
                }
                for event in self.discovery.parse(complete.len(), move || Event::parse_all(&complete)).await?
                {
                    self.update(|mirror| mirror.handle_event(event))?;
                    consume_budget().await;
                }
            }
            backoff.reset();
            if self.update(|mirror| mirror.set_error(None)) {
                tracing::info!(namespace = self.namespace.as_deref(), "watching endpoint slices again");
            }
        }
    }

    fn fail(&self, error: &str) {
        let error = SourceReport::failed(error).error;
        if self.update(|mirror| mirror.set_error(error.clone())) {
            tracing::warn!(
                namespace = self.namespace.as_deref(),
                error = error.as_deref(),
                "cannot watch endpoint slices; the last endpoints stay in use"
            );
        }
    }

    fn update<T>(&self, change: impl FnOnce(&mut Mirror) -> T) -> T {
        self.changed.notify_one();
        change(&mut self.mirror.borrow_mut())
    }

    /// Reports changed services. Changes that arrive faster than pools follow them are merged in the mirror.
    async fn report(self: Rc<Self>) {
        loop {
            let next = self.mirror.borrow_mut().poll_report();
            match next {
                Some((service, report)) => self.discovery.report(service, report).await,
                None => self.changed.notified().await,
            }
        }
    }
}

const PAGE_BYTES_MAX: usize = 32 << 20;
/// Limits the requests to a server that ends every watch at once.
const WATCH_INTERVAL_MIN: Duration = Duration::from_millis(500);
const RECOVERY_TIME: Duration = Duration::from_millis(200);
