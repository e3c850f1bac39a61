//! The country of a client, as far as the rules of its tenant need it.

use graticule_geo::Country;

/// The client's country, as far as the tenant's rules depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, derive_more::Display)]
pub enum ClientCountry {
    /// No rule depends on it.
    #[default]
    #[display("not-asked")]
    NotAsked,
    /// A rule depends on it, but it is unknown.
    #[display("unknown")]
    Unknown,
    /// A rule depends on it, and it is known.
    Known(Country),
}
