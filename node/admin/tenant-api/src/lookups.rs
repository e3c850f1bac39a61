//! Asks this node's resolver for the records of a customer's domain.

use std::net::IpAddr;
use std::time::Duration;

use crate::ownership::{Aliases, Observation, probe_name, text_name};
use graticule_node_policy::policy::{DnsZone, HostPattern};
use graticule_node_runtime::world::{NameRecord, Names};
use tokio::time::{Instant, timeout_at};

/// DNS lookups with a common deadline. One that fails or is late leaves its part of the result unknown.
#[derive(Clone, Copy)]
pub(super) struct Lookups<'l> {
    pub(super) names: &'l dyn Names,
    pub(super) zone: Option<&'l DnsZone>,
    pub(super) deadline: Instant,
}

impl Lookups<'_> {
    /// Returns the records that can prove a claim.
    pub(super) async fn proofs(self, host: &HostPattern) -> Observation {
        let challenge = async {
            match self.zone {
                Some(_) => self.aliases(DnsZone::challenge_name(host.name())).await,
                None => Aliases::default(),
            }
        };
        let text_name = text_name(host);
        let (aliases, challenge_aliases, texts) =
            tokio::join!(self.aliases(probe_name(host)), challenge, self.values(&text_name, NameRecord::Txt));
        Observation { aliases, challenge_aliases, texts, ..Observation::default() }
    }

    /// Returns the records that can prove a claim, together with the addresses of the host.
    pub(super) async fn all(self, host: &HostPattern) -> Observation {
        let name = probe_name(host);
        let (proofs, addresses) = tokio::join!(self.proofs(host), self.addresses(&name));
        Observation { addresses, ..proofs }
    }

    /// Returns the IPv4 and IPv6 addresses of a name, or `None` if either lookup has no result.
    pub(super) async fn addresses(self, name: &str) -> Option<Vec<IpAddr>> {
        let (ipv4, ipv6) =
            tokio::join!(self.values(name, NameRecord::A), self.values(name, NameRecord::Aaaa));
        Some(ipv4?.iter().chain(&ipv6?).filter_map(|address| address.parse().ok()).collect())
    }

    pub(super) async fn aliases(self, mut name: String) -> Aliases {
        let is_in_zone = |name: &str| {
            self.zone
                .and_then(|zone| name.strip_suffix(zone.name.as_str()))
                .is_some_and(|rest| rest.ends_with('.'))
        };
        let mut aliases = Aliases::default();
        while !aliases.is_complete && aliases.targets.len() < ALIASES_MAX {
            let Some(mut targets) = self.values(&name, NameRecord::Cname).await else { break };
            let target = targets.pop();
            aliases.is_complete = target.as_deref().is_none_or(is_in_zone);
            aliases.targets.extend(target.clone());
            name = target.unwrap_or_default();
        }
        aliases
    }

    async fn values(self, name: &str, kind: NameRecord) -> Option<Vec<String>> {
        if Instant::now() >= self.deadline {
            return None;
        }
        timeout_at(self.deadline, self.names.targets(name, kind)).await.ok()?.ok()
    }
}

/// Shorter than the time for which commands wait.
pub(super) const LISTING_TIME_MAX: Duration = Duration::from_secs(3);
const ALIASES_MAX: usize = 8;
