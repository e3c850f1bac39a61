//! Locates addresses: by overrides first, then by databases in order, and finally by the embedded
//! database.

use std::net::IpAddr;

use crate::{Coordinates, Country, Database};

mod builder;
mod overrides;
mod recent;
mod special;

pub use builder::{LocatorBuilder, LocatorError};
use overrides::Overrides;
use recent::LocatorId;

/// Locates addresses. It is immutable: a reload builds a new locator, and the old one stays in use until
/// that has succeeded.
///
/// The default locator has only the embedded database.
#[derive(Debug)]
pub struct Locator {
    id: LocatorId,
    overrides: Overrides,
    databases: Vec<Database>,
}

/// The location of an address, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Location {
    /// The location is not known.
    Unknown,
    /// The address is in this country.
    Known {
        country: Country,
        /// The position: from the database, or else the representative point of the country.
        coordinates: Option<Coordinates>,
    },
}

impl Locator {
    /// Creates a builder for a locator without overrides, with only the embedded database.
    pub fn builder() -> LocatorBuilder {
        LocatorBuilder::default()
    }

    /// Returns the location of `address`. The longest matching override takes precedence. Otherwise,
    /// addresses without a public owner (private, loopback, documentation and the like) are unknown, and
    /// for others the first database that contains them counts. An IPv4-mapped IPv6 address
    /// (`::ffff:192.0.2.1`) is treated as the IPv4 address.
    pub fn locate(&self, address: IpAddr) -> Location {
        let address = address.to_canonical();
        self.id.get_or_locate(address, || self.search(address))
    }

    fn search(&self, address: IpAddr) -> Location {
        if let Some(location) = self.overrides.find(address) {
            return location;
        }
        if special::is_special(address) {
            return Location::Unknown;
        }
        let mut answers = self.databases.iter().map(|database| database.locate(address));
        answers.find(Location::is_known).unwrap_or(Location::Unknown)
    }
}

impl Default for Locator {
    fn default() -> Self {
        // Opening the embedded database cannot fail, which a test checks. If it did, all locations would
        // be unknown, and every tenant's rules define what happens then.
        let embedded = Database::embedded().ok();
        Self {
            id: LocatorId::next(),
            overrides: Overrides::default(),
            databases: embedded.into_iter().collect(),
        }
    }
}

impl Location {
    /// Returns a location in `country`, at its representative point if it has one.
    pub fn in_country(country: Country) -> Self {
        Self::Known { country, coordinates: country.middle() }
    }

    /// Returns the country, if it is known.
    pub fn country(&self) -> Option<Country> {
        match self {
            Self::Unknown => None,
            Self::Known { country, .. } => Some(*country),
        }
    }

    /// Returns whether the location is known.
    pub fn is_known(&self) -> bool {
        matches!(self, Self::Known { .. })
    }
}

#[cfg(test)]
mod tests;
