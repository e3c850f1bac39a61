//! Caches the most recently requested hosts.
//!
//! Clients send the same `Host` with each of their requests, and a lookup costs less than parsing it
//! again.

use std::cell::RefCell;

use graticule_node_base::text::text_hash;
use http::uri::Authority;

use super::{HOST_BYTES_MAX, Host};

/// The authorities of recent requests with the parsed hosts.
#[derive(Debug, Default)]
pub struct RecentHosts(RefCell<Vec<Option<Host>>>);

impl RecentHosts {
    /// Parses the value of a `Host` header, or the authority of a target. Returns `None` if it is not a valid host.
    pub(super) fn parse(&self, value: &[u8]) -> Option<Host> {
        let mut slots = self.0.borrow_mut();
        if slots.is_empty() {
            slots.resize(SLOTS, None);
        }
        let slot = &mut slots[slot(value)];
        if let Some(host) = slot.as_ref().filter(|host| host.authority().as_str().as_bytes() == value) {
            return Some(host.clone());
        }
        let host = Host::parse(Authority::try_from(value).ok()?)?;
        // A port can have any number of leading zeros.
        if value.len() <= VALUE_BYTES_MAX {
            *slot = Some(host.clone());
        }
        Some(host)
    }
}

fn slot(value: &[u8]) -> usize {
    text_hash(value) as usize % SLOTS
}

const SLOTS: usize = 256;
/// The maximum length of a name with a port. Longer values are not cached.
const VALUE_BYTES_MAX: usize = HOST_BYTES_MAX + 6;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_hosts_are_the_same_as_parsed_ones() {
        let hosts = RecentHosts::default();
        let names = (0..3 * SLOTS).map(|number| format!("Tenant-{number}.example:80"));
        for value in names.clone().chain(names) {
            let host = hosts.parse(value.as_bytes()).unwrap();
            assert_eq!(host.authority().as_str(), value);
            assert_eq!(host.name(), value.to_lowercase().strip_suffix(":80").unwrap());
        }
        let long = format!("a.example:{}80", "0".repeat(10_000));
        assert!([hosts.parse(long.as_bytes()), hosts.parse(long.as_bytes())].iter().all(Option::is_some));
        let remembered = hosts.0.borrow();
        assert!(remembered.iter().flatten().all(|host| host.authority().as_str().len() <= VALUE_BYTES_MAX));
        drop(remembered);
        assert_eq!([hosts.parse(b"a b"), hosts.parse(b"a b"), hosts.parse(b"")], [None, None, None]);
    }
}
