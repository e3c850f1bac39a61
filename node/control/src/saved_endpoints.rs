//! Keeps the endpoints that DNS has returned in the data directory, so that a node has backends after a restart without DNS.
//!
//! The file follows the pools of the snapshot, so it names nothing that only a removed or moved tenant has used.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_data::{DataDirectory, ErasureOrder, StoreKind};
use graticule_node_routing::pool::{DnsEndpoints, Endpoint};
use graticule_node_runtime::task::{Background, Task};
use graticule_node_state::NodeState;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::service::supervise;

/// The background service that saves the resolved endpoints of pools in the data directory.
#[derive(Debug)]
pub struct EndpointKeeper {
    pub shared: Arc<NodeState>,
    pub region: RegionName,
    pub background: Arc<Background>,
    pub data: DataDirectory,
    /// Hands the saved endpoints to the pools, which check them like any other address.
    pub restored: mpsc::Sender<Arc<DnsEndpoints>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Saved {
    format: u32,
    region: String,
    sources: BTreeMap<String, Vec<SavedEndpoint>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedEndpoint {
    address: SocketAddr,
    priority: u16,
    weight: u32,
}

impl EndpointKeeper {
    pub fn start(self) -> Task {
        supervise("saved endpoints", self, keep)
    }
}

/// Restores the endpoints, and then saves their changes, until the future is dropped.
async fn keep(keeper: &EndpointKeeper) {
    let file = keeper.data.state_file(StoreKind::Endpoints);
    let mut erasures = file.store().erasure_orders();
    let saved: Saved = file.load_json(FILE_BYTES_MAX).await;
    let region = keeper.region.clone();
    let mut known = Arc::new(keeper.background.run(move || decode(saved, &region)).await.unwrap_or_default());
    if !known.is_empty() {
        sleep(LOOKUP_WAIT).await;
        // The receiver ends only with the node.
        let _ = keeper.restored.send(Arc::clone(&known)).await;
    }
    let mut seen = Weak::new();
    let mut erasure: Option<ErasureOrder> = None;
    loop {
        let began = Instant::now();
        let pools = Arc::clone(&keeper.shared.snapshot().pools);
        let mut is_current = seen.as_ptr() == Arc::as_ptr(&pools);
        if is_current {
            drop(pools);
        } else {
            let updated = Arc::downgrade(&pools);
            let (file, region, earlier) = (file.clone(), keeper.region.clone(), Arc::clone(&known));
            let updating = keeper.background.run(move || {
                let endpoints = pools.dns_endpoints(&earlier);
                file.set(encode(&endpoints, &region));
                Arc::new(endpoints)
            });
            if let Ok(endpoints) = updating.await {
                (known, seen, is_current) = (endpoints, updated, true);
            }
        }
        let pause = (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        if let Some(order) = erasure {
            let panicked = || Err(io::Error::other("updating the endpoints has panicked"));
            order.finish(if is_current { file.store().flush().await } else { panicked() });
        }
        erasure = timeout(pause, erasures.next()).await.ok();
    }
}

/// Returns the text of the file.
fn encode(endpoints: &DnsEndpoints, region: &RegionName) -> String {
    if endpoints.is_empty() {
        return String::new();
    }
    let saved =
        |&Endpoint { priority, address, weight }: &Endpoint| SavedEndpoint { address, priority, weight };
    let sources = endpoints.iter().map(|(name, all)| (name.clone(), all.iter().map(saved).collect()));
    let saved = Saved { format: FORMAT, region: region.to_string(), sources: sources.collect() };
    serde_json::to_string(&saved).unwrap_or_default()
}

/// Returns nothing of another region's file, because a name may stand for that region's backends there.
fn decode(saved: Saved, region: &RegionName) -> DnsEndpoints {
    if saved.region != region.as_str() {
        return DnsEndpoints::new();
    }
    let endpoint = |SavedEndpoint { address, priority, weight }| Endpoint { priority, address, weight };
    saved.sources.into_iter().map(|(name, all)| (name, all.into_iter().map(endpoint).collect())).collect()
}

const FORMAT: u32 = 1;
/// Enough for a million addresses.
const FILE_BYTES_MAX: usize = 128 << 20;
/// How long DNS may take before the saved endpoints are used. They may belong to other servers by now.
const LOOKUP_WAIT: Duration = Duration::from_secs(1);
/// The pause after an update, relative to its duration.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_restored_only_in_the_region_that_has_saved_them() {
        let [eu, us] = ["eu", "us"].map(|name| name.parse::<RegionName>().unwrap());
        let endpoint = Endpoint { priority: 1, address: "[fd00::7]:8080".parse().unwrap(), weight: 5 };
        let endpoints = DnsEndpoints::from([("srv:_http._tcp.app".to_owned(), Arc::from([endpoint]))]);
        let text = encode(&endpoints, &eu);
        assert!(text.starts_with(r#"{"format":1,"#), "{text}");
        assert_eq!(decode(serde_json::from_str(&text).unwrap(), &eu), endpoints);
        assert_eq!(decode(serde_json::from_str(&text).unwrap(), &us), DnsEndpoints::new());
    }
}
