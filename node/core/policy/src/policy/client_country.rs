//! The country of a client, as far as the rules of its tenant need it.

use std::fmt;

use graticule_geo::Country;

/// The client's country, as far as the tenant's rules depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientCountry {
    /// No rule depends on it.
    #[default]
    NotAsked,
    /// A rule depends on it, but it is unknown.
    Unknown,
    /// A rule depends on it, and it is known.
    Known(Country),
}

impl fmt::Display for ClientCountry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAsked => f.write_str("not-asked"),
            Self::Unknown => f.write_str("unknown"),
            Self::Known(country) => country.fmt(f),
        }
    }
}
