//! Keeps the hour in which each API key was last used, only in the regions of its tenant, and collects it from there.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use graticule_gossip_core::{Announcement, NodeName};
use graticule_node_control::state_file::StateFile;
use graticule_node_mesh::framing::AdminCall;
use graticule_node_policy::policy::{Consumers, Life, TenantId};
use graticule_node_routing::decide::Snapshot;
use graticule_node_state::{ErasureOrder, KeyHours, KeyUse, KeyUseTable};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::{AdminState, confirmation, remote};

#[derive(Debug, Serialize, Deserialize)]
struct Saved {
    format: u32,
    tenants: Vec<SavedTenant>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedTenant {
    id: String,
    life: Option<String>,
    hours: KeyHours,
}

/// Restores the table, and then adds the reports of the workers and saves it, until the future is dropped.
pub(super) async fn keep(state: &Arc<AdminState>) {
    let uses = &state.shared.key_uses;
    let mut queue = uses.reports.lock().await;
    let own = Arc::clone(state);
    let text = state.background.run(move || restore(&own)).await.unwrap_or_default();
    let mut reports = Vec::new();
    let erasures = &state.shared.erasure.key_uses;
    if text.is_empty() {
        while let Either::Right((order, _)) =
            select(pin!(queue.recv_many(&mut reports, 1)), pin!(erasures.next())).await
        {
            order.finish(Ok(()));
        }
    }
    let place = &state.symptom_file;
    let file = StateFile::new(Arc::clone(&state.world.disk), &place.data, FILE, text, place.threads);
    let mut checked = std::sync::Weak::new();
    let mut is_saved = false;
    let mut has_warned = false;
    let mut erasure: Option<ErasureOrder> = None;
    loop {
        uses.set_time(state.clock.wall_s());
        reports.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(BATCH_MAX));
        let snapshot = state.shared.snapshot();
        let policy = Arc::downgrade(&snapshot.policy);
        let is_new_policy = !policy.ptr_eq(&std::mem::replace(&mut checked, policy.clone()));
        let began = Instant::now();
        if is_new_policy || !is_saved || !reports.is_empty() {
            let own = Arc::clone(state);
            let reports = std::mem::take(&mut reports);
            let updating = state.background.run(move || {
                let is_changed = update(&own, &snapshot, reports, is_new_policy);
                (is_changed || !is_saved).then(|| encode(&own))
            });
            if let Some(text) = updating.await.flatten() {
                let result = file.save(|| text).await;
                is_saved = result.is_ok();
                if let Err(error) = result
                    && !std::mem::replace(&mut has_warned, true)
                {
                    tracing::warn!(path = %file.path().display(), %error, "cannot save the last uses of keys");
                }
            }
        } else {
            drop(snapshot);
        }
        if let Some(order) = erasure {
            order.finish(if is_saved { Ok(()) } else { Err(format!("{FILE} cannot be saved")) });
        }
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        erasure = timeout(pause, erasures.next()).await.ok();
    }
}

/// Returns the last uses of a consumer's keys that the live nodes of its tenant's regions know.
pub(super) async fn collect(state: &AdminState, tenant: &TenantId, consumer: &str) -> KeyHours {
    ask_nodes(state, tenant, consumer).await.0
}

/// Returns the last uses of all keys of a tenant, and the nodes of its regions that are down or have not responded.
pub(super) async fn collect_all(state: &AdminState, tenant: &TenantId) -> (KeyHours, Vec<NodeName>) {
    let dead = confirmation::dead_members(state);
    let (hours, mut missing) = ask_nodes(state, tenant, ALL_CONSUMERS).await;
    missing.extend(in_regions_of(state, tenant, dead.iter().map(|member| &member.announcement)));
    (hours, missing)
}

/// Also returns the nodes that have not responded.
async fn ask_nodes(state: &AdminState, tenant: &TenantId, consumer: &str) -> (KeyHours, Vec<NodeName>) {
    let view = Arc::clone(&state.view.borrow());
    let nodes = in_regions_of(state, tenant, view.live());
    let path = format!("{PATH}{tenant}/{consumer}");
    let ask = async |node: &NodeName| {
        let asking = remote::ask(state, node, AdminCall { path: path.clone(), token: None });
        let answer = timeout(ANSWER_TIME_MAX, asking).await.ok()?.ok()?;
        serde_json::from_slice::<KeyHours>(&answer.body).ok()
    };
    let mut hours = answer_remote(state, &path);
    let answers = join_all(nodes.iter().map(ask)).await;
    let silent = nodes
        .iter()
        .zip(&answers)
        .filter(|(_, answer)| answer.is_none())
        .map(|(node, _)| node.clone())
        .collect();
    for (key, hour) in answers.into_iter().flatten().flatten() {
        let known = hours.entry(key).or_default();
        *known = hour.max(*known);
    }
    (hours, silent)
}

/// Returns whether a call of another node is one for [`answer_remote`].
pub(super) fn is_remote_call(path: &str) -> bool {
    path.starts_with(PATH)
}

/// Returns the last uses of a consumer's keys at this node. The call needs no token, because other nodes see these
/// requests as edges.
pub(super) fn answer_remote(state: &AdminState, path: &str) -> KeyHours {
    let find = || {
        let (id, name) = path.strip_prefix(PATH)?.split_once('/')?;
        let policy = &state.shared.snapshot().policy;
        let tenant = policy.tenant(policy.tenant_by_id(&id.parse().ok()?)?)?;
        let table = state.shared.key_uses.table.load();
        let hours = table.get(&(tenant.id.clone(), tenant.life.clone()))?;
        if name == ALL_CONSUMERS {
            return Some(KeyHours::clone(hours));
        }
        let keys =
            tenant.gate.as_ref()?.consumers.keys().filter(|(_, consumer)| consumer.name.as_str() == name);
        let fingerprints = keys.map(|(key, _)| key.fingerprint());
        Some(fingerprints.filter_map(|key| Some((key, *hours.get(&key)?))).collect::<KeyHours>())
    };
    find().unwrap_or_default()
}

