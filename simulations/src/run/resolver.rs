//! The caching resolvers of clients that find their edge by the tenant's name in the fleet's zone.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use hickory_proto::rr::RecordType;
use tokio::sync::Mutex;

use super::RunContext;
use crate::fleet::dns;
use crate::plan::{FleetPlan, ZONE};
use crate::scenario::Load;

/// The resolver that the clients of one load near one node share. They wait for the same query.
pub(super) struct Resolver(Mutex<Cache>);

struct Cache {
    /// The nearest first, until one fails.
    servers: Vec<IpAddr>,
    nodes: Vec<String>,
    until: Duration,
}

impl Resolver {
    pub(super) fn near(node: &str, fleet: &FleetPlan) -> Self {
        let mut servers: Vec<_> = fleet.name_servers().collect();
        servers.sort_by_key(|server| fleet.base_link(node, server).map(|link| link.latency));
        let servers = servers.iter().filter_map(|server| fleet.address_of(server)).collect();
        Self(Mutex::new(Cache { servers, nodes: Vec::new(), until: Duration::ZERO }))
    }

    /// Returns the nodes that the tenant's name resolves to; none if that fails.
    pub(super) async fn resolve(&self, context: &RunContext, load: &Load, near: &str) -> Vec<String> {
        let mut cache = self.0.lock().await;
        if context.now() >= cache.until {
            let name = format!("{}.{ZONE}", load.tenant);
            let asking = async {
                let world = context.driver.client(near, load.country, 0)?.world;
                dns::query(&world, &mut cache.servers, &name, RecordType::A).await
            };
            let answer: io::Result<_> = asking.await;
            let records = answer.as_deref().unwrap_or_default();
            let nodes = context.scenario.fleet.nodes();
            let named = records
                .iter()
                .filter_map(|record| nodes.iter().find(|node| record.data.ip_addr() == Some(node.address)));
            cache.nodes = named.map(|node| node.name.clone()).collect();
            cache.until = context.now()
                + records.first().map_or(FAILURE_TTL, |record| Duration::from_secs(record.ttl.into()));
            let result = answer.map_or_else(|error| error.to_string(), |_| cache.nodes.join(" "));
            context.recorder.note("resolve", &load.name, format!("{name} near {near}: {result}"));
        }
        cache.nodes.clone()
    }
}

/// For how long a failure is cached, as in Unbound.
const FAILURE_TTL: Duration = Duration::from_secs(5);
