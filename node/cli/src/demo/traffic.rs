//! Clients that send steady requests for every tenant to every region.

use std::net::SocketAddr;
use std::time::Duration;

use graticule_local_fleet::Node;
use graticule_node_runtime::task::{self, Task};
use http::header;
use tokio::time::{MissedTickBehavior, interval};

use super::incidents::Incidents;
use super::models;
use super::plan::{REGIONS, TENANTS};
use crate::client::{get, post};

/// Starts the clients, which end when their tasks are dropped.
pub(super) fn start(nodes: &[Node], incidents: Incidents<'_>) -> Vec<Task> {
    let mut tasks = Vec::new();
    for region in &REGIONS {
        let mut edges: Vec<_> =
            nodes.iter().filter(|node| node.region == region.name).map(|node| node.http).collect();
        for tenant in &TENANTS {
            tasks.push(task::spawn(
                "demo clients",
                send(edges.clone(), tenant.host, incidents.rate_of(tenant.id)),
            ));
            edges.rotate_left(1);
        }
    }
    tasks
}

/// Sends each request to the first of `edges` that responds.
async fn send(edges: Vec<SocketAddr>, host: &'static str, per_second: u32) {
    let mut ticks = interval(Duration::from_secs(1) / per_second);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        let edges = edges.clone();
        task::spawn_detached("demo request", async move {
            for edge in edges {
                let headers = [(header::HOST, host)];
                let response = if host == models::HOST {
                    post(&edge.to_string(), models::CHAT_PATH, &headers, models::CHAT_BODY.into()).await
                } else {
                    get(&edge.to_string(), "/hello", &headers).await
                };
                if response.is_ok() {
                    break;
                }
            }
        });
    }
}
