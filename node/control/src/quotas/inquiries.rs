//! Reads and resets counts for the admin API: at the leader, or without a history at every node.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_node_consensus::quota::{Answer, Call};
use graticule_node_state::{InquiryError, QuotaInquiry, UsedAmounts};
use tokio::time::{sleep, timeout};

use crate::peers::Mesh;

pub(super) async fn answer(mesh: Rc<Mesh>, QuotaInquiry { call, reply }: QuotaInquiry) {
    let has_history = mesh.with_bookkeeper(|_, surroundings| surroundings.catalogue.is_some());
    let used =
        if has_history == Some(true) { ask_leader(&mesh, &call).await } else { ask_all(&mesh, &call).await };
    // The client may have stopped waiting.
    let _ = reply.send(used);
}

/// Without a leader, a read returns what this node knows.
async fn ask_leader(mesh: &Rc<Mesh>, call: &Call) -> Result<UsedAmounts, InquiryError> {
    let attempts = async {
        loop {
            if let Some(leader) = mesh.leader()
                && let Answer::Used(amounts) = mesh.call_about_quotas(&leader, call).await
            {
                return UsedAmounts { amounts, is_complete: true };
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    timeout(TIMEOUT, attempts).await.or_else(|_| {
        let Call::Read(keys) = call else { return Err(InquiryError::ResetUnconfirmed) };
        let amounts = mesh.with_bookkeeper(|bookkeeper, surroundings| {
            keys.iter().map(|key| bookkeeper.used(key, surroundings)).collect()
        });
        Ok(UsedAmounts { amounts: amounts.unwrap_or_default(), is_complete: false })
    })
}

async fn ask_all(mesh: &Rc<Mesh>, call: &Call) -> Result<UsedAmounts, InquiryError> {
    let nodes = mesh.live_nodes();
    let answers =
        join_all(nodes.iter().map(|node| timeout(TIMEOUT, mesh.call_about_quotas(node, call)))).await;
    let mut sum = UsedAmounts { amounts: Vec::new(), is_complete: true };
    for (node, answer) in nodes.iter().zip(answers) {
        match (answer, call) {
            (Ok(Answer::Used(amounts)), _) => {
                sum.amounts.resize(sum.amounts.len().max(amounts.len()), 0);
                for (sum, amount) in sum.amounts.iter_mut().zip(amounts) {
                    *sum = sum.saturating_add(amount);
                }
            }
            (_, Call::Reset(_)) => return Err(InquiryError::ShareNotReset(node.clone())),
            _ => sum.is_complete = false,
        }
    }
    Ok(sum)
}

const TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
