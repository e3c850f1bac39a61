//! Places, by which rules refer to regions: `country:DE`, `set:EU`, `label:x`, or a region's name.

use std::str::FromStr;

use crate::{Country, CountryError};

mod sets;

pub use sets::{CountrySets, STARTER_SETS, UndefinedSet};

/// The name of a set of countries defined in the fleet document: letters, digits, `-` and `_`, at most
/// 63.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SetName(String);

/// A label of a region, such as `gdpr` or `sovereign`: letters, digits, `-`, `_` and `.`, at most 63.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Label(String);

/// A place in the syntax that operators use.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub enum Place {
    /// `country:DE`: every region in that country.
    #[display("country:{_0}")]
    Country(Country),
    /// `set:EU`: every region in a country of that set, which the fleet document defines.
    #[display("set:{}", _0.0)]
    Set(SetName),
    /// `label:x`: every region with that label.
    #[display("label:{}", _0.0)]
    Label(Label),
    /// `region:eu-central`, or just `eu-central`: that region.
    #[display("region:{_0}")]
    Region(String),
}

/// The error for text that is not a place.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlaceError {
    /// The text has no known kind, and is no name that a region can have.
    #[error("`{0}` is no place: expected `country:DE`, `set:EU`, `label:x` or the name of a region")]
    Kind(String),
    /// `country:` is followed by an invalid country code.
    #[error(transparent)]
    Country(CountryError),
    /// The name of a set or label contains characters that are not allowed.
    #[error("`{0}` is no name: expected 1 to 63 letters, digits, `-`, `_` or `.`")]
    Name(String),
}

impl FromStr for Place {
    type Err = PlaceError;

    fn from_str(text: &str) -> Result<Self, PlaceError> {
        match text.split_once(':') {
            Some(("country", code)) => code.parse().map(Self::Country).map_err(PlaceError::Country),
            Some(("set", name)) => name.parse().map(Self::Set),
            Some(("label", name)) => name.parse().map(Self::Label),
            Some(("region", name)) if is_region_name(name) => Ok(Self::Region(name.to_owned())),
            None if text != "any" && is_region_name(text) => Ok(Self::Region(text.to_owned())),
            _ => Err(PlaceError::Kind(text.chars().take(80).collect())),
        }
    }
}

impl SetName {
    /// Returns the name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Label {
    /// Returns the label.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for SetName {
    type Err = PlaceError;

    fn from_str(text: &str) -> Result<Self, PlaceError> {
        checked_name(text).map(Self)
    }
}

impl FromStr for Label {
    type Err = PlaceError;

    fn from_str(text: &str) -> Result<Self, PlaceError> {
        checked_name(text).map(Self)
    }
}

fn checked_name(text: &str) -> Result<String, PlaceError> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(legal) {
        Ok(text.to_owned())
    } else {
        Err(PlaceError::Name(text.chars().take(80).collect()))
    }
}

fn is_region_name(text: &str) -> bool {
    let legal = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(legal)
}

const NAME_BYTES_MAX: usize = 63;

#[cfg(test)]
mod tests;
