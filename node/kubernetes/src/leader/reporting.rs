//! Schedules the writing of statuses and Events.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use graticule_controller_core::model::Kind;
use graticule_controller_core::{Key, Objection, PublishResults, Statuses, Translation};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::health::Health;
use crate::queue::Queue;
use crate::writes::{Write, now};

pub(super) struct Reporting<'a> {
    client: &'a kube::Client,
    controller_name: &'a str,
    health: &'a Health,
    addresses: Vec<String>,
    queue: Queue<Key>,
    /// These have changed since the last translation, which therefore says nothing about them.
    untranslated: BTreeSet<Key>,
    /// Ingresses that were the controller's, and may still have its addresses.
    released: BTreeSet<Key>,
    /// The resources that are being written, each with whether it must be reviewed afterwards.
    running: BTreeMap<Key, bool>,
    calls: FuturesUnordered<LocalBoxFuture<'a, (Key, anyhow::Result<()>)>>,
    /// The warnings that have an Event.
    announced: BTreeMap<Key, BTreeSet<Objection>>,
    repetition_due: Instant,
}

impl<'a> Reporting<'a> {
    pub(super) fn new(client: &'a kube::Client, controller_name: &'a str, health: &'a Health) -> Self {
        Self {
            client,
            controller_name,
            health,
            addresses: Vec::new(),
            queue: Queue::new(),
            untranslated: BTreeSet::new(),
            released: BTreeSet::new(),
            running: BTreeMap::new(),
            calls: FuturesUnordered::new(),
            announced: BTreeMap::new(),
            repetition_due: Instant::now() + REPETITION_PAUSE,
        }
    }

    pub(super) fn review(&mut self, keys: impl IntoIterator<Item = Key>) {
        for key in keys {
            self.queue.push(key);
        }
    }

    pub(super) fn review_after_translation(&mut self, keys: Vec<Key>) {
        self.untranslated.extend(keys);
    }

    pub(super) fn follow(&mut self, old: &Translation, new: &Translation, addresses: Vec<String>) {
        let has_moved = addresses != self.addresses || old.addresses != new.addresses;
        self.addresses = addresses;
        let changed =
            new.reports.iter().filter(|(key, report)| has_moved || old.reports.get(*key) != Some(*report));
        self.review(changed.map(|(key, _)| key.clone()));
        let gone = old.reports.keys().filter(|key| !new.reports.contains_key(*key));
        self.released.extend(gone.clone().filter(|(kind, _)| *kind == Kind::Ingress).cloned());
        self.released.retain(|key| !new.reports.contains_key(key));
        let untranslated = std::mem::take(&mut self.untranslated);
        self.review(gone.cloned().chain(untranslated));
    }

    pub(super) fn advance(&mut self, now: Instant) {
        self.queue.advance(now);
        if self.repetition_due <= now {
            self.repetition_due = now + REPETITION_PAUSE;
            let announced = std::mem::take(&mut self.announced);
            self.review(announced.into_keys());
        }
    }

    pub(super) fn start(
        &mut self,
        cluster: &Cluster,
        translation: &Translation,
        publish_results: &PublishResults,
    ) {
        while self.running.len() < CALLS_MAX
            && let Some(key) = self.queue.pop()
        {
            if let Some(needs_review) = self.running.get_mut(&key) {
                *needs_review = true;
            } else if !self.untranslated.contains(&key)
                && let Some(write) = self.prepare(&key, cluster, translation, publish_results)
            {
                let client = self.client;
                self.running.insert(key.clone(), false);
                self.calls.push(Box::pin(async move { (key, write.send(client).await) }));
            }
        }
    }

    fn prepare(
        &mut self,
        key: &Key,
        cluster: &Cluster,
        translation: &Translation,
        publish_results: &PublishResults,
    ) -> Option<Write> {
        let announced = self.announced.remove(key).unwrap_or_default();
        let is_released = self.released.remove(key);
        let observed = cluster.objects.get(key)?;
        let now = now().to_string();
        let statuses = Statuses {
            translation,
            publish_results,
            controller_name: self.controller_name,
            addresses: &self.addresses,
            now: &now,
        };
        let status = if is_released {
            statuses.release(&observed.status)
        } else {
            statuses.patch(key, observed.generation, &observed.status)
        };
        let current = statuses.warnings(key);
        let warnings: Vec<_> = current.difference(&announced).cloned().collect();
        if !current.is_empty() {
            self.announced.insert(key.clone(), current);
        }
        if status.is_some() {
            self.health.status_writes.increment();
            self.released.extend(is_released.then(|| key.clone()));
        }
        let is_needed = status.is_some() || !warnings.is_empty();
        is_needed.then(|| Write { name: key.1.clone(), observed: observed.clone(), status, warnings })
    }

    /// Waits until a write has ended.
    pub(super) async fn next(&mut self) -> Option<()> {
        let (key, result) = self.calls.next().await?;
        let needs_review = self.running.remove(&key) == Some(true);
        if let Err(error) = result {
            tracing::warn!(kind = key.0.name(), name = %key.1, %error, "cannot write a status or an event; retrying");
            self.health.status_failures.increment();
            self.announced.remove(&key);
            self.queue.push_at(key, Instant::now() + RETRY_PAUSE);
        } else if needs_review {
            self.queue.push_at(key, Instant::now());
        }
        Some(())
    }
}

const CALLS_MAX: usize = 16;
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Kubernetes deletes Events after an hour, but a problem lasts until it is mended.
const REPETITION_PAUSE: Duration = Duration::from_mins(30);
