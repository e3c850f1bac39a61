//! Records the hour in which each API key was last used. Only nodes in the regions of the key's tenant keep this, so
//! `collect` asks those nodes and merges their replies.

use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use graticule_gossip_core::NodeName;
use graticule_node_data::{DataDirectory, ErasureOrder, StoreKind};
use graticule_node_policy::policy::{Consumers, Life, TenantId};
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::task::{Background, Task};
use graticule_node_runtime::world::World;
use graticule_node_state::{KeyHours, KeyUse, KeyUseTable, NodeState};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::peer_calls::{Absent, Access, Audience, CallRefusal, CallRouter, Deadline, Pace, PeerCall, Peers};
use crate::regional::find_tenant;
use crate::service::supervise;

/// The background service that adds the workers' reports of used keys to a table, and saves it in the data directory.
#[derive(Debug)]
pub struct KeyUseKeeper {
    pub shared: Arc<NodeState>,
    pub world: World,
    pub background: Arc<Background>,
    pub data: DataDirectory,
}

/// Asks for the last uses of a consumer's keys.
struct LastKeyUses {
    tenant: TenantId,
    consumer: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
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

impl KeyUseKeeper {
    pub fn start(self) -> Task {
        supervise("key uses", Arc::new(self), keep)
    }
}

impl PeerCall for LastKeyUses {
    type Reply = KeyHours;
    const PREFIX: &'static str = "/v1/key-uses/";

    /// Other nodes see these requests as edges.
    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        format!("{}/{}", self.tenant, self.consumer)
    }

    fn decode(arguments: &str) -> Option<Self> {
        let (tenant, consumer) = arguments.split_once('/')?;
        Some(Self { tenant: tenant.parse().ok()?, consumer: consumer.to_owned() })
    }

    fn reply_to_malformed() -> Option<Result<Self::Reply, CallRefusal>> {
        Some(Ok(KeyHours::new()))
    }
}

pub fn add_calls(router: &mut CallRouter, shared: &Arc<NodeState>) {
    router.add(shared, async |shared, call: LastKeyUses| Ok(here(shared, &call)));
}

/// Restores the table, and then adds the reports of the workers and saves it, until the future is dropped.
async fn keep(keeper: &Arc<KeyUseKeeper>) {
    let uses = &keeper.shared.key_uses;
    let mut queue = uses.reports.lock().await;
    let file = keeper.data.state_file(StoreKind::KeyUses);
    let mut erasures = file.store().erasure_orders();
    let saved: Saved = file.load_json(BYTES_MAX).await;
    let is_empty = saved.tenants.is_empty();
    let own = Arc::clone(keeper);
    let _ = keeper.background.run(move || restore(&own, saved)).await;
    let mut reports = Vec::new();
    if is_empty {
        while let Either::Right((order, _)) =
            select(pin!(queue.recv_many(&mut reports, 1)), pin!(erasures.next())).await
        {
            order.finish(io::Result::Ok(()));
        }
    }
    let mut checked = std::sync::Weak::new();
    let mut erasure: Option<ErasureOrder> = None;
    loop {
        uses.set_time(keeper.world.clock.wall_s());
        reports.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(BATCH_MAX));
        let snapshot = keeper.shared.snapshot();
        let policy = Arc::downgrade(&snapshot.policy);
        let is_new_policy = !policy.ptr_eq(&std::mem::replace(&mut checked, policy.clone()));
        let began = Instant::now();
        if is_new_policy || !reports.is_empty() {
            let own = Arc::clone(keeper);
            let reports = std::mem::take(&mut reports);
            let own_file = file.clone();
            let updating = keeper.background.run(move || {
                if update(&own, &snapshot, reports, is_new_policy) {
                    own_file.set(encode(&own));
                }
            });
            let _ = updating.await;
        } else {
            drop(snapshot);
        }
        let saved = file.store().flush().await;
        if let Some(order) = erasure {
            order.finish(saved);
        }
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        erasure = timeout(pause, erasures.next()).await.ok();
    }
}

