//! Caches the locations that a thread has looked up most recently.
//!
//! Most clients send several requests in a row, and a search in a database takes longer than any other
//! part of the decision that needs it.

use std::cell::RefCell;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Location;

/// Identifies a locator within the process. The ids of all locators are different.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LocatorId(u64);

#[derive(Clone, Copy)]
struct Answer {
    locator: LocatorId,
    address: IpAddr,
    location: Location,
}

impl LocatorId {
    pub(super) fn next() -> Self {
        static LAST: AtomicU64 = AtomicU64::new(NO_LOCATOR.0);
        Self(LAST.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Returns the cached location of `address` in this locator, or else calls `locate` and caches the
    /// result.
    pub(super) fn get_or_locate(self, address: IpAddr, locate: impl FnOnce() -> Location) -> Location {
        let slot = slot(address);
        let answer = RECENT.with_borrow(|recent| recent[slot]);
        if answer.locator == self && answer.address == address {
            return answer.location;
        }
        let location = locate();
        RECENT.with_borrow_mut(|recent| recent[slot] = Answer { locator: self, address, location });
        location
    }
}

fn slot(address: IpAddr) -> usize {
    let bits = match address {
        IpAddr::V4(address) => u64::from(address.to_bits()),
        IpAddr::V6(address) => (address.to_bits() >> 64) as u64 ^ address.to_bits() as u64,
    };
    (bits.wrapping_mul(MIXER) >> (u64::BITS - SLOTS.ilog2())) as usize
}

thread_local! {
    static RECENT: RefCell<[Answer; SLOTS]> = const {
        let nothing = Answer {
            locator: NO_LOCATOR,
            address: IpAddr::V4(std::net::Ipv4Addr::UNSPECIFIED),
            location: Location::Unknown,
        };
        RefCell::new([nothing; SLOTS])
    };
}

const NO_LOCATOR: LocatorId = LocatorId(0);
/// 2^64 divided by the golden ratio, which spreads similar addresses.
const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;
const SLOTS: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Locator;

    #[test]
    fn each_locator_has_its_own_cached_locations() {
        let address = IpAddr::from([8, 8, 8, 8]);
        let known = Locator::default();
        let moved = Locator::builder()
            .with_override("8.8.8.0/24".parse().unwrap(), Location::Unknown)
            .build()
            .unwrap();
        for _ in 0..2 {
            assert!(known.locate(address).is_known());
            assert!(!moved.locate(address).is_known());
        }
    }

    #[test]
    fn address_is_searched_once_until_another_takes_its_slot() {
        let id = LocatorId::next();
        let address = IpAddr::from([192, 0, 2, 1]);
        let mut others = (1..u32::MAX).map(|bits| IpAddr::V4(bits.into()));
        let other = others.find(|other| slot(*other) == slot(address));
        let mut searches = 0;
        for address in [address, address, other.unwrap(), address] {
            id.get_or_locate(address, || {
                searches += 1;
                Location::Unknown
            });
        }
        assert_eq!(searches, 3);
    }
}
