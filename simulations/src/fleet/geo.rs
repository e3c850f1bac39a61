//! Simulated geolocation: client addresses for every country, and the matching database.

use std::net::{IpAddr, Ipv4Addr};

use graticule_geo::Country;
use mmdb_writer::ipnet::Ipv4Net;
use mmdb_writer::{Value, Writer};

use crate::scenario::GeoFault;

/// Returns the address of a client in the region with this number, located in `country`, or in no known
/// country. Clients are counted from 0.
///
/// Country `n` has the network 20.n.0.0/16 or, from 256 on, those after it; none is a special-purpose
/// network.
pub(crate) fn address(country: Option<Country>, region: usize, client: u8) -> IpAddr {
    let [_, _, high, low] = country.map_or(COUNTRIES, |country| country.index() as u32).to_be_bytes();
    Ipv4Addr::new(NETWORKS + high, low, region as u8, 1 + client).into()
}

/// Returns the database of every node, which maps each of these networks to its country.
pub(crate) fn database() -> Vec<u8> {
    database_of(Country::assigned())
}

/// Returns a database that contains none of the clients, only Antarctica. Nodes reject a database
/// without any country.
pub(crate) fn blank_database() -> Vec<u8> {
    database_of(Country::assigned().filter(|country| country.as_str() == "AQ"))
}

/// Returns the database file with the given fault, or `None` if the file is missing.
pub(crate) fn found(how: Option<GeoFault>) -> Option<Vec<u8>> {
    match how {
        None => Some(database()),
        Some(GeoFault::Garbage) => Some(b"no database".to_vec()),
        Some(GeoFault::Truncated) => {
            let mut half = database();
            half.truncate(half.len() / 2);
            Some(half)
        }
        Some(GeoFault::Blank) => Some(blank_database()),
        Some(GeoFault::Missing) => None,
    }
}

fn database_of(countries: impl Iterator<Item = Country>) -> Vec<u8> {
    let mut writer = Writer::builder("Simulated-Country").build();
    for country in countries {
        let IpAddr::V4(first) = address(Some(country), 0, 0) else { continue };
        let record = Value::map([("country_code", Value::from(country.as_str()))]);
        // No network is written twice and the record is small, so neither call can fail.
        if let Ok(network) = Ipv4Net::new(first, 16) {
            let _ = writer.insert_value(network.trunc(), record);
        }
    }
    writer.to_bytes().unwrap_or_default()
}

/// The first byte of the first country's network.
const NETWORKS: u8 = 20;
/// The number of country codes; the network after theirs belongs to no country.
const COUNTRIES: u32 = 676;

#[cfg(test)]
mod tests {
    use graticule_geo::{Location, Locator};

    use super::*;

    fn locate(database: Vec<u8>, address: IpAddr) -> Option<Country> {
        let locator = Locator::builder().without_embedded().database("simulated", database).build().unwrap();
        match locator.locate(address) {
            Location::Known { country, .. } => Some(country),
            Location::Unknown => None,
        }
    }

    #[test]
    fn clients_are_located_in_their_country() {
        for code in ["AD", "DE", "US", "ZW"] {
            let country = code.parse().unwrap();
            assert_eq!(locate(database(), address(Some(country), 7, 249)), Some(country), "{code}");
            assert_eq!(locate(blank_database(), address(Some(country), 7, 0)), None, "{code}");
        }
        assert_eq!(locate(database(), address(None, 7, 0)), None);
    }
}
