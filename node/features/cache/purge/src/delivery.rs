//! Brings missed purges to the nodes that are back, in case they have not asked for them.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_cache_core::{MissedPurge, Purge};
use graticule_node_control::peer_calls::{Audience, Deadline, Pace};
use tokio::time::sleep;

use crate::calls::Remind;
use crate::order::{Order, is_token_rejected};
use crate::{Purger, is_of_earlier_release};

/// Never ends.
pub(super) async fn run(purger: &Purger) {
    let store = &purger.missed_purges;
    loop {
        let nodes = {
            let now = purger.world.clock.now();
            let mut table = store.table();
            table.remove(|record| record.expires <= now);
            purger.shared.cache.missed_purges.store(table.pending(), Ordering::Relaxed);
            table.nodes()
        };
        if store.save().await.is_ok() && nodes.is_empty() {
            store.added.notified().await;
        } else {
            sleep(INTERVAL).await;
            let audience = Audience::Nodes(Vec::from_iter(nodes));
            let deliver = |node| async move {
                deliver(purger, &node).await;
                Ok(())
            };
            purger.peers.ask_all(audience, Pace::AllAtOnce, Deadline::PerCall, deliver).await;
        }
    }
}

async fn deliver(purger: &Purger, node: &NodeName) {
    let Some(member) = purger.peers.view.borrow().member(node).cloned() else { return };
    // Many nodes keep the same purges, and must not all call one that is dead.
    if !member.alive {
        return;
    }
    let records = purger.missed_purges.table().of_node(node);
    let mut settled = BTreeSet::new();
    if is_of_earlier_release(&member) {
        for record in &records {
            if !repeat(purger, node, record).await {
                break;
            }
            settled.insert(record.id);
        }
    } else if purger.peers.ask(node, &Remind(purger.peers.node.clone()), None).await.is_ok() {
        settled.extend(records.iter().map(|record| record.id));
    }
    purger.missed_purges.table().settle(node, &settled);
}

/// Sends a purge to a node that cannot ask for it. Returns `false` if it is to be sent again.
async fn repeat(purger: &Purger, node: &NodeName, record: &MissedPurge) -> bool {
    let Some(tenant) = record.tenant.clone() else {
        tracing::warn!(%node, "a node of an earlier release has missed too many purges; restart it");
        return true;
    };
    let purge = match record.purge.parse() {
        Ok(marked @ Purge::Marked(_)) => marked,
        _ => Purge::All,
    };
    let order = Order { tenant, purge, token: record.token.as_deref().map(str::to_owned) };
    match order.send(purger, node).await {
        Ok(()) => true,
        Err(failure) if is_token_rejected(&failure) => {
            tracing::warn!(%node, tenant = %order.tenant, error = %failure, "a node of an earlier release refuses a missed purge; purge again");
            true
        }
        Err(_) => false,
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
