//! Builds locators, and reports which source is invalid.

use std::borrow::Cow;

use ipnet::IpNet;

use super::{Location, Locator, LocatorId, Overrides};
use crate::{Database, DatabaseError};

/// The sources of a locator, in order. A locator is only built if all of them are valid.
#[derive(Debug, Default)]
pub struct LocatorBuilder {
    overrides: Vec<(IpNet, Location)>,
    databases: Vec<(String, Cow<'static, [u8]>)>,
    without_embedded: bool,
}

/// The source that a locator cannot be built from, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LocatorError {
    /// A database cannot be used.
    #[error("geo database `{name}`: {error}")]
    Database {
        /// The configured name.
        name: String,
        /// The error in the database.
        #[source]
        error: DatabaseError,
    },
    /// More than [`LocatorBuilder::DATABASES_MAX`] databases.
    #[error("{0} geo databases, at most {max} allowed", max = LocatorBuilder::DATABASES_MAX)]
    TooManyDatabases(usize),
    /// More than [`LocatorBuilder::OVERRIDES_MAX`] overrides.
    #[error("{0} geo overrides, at most {max} allowed", max = LocatorBuilder::OVERRIDES_MAX)]
    TooManyOverrides(usize),
    /// Two overrides assign different locations to one prefix.
    #[error("two geo overrides say different things of {0}")]
    Contradiction(IpNet),
}

impl LocatorBuilder {
    /// The maximum number of databases, not counting the embedded one.
    pub const DATABASES_MAX: usize = 16;

    /// The maximum number of overrides.
    pub const OVERRIDES_MAX: usize = 100_000;

    /// Sets the location of all addresses in `prefix`, regardless of the databases. Of several matching
    /// prefixes, the longest takes precedence. If there are no coordinates, the country's representative
    /// point is used. An IPv4-mapped IPv6 prefix is treated as the IPv4 prefix.
    pub fn with_override(mut self, prefix: IpNet, location: Location) -> Self {
        self.overrides.push((prefix, location));
        self
    }

    /// Adds a database, which is used after those that were added before. `name` appears in errors.
    pub fn database(mut self, name: impl Into<String>, bytes: impl Into<Cow<'static, [u8]>>) -> Self {
        self.databases.push((name.into(), bytes.into()));
        self
    }

    /// Excludes the embedded database.
    pub fn without_embedded(mut self) -> Self {
        self.without_embedded = true;
        self
    }

    /// Opens and checks all sources; see [`Database::open`] for how long that takes. The error names the
    /// first invalid source. There are no other effects, so a failed reload can keep the current
    /// locator.
    pub fn build(self) -> Result<Locator, LocatorError> {
        if self.databases.len() > Self::DATABASES_MAX {
            return Err(LocatorError::TooManyDatabases(self.databases.len()));
        }
        let overrides = Overrides::new(self.overrides)?;
        let opened = self.databases.into_iter().map(|(name, bytes)| (name, Database::open(bytes)));
        let embedded = (!self.without_embedded).then(|| ("embedded".to_owned(), Database::embedded()));
        let databases = opened
            .chain(embedded)
            .map(|(name, opened)| opened.map_err(|error| LocatorError::Database { name, error }))
            .collect::<Result<_, _>>()?;
        Ok(Locator { id: LocatorId::next(), overrides, databases })
    }
}