/// Returns the others among `nodes` that are in the regions which a tenant permits.
fn in_regions_of<'a>(
    state: &AdminState,
    id: &TenantId,
    nodes: impl Iterator<Item = &'a Announcement>,
) -> Vec<NodeName> {
    let policy = &state.shared.snapshot().policy;
    let Some(tenant) = policy.tenant_by_id(id).and_then(|at| policy.tenant(at)) else { return Vec::new() };
    let regions = tenant.permitted_regions();
    nodes
        .filter(|other| other.node != state.node)
        .filter(|other| {
            policy.fleet.region_by_name(&other.region).is_some_and(|region| regions.contains(region))
        })
        .map(|other| other.node.clone())
        .collect()
}

/// Adds reports to the table. If `prunes`, also drops what this node may no longer keep. Returns whether it has changed.
fn update(state: &AdminState, snapshot: &Snapshot, reports: Vec<KeyUse>, prunes: bool) -> bool {
    let now_s = state.clock.wall_s();
    let hour = now_s / 3_600;
    let old = state.shared.key_uses.table.load_full();
    let mut table = Arc::clone(&old);
    for KeyUse { tenant, life, key } in reports {
        let Some(consumers) = consumers_here(snapshot, &tenant, &life) else { continue };
        let owner = (tenant, life);
        let fingerprint = key.fingerprint();
        if table.get(&owner).and_then(|hours| hours.get(&fingerprint)).is_some_and(|known| *known >= hour) {
            continue;
        }
        if consumers.with_digest(&key).is_some_and(|found| found.expiry(&key).is_none_or(|end| now_s < end)) {
            Arc::make_mut(Arc::make_mut(&mut table).entry(owner).or_default()).insert(fingerprint, hour);
        }
    }
    if prunes {
        Arc::make_mut(&mut table).retain(|(tenant, life), hours| {
            let listed = consumers_here(snapshot, tenant, life).into_iter().flat_map(Consumers::keys);
            let listed: BTreeSet<_> = listed.map(|(key, _)| key.fingerprint()).collect();
            if hours.keys().any(|key| !listed.contains(key)) {
                Arc::make_mut(hours).retain(|key, _| listed.contains(key));
            }
            !hours.is_empty()
        });
    }
    let is_changed = !Arc::ptr_eq(&table, &old) && table != old;
    state.shared.key_uses.table.store(table);
    is_changed
}

/// Returns the consumers of a tenant, if it exists and permits the region of this node.
fn consumers_here<'s>(snapshot: &'s Snapshot, id: &TenantId, life: &Life) -> Option<&'s Consumers> {
    let tenant = snapshot.policy.tenant(snapshot.policy.tenant_by_id(id)?)?;
    let is_permitted = tenant.life == *life && tenant.permitted_regions().contains(snapshot.here.region);
    is_permitted.then_some(&tenant.gate.as_ref()?.consumers)
}

/// Returns the text of the file.
fn encode(state: &AdminState) -> String {
    let table = state.shared.key_uses.table.load();
    let tenants = table.iter().map(|((id, life), hours)| SavedTenant {
        id: id.to_string(),
        life: life.name().map(str::to_owned),
        hours: KeyHours::clone(hours),
    });
    let saved = Saved { format: FORMAT, tenants: tenants.collect() };
    if table.is_empty() { String::new() } else { serde_json::to_string(&saved).unwrap_or_default() }
}

/// Reads the file into the table. Returns its text, or another one that is not empty if it has to be replaced.
fn restore(state: &AdminState) -> String {
    let path = state.symptom_file.data.join(FILE);
    let read = state.world.disk.read(&path, BYTES_MAX).and_then(|bytes| {
        let saved = (!bytes.is_empty()).then(|| serde_json::from_slice::<Saved>(&bytes)).transpose()?;
        Ok((String::from_utf8_lossy(&bytes).into_owned(), saved))
    });
    let (text, saved) = match read {
        Ok(read) => read,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return String::new(),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read the last uses of keys; observing anew");
            return error.to_string();
        }
    };
    let tenants = saved.into_iter().filter(|saved| saved.format == FORMAT).flat_map(|saved| saved.tenants);
    let entry = |SavedTenant { id, life, hours }| {
        let life = life.map_or(Some(Life::UNNAMED), |name| name.parse().ok())?;
        Some(((id.parse::<TenantId>().ok()?, life), Arc::new(hours)))
    };
    let table: KeyUseTable = tenants.filter_map(entry).collect();
    state.shared.key_uses.table.store(Arc::new(table));
    text
}

/// The path between nodes, which the tenant and the consumer follow.
const PATH: &str = "/v1/key-uses/";
/// Stands in the place of the consumer.
const ALL_CONSUMERS: &str = "*";
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// The name of the file in the data directory.
const FILE: &str = "key-uses";
const FORMAT: u32 = 1;
/// Enough for 7 million keys.
const BYTES_MAX: usize = 256 << 20;
/// The maximum number of reports that are taken at once.
const BATCH_MAX: usize = 8_192;
/// The pause after an update, relative to its duration.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(5);
