//! The countries of a request's client and edge, for the rules that depend on both.

use graticule_geo::{Country, CountrySets};

/// Where a request comes from. `None` stands for an unknown country.
#[derive(Debug, Clone, Copy)]
pub struct Whereabouts<'a> {
    pub client: Option<Country>,
    pub edge: Option<Country>,
    /// Those of the fleet.
    pub sets: &'a CountrySets,
}
