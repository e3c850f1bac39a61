//! Brings missed purges to the nodes that are back, in case they have not asked for them.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_gossip_core::NodeName;
use graticule_node_cache_core::{MissedPurge, Purge};
use tokio::time::sleep;

use super::order::{Order, call};
use super::{is_of_earlier_release, missed};
use crate::AdminState;

/// Never ends.
pub(super) async fn run(state: &AdminState) {
    let store = &state.missed_purges;
    loop {
        let nodes = {
            let now = state.clock.now();
            let mut table = store.table();
            table.remove(|record| record.expires <= now);
            state.shared.cache.missed_purges.store(table.pending(), Ordering::Relaxed);
            table.nodes()
        };
        if store.save().await.is_ok() && nodes.is_empty() {
            store.added.notified().await;
        } else {
            sleep(INTERVAL).await;
            join_all(nodes.iter().map(|node| deliver(state, node))).await;
        }
    }
}

async fn deliver(state: &AdminState, node: &NodeName) {
    let Some(member) = state.view.borrow().member(node).cloned() else { return };
    // Many nodes keep the same purges, and must not all call one that is dead.
    if !member.alive {
        return;
    }
    let records = state.missed_purges.table().of_node(node);
    let mut settled = BTreeSet::new();
    if is_of_earlier_release(&member) {
        for record in &records {
            if !repeat(state, node, record).await {
                break;
            }
            settled.insert(record.id);
        }
    } else if call(state, node, missed::reminder(state)).await.is_ok_and(|answer| answer.status == 200) {
        settled.extend(records.iter().map(|record| record.id));
    }
    state.missed_purges.table().settle(node, &settled);
}

/// Sends a purge to a node that cannot ask for it. Returns `false` if it is to be sent again.
async fn repeat(state: &AdminState, node: &NodeName, record: &MissedPurge) -> bool {
    let Some(tenant) = record.tenant.clone() else {
        tracing::warn!(%node, "a node of an earlier release has missed too many purges; restart it");
        return true;
    };
    let purge = match record.purge.parse() {
        Ok(marked @ Purge::Marked(_)) => marked,
        _ => Purge::All,
    };
    let order = Order { tenant, purge, token: record.token.as_deref().map(str::to_owned) };
    match order.send(state, node).await {
        Ok(()) => true,
        Err(failure) if failure.is_refused => {
            tracing::warn!(%node, tenant = %order.tenant, error = failure.error, "a node of an earlier release refuses a missed purge; purge again");
            true
        }
        Err(_) => false,
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
