//! What the control runtime publishes for DNS queries, and what the workers count about them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use graticule_node_dns_core::{Authority, Code, Outcome, Transport};
use strum::VariantArray;

#[derive(Debug, Default)]
pub struct NameServer {
    /// Whether the node has `ingress.dns`.
    pub is_enabled: AtomicBool,
    /// Only the control runtime replaces it. It has its own policy, so it need not agree with the snapshot.
    pub authority: ArcSwap<Authority>,
    /// In the order of `Code::VARIANTS`.
    pub udp_responses: [AtomicU64; Code::VARIANTS.len()],
    pub tcp_responses: [AtomicU64; Code::VARIANTS.len()],
    pub truncated: AtomicU64,
    pub dropped: AtomicU64,
    pub ignored: AtomicU64,
    pub connections_evicted: AtomicU64,
}

impl NameServer {
    pub fn count(&self, transport: Transport<'_>, outcome: Outcome, queries: u64) {
        let counter = match (outcome, transport) {
            (Outcome::Responded(code), Transport::Udp(_)) => &self.udp_responses[code as usize],
            (Outcome::Responded(code), Transport::Tcp) => &self.tcp_responses[code as usize],
            (Outcome::Truncated, _) => &self.truncated,
            (Outcome::Dropped, _) => &self.dropped,
            (Outcome::Ignored, _) => &self.ignored,
        };
        counter.fetch_add(queries, Ordering::Relaxed);
    }
}
