//! Lists and watches the endpoint slices of one namespace, or of the cluster. Without a free watch, it repeats the list.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::protocols::kubernetes::{Event, EventLines, Mirror, Slices, list_target, watch_target};
use graticule_node_base::backoff::Backoff;
use graticule_node_base::shares::Lane;
use graticule_node_policy::policy::{Registry, Service};
use graticule_node_routing::pool::{Payer, SourceReport};
use graticule_node_runtime::task::{self, Task};
use http::StatusCode;
use tokio::sync::{Notify, SemaphorePermit};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::client::{Client, QUERY_TIMEOUT, QueryError, WATCH_GRACE, read_body};
use crate::context::{BACKOFF, Discovery};

/// A running watch, which ends when this is dropped.
pub(crate) struct Watch {
    scope: Rc<Scope>,
    _tasks: [Task; 2],
}

struct Scope {
    discovery: Rc<Discovery>,
    namespace: Option<Box<str>>,
    /// The tenant of the first service, whose turns the lists take.
    payer: Payer,
    mirror: RefCell<Mirror>,
    changed: Notify,
}

impl Watch {
    pub(crate) fn start(discovery: Rc<Discovery>, namespace: Option<Box<str>>, payer: Payer) -> Self {
        let scope = Rc::new(Scope {
            discovery,
            namespace,
            payer,
            mirror: RefCell::default(),
            changed: Notify::new(),
        });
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
        let mut watching = None;
        let mut backoff = BACKOFF;
        loop {
            // Every error leads to a new list: a restored API server accepts a version from its future, and sends nothing.
            let Err(error) = Box::pin(self.list_and_watch(client, &mut watching, &mut backoff)).await;
            if error.has_status(StatusCode::FORBIDDEN) {
                self.fail(&format!("the node needs `list` and `watch` on `endpointslices`: {error}"));
            } else if !(error.has_status(StatusCode::GONE) && backoff.is_reset()) {
                // An expired version is routine, unless it repeats.
                self.fail(&error.to_string());
            }
            self.discovery.pause(&mut backoff).await;
        }
    }

    async fn list_and_watch<'s>(
        &'s self,
        client: Client<'_>,
        watching: &mut Option<SemaphorePermit<'s>>,
        backoff: &mut Backoff,
    ) -> Result<Infallible, QueryError> {
        loop {
            let slices = self.list(client).await?;
            if let Some(previous) = self.update(|mirror| mirror.handle_list(slices)) {
                let _ = self.discovery.background.run(move || drop(previous)).await;
            }
            *watching = watching.take().or_else(|| self.discovery.namespace_watches.try_acquire().ok());
            if watching.is_some() {
                break;
            }
            self.recover(backoff);
            sleep(POLL_INTERVAL).await;
        }
        loop {
            let next = Instant::now() + WATCH_INTERVAL_MIN;
            timeout(client.config.interval + WATCH_GRACE, self.watch(client, backoff)).await??;
            sleep_until(next).await;
        }
    }

    async fn list(&self, client: Client<'_>) -> Result<Slices, QueryError> {
        let _turn = self.discovery.turn(Registry::Kubernetes, Lane::of(self.payer.clone())).await;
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
            self.recover(backoff);
        }
    }

    fn recover(&self, backoff: &mut Backoff) {
        backoff.reset();
        if self.update(|mirror| mirror.set_error(None)) {
            tracing::info!(namespace = self.namespace.as_deref(), "reading endpoint slices again");
        }
    }

    fn fail(&self, error: &str) {
        let error = SourceReport::failed(error).error;
        if self.update(|mirror| mirror.set_error(error.clone())) {
            tracing::warn!(
                namespace = self.namespace.as_deref(),
                error = error.as_deref(),
                "cannot read endpoint slices; the last endpoints stay in use"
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
/// The time between the lists of a namespace without a watch.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Limits the requests to a server that ends every watch at once.
const WATCH_INTERVAL_MIN: Duration = Duration::from_millis(500);
const RECOVERY_TIME: Duration = Duration::from_millis(200);
