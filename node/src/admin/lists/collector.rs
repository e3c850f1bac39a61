//! Periodically collects one list from all nodes that have a part of it, while clients watch it.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, Stream, StreamExt};
use graticule_gossip_core::{NodeName, RegionName, View};
use graticule_node_api::{List, Problem, Status};
use graticule_node_core::change_log::{ChangeLog, LogPosition};
use tokio::time::{sleep, timeout};

use super::super::{AdminState, remote, responses};
use super::ListKey;
use super::fleet::{FleetKey, FleetList};
use super::own::{RECORDS_MAX, STATUS_KEY};
use super::report::{self, Report};

/// A node that reports its part of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Reporter {
    node: NodeName,
    region: RegionName,
}

/// Collects the list until it has been unused for [`UNUSED_TIME_MAX`].
pub(super) async fn run(state: Arc<AdminState>, key: FleetKey, list: Arc<FleetList>) {
    // How far each node's part of the list has been read.
    let mut positions = BTreeMap::<NodeName, String>::new();
    let mut used = state.clock.now();
    for round in 0_u64.. {
        let now = state.clock.now();
        // This task holds one of the references.
        if Arc::strong_count(&list) > 1 {
            used = now;
        } else if now.since(used) >= UNUSED_TIME_MAX {
            return;
        }
        if used < now {
            sleep(INTERVAL).await;
            continue;
        }
        let reporters = reporters(&state, key.list.list);
        let asked = stream::iter(reporters.clone()).map(|reporter| {
            let position = positions.get(&reporter.node).cloned();
            ask(&state, &key, &list, reporter, position)
        });
        positions = gather(asked.buffer_unordered(CALLS_MAX), &list).await;
        remove_others(&state, &key.list, &list, reporters.iter().map(|reporter| reporter.node.clone())).await;
        list.finish_round();
        sleep(pause(key.list.list, reporters.len(), round)).await;
    }
}

/// Waits for all responses. Publishes those that have arrived without waiting for the others.
async fn gather(
    answers: impl Stream<Item = (NodeName, Option<String>)>,
    list: &FleetList,
) -> BTreeMap<NodeName, String> {
    let (mut answers, mut positions) = (pin!(answers), BTreeMap::new());
    loop {
        match timeout(PUBLISH_INTERVAL, answers.next()).await {
            Ok(Some((node, position))) => positions.extend(position.map(|position| (node, position))),
            Ok(None) => return positions,
            Err(_) => list.publish(),
        }
    }
}

/// Returns how long to wait before all nodes are queried again.
fn pause(list: List, nodes: usize, round: u64) -> Duration {
    match list {
        // These lists need no calls to other nodes.
        list if is_own(list) => OWN_INTERVAL,
        // Rates need two samples.
        _ if round == 0 => OWN_INTERVAL,
        _ => INTERVAL.max(CALL_PAUSE * nodes as u32),
    }
}

/// Returns the nodes that have a part of the list.
fn reporters(state: &AdminState, list: List) -> Vec<Reporter> {
    let own = Reporter { node: state.node.clone(), region: state.region.clone() };
    let view = state.view.borrow();
    match list {
        list if is_own(list) => vec![own],
        List::Pools => one_of_each_region(&view, own),
        _ => {
            let others =
                view.live().filter(|announcement| announcement.node != state.node).map(|announcement| {
                    Reporter { node: announcement.node.clone(), region: announcement.region.clone() }
                });
            [own].into_iter().chain(others).collect()
        }
    }
}

fn one_of_each_region(view: &View, own: Reporter) -> Vec<Reporter> {
    let mut regions = BTreeMap::from([(own.region, own.node)]);
    for announcement in view.live().filter(|announcement| !announcement.draining) {
        regions.entry(announcement.region.clone()).or_insert_with(|| announcement.node.clone());
    }
    regions.into_iter().map(|(region, node)| Reporter { node, region }).collect()
}

