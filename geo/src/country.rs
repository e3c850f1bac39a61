//! Countries, identified by their ISO 3166-1 alpha-2 codes, and sets of them.

use std::fmt;
use std::str::FromStr;

use derive_more::Display;
use serde::{Deserialize, Serialize};

mod middles;

/// An ISO 3166-1 alpha-2 country code, such as `DE`: two ASCII capital letters. It need not be assigned.
#[derive(
    derive_more::Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[serde(try_from = "String", into = "String")]
#[display("{}", self.as_str())]
#[debug("{}", self.as_str())]
pub struct Country([u8; 2]);

/// The error for text that is not a country code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{written}` is no country code: expected two capital letters (ISO 3166-1), such as `DE`")]
pub struct CountryError {
    written: String,
}

impl Country {
    /// Returns the two capital letters.
    pub fn as_str(&self) -> &str {
        // Only ASCII capitals are ever stored, so this is always valid UTF-8.
        std::str::from_utf8(&self.0).unwrap_or("ZZ")
    }

    /// Returns the position among all 676 possible codes, for tables and bit sets.
    pub fn index(self) -> usize {
        index_of(self.0)
    }
}

const fn index_of(code: [u8; 2]) -> usize {
    (code[0] - b'A') as usize * 26 + (code[1] - b'A') as usize
}

impl FromStr for Country {
    type Err = CountryError;

    fn from_str(text: &str) -> Result<Self, CountryError> {
        match text.as_bytes() {
            [a @ b'A'..=b'Z', b @ b'A'..=b'Z'] => Ok(Self([*a, *b])),
            _ => Err(CountryError { written: text.chars().take(32).collect() }),
        }
    }
}

impl TryFrom<String> for Country {
    type Error = CountryError;

    fn try_from(text: String) -> Result<Self, CountryError> {
        text.parse()
    }
}

impl From<Country> for String {
    fn from(country: Country) -> Self {
        country.as_str().to_owned()
    }
}

/// A set of countries; membership is one bit test.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct CountrySet {
    bits: [u64; WORDS],
}

impl CountrySet {
    /// Adds a country.
    pub fn insert(&mut self, country: Country) {
        self.bits[country.index() / 64] |= 1 << (country.index() % 64);
    }

    /// Returns whether `country` is a member.
    pub fn contains(&self, country: Country) -> bool {
        self.bits[country.index() / 64] & (1 << (country.index() % 64)) != 0
    }

    /// Returns whether the set has no members.
    pub fn is_empty(&self) -> bool {
        self.bits.iter().all(|word| *word == 0)
    }

    /// Returns the members in alphabetical order.
    pub fn iter(&self) -> impl Iterator<Item = Country> {
        let codes = (b'A'..=b'Z').flat_map(|a| (b'A'..=b'Z').map(move |b| Country([a, b])));
        codes.filter(|country| self.contains(*country))
    }
}

impl Extend<Country> for CountrySet {
    fn extend<I: IntoIterator<Item = Country>>(&mut self, countries: I) {
        for country in countries {
            self.insert(country);
        }
    }
}

impl FromIterator<Country> for CountrySet {
    fn from_iter<I: IntoIterator<Item = Country>>(countries: I) -> Self {
        let mut set = Self::default();
        set.extend(countries);
        set
    }
}

impl fmt::Debug for CountrySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The number of possible codes.
const CODES: usize = 26 * 26;
const WORDS: usize = CODES.div_ceil(64);

#[cfg(test)]
mod tests;
