//! Clients that send steady requests for every tenant to every region, and keep WebSocket connections open.

use std::net::SocketAddr;
use std::time::Duration;

use graticule_local_fleet::Node;
use graticule_node_runtime::task::{self, Task};
use http::{HeaderName, header};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::incidents::Incidents;
use super::plan::{REGIONS, TENANTS, Tenant};
use super::{models, websocket};
use crate::client::{get, post};

/// Starts the clients, which end when their tasks are dropped.
pub(super) fn start(nodes: &[Node], incidents: &Incidents) -> Vec<Task> {
    let mut tasks = Vec::new();
    for region in &REGIONS {
        let mut edges: Vec<_> =
            nodes.iter().filter(|node| node.region == region.name).map(|node| node.http).collect();
        for tenant in &TENANTS {
            tasks.push(task::spawn("demo clients", send(edges.clone(), tenant, incidents.clone())));
            if WEBSOCKET_TENANTS.contains(&tenant.id) {
                tasks.push(task::spawn("demo WebSockets", listen(edges.clone(), tenant.host)));
            }
            edges.rotate_left(1);
        }
    }
    tasks
}

/// Sends requests at the tenant's rate, which a repair may change.
async fn send(edges: Vec<SocketAddr>, tenant: &'static Tenant, incidents: Incidents) {
    loop {
        let per_second = incidents.rate_of(tenant.id);
        let mut ticks = interval(Duration::from_secs(1) / per_second);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while incidents.rate_of(tenant.id) == per_second {
            ticks.tick().await;
            let key = incidents.api_key_of(tenant.id);
            task::spawn_detached("demo request", request(edges.clone(), tenant.host, key));
        }
    }
}

/// Sends a request to the first of `edges` that responds.
async fn request(edges: Vec<SocketAddr>, host: &'static str, key: Option<&'static str>) {
    let mut headers = vec![(header::HOST, host)];
    headers.extend(key.map(|key| (HeaderName::from_static("x-api-key"), key)));
    for edge in edges {
        let response = if host == models::HOST {
            post(&edge.to_string(), models::CHAT_PATH, &headers, models::CHAT_BODY.into()).await
        } else {
            get(&edge.to_string(), "/hello", &headers).await
        };
        if response.is_ok() {
            break;
        }
    }
}

/// Opens one WebSocket after the other, at each of `edges` in turn.
async fn listen(edges: Vec<SocketAddr>, host: &'static str) {
    for edge in edges.iter().cycle() {
        if let Err(error) = websocket::listen(*edge, host).await {
            tracing::debug!(%error, "WebSocket failed");
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// The first is relayed to the EU, and the second is served at the edge.
const WEBSOCKET_TENANTS: [&str; 2] = ["berlin", "globe"];