/// Reads the changes in one node's part of the list since `position`, and returns the new position.
async fn ask(
    state: &Arc<AdminState>,
    key: &FleetKey,
    list: &Arc<FleetList>,
    reporter: Reporter,
    position: Option<String>,
) -> (NodeName, Option<String>) {
    let node = reporter.node.clone();
    let read = if node == state.node {
        read_own(state, &key.list, list, reporter, position.as_deref()).await
    } else {
        read_remote(state, key, list, reporter, position.clone()).await
    };
    (node, read.ok().or(position))
}

async fn read_own(
    state: &Arc<AdminState>,
    key: &ListKey,
    list: &Arc<FleetList>,
    reporter: Reporter,
    position: Option<&str>,
) -> Result<String, ()> {
    let (state, key, list) = (Arc::clone(state), key.clone(), Arc::clone(list));
    let background = Arc::clone(&state.background);
    let mut position = position.and_then(|position| position.parse::<LogPosition>().ok());
    let read = background.run(move || {
        loop {
            let delta = state.own_lists.read(&state, &key, position, CHUNK_BYTES_MAX);
            let changed = delta.entries.iter().map(|(key, item)| (key.to_string(), item.to_string()));
            let removed = delta.removed.iter().map(ToString::to_string);
            list.update(|log| merge(log, &key, &reporter, (delta.is_complete, changed, removed)));
            position = Some(delta.position);
            if !delta.has_more {
                return delta.position.to_string();
            }
        }
    });
    read.await.ok_or(())
}

async fn read_remote(
    state: &AdminState,
    key: &FleetKey,
    list: &Arc<FleetList>,
    reporter: Reporter,
    mut position: Option<String>,
) -> Result<String, ()> {
    if let Some(reason) = unreachable_reason(state, &reporter.node) {
        let (list, key) = (Arc::clone(list), key.list.clone());
        let note = move || list.update(|log| note_error(log, &key, &reporter, reason));
        state.background.run(note).await;
        return Err(());
    }
    // A node that always has more changes is queried again in the next round.
    for _ in 0..REPORTS_MAX {
        let token = key.token.as_ref().map(|token| &*token.0);
        let call = report::call(&key.list, position.as_deref(), token);
        let answer = remote::ask(state, &reporter.node, call).await;
        let (merging, key, from) = (Arc::clone(list), key.list.clone(), reporter.clone());
        let merged = state.background.run(move || {
            let report = answer.and_then(|answer| read_report(answer.status, &answer.body));
            merging.update(|log| match report {
                Ok(report) => {
                    let changed =
                        report.update.items.into_iter().filter(|(name, _)| name.len() <= KEY_BYTES_MAX);
                    let checked =
                        changed.filter_map(|(name, item)| Some((name, key.list.checked(item.get())?)));
                    let removed = report.update.removed.into_iter();
                    merge(log, &key, &from, (report.update.complete, checked, removed));
                    Ok((report.position, report.more))
                }
                Err(error) => {
                    note_error(log, &key, &from, error);
                    Err(())
                }
            })
        });
        let (read, has_more) = merged.await.ok_or(())??;
        if !has_more {
            return Ok(read);
        }
        position = Some(read);
    }
    position.ok_or(())
}

/// Returns the reason if a node is known to be unreachable, so that no client waits for its response.
fn unreachable_reason(state: &AdminState, node: &NodeName) -> Option<String> {
    let tunnel = responses::tunnels(state).into_iter().find(|tunnel| tunnel.node == *node)?;
    let is_silent = matches!(tunnel.condition.as_str(), "suspect" | "unreachable");
    is_silent.then(|| tunnel.reason.unwrap_or_else(|| "it does not answer".to_owned()))
}

/// Records in the list of states that a node does not respond, and why.
fn note_error(log: &mut ChangeLog, key: &ListKey, reporter: &Reporter, error: String) {
    if key.list == List::Status {
        let item = match error.as_str() {
            OLD_RELEASE => Status { stage: "unknown".to_owned(), ..Status::default() },
            _ => Status { error: Some(error), ..Status::default() },
        };
        log.set(&key_of(key, reporter, STATUS_KEY), &reported(reporter, &json(&item)));
    }
}

