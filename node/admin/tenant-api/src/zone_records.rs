//! Finds out whether a customer has set the records that lead into the fleet's zone.

use std::net::IpAddr;

use crate::ownership::{Claimant, Observation, probe_name};
use futures_util::future::join_all;
use graticule_node_api::{DnsRecord, Domains};
use graticule_node_dns::check_zone;
use graticule_node_policy::policy::DnsZone;
use graticule_node_runtime::world::World;
use tokio::time::Instant;

use crate::lookups::{LISTING_TIME_MAX, Lookups};
use crate::served_domains::ServedDomains;

/// What is looked up about the zone.
#[derive(Debug, Clone, Copy)]
pub struct ZoneChecks {
    pub delegation: bool,
    /// The first records, which must be those of one tenant.
    pub records: bool,
}

impl ZoneChecks {
    /// Adds the answers of this node's resolver to the zone of `domains`.
    pub async fn run(self, world: &World, sources: &ServedDomains, domains: &mut Domains) {
        let settings = sources.shared.snapshot().policy.fleet.dns.clone();
        let (Some(zone), Some(settings)) = (&mut domains.zone, settings) else { return };
        let mut records = std::mem::take(&mut zone.records);
        let of_records = async {
            if self.records {
                check_records(world, &settings, &domains.addresses, &mut records).await;
            }
        };
        let of_delegation = async {
            if self.delegation {
                check_zone(world, zone).await;
            }
        };
        tokio::join!(Box::pin(of_records), Box::pin(of_delegation));
        zone.records = records;
    }
}

async fn check_records(world: &World, zone: &DnsZone, nodes: &[IpAddr], records: &mut [DnsRecord]) {
    let Some(tenant) = records.first().and_then(|record| record.tenant.parse().ok()) else { return };
    let claimant = Claimant::in_zone(&tenant, Some(zone));
    let Some(target) = claimant.target() else { return };
    let lookups =
        Lookups { names: &*world.names, zone: Some(zone), deadline: Instant::now() + LISTING_TIME_MAX };
    let observing = join_all(records.iter().take(RECORDS_MAX).map(|record| observe(lookups, record, target)));
    let (found, of_target) = tokio::join!(observing, lookups.addresses(target));
    let fleet = [nodes, &of_target.unwrap_or_default()].concat();
    for (record, found) in records.iter_mut().zip(found) {
        record.set = if record.value == target {
            claimant.destination(&found, &fleet).is_here()
        } else {
            found.challenge_aliases.has(&record.value)
        };
    }
}

/// Looks up a host, whose record has the value `target`, or a name for challenges.
async fn observe(lookups: Lookups<'_>, record: &DnsRecord, target: &str) -> Observation {
    if record.value != target {
        return Observation {
            challenge_aliases: lookups.aliases(record.name.clone()).await,
            ..Observation::default()
        };
    }
    let Ok(name) = record.name.parse().map(|host| probe_name(&host)) else { return Observation::default() };
    let (aliases, addresses) = tokio::join!(lookups.aliases(name.clone()), lookups.addresses(&name));
    Observation { aliases, addresses, ..Observation::default() }
}

const RECORDS_MAX: usize = 32;
