//! Schedules the publications and removals of tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use graticule_controller_core::model::Source;
use graticule_controller_core::{Failure, Key, PublishResults, Served, Tenant, Translation};
use graticule_node_base::backoff::Backoff;
use tokio::time::Instant;

use crate::admin::AdminError;
use crate::health::Health;
use crate::publish::{Earlier, Listing, Publication, Publisher};
use crate::queue::Queue;

pub(super) struct Tenants<'a> {
    pub(super) publish_results: PublishResults,
    publisher: Publisher<'a>,
    health: &'a Health,
    /// These have changed, and come before those that are only checked again.
    changed: Queue<String>,
    rechecks: Queue<String>,
    running: BTreeSet<String>,
    calls: FuturesUnordered<LocalBoxFuture<'a, Ended>>,
    last: BTreeMap<String, (Arc<Tenant>, Publication)>,
    /// The numbers of consecutive failed calls.
    failures: BTreeMap<String, u32>,
    /// `None` while the tenants are being listed.
    list_due: Option<Instant>,
}

enum Ended {
    List(Result<Listing, AdminError>),
    Publication(Arc<Tenant>, Result<Publication, AdminError>),
    Removal(String, Result<(), AdminError>),
}

impl<'a> Tenants<'a> {
    pub(super) fn new(publisher: Publisher<'a>, health: &'a Health) -> Self {
        Self {
            publish_results: PublishResults::default(),
            publisher,
            health,
            changed: Queue::new(),
            rechecks: Queue::new(),
            running: BTreeSet::new(),
            calls: FuturesUnordered::new(),
            last: BTreeMap::new(),
            failures: BTreeMap::new(),
            list_due: Some(Instant::now()),
        }
    }

    /// Queues the tenants that differ. The others keep their identity, by which attempts are matched with them.
    pub(super) fn follow(&mut self, old: &Translation, new: &mut Translation) {
        for (id, tenant) in &mut new.tenants {
            match old.tenants.get(id) {
                Some(same) if same == tenant => *tenant = Arc::clone(same),
                _ => self.changed.push(id.clone()),
            }
        }
        for id in old.tenants.keys().filter(|id| !new.tenants.contains_key(*id)) {
            self.forget(id);
            self.changed.push(id.clone());
        }
        self.health.tenants.set(new.tenants.len());
    }

    pub(super) fn advance(&mut self, now: Instant) {
        self.changed.advance(now);
        self.rechecks.advance(now);
        if self.list_due.take_if(|due| *due <= now).is_some() {
            self.calls.push(self.publisher.list().map(Ended::List).boxed_local());
        }
        let removals = self.failures.keys().filter(|id| !self.publish_results.knows(id)).count();
        self.health.failing_tenants.set(self.publish_results.failing_tenants() + removals);
    }

    pub(super) fn start(&mut self, translation: &Translation) {
        let publisher = self.publisher;
        while self.running.len() < CALLS_MAX
            && let Some(id) = self.changed.pop().or_else(|| self.rechecks.pop())
        {
            let tenant = translation.tenants.get(&id).cloned();
            if self.running.insert(id.clone()) {
                let earlier = Earlier {
                    last: self.last.get(&id).cloned(),
                    served: self.publish_results.served(&id).cloned(),
                };
                self.calls.push(Box::pin(async move {
                    if let Some(tenant) = tenant {
                        let result = publisher.publish(&tenant, earlier).await;
                        Ended::Publication(tenant, result)
                    } else {
                        let result = publisher.remove(&id).await;
                        Ended::Removal(id, result)
                    }
                }));
            }
        }
    }

    /// Waits until a call has ended, and returns the resources whose statuses may change.
    pub(super) async fn next(&mut self, translation: &Translation) -> Option<Vec<Key>> {
        match self.calls.next().await? {
            Ended::List(result) => self.end_list(result, translation),
            Ended::Removal(id, result) => {
                self.running.remove(&id);
                match result {
                    _ if translation.tenants.contains_key(&id) => self.changed.push(id),
                    Ok(()) => self.forget(&id),
                    Err(error) => drop(self.retry(&id, &error)),
                }
            }
            Ended::Publication(tenant, result) => {
                self.running.remove(&tenant.id);
                let wanted = translation.tenants.get(&tenant.id);
                if !wanted.is_some_and(|wanted| Arc::ptr_eq(wanted, &tenant)) {
                    self.changed.push(tenant.id.clone());
                }
                if wanted.is_some() {
                    let previous = self.last.get(&tenant.id).map(|(previous, _)| previous);
                    let certificates =
                        previous.into_iter().chain([&tenant]).filter_map(|one| one.certificate.as_ref());
                    let keys = tenant
                        .sources()
                        .chain(certificates.map(|one| &one.source))
                        .map(Source::key)
                        .collect();
                    self.end_publication(tenant, result);
                    return Some(keys);
                }
            }
        }
        Some(Vec::new())
    }

