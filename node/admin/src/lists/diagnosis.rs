//! Derives the list of the fleet's problems from other lists, while clients read it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_node_api::{Finding, List};
use graticule_node_diagnosis::{Reports, diagnose};
use tokio::time::{sleep, timeout};

use super::super::{AdminState, history, responses};
use super::ListKey;
use super::fleet::{FleetKey, FleetList};
use super::own::by_key;

/// Updates `problems` until it has no other reference.
pub(super) async fn run(state: Arc<AdminState>, key: FleetKey, problems: Arc<FleetList>) {
    let token = key.token.as_ref().map(|token| &*token.0);
    let sources = [List::Status, List::Tunnels, List::Traffic, List::Findings]
        .map(|list| state.fleet_lists.open(&state, ListKey::whole(list), token));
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
            };
            list.update(|log| log.replace("", &by_key(diagnose(&reports), Finding::key)));
            (reports.traffic.len() + reports.tunnels.len()) as u32
        };
        let items = state.background.run(update).await;
        if items.is_some() {
            problems.finish_round();
        }
        sleep(INTERVAL_MIN.max(INTERVAL_PER_ITEM * items.unwrap_or(0))).await;
    }
}

const FIRST_ROUND_TIMEOUT: Duration = Duration::from_secs(3);
const INTERVAL_MIN: Duration = Duration::from_millis(500);
/// Limits the cost in large fleets.
const INTERVAL_PER_ITEM: Duration = Duration::from_micros(100);
