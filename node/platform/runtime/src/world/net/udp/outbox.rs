//! Regroups the QUIC library's batches of datagrams into the largest that the kernel takes with one call.
//!
//! The library sends ten datagrams at a time. That is a quarter of the limit with an MTU of 1,500 bytes, and more than the
//! limit with jumbo frames.

use std::io;
use std::net::{IpAddr, SocketAddr};

use quinn::udp::{EcnCodepoint, Transmit};

/// The datagrams that a socket has accepted and not sent. The functions that send fail only if the kernel has no room.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    /// `None` if there are no contents.
    batch: Option<Batch>,
    contents: Vec<u8>,
    /// Whether datagrams were added after the last call of [`is_growing`](Self::is_growing).
    has_grown: bool,
}

/// What the datagrams of one call have in common. Only the last one may be shorter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Batch {
    destination: SocketAddr,
    ecn: Option<EcnCodepoint>,
    src_ip: Option<IpAddr>,
    segment_bytes: usize,
}

impl Outbox {
    /// Accepts all datagrams of `transmit`, or none if it fails. A full batch is kept, because more are likely to follow.
    pub(super) fn push(
        &mut self,
        transmit: &Transmit<'_>,
        mut send: impl FnMut(&Transmit<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        let batch = Batch::of(transmit);
        let mut contents = transmit.contents;
        if self.batch != Some(batch) || !self.has_room(batch, contents.len()) {
            self.flush(&mut send)?;
        }
        let is_full = contents.len() >= FULL_SEGMENTS * batch.segment_bytes
            && contents.len().is_multiple_of(batch.segment_bytes);
        let is_worth_joining = is_full && 2 * contents.len() <= batch.bytes_max();
        if self.is_empty() && !is_worth_joining {
            let result = batch.send(&mut contents, send);
            if result.is_ok() || contents.len() == transmit.contents.len() {
                return result;
            }
            // After an error, the library would repeat the part that is gone.
            self.keep(batch, contents);
        } else {
            self.keep(batch, contents);
            if !is_worth_joining || !self.has_room(batch, contents.len()) {
                // What finds no room is kept.
                let _ = self.flush(send);
            }
        }
        Ok(())
    }

    /// Sends as much as the kernel takes.
    pub(super) fn flush(&mut self, send: impl FnMut(&Transmit<'_>) -> io::Result<()>) -> io::Result<()> {
        let Some(batch) = self.batch else { return Ok(()) };
        let mut rest = &self.contents[..];
        let result = batch.send(&mut rest, send);
        let sent_bytes = self.contents.len() - rest.len();
        self.contents.drain(..sent_bytes);
        if result.is_ok() {
            self.batch = None;
        }
        result
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batch.is_none()
    }

    /// Returns whether datagrams were added since the last call.
    pub(super) fn is_growing(&mut self) -> bool {
        std::mem::take(&mut self.has_grown)
    }

    fn has_room(&self, batch: Batch, bytes: usize) -> bool {
        self.contents.len().is_multiple_of(batch.segment_bytes)
            && self.contents.len() + bytes <= batch.bytes_max()
    }

    fn keep(&mut self, batch: Batch, contents: &[u8]) {
        self.batch = Some(batch);
        self.contents.extend_from_slice(contents);
        self.has_grown = true;
    }
}

impl Batch {
    fn of(transmit: &Transmit<'_>) -> Self {
        let Transmit { destination, ecn, src_ip, segment_size, contents } = *transmit;
        Self { destination, ecn, src_ip, segment_bytes: segment_size.unwrap_or(contents.len()).max(1) }
    }

    fn bytes_max(self) -> usize {
        (CALL_BYTES_MAX / self.segment_bytes).clamp(1, CALL_SEGMENTS_MAX) * self.segment_bytes
    }

    /// Removes from `rest` what it sends.
    fn send(self, rest: &mut &[u8], mut send: impl FnMut(&Transmit<'_>) -> io::Result<()>) -> io::Result<()> {
        let Self { destination, ecn, src_ip, segment_bytes } = self;
        while !rest.is_empty() {
            let (contents, later) = rest.split_at(rest.len().min(self.bytes_max()));
            let segment_size = (contents.len() > segment_bytes).then_some(segment_bytes);
            send(&Transmit { destination, ecn, contents, segment_size, src_ip })?;
            *rest = later;
        }
        Ok(())
    }
}

/// The most datagrams in one batch of the library.
const FULL_SEGMENTS: usize = 10;
/// One call passes the kernel as one IP packet, which has at most 64 KiB with all headers.
const CALL_BYTES_MAX: usize = 65_000;
const CALL_SEGMENTS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    /// The port and the contents of a datagram.
    type Datagram = (u16, Vec<u8>);

    fn datagrams(transmit: &Transmit<'_>) -> Vec<Datagram> {
        let segments = transmit.contents.chunks(transmit.segment_size.unwrap_or(usize::MAX));
        segments.map(|segment| (transmit.destination.port(), segment.to_vec())).collect()
    }

    /// Sends batches with a port, a size of datagrams and a length to a kernel that refuses every call whose number
    /// `is_refused`. Checks that each datagram leaves once and in order, and returns how many each call had.
    fn calls(batches: &[(u16, usize, usize)], is_refused: fn(usize) -> bool) -> Vec<usize> {
        let mut outbox = Outbox::default();
        let mut expected = Vec::new();
        let mut calls = Vec::new();
        let mut attempts = 0;
        let mut send = |transmit: &Transmit<'_>| {
            attempts += 1;
            if is_refused(attempts) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            assert!(transmit.contents.len() <= 65_507 && datagrams(transmit).len() <= 64);
            calls.push(datagrams(transmit));
            Ok(())
        };
        for (number, &(port, segment_bytes, bytes)) in batches.iter().enumerate() {
            let contents: Vec<_> = (0..bytes).map(|at| (number + at % 251) as u8).collect();
            let transmit = Transmit {
                destination: SocketAddr::from(([192, 0, 2, 1], port)),
                ecn: None,
                contents: &contents,
                segment_size: Some(segment_bytes),
                src_ip: None,
            };
            expected.extend(datagrams(&transmit));
            while outbox.push(&transmit, &mut send).is_err() {}
        }
        while outbox.flush(&mut send).is_err() {}
        assert!(outbox.is_empty() && calls.concat() == expected);
        calls.iter().map(Vec::len).collect()
    }

    #[test]
    fn batches_are_joined_and_divided_at_the_limit_of_the_kernel() {
        assert_eq!(calls(&[(1, 1_452, 14_520); 5], |_| false), [40, 10]);
        assert_eq!(calls(&[(1, 100, 1_000); 7], |_| false), [60, 10]);
        assert_eq!(calls(&[(1, 8_952, 89_520)], |_| false), [7, 3]);
    }

    #[test]
    fn short_datagram_or_another_destination_ends_a_batch() {
        let full = (1, 1_452, 14_520);
        assert_eq!(calls(&[full, (1, 1_452, 2_000), full, (2, 1_452, 14_520)], |_| false), [12, 10, 10]);
    }

    #[test]
    fn full_kernel_neither_loses_nor_repeats_datagrams() {
        let batches = [
            (1, 8_952, 89_520),
            (1, 8_952, 80_000),
            (1, 8_952, 9_000),
            (1, 1_452, 14_520),
            (1, 1_452, 1_500),
        ];
        for is_refused in
            [|call| call % 2 == 0, |call| call % 3 != 0, |call| call % 4 > 1] as [fn(usize) -> bool; 3]
        {
            assert_eq!(calls(&batches.repeat(3), is_refused).iter().sum::<usize>(), 3 * 33);
        }
    }
}
