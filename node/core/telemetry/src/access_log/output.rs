//! Collects the many short pieces of a line on the stack, which takes fewer instructions than appending each
//! of them to a vector.

#![expect(clippy::inline_always, reason = "the length stays in a register only within one function")]

/// The memory in which an [`Output`] collects pieces.
pub(super) type Scratch = [u8; SCRATCH_BYTES];

/// A buffered writer to a vector. It must be [flushed](Self::flush) at the end.
pub(super) struct Output<'o> {
    out: &'o mut Vec<u8>,
    scratch: &'o mut Scratch,
    /// The number of bytes in `scratch` that are not in `out` yet.
    length: usize,
}

impl<'o> Output<'o> {
    #[inline(always)]
    pub(super) fn new(out: &'o mut Vec<u8>, scratch: &'o mut Scratch) -> Self {
        Self { out, scratch, length: 0 }
    }

    /// Appends bytes of any length.
    #[inline(always)]
    pub(super) fn put(&mut self, piece: &[u8]) {
        self.put_between(&[], piece, &[]);
    }

    /// Appends bytes of any length between two constants, which have at most [`CONSTANT_BYTES_MAX`] together.
    #[inline(always)]
    pub(super) fn put_between(&mut self, before: &[u8], piece: &[u8], after: &[u8]) {
        if piece.len() > PIECE_BYTES_MAX {
            std::hint::cold_path();
            return append_all(self.flush(), [before, piece, after]);
        }
        if self.length > SCRATCH_BYTES - ROOM_BYTES {
            std::hint::cold_path();
            self.flush();
        }
        let room = &mut self.scratch[self.length..self.length + ROOM_BYTES];
        let start = before.len();
        let end = before.len() + piece.len();
        room[..start].copy_from_slice(before);
        copy_short(piece, &mut room[start..end]);
        room[end..end + after.len()].copy_from_slice(after);
        self.length += end + after.len();
    }

    /// Moves the collected pieces to the vector, and returns it.
    #[inline(always)]
    pub(super) fn flush(&mut self) -> &mut Vec<u8> {
        append(self.out, self.scratch, std::mem::take(&mut self.length));
        self.out
    }
}

#[inline(never)]
fn append_all(out: &mut Vec<u8>, pieces: [&[u8]; 3]) {
    for piece in pieces {
        out.extend_from_slice(piece);
    }
}

#[inline(never)]
fn append(out: &mut Vec<u8>, scratch: &Scratch, length: usize) {
    out.extend_from_slice(&scratch[..length]);
}

/// Copies up to 32 bytes without a call, as a beginning and an end of constant length that overlap.
#[inline(always)]
fn copy_short(from: &[u8], to: &mut [u8]) {
    match from.len() {
        16.. => copy_ends::<16>(from, to),
        8.. => copy_ends::<8>(from, to),
        4.. => copy_ends::<4>(from, to),
        2.. => copy_ends::<2>(from, to),
        1 => to[0] = from[0],
        0 => {}
    }
}

#[inline(always)]
fn copy_ends<const BYTES: usize>(from: &[u8], to: &mut [u8]) {
    let last = from.len() - BYTES;
    to[..BYTES].copy_from_slice(&from[..BYTES]);
    to[last..].copy_from_slice(&from[last..]);
}

/// Enough for a usual line.
pub(super) const SCRATCH_BYTES: usize = 640;
/// Longer pieces are appended to the vector directly.
const PIECE_BYTES_MAX: usize = 32;
/// The maximum length of the constants around a piece.
pub(super) const CONSTANT_BYTES_MAX: usize = 32;
/// The most that is collected at once.
const ROOM_BYTES: usize = PIECE_BYTES_MAX + CONSTANT_BYTES_MAX;

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn pieces_are_appended_whole_and_in_order(
            pieces in vec(prop_oneof![50 => vec(any::<u8>(), 0..=PIECE_BYTES_MAX), 1 => vec(any::<u8>(), 0..2_000)], 0..150),
        ) {
            let mut out = b"before".to_vec();
            let mut scratch = [0; SCRATCH_BYTES];
            let mut output = Output::new(&mut out, &mut scratch);
            for piece in &pieces {
                output.put_between(b"<", piece, b">>");
            }
            output.flush();
            let pieces = pieces.iter().flat_map(|piece| [b"<", &piece[..], b">>"].concat());
            prop_assert_eq!(out, b"before".iter().copied().chain(pieces).collect::<Vec<_>>());
        }
    }
}
