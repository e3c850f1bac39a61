//! Sends events about tenants to the operator's destinations, in the format of Standard Webhooks.
//!
//! Every node with destinations derives the events from the state of the fleet, so none is lost with a node or a leader.
//! Before it sends one, it asks the others whether they have done so or will.

use std::sync::Arc;

use futures_util::future::join_all;
use graticule_node_config::config::EventType;
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::World;

mod checkpoints;
mod commands;
mod delivery;
mod domain_source;
mod domains;
mod fact;
mod files;
mod handle;
mod outbox;
mod peers;
mod quotas;
mod reports;
mod scan;
mod secrets;
mod sender;

pub use checkpoints::LatestCheckpoint;
pub use commands::{send_test, statuses};
pub use domain_source::DomainSource;
pub use handle::{Webhooks, WebhooksSetup};
pub use peers::add_calls;
pub use reports::WebhookReports;
pub use secrets::webhook_faults;
use sender::Sender;

/// Starts to watch tenants and deliver events. `world` may connect anywhere, because the operator names the URLs.
pub fn start(
    webhooks: Arc<Webhooks>,
    domains: Arc<dyn DomainSource>,
    checkpoint: LatestCheckpoint,
    world: World,
) -> Task {
    // After a restart, the turns of the interrupted run would never end.
    task::spawn("webhooks", Box::pin(run(webhooks, domains, checkpoint, world)))
}

async fn run(
    webhooks: Arc<Webhooks>,
    domains: Arc<dyn DomainSource>,
    checkpoint: LatestCheckpoint,
    world: World,
) {
    let Some(config) = webhooks.config() else {
        if let Err(error) = webhooks.erase().await {
            tracing::warn!(%error, "cannot delete the events of former webhooks");
        }
        return std::future::pending().await;
    };
    let sender = Sender::new(world, config.timeout);
    let sending = async {
        // Until then, the documents may be outdated and the other nodes unknown.
        drop(webhooks.shared.readiness.joining.subscribe().wait_for(|is_joining| !is_joining).await);
        if let Some(history) = &webhooks.history {
            history.started().await;
        }
        let is_wanted =
            |kind| config.destinations.iter().any(|destination| destination.events.contains(&kind));
        let watching = async {
            if is_wanted(EventType::DomainReady) || is_wanted(EventType::DomainFailing) {
                domains::watch(&webhooks, &domains).await;
            }
        };
        let forwarding = async {
            if is_wanted(EventType::EvidenceCheckpoint) {
                checkpoints::watch(&webhooks, checkpoint).await;
            }
        };
        let destinations = config.destinations.iter().enumerate();
        let deliveries =
            destinations.map(|(at, destination)| delivery::run(&webhooks, &sender, at, destination));
        tokio::join!(
            Box::pin(scan::run(&webhooks, config)),
            Box::pin(watching),
            Box::pin(forwarding),
            join_all(deliveries)
        );
    };
    tokio::join!(Box::pin(sending), Box::pin(delivery::answer_tests(&webhooks, &sender, config)));
}
