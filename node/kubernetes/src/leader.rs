//! The loop of the leading replica: translate, publish, and report.

mod reporting;
mod tenants;

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use graticule_controller_core::model::{Kind, Name};
use graticule_controller_core::{Memory, Settings, Translation, translate_after};
use tokio::sync::mpsc;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, sleep_until};

use self::reporting::Reporting;
use self::tenants::Tenants;
use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::health::Health;
use crate::publish::Publisher;
use crate::watch::Update;

/// What stays the same while the process runs.
pub(crate) struct Environment {
    pub(crate) settings: Settings,
    pub(crate) admin: Admin,
    pub(crate) client: kube::Client,
    pub(crate) health: Arc<Health>,
}

/// The state of this replica while it leads. Dropping it cancels all calls in progress.
pub(crate) struct Leader<'a> {
    environment: &'a Environment,
    translation: Translation,
    /// The origin of the times in its memory.
    began: Instant,
    /// When the resources that have changed are translated.
    translation_due: Option<Instant>,
    translation_pause: Duration,
    tenants: Tenants<'a>,
    reporting: Reporting<'a>,
    ticks: Interval,
}

impl Environment {
    async fn recall(&self) -> Memory {
        let publisher = Publisher { admin: &self.admin, controller_name: &self.settings.controller_name };
        loop {
            match self.admin.prefer_node_with_tenants().and_then(|()| publisher.recall()).await {
                Ok(memory) => return memory,
                Err(error) => {
                    tracing::warn!(%error, "cannot list tenants; changing nothing until that works");
                }
            }
            self.health.admin_failures.increment();
            sleep(RECALL_PAUSE).await;
        }
    }

    fn class_grace(&self) -> Duration {
        self.settings.host_retention.min(CLASS_GRACE_MAX)
    }
}

impl<'a> Leader<'a> {
    /// Waits until it knows who owns the published hosts, and has a class. Without one, it would remove all tenants while
    /// the chart is being installed or uninstalled. `cluster` must be complete.
    pub(crate) async fn begin(
        environment: &'a Environment,
        cluster: &mut Cluster,
        updates: &mut mpsc::Receiver<Update>,
    ) -> Self {
        let controller_name = environment.settings.controller_name.as_str();
        cluster.expire_classes(environment.class_grace());
        if !cluster.resources.has_class_of(controller_name) {
            tracing::warn!(
                controller_name,
                "no class selects this controller; changing nothing until one does"
            );
        }
        let mut recalling = Box::pin(environment.recall());
        let memory = loop {
            tokio::select! {
                Some(update) = updates.recv() => drop(cluster.apply(update)),
                memory = &mut recalling, if cluster.resources.has_class_of(controller_name) => break memory,
            }
        };
        Self::new(environment, cluster, memory)
    }

    fn new(environment: &'a Environment, cluster: &Cluster, memory: Memory) -> Self {
        let Environment { settings, admin, client, health, .. } = environment;
        let controller_name = &settings.controller_name;
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut leader = Self {
            environment,
            translation: Translation { memory, ..Translation::default() },
            began: Instant::now(),
            translation_due: None,
            translation_pause: TRANSLATION_PAUSE_MIN,
            tenants: Tenants::new(Publisher { admin, controller_name }, health),
            reporting: Reporting::new(client, controller_name, health),
            ticks,
        };
        leader.translate(cluster);
        leader.reporting.review(cluster.objects.keys().cloned());
        leader
    }

    /// Starts what can be started, and handles one occurrence.
    pub(crate) async fn step(&mut self, cluster: &mut Cluster, updates: &mut mpsc::Receiver<Update>) {
        self.tenants.start(&self.translation);
        self.reporting.start(cluster, &self.translation, &self.tenants.publish_results);
        tokio::select! {
            Some(update) = updates.recv() => {
                let changes = cluster.apply(update);
                if changes.needs_translation {
                    self.translation_due.get_or_insert(Instant::now() + self.translation_pause);
                    self.reporting.review_after_translation(changes.keys);
                } else {
                    self.reporting.review(changes.keys);
                }
            }
            () = sleep_until(self.translation_due.unwrap_or_else(Instant::now)), if self.translation_due.is_some() => {
                self.translate(cluster);
            }
            Some(keys) = self.tenants.next(&self.translation) => {
                self.reporting.review(self.translation.canaries_of(&keys));
                let policies = self.translation.reports.range((Kind::BackendTlsPolicy, Name::default())..);
                self.reporting.review(keys.into_iter().chain(policies.map(|(key, _)| key.clone())));
            }
            Some(()) = self.reporting.next() => {}
            now = self.ticks.tick() => {
                self.tenants.advance(now);
                self.reporting.advance(now);
                let is_due = self.translation.memory.next_deadline().is_some_and(|at| at <= self.began.elapsed());
                if cluster.expire_classes(self.environment.class_grace()) || is_due {
                    self.translation_due.get_or_insert(now + self.translation_pause);
                }
            }
        }
    }

    fn translate(&mut self, cluster: &Cluster) {
        let began = Instant::now();
        let mut translation = translate_after(
            &cluster.resources,
            &self.environment.settings,
            &self.translation.memory,
            self.began.elapsed(),
        );
        self.tenants.follow(&self.translation, &mut translation);
        let addresses = self.environment.settings.addresses.resolve(&cluster.resources);
        self.reporting.follow(&self.translation, &translation, addresses);
        self.translation = translation;
        self.translation_due = None;
        // While resources change constantly, most of the time remains for publishing.
        self.translation_pause = TRANSLATION_PAUSE_MIN.max(began.elapsed() * 2);
    }
}

/// Resources that are applied together arrive on different watches, but within this time.
const TRANSLATION_PAUSE_MIN: Duration = Duration::from_millis(50);
const TICK: Duration = Duration::from_millis(250);
const RECALL_PAUSE: Duration = Duration::from_secs(1);
/// Longer than Helm takes from deleting the classes to stopping the pods.
const CLASS_GRACE_MAX: Duration = Duration::from_mins(1);