fn read_report(status: u16, body: &[u8]) -> Result<Report, String> {
    match status {
        200 => serde_json::from_slice(body).map_err(|error| format!("its report cannot be read: {error}")),
        400 => Err(OLD_RELEASE.to_owned()),
        _ => Err(serde_json::from_slice::<Problem>(body)
            .map_or_else(|_| format!("it answered with status {status}"), |problem| problem.detail)),
    }
}

/// Merges a node's report into the list.
fn merge(
    log: &mut ChangeLog,
    key: &ListKey,
    reporter: &Reporter,
    (is_complete, changed, removed): (
        bool,
        impl Iterator<Item = (String, String)>,
        impl Iterator<Item = String>,
    ),
) {
    let is_own = is_own(key.list);
    let item = |item: String| if is_own { item } else { reported(reporter, &item) };
    let items = changed.map(|(name, value)| (key_of(key, reporter, &name), item(value)));
    if is_record(key.list) {
        items.for_each(|(name, value)| log.set(&name, &value));
        log.trim(RECORDS_MAX);
    } else if is_complete {
        log.replace(&key_of(key, reporter, ""), &items.collect());
    } else {
        items.for_each(|(name, value)| log.set(&name, &value));
        removed.for_each(|name| log.remove(&key_of(key, reporter, &name)));
    }
}

/// Returns the key of an item in the list of the fleet.
fn key_of(key: &ListKey, reporter: &Reporter, name: &str) -> String {
    if is_own(key.list) { name.to_owned() } else { format!("{}/{name}", reporter.node) }
}

/// Adds the reporting node and its region to an item.
fn reported(Reporter { node, region }: &Reporter, item: &str) -> String {
    format!(r#"{{"reporter":"{node}","reporter_region":"{region}","item":{item}}}"#)
}

fn json(status: &Status) -> String {
    serde_json::to_string(status).unwrap_or_default()
}

/// Returns whether the list is read only from this node.
fn is_own(list: List) -> bool {
    matches!(list, List::Nodes | List::Regions | List::Tenants | List::Rollouts)
}

/// Returns whether items are records of past events, which stay valid.
fn is_record(list: List) -> bool {
    matches!(list, List::Events | List::Requests)
}

/// Removes the items of all nodes except `reporters`.
async fn remove_others(
    state: &AdminState,
    key: &ListKey,
    list: &Arc<FleetList>,
    reporters: impl Iterator<Item = NodeName>,
) {
    if is_own(key.list) || is_record(key.list) {
        return;
    }
    let reporters: BTreeSet<_> = reporters.map(|node| node.to_string()).collect();
    let list = Arc::clone(list);
    let removed = state.background.run(move || {
        list.update(|log| {
            let is_known = |name: &&str| {
                let node = name.split('/').next().unwrap_or_default();
                reporters.contains(node)
            };
            let gone = log.entries().map(|(name, _)| name).filter(|name| !is_known(name));
            for name in gone.map(str::to_owned).collect::<Vec<_>>() {
                log.remove(&name);
            }
        });
    });
    removed.await;
}

/// The error of a node whose release does not have the list. Such a node is healthy.
const OLD_RELEASE: &str = "its release does not report this";
/// The minimum time between two rounds.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time between two samples of this node's own lists.
const OWN_INTERVAL: Duration = Duration::from_millis(250);
/// How long responses wait for those of other nodes before they are published.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two calls on average, which limits large fleets to 100 calls per second.
const CALL_PAUSE: Duration = Duration::from_millis(10);
/// The maximum number of concurrent calls.
const CALLS_MAX: usize = 16;
/// The maximum number of calls to one node in a round.
const REPORTS_MAX: usize = 100;
/// The amount of this node's own list that is read at once.
const CHUNK_BYTES_MAX: usize = 1024 * 1024;
/// Longer keys are ignored. A tenant, a pool and an address have fewer bytes.
const KEY_BYTES_MAX: usize = 512;
/// How long an unused list is kept, for clients that only lost their connection.
const UNUSED_TIME_MAX: Duration = Duration::from_secs(30);
