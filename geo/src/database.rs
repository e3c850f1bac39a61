//! MaxMind-format databases of locations. A file is checked completely when it is opened.

use std::borrow::Cow;
use std::net::IpAddr;

use maxminddb::Reader;

use crate::Location;

mod check;
mod embedded;
mod error;
mod schema;

pub use embedded::ATTRIBUTION;
pub use error::DatabaseError;
use schema::Schema;

/// An open database: immutable, and checked for completeness.
#[derive(Debug)]
pub struct Database {
    reader: Reader<Cow<'static, [u8]>>,
    schema: Schema,
}

impl Database {
    /// The maximum length of a file in bytes.
    pub const BYTES_MAX: usize = 1 << 30;

    /// Opens a database with the nested schema of `GeoIP2` and `GeoLite2` (`country.iso_code`, else
    /// `registered_country.iso_code`, and `location`) or the flat one (`country_code`, `latitude`,
    /// `longitude`).
    ///
    /// The registered country is used if a record has no other, because other databases use it for such
    /// addresses too. The whole file is read to check that it is complete, which takes about 10 ms for
    /// each megabyte. The error describes what is wrong with the file.
    pub fn open(bytes: impl Into<Cow<'static, [u8]>>) -> Result<Self, DatabaseError> {
        let bytes = bytes.into();
        let schema = check::check(&bytes)?;
        Ok(Self { reader: check::reader(bytes)?, schema })
    }

    /// Opens the database that is embedded in the program: countries of the whole address space, see
    /// [`ATTRIBUTION`]. It is not checked again: the tests of this crate check it, and also that this
    /// function does not fail.
    pub fn embedded() -> Result<Self, DatabaseError> {
        Ok(Self { reader: check::reader(Cow::Borrowed(embedded::BYTES))?, schema: Schema::Flat })
    }

    /// Returns the location of `address`. It is unknown if the file does not contain the address, names
    /// no assigned country, or is for the other family. Private addresses are not treated specially;
    /// [`Locator`](crate::Locator) does that.
    pub fn locate(&self, address: IpAddr) -> Location {
        if address.is_ipv6() && self.reader.metadata().ip_version == 4 {
            return Location::Unknown;
        }
        let found = self.reader.lookup(address).ok().and_then(|found| self.schema.read(&found).ok());
        found.unwrap_or(Location::Unknown)
    }
}

#[cfg(test)]
mod tests;
