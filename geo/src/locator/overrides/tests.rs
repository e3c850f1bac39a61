//! Tests flattened overrides against their definition: the longest prefix that contains an address
//! applies.

use std::net::IpAddr;

use ipnet::IpNet;
use proptest::prelude::*;

use super::{Location, LocatorBuilder, LocatorError, Overrides};
use crate::testing::{at, country, ip, net};

fn overrides(written: &[(&str, Location)]) -> Overrides {
    Overrides::new(written.iter().map(|(prefix, location)| (net(prefix), *location)).collect()).unwrap()
}

fn known(code: &str) -> Location {
    Location::in_country(country(code))
}

#[test]
fn longest_prefix_takes_precedence_in_any_order() {
    let mut written = vec![
        ("10.0.0.0/8", known("DE")),
        ("10.1.0.0/16", known("CH")),
        ("10.1.2.0/24", Location::Unknown),
        ("10.1.2.3/32", known("FR")),
        ("0.0.0.0/0", known("US")),
    ];
    for _ in 0..written.len() {
        written.rotate_left(1);
        let overrides = overrides(&written);
        for (address, location) in [
            ("10.1.2.3", known("FR")),
            ("10.1.2.4", Location::Unknown),
            ("10.1.3.0", known("CH")),
            ("10.2.0.0", known("DE")),
            ("11.0.0.0", known("US")),
            ("255.255.255.255", known("US")),
        ] {
            assert_eq!(overrides.find(ip(address)), Some(location), "{address}");
        }
        assert_eq!(overrides.find(ip("2a00::1")), None);
    }
}

#[test]
fn prefix_of_one_family_does_not_match_the_other() {
    let overrides = overrides(&[("::/0", known("DE"))]);
    assert_eq!(overrides.find(ip("::")), Some(known("DE")));
    assert_eq!(overrides.find(ip("ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff")), Some(known("DE")));
    assert_eq!(overrides.find(ip("10.0.0.1")), None);
}

#[test]
fn ipv4_mapped_prefix_matches_ipv4_addresses() {
    let overrides = overrides(&[("::ffff:10.0.0.0/104", known("DE")), ("::ffff:0:0/96", known("US"))]);
    assert_eq!(overrides.find(ip("10.9.9.9")), Some(known("DE")));
    assert_eq!(overrides.find(ip("11.9.9.9")), Some(known("US")));
}

#[test]
fn bits_after_the_prefix_are_ignored() {
    let overrides = overrides(&[("10.1.2.3/8", known("DE"))]);
    assert_eq!(overrides.find(ip("10.200.0.0")), Some(known("DE")));
}

#[test]
fn missing_coordinates_are_replaced_by_the_middle_of_the_country() {
    let berlin = at("DE", 52.5, 13.4);
    let bare = Location::Known { country: country("DE"), coordinates: None };
    let overrides = overrides(&[("10.0.0.0/8", bare), ("11.0.0.0/8", berlin)]);
    assert_eq!(overrides.find(ip("10.0.0.1")), Some(at("DE", 51.0, 10.0)));
    assert_eq!(overrides.find(ip("11.0.0.1")), Some(berlin));
}

#[test]
fn duplicates_are_allowed_and_contradictions_rejected() {
    let twice = overrides(&[("10.0.0.0/8", known("DE")), ("10.0.0.0/8", known("DE"))]);
    assert_eq!(twice.find(ip("10.1.1.1")), Some(known("DE")));
    let written = vec![(net("10.0.0.0/8"), known("DE")), (net("10.9.0.0/8"), known("CH"))];
    assert_eq!(Overrides::new(written).unwrap_err(), LocatorError::Contradiction(net("10.0.0.0/8")));
}

#[test]
fn number_of_overrides_is_limited() {
    let prefix = |number: u32| IpNet::new(IpAddr::V4(number.into()), 32).unwrap();
    let most = LocatorBuilder::OVERRIDES_MAX as u32;
    let written = |count: u32| (0..count).map(|number| (prefix(number), known("DE"))).collect();
    assert!(Overrides::new(written(most)).is_ok());
    assert_eq!(
        Overrides::new(written(most + 1)).unwrap_err(),
        LocatorError::TooManyOverrides(LocatorBuilder::OVERRIDES_MAX + 1)
    );
}

/// Generates prefixes that differ in few bits, so that they are nested and adjacent.
fn prefixes() -> impl Strategy<Value = IpNet> {
    let v4 =
        (0..=255_u32, 0..=32_u8).prop_map(|(low, bits)| IpNet::new(IpAddr::V4(spread_v4(low).into()), bits));
    let v6 = (0..=255_u128, 0..=128_u8)
        .prop_map(|(low, bits)| IpNet::new(IpAddr::V6(spread_v6(low).into()), bits));
    prop_oneof![v4, v6].prop_map(|prefix| prefix.unwrap().trunc())
}

fn addresses() -> impl Strategy<Value = IpAddr> {
    prop_oneof![
        (0..=255_u32, 0..3_u32).prop_map(|(low, off)| IpAddr::V4(spread_v4(low).wrapping_add(off).into())),
        (0..=255_u128, 0..3_u128).prop_map(|(low, off)| IpAddr::V6(spread_v6(low).wrapping_add(off).into())),
    ]
}

/// Distributes eight bits over both ends of an address.
fn spread_v4(low: u32) -> u32 {
    (low >> 4) << 28 | (low & 15)
}

fn spread_v6(low: u128) -> u128 {
    (low >> 4) << 124 | (low & 15)
}

proptest! {
    #[test]
    fn flattening_keeps_the_longest_match(
        written in prop::collection::btree_map(prefixes(), 0..250_usize, 0..40),
        queries in prop::collection::vec(addresses(), 50),
    ) {
        let countries: Vec<crate::Country> = crate::Country::assigned().collect();
        let override_location = |index: usize| Location::in_country(countries[index]);
        let overrides = Overrides::new(written.iter().map(|(prefix, index)| (*prefix, override_location(*index))).collect()).unwrap();
        for address in queries {
            let longest = written
                .iter()
                .filter(|(prefix, _)| prefix.contains(&address))
                .max_by_key(|(prefix, _)| prefix.prefix_len());
            prop_assert_eq!(overrides.find(address.to_canonical()), longest.map(|(_, index)| override_location(*index)), "{}", address);
        }
    }
}
