//! Raises an event for each daily checkpoint of evidence.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_api::DailyCheckpoint;
use graticule_node_config::config::EventType;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::Webhooks;
use crate::fact::{Fact, Owner, Subject};

/// The newest checkpoint that this node has made.
pub type LatestCheckpoint = watch::Receiver<Option<Arc<DailyCheckpoint>>>;

/// Runs until the future is dropped.
pub(super) async fn watch(webhooks: &Arc<Webhooks>, mut latest: LatestCheckpoint) {
    loop {
        let checkpoint = latest.borrow_and_update().clone();
        if let Some(checkpoint) = checkpoint {
            let describing = webhooks.with(move |_, now| {
                let subject = Subject::of(format_args!("checkpoint {}", checkpoint.day));
                let kind = EventType::EvidenceCheckpoint;
                Fact::reached(Owner::default(), subject, kind, now.wall_s + KEPT_S, &*checkpoint)
            });
            // The state of the destinations has any error.
            if let Ok(fact) = describing.await {
                drop(webhooks.record(vec![fact], false).await);
            }
        }
        tokio::select! {
            biased;
            Ok(()) = latest.changed() => {}
            () = sleep(REPEAT_INTERVAL) => {}
        }
    }
}

/// A fact is offered again, because the queue may have had no room.
const REPEAT_INTERVAL: Duration = Duration::from_mins(10);
/// Longer than another node tries to deliver the same event.
const KEPT_S: u64 = 14 * 86_400;