    /// Queues the tenants that no resource asks for, and those that somebody else has changed or removed.
    fn end_list(&mut self, result: Result<Listing, AdminError>, translation: &Translation) {
        self.list_due = Some(Instant::now() + LIST_PAUSE);
        let Listing { versions, others, shared_version } = match result {
            Ok(listing) => listing,
            Err(error) => {
                self.health.admin_failures.increment();
                return tracing::warn!(%error, "cannot list tenants");
            }
        };
        self.health.other_tenants.set(others);
        self.health.shared_version.set(shared_version as usize);
        for id in versions.keys().filter(|id| !translation.tenants.contains_key(*id)) {
            self.rechecks.push(id.clone());
        }
        for (id, (_, publication)) in &self.last {
            if matches!(publication, Publication::Served { version, is_own: true, .. } if versions.get(id) != Some(version))
            {
                self.rechecks.push(id.clone());
            }
        }
    }

    fn end_publication(&mut self, tenant: Arc<Tenant>, result: Result<Publication, AdminError>) {
        let publication = match result {
            Ok(publication) => publication,
            Err(error) => {
                // One failure is usual, such as when two clusters create a tenant at once.
                if self.retry(&tenant.id, &error) > 1 {
                    self.publish_results.record(tenant, Err(Failure::Pending(error.to_string())));
                }
                return;
            }
        };
        let pause = match &publication {
            Publication::Staged | Publication::Failed(Failure::Pending(_)) => PENDING_PAUSE,
            Publication::Served { is_own: false, .. } | Publication::Failed(Failure::Refused(_)) => {
                FOREIGN_PAUSE
            }
            Publication::Served { served, .. } if *served != Served::default() => PARTIAL_PAUSE,
            Publication::Served { .. } | Publication::Failed(Failure::RolledBack(_)) => SETTLED_PAUSE,
        };
        let result = match publication.clone() {
            Publication::Served { served, .. } => Ok(served),
            Publication::Staged => {
                Err(Failure::Pending(format!("a change of {} is being rolled out", tenant.host)))
            }
            Publication::Failed(failure) => Err(failure),
        };
        self.failures.remove(&tenant.id);
        self.rechecks.push_at(tenant.id.clone(), Instant::now() + pause);
        self.last.insert(tenant.id.clone(), (Arc::clone(&tenant), publication));
        self.publish_results.record(tenant, result);
    }

    /// Schedules another attempt, and returns how many have failed.
    fn retry(&mut self, id: &str, error: &AdminError) -> u32 {
        self.health.admin_failures.increment();
        let failures = self.failures.entry(id.to_owned()).or_default();
        *failures = failures.saturating_add(1);
        if failures.is_power_of_two() {
            tracing::warn!(tenant = id, %error, failures = *failures, "cannot change a tenant; retrying");
        }
        let pause = BACKOFF.delay(*failures - 1);
        self.rechecks.push_at(id.to_owned(), Instant::now() + pause);
        *failures
    }

    fn forget(&mut self, id: &str) {
        self.publish_results.forget(id);
        self.last.remove(id);
        self.failures.remove(id);
    }
}

/// A token may have 48 calls in progress at a node.
const CALLS_MAX: usize = 40;
const LIST_PAUSE: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
const PENDING_PAUSE: Duration = Duration::from_secs(1);
/// No watch shows when another owner gives up a host, or an operator mends a plan.
const FOREIGN_PAUSE: Duration = Duration::from_secs(3);
const PARTIAL_PAUSE: Duration = Duration::from_secs(30);
const SETTLED_PAUSE: Duration = Duration::from_mins(5);
