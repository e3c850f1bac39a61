//! Incidents that the demo can stage, to try the console with.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use graticule_local_fleet::wan::LinkConditions;
use graticule_local_fleet::{AP_SOUTHEAST, Node, US_EAST};
use graticule_node_runtime::world::World;
use rand::RngExt;
use rustix::process::Signal;

use super::backend::Backend;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Incident {
    /// The backends of ap-southeast are killed
    DeadBackends,
    /// The clients of zurich lack the key that it requires
    LockedOutTenant,
    /// The clients of hobby exceed the rate of its plan
    ThrottledTenant,
    /// The backends of us-east become slow, after 25 s of normal traffic
    SlowRegion,
    /// Packets between us-east and ap-southeast are lost, and detours are off
    LossyLink,
    /// The certificate of berlin.example expires in five days
    ExpiringCertificate,
    /// All of these at once
    All,
}

/// The incidents of one run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Incidents<'i>(pub(super) &'i [Incident]);

impl Incidents<'_> {
    fn has(self, incident: Incident) -> bool {
        self.0.contains(&incident) || self.0.contains(&Incident::All)
    }

    /// Returns the keys to put before a tenant's document.
    pub(super) fn keys_of(self, tenant: &str) -> String {
        if tenant != "zurich" || !self.has(Incident::LockedOutTenant) {
            return String::new();
        }
        let hash_of_no_key = "0123456789abcdef".repeat(4);
        format!("access = \"consumers\"\nconsumers.app.keys = [\"{hash_of_no_key}\"]\n")
    }

    /// Returns the tables to add to the fleet document. Tunnels would otherwise avoid the lossy link.
    pub(super) fn fleet_tables(self) -> &'static str {
        if self.has(Incident::LossyLink) { "\n[detours]\nenabled = false\n" } else { "" }
    }

    /// Returns how long a tenant's certificate is valid, if it expires.
    pub(super) fn validity_of(self, tenant: &str) -> Option<Duration> {
        (tenant == "berlin" && self.has(Incident::ExpiringCertificate))
            .then_some(Duration::from_hours(5 * 24 + 12))
    }

    /// Returns the requests per second that a tenant's clients send to each region.
    pub(super) fn rate_of(self, tenant: &str) -> u32 {
        match tenant {
            "hobby" if self.has(Incident::ThrottledTenant) => 6,
            "hobby" => 1,
            "globe" => 8,
            _ => 2,
        }
    }

    /// Returns the conditions between two nodes, which otherwise are `healthy`.
    pub(super) fn link(self, ends: [&Node; 2], healthy: Option<LinkConditions>) -> Option<LinkConditions> {
        let crosses_pacific =
            [US_EAST, AP_SOUTHEAST].iter().all(|region| ends.iter().any(|node| node.region == region.name));
        if !crosses_pacific || !self.has(Incident::LossyLink) {
            return healthy;
        }
        let random = World::system().random;
        Some(Arc::new(move |direction, bytes| match &healthy {
            _ if random.generator().random_range(0..100) < LOSS_PERCENT => [None, None],
            Some(healthy) => healthy(direction, bytes),
            None => [Some(Duration::ZERO), None],
        }))
    }

    /// Kills backends and slows them down.
    pub(super) async fn disturb(self, backends: &[Backend]) -> io::Result<()> {
        let signal = |region, signal| {
            backends
                .iter()
                .filter(|backend| backend.region == region)
                .try_for_each(|backend| backend.process.signal(signal))
        };
        if self.has(Incident::DeadBackends) {
            signal(AP_SOUTHEAST.name, Signal::KILL)?;
        }
        if self.has(Incident::SlowRegion) {
            tokio::time::sleep(NORMAL_TIME).await;
            signal(US_EAST.name, Signal::USR1)?;
        }
        Ok(())
    }
}

const LOSS_PERCENT: u64 = 8;
/// Enough for the nodes to learn what is usual.
const NORMAL_TIME: Duration = Duration::from_secs(25);
