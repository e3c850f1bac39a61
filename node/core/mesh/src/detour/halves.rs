//! Splits a datagram that may not fit a detour into two, and joins them again.
//!
//! QUIC fills the MTU of the direct path, which leaves no room for an envelope unless that MTU is 1,500 bytes, and the hops of
//! a detour may have a smaller one. QUIC would take seconds to notice, or fail to.

use std::collections::VecDeque;
use std::net::SocketAddr;

/// Returns the two payloads that carry `datagram`, which have the same length.
pub fn split(datagram: &[u8]) -> [Vec<u8>; 2] {
    let half_bytes = datagram.len().div_ceil(2);
    let overlap = (datagram.len() % 2) as u8;
    // The end of the authentication tag is as good as a random number.
    let id = datagram.last_chunk::<2>().unwrap_or(&[0; 2]);
    [(FIRST, &datagram[..half_bytes]), (SECOND, &datagram[datagram.len() - half_bytes..])]
        .map(|(kind, half)| [&[kind, overlap], &id[..], half].concat())
}

pub(super) fn is_half(payload: &[u8]) -> bool {
    matches!(payload.first(), Some(&(FIRST | SECOND)))
}

/// The halves that wait for their other half. The oldest ones are forgotten.
#[derive(Debug, Default)]
pub struct Halves(VecDeque<(SocketAddr, Vec<u8>)>);

impl Halves {
    /// Returns the datagram if `half` completes it. A wrong match only yields one that QUIC discards.
    pub fn join(&mut self, from: SocketAddr, half: &[u8]) -> Option<Vec<u8>> {
        let header = half.first_chunk::<HEADER_BYTES>().filter(|_| half.len() <= HALF_BYTES_MAX)?;
        let is_other = |(sender, other): &(SocketAddr, Vec<u8>)| {
            *sender == from
                && other.len() == half.len()
                && other[0] != header[0]
                && other[1..HEADER_BYTES] == header[1..]
        };
        let Some(at) = self.0.iter().rposition(is_other) else {
            if self.0.len() >= HALVES_MAX {
                self.0.pop_front();
            }
            self.0.push_back((from, half.to_vec()));
            return None;
        };
        let (_, other) = self.0.remove(at)?;
        let [first, second] = if header[0] == FIRST { [half, &other] } else { [&other, half] };
        Some([&first[HEADER_BYTES..], second.get(HEADER_BYTES + usize::from(header[1])..)?].concat())
    }
}

/// Every path carries this much in an envelope: it is less than the smallest MTU of IPv6 allows.
pub const WHOLE_BYTES_MIN: u16 = 1_200;
/// Jumbo frames are never split, because QUIC would then use them on paths that lose their many pieces one by one.
pub(super) const SPLIT_BYTES_MAX: usize = 1_452;
/// Kind, overlap and id.
const HEADER_BYTES: usize = 4;
const HALF_BYTES_MAX: usize = WHOLE_BYTES_MIN as usize;
const HALVES_MAX: usize = 128;
const FIRST: u8 = 5;
const SECOND: u8 = 6;

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn from(port: u16) -> SocketAddr {
        SocketAddr::from(([192, 0, 2, 1], port))
    }

    proptest! {
        #[test]
        fn halves_of_one_sender_are_joined_once_in_any_order(datagram in vec(any::<u8>(), 1_201..=1_452), is_swapped: bool) {
            let [mut early, mut late] = split(&datagram);
            if is_swapped {
                std::mem::swap(&mut early, &mut late);
            }
            let mut halves = Halves::default();
            prop_assert_eq!(halves.join(from(1), &early), None);
            prop_assert_eq!(halves.join(from(2), &late), None);
            prop_assert_eq!(halves.join(from(1), &late), Some(datagram));
            prop_assert_eq!(halves.join(from(1), &late), None);
        }

        #[test]
        fn any_halves_take_bounded_memory(payloads in vec(vec(4u8..8, 0..7), 0..400)) {
            let mut halves = Halves::default();
            for payload in payloads {
                halves.join(from(1), &payload);
            }
            prop_assert!(halves.0.len() <= HALVES_MAX);
        }
    }
}
