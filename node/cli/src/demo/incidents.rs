//! Incidents that the demo can stage, to try the console and the alerts with.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use aws_lc_rs::digest::{SHA256, digest};
use clap::ValueEnum;
use graticule_local_fleet::wan::LinkConditions;
use graticule_local_fleet::{AP_SOUTHEAST, Node, US_EAST};
use graticule_node_base::text::to_hex;
use graticule_node_runtime::world::World;
use rand::RngExt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, ValueEnum)]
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
    /// The certificate of www.berlin.example expires in five days
    ExpiringCertificate,
    /// All of the above at once
    All,
    /// The backends of us-east fail the requests of globe after 10 s; `status` shows its traffic move to another region
    FailingRegion,
}

/// The incidents of one run. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Incidents(Arc<[Staged]>);

#[derive(Debug)]
pub(super) struct Staged {
    pub(super) incident: Incident,
    pub(super) name: String,
    /// The user deletes it to end the incident.
    pub(super) file: PathBuf,
    is_repaired: AtomicBool,
}

impl Staged {
    pub(super) fn mark_repaired(&self) {
        self.is_repaired.store(true, Ordering::Relaxed);
    }
}

impl Incidents {
    /// Writes a file for each of the `chosen` incidents to `directory`.
    pub(super) fn new(chosen: &[Incident], directory: &Path) -> io::Result<Self> {
        fs::create_dir_all(directory)?;
        let mut staged = Vec::new();
        for incident in Incident::value_variants().iter().copied().filter(|known| *known != Incident::All) {
            if let Some(value) = incident.to_possible_value()
                && (chosen.contains(&incident) || chosen.contains(&Incident::All) && incident < Incident::All)
            {
                let name = value.get_name().to_owned();
                let file = directory.join(&name);
                fs::write(&file, "Delete this file to end the incident.\n")?;
                staged.push(Staged { incident, name, file, is_repaired: AtomicBool::new(false) });
            }
        }
        Ok(Self(staged.into()))
    }

    /// Returns those that have not been repaired.
    pub(super) fn lasting(&self) -> impl Iterator<Item = &Staged> {
        self.0.iter().filter(|staged| !staged.is_repaired.load(Ordering::Relaxed))
    }

    pub(super) fn has(&self, incident: Incident) -> bool {
        self.lasting().any(|staged| staged.incident == incident)
    }

    /// Returns the API key that a tenant's clients send. Those that were locked out get it with the repair.
    pub(super) fn api_key_of(&self, tenant: &str) -> Option<&'static str> {
        let was_staged = self.0.iter().any(|staged| staged.incident == Incident::LockedOutTenant);
        (tenant == "zurich" && was_staged && !self.has(Incident::LockedOutTenant)).then_some(API_KEY)
    }

    /// Returns the keys to put before a tenant's document.
    pub(super) fn keys_of(&self, tenant: &str) -> String {
        if tenant != "zurich" || !self.has(Incident::LockedOutTenant) {
            return String::new();
        }
        let hash = to_hex(digest(&SHA256, API_KEY.as_bytes()).as_ref());
        format!("access = \"consumers\"\nconsumers.app.keys = [\"{hash}\"]\n")
    }

    /// Returns the tables to add to the fleet document. Tunnels would otherwise avoid the lossy link.
    pub(super) fn fleet_tables(&self) -> &'static str {
        if self.has(Incident::LossyLink) { "\n[detours]\nenabled = false\n" } else { "" }
    }

    /// Returns how long a tenant's certificate is valid, if it expires.
    pub(super) fn validity_of(&self, tenant: &str) -> Option<Duration> {
        (tenant == "berlin" && self.has(Incident::ExpiringCertificate))
            .then_some(Duration::from_hours(5 * 24 + 12))
    }

    /// Returns the requests per second that a tenant's clients send to each region.
    pub(super) fn rate_of(&self, tenant: &str) -> u32 {
        match tenant {
            // With much more, the repair would look like a loss of traffic.
            "hobby" if self.has(Incident::ThrottledTenant) => 3,
            "hobby" => 1,
            "globe" => 8,
            _ => 2,
        }
    }

    /// Returns the conditions between two nodes, which otherwise are `healthy`.
    pub(super) fn link(&self, ends: [&Node; 2], healthy: Option<LinkConditions>) -> Option<LinkConditions> {
        let crosses_pacific =
            [US_EAST, AP_SOUTHEAST].iter().all(|region| ends.iter().any(|node| node.region == region.name));
        if !crosses_pacific || !self.has(Incident::LossyLink) {
            return healthy;
        }
        let random = World::system().random;
        let incidents = self.clone();
        Some(Arc::new(move |direction, bytes| match &healthy {
            _ if incidents.has(Incident::LossyLink)
                && random.generator().random_range(0..100) < LOSS_PERCENT =>
            {
                [None, None]
            }
            Some(healthy) => healthy(direction, bytes),
            None => [Some(Duration::ZERO), None],
        }))
    }
}

const LOSS_PERCENT: u64 = 8;
const API_KEY: &str = "the-key-of-zurich-in-the-demo";
