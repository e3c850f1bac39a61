//! Raises an event for each daily checkpoint of evidence.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_api::DailyCheckpoint;
use graticule_node_config::config::EventType;
use serde_json::Value;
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
                let subject = subject(&checkpoint);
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

/// Receivers drop an id that they know, so the checkpoints of two fleets, or of both sides of a partition, need their own.
fn subject(daily: &DailyCheckpoint) -> Subject {
    let heads = daily.checkpoint.0.get("heads").and_then(Value::as_array).into_iter().flatten();
    let mut signers: Vec<_> = heads.map(|head| head["certificates"].to_string()).collect();
    signers.sort_unstable();
    Subject::of(format_args!("checkpoint {} {}", daily.day, signers.concat()))
}

/// A fact is offered again, because the queue may have had no room.
const REPEAT_INTERVAL: Duration = Duration::from_mins(10);
/// Longer than another node tries to deliver the same event.
const KEPT_S: u64 = 14 * 86_400;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn checkpoints_are_one_event_only_with_the_same_day_and_signers() {
        let of = |day: &str, signers: &[&str]| {
            let heads: Vec<_> = signers.iter().map(|signer| json!({ "certificates": [signer] })).collect();
            subject(&serde_json::from_value(json!({ "day": day, "checkpoint": { "heads": heads } })).unwrap())
        };
        assert_eq!(of("2027-01-01", &["a", "b"]), of("2027-01-01", &["b", "a"]));
        assert_ne!(of("2027-01-01", &["a"]), of("2027-01-01", &["b"]));
        assert_ne!(of("2027-01-01", &["a"]), of("2027-01-02", &["a"]));
    }
}
