//! Locations that the operator has set for prefixes. The longest prefix that contains an address
//! applies.
//!
//! Prefixes can be nested but do not overlap otherwise. They are flattened into disjoint ranges once, so
//! that a lookup is a single binary search, regardless of their number and nesting.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use super::{Location, LocatorBuilder, LocatorError};

/// Overrides by prefix, for both families.
#[derive(Debug, Default)]
pub(super) struct Overrides {
    v4: Ranges,
    v6: Ranges,
}

/// The first address of each range, in ascending order, and its location. Each range ends where the next
/// one begins.
type Ranges = Vec<(u128, Option<Location>)>;

/// A prefix as the numbers of its first and last address.
#[derive(Debug, Clone, Copy)]
struct Span {
    first: u128,
    last: u128,
    location: Location,
}

impl Overrides {
    pub(super) fn new(overrides: Vec<(IpNet, Location)>) -> Result<Self, LocatorError> {
        if overrides.len() > LocatorBuilder::OVERRIDES_MAX {
            return Err(LocatorError::TooManyOverrides(overrides.len()));
        }
        let prefixes = distinct(overrides)?;
        let spans = |v6: bool| {
            prefixes
                .iter()
                .filter(move |(prefix, _)| v6 == matches!(prefix, IpNet::V6(_)))
                .map(|(prefix, location)| Span::new(prefix, location))
        };
        Ok(Self { v4: flatten(spans(false)), v6: flatten(spans(true)) })
    }

    /// Returns the location set by the longest prefix that contains `address`, if there is one. An
    /// IPv4-mapped address must be converted to IPv4 first.
    pub(super) fn find(&self, address: IpAddr) -> Option<Location> {
        let (ranges, number) = match address {
            IpAddr::V4(address) => (&self.v4, u128::from(u32::from(address))),
            IpAddr::V6(address) => (&self.v6, u128::from(address)),
        };
        let next = ranges.partition_point(|(first, _)| *first <= number);
        ranges.get(next.checked_sub(1)?)?.1
    }
}

impl Span {
    fn new(prefix: &IpNet, location: &Location) -> Self {
        let (first, last) = match prefix {
            IpNet::V4(prefix) => (u32::from(prefix.network()).into(), u32::from(prefix.broadcast()).into()),
            IpNet::V6(prefix) => (u128::from(prefix.network()), u128::from(prefix.broadcast())),
        };
        Self { first, last, location: *location }
    }
}

/// Sorts prefixes so that each comes after those that contain it, and removes duplicates. Converts
/// IPv4-mapped prefixes to IPv4, and adds missing coordinates.
fn distinct(overrides: Vec<(IpNet, Location)>) -> Result<Vec<(IpNet, Location)>, LocatorError> {
    let complete = |(prefix, location): (IpNet, Location)| (canonical(prefix), with_coordinates(location));
    let mut prefixes: Vec<_> = overrides.into_iter().map(complete).collect();
    prefixes.sort_by_key(|(prefix, _)| (prefix.network(), prefix.prefix_len()));
    prefixes.dedup();
    match prefixes.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        Some(pair) => Err(LocatorError::Contradiction(pair[0].0)),
        None => Ok(prefixes),
    }
}

fn canonical(prefix: IpNet) -> IpNet {
    match prefix.trunc() {
        IpNet::V6(v6) => mapped_v4(v6).map_or(IpNet::V6(v6), IpNet::V4),
        v4 @ IpNet::V4(_) => v4,
    }
}

/// Returns the IPv4 prefix that corresponds to `::ffff:0:0/96` or a part of it.
fn mapped_v4(prefix: Ipv6Net) -> Option<Ipv4Net> {
    let bits = prefix.prefix_len().checked_sub(MAPPED_BITS)?;
    Ipv4Net::new(prefix.addr().to_ipv4_mapped()?, bits).ok()
}

fn with_coordinates(location: Location) -> Location {
    match location {
        Location::Known { country, coordinates: None } => Location::in_country(country),
        complete => complete,
    }
}

/// Converts nested spans, of which outer ones come first, to disjoint ranges.
fn flatten(spans: impl Iterator<Item = Span>) -> Ranges {
    let mut ranges = Ranges::new();
    let mut open: Vec<Span> = Vec::new();
    for span in spans {
        close(&mut open, &mut ranges, |outer| outer.last < span.first);
        begin(&mut ranges, span.first, Some(span.location));
        open.push(span);
    }
    close(&mut open, &mut ranges, |_| true);
    ranges
}

/// Ends innermost spans while `over` returns true. After each of them, the span around it continues.
fn close(open: &mut Vec<Span>, ranges: &mut Ranges, over: impl Fn(&Span) -> bool) {
    while let Some(ended) = open.pop_if(|innermost| over(innermost)) {
        // Nothing follows the last address of the address space.
        if let Some(behind) = ended.last.checked_add(1) {
            begin(ranges, behind, open.last().map(|outer| outer.location));
        }
    }
}

fn begin(ranges: &mut Ranges, first: u128, location: Option<Location>) {
    ranges.pop_if(|(same, _)| *same == first);
    ranges.push((first, location));
}

const MAPPED_BITS: u8 = 96;

#[cfg(test)]
mod tests;
