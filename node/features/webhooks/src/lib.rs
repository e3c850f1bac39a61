//! Sends events about tenants to the operator's destinations, in the format of Standard Webhooks.
//!
//! Every node with destinations derives the events from the state of the fleet, so none is lost with a node or a leader.
//! Before it sends one, it asks the others whether they have done so or will.

use std::sync::Arc;

use futures_util::future::join_all;
use graticule_node_config::config::EventType;
use graticule_node_policy::destination::DestinationCheck;
use graticule_node_runtime::world::World;

use super::AdminState;

pub(super) mod calls;
mod delivery;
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

pub use handle::Webhooks;
pub(super) use peers::{answer_peer, is_peer_call};
pub use reports::WebhookReports;
pub use secrets::webhook_faults;
use sender::Sender;

/// Watches tenants and delivers events until the future is dropped. `world` may connect anywhere, and `destinations`
/// checks what a forward proxy is asked for.
pub async fn send_webhooks(state: Arc<AdminState>, world: World, destinations: Arc<dyn DestinationCheck>) {
    let Some(config) = state.webhooks.config() else {
        if let Err(error) = state.webhooks.erase(&state).await {
            tracing::warn!(%error, "cannot delete the events of former webhooks");
        }
        return std::future::pending().await;
    };
    let sender = Sender::new(world, destinations, config.timeout);
    let sending = async {
        // Until then, the documents may be outdated and the other nodes unknown.
        drop(state.shared.readiness.joining.subscribe().wait_for(|is_joining| !is_joining).await);
        if let Some(history) = &state.history {
            history.started().await;
        }
        let mut types = config.destinations.iter().flat_map(|destination| &destination.events);
        let has_domains = types.any(|kind| matches!(kind, EventType::DomainReady | EventType::DomainFailing));
        let watching = async {
            if has_domains {
                domains::watch(&state).await;
            }
        };
        let destinations = config.destinations.iter().enumerate();
        let deliveries =
            destinations.map(|(at, destination)| delivery::run(&state, &sender, at, destination));
        tokio::join!(Box::pin(scan::run(&state, config)), Box::pin(watching), join_all(deliveries));
    };
    tokio::join!(Box::pin(sending), Box::pin(delivery::answer_tests(&state, &sender, config)));
}
