//! Carries over a restart what only requests have shown: the usual figures of tenants, and the backends and models that fail.
//! Otherwise a restart would end problems whose causes last.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_api::UsualTraffic;
use graticule_node_control::state_file::StateFile;
use graticule_node_policy::policy::ModelTarget;
use graticule_node_routing::pool::Member;
use graticule_node_runtime::task::Threads;
use graticule_node_shared::Streak;
use graticule_node_state::ErasureOrder;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::{Observer, models, pools};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Symptoms {
    format: u32,
    /// In hours since 1970, so that the file is not written only for its time.
    saved_h: u64,
    tenants: Vec<Baseline>,
    backends: Vec<FailingBackend>,
    models: Vec<FailingModel>,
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
pub(super) async fn keep(observer: &Arc<Observer>, data: &Path, threads: Threads) {
    let path = data.join(FILE);
    let own = Arc::clone(observer);
    let (text, mut pending) = observer.background.run(move || restore(&own, &path)).await.unwrap_or_default();
    let file = StateFile::new(Arc::clone(&observer.world.disk), data, FILE, text, threads);
    let resolved_by = Instant::now() + RESOLUTION_TIME_MAX;
    let mut has_warned = false;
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
        let Some((text, entries, rest)) = observer.background.run(update).await else { return };
        pending = rest;
        let saved = file.save(|| text).await;
        if let Some(order) = erasure {
            order.finish(saved.as_ref().copied().map_err(|error| format!("{FILE}: {error}")));
        }
        if let Err(error) = saved
            && !std::mem::replace(&mut has_warned, true)
        {
            let path = file.path().display();
            tracing::warn!(%path, %error, "cannot save the symptoms of problems; a restart may hide some");
        }
        let tenants = observer.shared.snapshot().policy.tenants.len() as u32;
        let interval =
            INTERVAL_MIN.max(INTERVAL_PER_ENTRY * entries as u32).max(INTERVAL_PER_TENANT * tenants);
        erasure = timeout(interval, observer.shared.erasure.symptoms.next()).await.ok();
    }
}

/// Returns the text of the file, and the backends that remain to be restored.
fn restore(observer: &Observer, path: &Path) -> (String, Vec<FailingBackend>) {
    let read = observer.world.disk.read(path, BYTES_MAX).and_then(|bytes| {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let symptoms = if text.is_empty() { Symptoms::default() } else { serde_json::from_str(&text)? };
        Ok((text, symptoms))
    });
    let (text, symptoms) = match read {
        Ok(read) => read,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Default::default(),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the symptoms of problems; observing anew");
            return (error.to_string(), Vec::new());
        }
    };
    if symptoms.format != FORMAT || symptoms.saved_h.abs_diff(now_h(observer)) > AGE_H_MAX {
        return (text, Vec::new());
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
    (text, symptoms.backends)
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
        Self {
            format: FORMAT,
            saved_h: now_h(observer),
            tenants,
            backends: backends
                .chain(pending.iter().filter(|backend| backend.restored.is_none()).cloned())
                .take(ENTRIES_MAX)
                .collect(),
            models: failing_models,
        }
    }

    fn len(&self) -> usize {
        self.tenants.len() + self.backends.len() + self.models.len()
    }

    /// An idle node writes nothing.
    fn text(&self) -> String {
        if self.len() == 0 { String::new() } else { serde_json::to_string(self).unwrap_or_default() }
    }
}

fn now_h(observer: &Observer) -> u64 {
    observer.world.clock.wall_s() / 3_600
}

/// The name of the file in the data directory.
const FILE: &str = "symptoms";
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
