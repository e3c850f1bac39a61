//! Saves what this node has learnt from requests about problems, and restores it after a restart.
//!
//! The file has the usual traffic of each tenant, the backends and models that fail, and the incidents that the
//! evidence has recorded. Without it, a restart would remove problems from `graticule status` although their causes
//! last.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_api::UsualTraffic;
use graticule_node_atomics::Streak;
use graticule_node_data::{DataDirectory, ErasureOrder, StoreKind};
use graticule_node_evidence::Incident;
use graticule_node_policy::policy::ModelTarget;
use graticule_node_routing::pool::Member;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::{Observer, models, pools};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Symptoms {
    format: u32,
    /// In hours since 1970, so that the file is not written only for its time.
    saved_h: u64,
    tenants: Vec<Baseline>,
    backends: Vec<FailingBackend>,
    models: Vec<FailingModel>,
    /// Each with its time in seconds since 1970.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    incidents: Vec<(Incident, u64)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Baseline {
    tenant: String,
    life: Option<String>,
    usual: UsualTraffic,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct FailingBackend {
    owner: String,
    pool: Option<String>,
    address: SocketAddr,
    /// The number of its fault.
    fault: u32,
    /// The count that it has been restored to.
    #[serde(skip)]
    restored: Option<Arc<Streak>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct FailingModel {
    tenant: String,
    life: Option<String>,
    provider: String,
    model: String,
    cause: String,
}

/// Restores the symptoms, and then saves them until the future is dropped.
pub(super) async fn keep(observer: &Arc<Observer>, data: &DataDirectory) {
    let file = data.state_file(StoreKind::Symptoms);
    let mut orders = file.store().erasure_orders();
    let symptoms: Symptoms = file.load_json(BYTES_MAX).await;
    if symptoms.len() > 0 && symptoms.is_outdated(observer) {
        // It may be this node's clock that is wrong.
        sleep(FLEET_TIME_WAIT).await;
    }
    let own = Arc::clone(observer);
    let mut pending = observer.background.run(move || restore(&own, symptoms)).await.unwrap_or_default();
    let resolved_by = Instant::now() + RESOLUTION_TIME_MAX;
    let mut erasure: Option<ErasureOrder> = None;
    loop {
        if Instant::now() >= resolved_by {
            pending.clear();
        }
        let erasures = observer.shared.erasure.erasures();
        pending.retain(|backend| erasure.is_none() || erasures.get(&backend.owner).is_none());
        let own = Arc::clone(observer);
        let update = move || {
            let pending = restore_backends(&own, pending);
            let symptoms = Symptoms::now(&own, &pending);
            (symptoms.text(), symptoms.len(), pending)
        };
        let Ok((text, entries, rest)) = observer.background.run(update).await else { return };
        pending = rest;
        file.set(text);
        if let Some(order) = erasure {
            order.finish(file.store().flush().await);
        }
        let tenants = observer.shared.snapshot().policy.tenants.len() as u32;
        let interval =
            INTERVAL_MIN.max(INTERVAL_PER_ENTRY * entries as u32).max(INTERVAL_PER_TENANT * tenants);
        erasure = timeout(interval, orders.next()).await.ok();
    }
}

/// Returns the backends that remain to be restored.
fn restore(observer: &Observer, symptoms: Symptoms) -> Vec<FailingBackend> {
    // These expire by their own time.
    if let Some(incidents) = &observer.incidents {
        incidents.restore(&symptoms.incidents);
    }
    if symptoms.is_outdated(observer) {
        return Vec::new();
    }
    let now = observer.world.clock.now();
    let policy = &observer.shared.snapshot().policy;
    let find = |id: &str, life: Option<&str>| {
        policy.tenant(policy.tenant_by_id(&id.parse().ok()?)?).filter(|tenant| tenant.life.name() == life)
    };
    for Baseline { tenant, life, usual } in symptoms.tenants {
        if find(&tenant, life.as_deref()).is_some() {
            observer.own_lists.with_monitor(|monitor| monitor.restore(&tenant, life.as_deref(), usual, now));
        }
    }
    for FailingModel { tenant, life, provider, model, cause } in symptoms.models {
        if let Some((tenant, provider)) = find(&tenant, life.as_deref()).zip(provider.parse().ok()) {
            let target = ModelTarget { provider, model: model.into() };
            observer.shared.models.meters.get(&tenant.id, &target).restore_failure(cause, now);
        }
    }
    symptoms.backends
}

/// Suspects the backends again, each count once. This is repeated, because names are resolved after the start, and the
/// health checker replaces the first pools.
fn restore_backends(observer: &Observer, backends: Vec<FailingBackend>) -> Vec<FailingBackend> {
    if backends.is_empty() {
        return backends;
    }
    let key = |backend: &FailingBackend| (backend.address, backend.owner.clone(), backend.pool.clone());
    let mut pending: BTreeMap<_, _> = backends.into_iter().map(|backend| (key(&backend), backend)).collect();
    for pool in pools::of_backends(&observer.shared.snapshot()) {
        for member in pool.state.members() {
            let key = (member.address, pool.owner.to_owned(), pool.name.map(ToString::to_string));
            if let Some(backend) = pending.get_mut(&key)
                && backend.restored.as_ref().is_none_or(|streak| !Arc::ptr_eq(streak, &member.streak))
            {
                member.streak.suspect(backend.fault);
                backend.restored = Some(Arc::clone(&member.streak));
            }
        }
    }
    pending.into_values().collect()
}

impl Symptoms {
    fn now(observer: &Observer, pending: &[FailingBackend]) -> Self {
        let mut tenants: Vec<Baseline> = observer.own_lists.with_monitor(|monitor| {
            let baseline = |(id, life, usual): (&str, Option<&str>, _)| Baseline {
                tenant: id.to_owned(),
                life: life.map(str::to_owned),
                usual,
            };
            monitor.baselines(ENTRIES_MAX).into_iter().map(baseline).collect()
        });
        // The monitor forgets a removed tenant only with its next sample.
        let erased = observer.shared.erased_lives();
        tenants.retain(|Baseline { tenant, life, .. }| {
            !erased.covers(tenant, &life.as_deref().and_then(|life| life.parse().ok()).unwrap_or_default())
        });
        let snapshot = observer.shared.snapshot();
        let backends = pools::of_backends(&snapshot).flat_map(|pool| {
            pool.state.members().iter().filter_map(move |member: &Member| {
                let fault = member.lasting_fault()?.number();
                let name = pool.name.map(ToString::to_string);
                Some(FailingBackend {
                    owner: pool.owner.to_owned(),
                    pool: name,
                    address: member.address,
                    fault,
                    restored: None,
                })
            })
        });
        let mut failing_models = Vec::new();
        let meters = &observer.shared.models.meters;
        models::for_each_lasting(
            meters,
            &snapshot.policy,
            observer.world.clock.now(),
            |tenant, target, cause| {
                failing_models.push(FailingModel {
                    tenant: tenant.id.to_string(),
                    life: tenant.life.name().map(str::to_owned),
                    provider: target.provider.to_string(),
                    model: target.model.to_string(),
                    cause,
                });
            },
        );
        failing_models.truncate(ENTRIES_MAX);
        let now_s = observer.shared.time.now_s(&*observer.world.clock);
        let incidents =
            observer.incidents.as_ref().map(|incidents| incidents.current(&observer.shared, now_s));
        Self {
            format: FORMAT,
            saved_h: now_h(observer),
            tenants,
            backends: backends
                .chain(pending.iter().filter(|backend| backend.restored.is_none()).cloned())
                .take(ENTRIES_MAX)
                .collect(),
            models: failing_models,
            incidents: incidents.unwrap_or_default(),
        }
    }

    fn is_outdated(&self, observer: &Observer) -> bool {
        self.saved_h.abs_diff(now_h(observer)) > AGE_H_MAX
    }

    fn len(&self) -> usize {
        self.tenants.len() + self.backends.len() + self.models.len() + self.incidents.len()
    }

    /// Returns the contents of the file: JSON, or an empty text if there is nothing to save.
    fn text(&self) -> String {
        if self.len() == 0 { String::new() } else { serde_json::to_string(self).unwrap_or_default() }
    }
}

fn now_h(observer: &Observer) -> u64 {
    observer.shared.time.now_s(&*observer.world.clock) / 3_600
}

/// After this time, a node that has started has read the clock of a peer.
const FLEET_TIME_WAIT: Duration = Duration::from_secs(5);
const FORMAT: u32 = 1;
const BYTES_MAX: usize = 4 << 20;
/// The maximum number of tenants, of backends, and of models.
const ENTRIES_MAX: usize = 1_000;
/// Older symptoms say nothing about the present.
const AGE_H_MAX: u64 = 24;
/// How long after a start a backend may appear in its pool.
const RESOLUTION_TIME_MAX: Duration = Duration::from_mins(1);
const INTERVAL_MIN: Duration = Duration::from_secs(2);
/// These limit what is written, and the cost of looking at all pools.
const INTERVAL_PER_ENTRY: Duration = Duration::from_millis(50);
const INTERVAL_PER_TENANT: Duration = Duration::from_micros(200);
