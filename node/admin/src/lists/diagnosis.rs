//! Derives the list of the fleet's problems from other lists, while clients read it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_node_api::Finding;
use graticule_node_base::RegionSet;
use graticule_node_diagnosis::{Reports, diagnose};
use tokio::time::{sleep, timeout};

use super::super::{AdminState, history, responses};
use super::ListKey;
use super::fleet::{FleetKey, FleetList, Reader};
use super::own::by_key;
use super::report::SOURCES_OF_PROBLEMS;

/// Updates `problems` until it has no other reference.
pub(super) async fn run(state: Arc<AdminState>, key: FleetKey, problems: Arc<FleetList>) {
    let sources = SOURCES_OF_PROBLEMS.map(|list| {
        state
            .fleet_lists
            .open_key(&state, FleetKey { list: ListKey::whole(list), reader: key.reader.clone() })
    });
    let interval_min = if key.reader == Reader::Metrics { METRICS_INTERVAL_MIN } else { INTERVAL_MIN };
    // Nodes that have not responded by then are listed as such.
    let rounds = sources.iter().map(|list| async { list.rounds().changed().await });
    let _ = timeout(FIRST_ROUND_TIMEOUT, join_all(rounds)).await;
    while Arc::strong_count(&problems) > 1 {
        let own = Arc::clone(&state);
        let list = Arc::clone(&problems);
        let [status, tunnels, traffic, findings] = sources.clone();
        let update = move || {
            let history =
                own.history.as_ref().map(|handle| history::describe(&handle.state(), String::new()));
            let reports = Reports {
                nodes: responses::nodes(&own),
                regions: responses::regions(&own),
                status: status.items(),
                tunnels: tunnels.items(),
                traffic: traffic.items(),
                findings: findings.items(),
                history: history.filter(|history| history.index > 0),
                departed: departed(&own),
                unused_regions: unused_regions(&own),
                earlier: list.items(),
            };
            list.update(|log| log.replace("", &by_key(diagnose(&reports), Finding::key)));
            (reports.traffic.len() + reports.tunnels.len()) as u32
        };
        let items = state.background.run(update).await;
        if items.is_ok() {
            problems.finish_round();
        }
        sleep(interval_min.max(INTERVAL_PER_ITEM * items.unwrap_or(0))).await;
    }
}

fn departed(state: &AdminState) -> Vec<(String, String)> {
    state.members.roster().departed().map(|node| (node.node.to_string(), node.region.to_string())).collect()
}

fn unused_regions(state: &AdminState) -> Vec<String> {
    let policy = &state.shared.snapshot().policy;
    let used =
        policy.tenants.iter().map(|tenant| tenant.backend_regions()).fold(RegionSet::EMPTY, RegionSet::union);
    let names = policy.fleet.regions.iter().map(|region| &region.name);
    let unused =
        names.filter(|name| policy.fleet.region_by_name(name).is_some_and(|region| !used.contains(region)));
    unused.map(ToString::to_string).collect()
}

const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(3);
const INTERVAL_MIN: Duration = Duration::from_millis(500);
const METRICS_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Limits the cost in large fleets.
const INTERVAL_PER_ITEM: Duration = Duration::from_micros(100);
