//! How much of a tenant's traffic a region gets, and why.

use std::time::Duration;

use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_policy::policy::Tenant;

use super::report::Placement;
use super::sample::{Kind, Source};

/// What routing needs to know about the health of a region. Shares are in percent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Weight {
    /// The share that the region keeps of the clients whose first choice it is.
    pub kept: u8,
    /// The same for clients with an affinity cookie, which move last.
    pub kept_sticky: u8,
    /// Requests of later kinds stay in any case.
    pub moving: Kind,
    pub probes: Option<Probes>,
    /// Whether so many requests fail that reads are also repeated elsewhere after status 500.
    pub has_errors: bool,
    /// The share that it accepts of the clients that are spilled to it.
    pub accepted: u8,
    /// The share that it accepts of the clients that fail over to it.
    pub failovers_accepted: u8,
    /// The bits of the addresses that send too many requests to be moved whole.
    pub busy_clients: u64,
    /// The regions that have served its requests no better.
    pub no_better: RegionSet,
    /// `None` if at most the few requests of a trial move.
    pub shift: Option<Shift>,
}

/// The requests of moved clients that stay, so that a recovery is noticed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Probes {
    pub kind: Kind,
    pub percent: u8,
    /// After this time, a read is given up and sent to another region; `None` if the region is only slow.
    pub timeout: Option<Duration>,
}

/// The properties of a request that decide whether it is within a percentage of a `Weight`, and so moves or is accepted.
#[derive(Debug, Clone, Copy)]
pub struct Ticket {
    pub source: Source,
    /// Whether requests of one client may go to different regions at the same time.
    pub is_divisible: bool,
    /// Uniform over all values.
    pub random: u32,
}

/// The traffic that has left a region.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shift {
    /// Does not include what other regions decline.
    pub percent: u8,
    pub cause: Cause,
}

/// Why a region gets less than all of its traffic.
/// `into_str` returns the label for the admin API, logs and metrics. Labels are stable across versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Cause {
    Errors,
    /// Responses are late or missing, for example because of overload.
    Latency,
    /// Many backends are gone, and the others have become slower.
    LostBackends,
    /// The region serves well again, and its share is about to rise or rising.
    Recovering,
}

impl Weight {
    /// The weight of a healthy region.
    pub const FULL: Self = Self {
        kept: 100,
        kept_sticky: 100,
        moving: Kind::Write,
        probes: None,
        has_errors: false,
        accepted: 100,
        failovers_accepted: 100,
        busy_clients: 0,
        no_better: RegionSet::EMPTY,
        shift: None,
    };

    /// Returns whether a request leaves its first choice. All nodes agree about a client, and a falling share moves each once.
    pub fn moves(&self, ticket: Ticket, is_sticky: bool) -> bool {
        let kept = if is_sticky { self.kept_sticky } else { self.kept };
        ticket.source.kind() <= self.moving && self.position(ticket, 1) >= u32::from(kept)
    }

    /// Returns whether a request that [moves](Self::moves) stays as a probe.
    pub fn is_probe(&self, ticket: Ticket) -> bool {
        let is_drawn = |probes: Probes| ticket.random / 10_000 % 100 < u32::from(probes.percent);
        self.probes.is_some_and(|probes| probes.kind == ticket.source.kind() && is_drawn(probes))
    }

    /// Returns whether `region`, which has this weight, accepts a guest.
    pub fn accepts(&self, ticket: Ticket, placement: Placement, region: RegionIndex) -> bool {
        let accepted = if placement == Placement::Failover { self.failovers_accepted } else { self.accepted };
        // Each region has its own order of clients, so it gets a fair draw of those that others have moved or declined.
        self.position(ticket, ORDER_STEP.wrapping_mul(2 * region.position() as u16 + 1)) < u32::from(accepted)
    }

    /// Returns a number below 100. Each odd `order` is another permutation of the clients.
    fn position(&self, Ticket { source, is_divisible, random }: Ticket, order: u16) -> u32 {
        if is_divisible && self.busy_clients & source.client_bit() != 0 {
            // Other choices depend on the size of the random number, which says nothing about its last digits.
            return random % 100;
        }
        (u32::from(source.client.wrapping_mul(order)) * 100) >> u16::BITS
    }
}

impl Ticket {
    pub fn new(tenant: &Tenant, source: Source, random: u32) -> Self {
        Self { source, is_divisible: tenant.is_interchangeable || !source.has_cookies, random }
    }
}

impl Cause {
    /// Returns the cause for people.
    pub fn description(self) -> &'static str {
        match self {
            Self::Errors => "requests fail there",
            Self::Latency => "responses are late there",
            Self::LostBackends => "too few backends are left there",
            Self::Recovering => "it has recovered, and gets its traffic back gradually",
        }
    }
}

/// Returns a share from 0 to 1 in percent.
#[expect(clippy::cast_sign_loss, reason = "the share is clamped")]
pub(super) fn percent(share: f32) -> u8 {
    (100.0 * share.clamp(0.0, 1.0)).round() as u8
}

const ORDER_STEP: u16 = 40_503;
