//! The addresses of a name.

use std::net::IpAddr;
use std::time::Duration;

/// The result of a successful lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    /// The addresses, in any order.
    pub addresses: Vec<IpAddr>,
    /// How long the addresses are valid.
    pub ttl: Duration,
    /// The address family whose lookup failed. `addresses` contains none of it, although the name may
    /// have some.
    pub failed: Option<Family>,
}

/// A server as an SRV record or a registry describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// An address or a DNS name.
    pub host: String,
    pub port: u16,
    /// Its share, relative to the other instances.
    pub weight: u32,
    /// Instances with a higher number are used only if all with a lower one fail.
    pub priority: u16,
}

/// An address family. Each family is looked up separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Family {
    /// `A` records.
    Ipv4,
    /// `AAAA` records.
    Ipv6,
}

impl Family {
    /// Returns the family of `address`.
    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Ipv4 } else { Self::Ipv6 }
    }
}

impl Resolved {
    /// The longest time until a name is looked up again after a failure.
    pub const RETRY_MAX: Duration = Duration::from_secs(30);

    /// Removes the addresses of a family that this machine has no route to, as is common for IPv6, if
    /// the other family has a reachable address.
    ///
    /// Returns `None` if only unreachable addresses of one family were found because the lookup of the
    /// other one failed. The last known addresses are better then.
    pub fn reachable(mut self, has_route: impl Fn(IpAddr) -> bool) -> Option<Self> {
        let route = |family| {
            let first = self.addresses.iter().find(|address| Family::of(**address) == family);
            first.map(|address| has_route(*address))
        };
        let missing = match (route(Family::Ipv4), route(Family::Ipv6)) {
            (Some(true), Some(false)) => Family::Ipv6,
            (Some(false), Some(true)) => Family::Ipv4,
            (Some(false), None) | (None, Some(false)) if self.failed.is_some() => return None,
            _ => return Some(self),
        };
        self.addresses.retain(|address| Family::of(*address) != missing);
        // The missing route may appear soon, for example shortly after boot.
        self.ttl = self.ttl.min(Self::RETRY_MAX);
        Some(self)
    }
}
