//! Decides where the records of a host lead, for every list that shows them.

use std::net::IpAddr;

use crate::ownership::observation::Observation;
use crate::ownership::verdict::Claimant;

/// Where the records of a host send its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    Here,
    PartlyHere,
    OtherTenant,
    Elsewhere,
    Nowhere,
    /// The resolver has failed.
    Unanswered,
    /// Nothing was looked up, or the fleet does not know its addresses.
    Unknown,
}

impl Destination {
    /// Returns whether the records for the host's traffic count as set, if that is known.
    pub(crate) fn is_here(self) -> Option<bool> {
        match self {
            Self::Here => Some(true),
            Self::PartlyHere | Self::OtherTenant | Self::Elsewhere | Self::Nowhere => Some(false),
            Self::Unanswered | Self::Unknown => None,
        }
    }
}

impl Claimant {
    /// Addresses of the `fleet` are as good as a CNAME, which an apex cannot have. A resolver also shows an ALIAS as
    /// addresses.
    pub(crate) fn destination(&self, found: &Observation, fleet: &[IpAddr]) -> Destination {
        if self.is_named_by(&found.aliases) {
            return Destination::Here;
        }
        if self.is_other_in_zone(&found.aliases) {
            return Destination::OtherTenant;
        }
        let Some(addresses) = &found.addresses else { return Destination::Unanswered };
        match addresses.iter().filter(|address| fleet.contains(address)).count() {
            0 if !found.aliases.is_complete => Destination::Unanswered,
            0 if addresses.is_empty() => Destination::Nowhere,
            0 if fleet.is_empty() => Destination::Unknown,
            0 => Destination::Elsewhere,
            own if own == addresses.len() => Destination::Here,
            _ => Destination::PartlyHere,
        }
    }
}
