//! The schemas of database records.

use std::fmt;

use maxminddb::{LookupResult, MaxMindDbError};
use serde::Deserialize;
use serde::de::{Deserializer, Error, Unexpected, Visitor};

use crate::{Coordinates, Country, Location};

/// The schema of the records in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Schema {
    /// `country_code`, `latitude` and `longitude` at the top level.
    Flat,
    /// `country.iso_code`, `registered_country.iso_code`, `location.latitude` and `location.longitude`.
    Nested,
}

impl Schema {
    /// Returns the location in a record; unknown if there is no record, or it names no assigned country.
    /// Invalid coordinates are replaced by the country's representative point.
    pub(super) fn read<S: AsRef<[u8]>>(
        self,
        found: &LookupResult<'_, S>,
    ) -> Result<Location, MaxMindDbError> {
        let located = match self {
            Self::Flat => found.decode::<Flat<'_>>()?.and_then(Flat::location),
            Self::Nested => found.decode::<Nested<'_>>()?.and_then(Nested::location),
        };
        Ok(located.unwrap_or(Location::Unknown))
    }

    /// Returns the schema in which a record names a country, if there is one. Fails only if the record
    /// cannot be read at all.
    pub(super) fn of<S: AsRef<[u8]>>(found: &LookupResult<'_, S>) -> Result<Option<Self>, MaxMindDbError> {
        if Self::Flat.read(found)?.is_known() {
            return Ok(Some(Self::Flat));
        }
        // Some flat files have a `country` that is a name. They cannot be read as nested, but are valid.
        let nested = Self::Nested.read(found).unwrap_or(Location::Unknown);
        Ok(nested.is_known().then_some(Self::Nested))
    }
}

#[derive(Deserialize)]
struct Flat<'a> {
    #[serde(borrow)]
    country_code: Option<&'a str>,
    latitude: Option<Degrees>,
    longitude: Option<Degrees>,
}

#[derive(Deserialize)]
struct Nested<'a> {
    #[serde(borrow)]
    country: Option<CodedCountry<'a>>,
    #[serde(borrow)]
    registered_country: Option<CodedCountry<'a>>,
    location: Option<Point>,
}

#[derive(Deserialize)]
struct CodedCountry<'a> {
    iso_code: Option<&'a str>,
}

#[derive(Deserialize)]
struct Point {
    latitude: Option<Degrees>,
    longitude: Option<Degrees>,
}

/// A latitude or longitude in degrees, which files store as a float, an integer or a string. An empty
/// string reads as NaN, which [`Coordinates::new`] rejects.
#[derive(Clone, Copy)]
struct Degrees(f64);

impl<'de> Deserialize<'de> for Degrees {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DegreesVisitor)
    }
}

struct DegreesVisitor;

impl Visitor<'_> for DegreesVisitor {
    type Value = Degrees;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("degrees as a number")
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Degrees, E> {
        Ok(Degrees(number))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Degrees, E> {
        Ok(Degrees(number as f64))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Degrees, E> {
        Ok(Degrees(number as f64))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Degrees, E> {
        let text = text.trim();
        let number = if text.is_empty() { Ok(f64::NAN) } else { text.parse() };
        number.map(Degrees).map_err(|_| E::invalid_value(Unexpected::Str(text), &self))
    }
}

impl Flat<'_> {
    fn location(self) -> Option<Location> {
        Some(location(assigned(self.country_code)?, self.latitude, self.longitude))
    }
}

impl Nested<'_> {
    fn location(self) -> Option<Location> {
        let code = |country: Option<CodedCountry<'_>>| country.and_then(|country| assigned(country.iso_code));
        let country = code(self.country).or_else(|| code(self.registered_country))?;
        let point = self.location.unwrap_or(Point { latitude: None, longitude: None });
        Some(location(country, point.latitude, point.longitude))
    }
}

fn assigned(code: Option<&str>) -> Option<Country> {
    code?.parse().ok().filter(|country: &Country| country.is_assigned())
}

fn location(country: Country, latitude: Option<Degrees>, longitude: Option<Degrees>) -> Location {
    let point = latitude.zip(longitude).and_then(|(north, east)| Coordinates::new(north.0, east.0).ok());
    Location::Known { country, coordinates: point.or(country.middle()) }
}
