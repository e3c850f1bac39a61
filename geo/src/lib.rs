//! Locates IP addresses, measures distances, and matches regions with the places that rules name.
//!
//! The crate performs no I/O: the node reads and watches the files.

mod coordinates;
mod country;
mod database;
mod known_place;
mod locator;
mod place;
#[cfg(test)]
mod testing;

pub use coordinates::{Coordinates, CoordinatesError, Kilometers};
pub use country::{Country, CountryError, CountrySet};
pub use database::{ATTRIBUTION, Database, DatabaseError};
pub use known_place::KnownPlace;
pub use locator::{Location, Locator, LocatorBuilder, LocatorError};
pub use place::{CountrySets, Label, Place, PlaceError, STARTER_SETS, SetName, UndefinedSet};