/// Returns the last uses of the keys of one consumer or of all, and the nodes of the tenant's regions that are down or have
/// not responded.
pub fn collect<'a>(
    peers: &'a Peers,
    id: &'a TenantId,
    consumer: Option<&'a str>,
) -> BoxFuture<'a, (KeyHours, Vec<NodeName>)> {
    Box::pin(async move {
        let Some((policy, tenant)) = find_tenant(&peers.shared, id) else { return Default::default() };
        let audience = Audience::regions_of(&policy, &tenant, Absent::NameDead);
        drop(policy);
        let call =
            &LastKeyUses { tenant: id.clone(), consumer: consumer.unwrap_or(ALL_CONSUMERS).to_owned() };
        let ask = |node: NodeName| async move {
            if node == peers.node {
                Ok(here(&peers.shared, call))
            } else {
                peers.ask(&node, call, None).await
            }
        };
        let answers = peers.ask_all(audience, Pace::AllAtOnce, Deadline::Total(ANSWER_TIME_MAX), ask).await;
        let mut hours = KeyHours::new();
        for (key, hour) in answers.replies.iter().flat_map(|(_, hours)| hours) {
            let known = hours.entry(*key).or_default();
            *known = u64::max(*hour, *known);
        }
        (hours, answers.missing_nodes())
    })
}

/// Returns the last uses at this node.
fn here(shared: &NodeState, call: &LastKeyUses) -> KeyHours {
    let find = || {
        let name = call.consumer.as_str();
        let (_, tenant) = find_tenant(shared, &call.tenant)?;
        let table = shared.key_uses.table.load();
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

/// Adds reports to the table. If `prunes`, also drops what this node may no longer keep. Returns whether it has changed.
fn update(keeper: &KeyUseKeeper, snapshot: &Snapshot, reports: Vec<KeyUse>, prunes: bool) -> bool {
    let now_s = keeper.world.clock.wall_s();
    let hour = now_s / 3_600;
    let old = keeper.shared.key_uses.table.load_full();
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
    keeper.shared.key_uses.table.store(table);
    is_changed
}

/// Returns the consumers of a tenant, if it exists and permits the region of this node.
fn consumers_here<'s>(snapshot: &'s Snapshot, id: &TenantId, life: &Life) -> Option<&'s Consumers> {
    let tenant = snapshot.policy.tenant(snapshot.policy.tenant_by_id(id)?)?;
    let is_permitted = tenant.life == *life && tenant.permitted_regions().contains(snapshot.here.region);
    is_permitted.then_some(&tenant.gate.as_ref()?.consumers)
}

/// Returns the text of the file.
fn encode(keeper: &KeyUseKeeper) -> String {
    let table = keeper.shared.key_uses.table.load();
    let tenants = table.iter().map(|((id, life), hours)| SavedTenant {
        id: id.to_string(),
        life: life.name().map(str::to_owned),
        hours: KeyHours::clone(hours),
    });
    let saved = Saved { format: FORMAT, tenants: tenants.collect() };
    if table.is_empty() { String::new() } else { serde_json::to_string(&saved).unwrap_or_default() }
}

fn restore(keeper: &KeyUseKeeper, saved: Saved) {
    let entry = |SavedTenant { id, life, hours }| {
        let life = life.map_or(Some(Life::UNNAMED), |name| name.parse().ok())?;
        Some(((id.parse::<TenantId>().ok()?, life), Arc::new(hours)))
    };
    let table: KeyUseTable = saved.tenants.into_iter().filter_map(entry).collect();
    keeper.shared.key_uses.table.store(Arc::new(table));
}

/// Stands in the place of the consumer.
const ALL_CONSUMERS: &str = "*";
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

const FORMAT: u32 = 1;
/// Enough for 7 million keys.
const BYTES_MAX: usize = 256 << 20;
/// The maximum number of reports that are taken at once.
const BATCH_MAX: usize = 8_192;
/// The pause after an update, relative to its duration.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(5);
