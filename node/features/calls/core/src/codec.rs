//! The encoding that all files share: a header with the format, and frames with checksums.

/// Why a file cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    #[error("the file is damaged")]
    Damaged,
    #[error("a later release has written the file")]
    Later,
}

/// The kind of a file, which its format follows.
pub(crate) type Magic = [u8; 7];

pub(crate) fn header(magic: Magic) -> Vec<u8> {
    [&magic[..], &[FORMAT]].concat()
}

/// Returns what follows the header.
pub(crate) fn after_header(magic: Magic, file: &[u8]) -> Result<&[u8], FormatError> {
    match file.strip_prefix(&magic) {
        Some([FORMAT, rest @ ..]) => Ok(rest),
        Some([format, ..]) if *format > FORMAT => Err(FormatError::Later),
        _ => Err(FormatError::Damaged),
    }
}

/// Returns a file with one frame.
pub(crate) fn encode_file(magic: Magic, write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut file = header(magic);
    let start = begin_frame(&mut file);
    write(&mut file);
    end_frame(&mut file, start);
    file
}

/// Reads a result of [`encode_file`].
pub(crate) fn decode_file<T>(
    magic: Magic,
    file: &[u8],
    read: impl FnOnce(&mut Reader<'_>) -> Option<T>,
) -> Result<T, FormatError> {
    let mut frame = Reader(after_header(magic, file)?).frame().ok_or(FormatError::Damaged)?;
    read(&mut frame).ok_or(FormatError::Damaged)
}

/// Leaves room for the length and the checksum of a frame, and returns its position.
pub(crate) fn begin_frame(out: &mut Vec<u8>) -> usize {
    out.extend_from_slice(&[0; FRAME_HEAD_BYTES]);
    out.len() - FRAME_HEAD_BYTES
}

pub(crate) fn end_frame(out: &mut [u8], start: usize) {
    let (head, contents) = out[start..].split_at_mut(FRAME_HEAD_BYTES);
    head[..4].copy_from_slice(&(contents.len() as u32).to_le_bytes());
    head[4..].copy_from_slice(&crc32fast::hash(contents).to_le_bytes());
}

/// Appends a number in as many bytes as it has groups of seven bits.
#[inline]
pub(crate) fn put_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

pub(crate) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_number(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

pub(crate) fn put_list<I: ExactSizeIterator>(
    items: I,
    out: &mut Vec<u8>,
    mut put: impl FnMut(I::Item, &mut Vec<u8>),
) {
    put_number(items.len() as u64, out);
    for item in items {
        put(item, out);
    }
}

/// The bytes that are left to read. Every method returns `None` if they are not what it expects.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader<'b>(pub(crate) &'b [u8]);

impl<'b> Reader<'b> {
    /// Returns the contents of the next frame. A disk can leave zeros after a crash, so no frame is empty.
    pub(crate) fn frame(&mut self) -> Option<Self> {
        let length = u32::from_le_bytes(self.array()?);
        let checksum = u32::from_le_bytes(self.array()?);
        let contents = self.take(length as usize)?;
        (length > 0 && crc32fast::hash(contents) == checksum).then_some(Self(contents))
    }

    #[inline]
    pub(crate) fn take(&mut self, length: usize) -> Option<&'b [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    #[inline]
    pub(crate) fn byte(&mut self) -> Option<u8> {
        self.array().map(|[byte]| byte)
    }

    #[inline]
    pub(crate) fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    #[inline]
    pub(crate) fn narrow<T: TryFrom<u64>>(&mut self) -> Option<T> {
        self.number()?.try_into().ok()
    }

    #[inline]
    pub(crate) fn bytes(&mut self) -> Option<&'b [u8]> {
        let length = self.narrow()?;
        self.take(length)
    }

    pub(crate) fn text(&mut self) -> Option<String> {
        str::from_utf8(self.bytes()?).ok().map(str::to_owned)
    }

    /// Reads a result of [`put_list`], whose items are not empty.
    #[inline]
    pub(crate) fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let count: usize = self.narrow()?;
        let mut items = Vec::with_capacity(count.min(RESERVED_ITEMS_MAX));
        for _ in 0..count {
            items.push(read(self)?);
        }
        Some(items)
    }

    /// Reads a list of numbers. Most lists have only numbers of one byte, which are widened all at once.
    #[inline]
    pub(crate) fn numbers(&mut self) -> Option<Vec<u64>> {
        let mut rest = *self;
        let small = rest.bytes().filter(|bytes| bytes.is_ascii());
        let Some(bytes) = small else { return self.list(Self::number) };
        *self = rest;
        Some(bytes.iter().copied().map(u64::from).collect())
    }
}

/// Returns a hash that files contain, so that it must never change. It is not for secrets.
#[inline]
pub(crate) fn stable_hash(text: &[u8]) -> u64 {
    let mix = |hash: u64, word: u64| {
        let product = u128::from(hash ^ word) * 0x9e37_79b9_7f4a_7c15;
        product as u64 ^ (product >> 64) as u64
    };
    let (words, rest) = text.as_chunks::<8>();
    let hash = words.iter().fold(!(text.len() as u64), |hash, word| mix(hash, u64::from_le_bytes(*word)));
    mix(hash, rest.iter().fold(0, |word, byte| (word << 8) | u64::from(*byte)))
}

const FORMAT: u8 = 1;
const FRAME_HEAD_BYTES: usize = 8;
/// A list gets no more memory before its items have been read.
const RESERVED_ITEMS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;

    const MAGIC: Magic = *b"EXAMPLE";

    fn file_of(numbers: &[u64]) -> Vec<u8> {
        encode_file(MAGIC, |out| put_list(numbers.iter().copied(), out, put_number))
    }

    fn numbers_of(file: &[u8]) -> Result<Vec<u64>, FormatError> {
        decode_file(MAGIC, file, |reader| reader.list(Reader::number))
    }

    #[test]
    fn lists_of_small_and_large_numbers_follow_each_other() {
        let lists = [vec![0, 127], vec![], vec![1, 128], vec![128, 1], vec![5]];
        let mut bytes = Vec::new();
        for list in &lists {
            put_list(list.iter().copied(), &mut bytes, put_number);
        }
        let mut reader = Reader(&bytes);
        assert_eq!(std::iter::from_fn(|| reader.numbers()).collect::<Vec<_>>(), lists);
        assert_eq!(Reader(&[2, 1]).numbers(), None);
    }

    #[test]
    fn later_format_is_not_taken_for_damage() {
        let mut file = file_of(&[1]);
        file[MAGIC.len()] += 1;
        assert_eq!(numbers_of(&file), Err(FormatError::Later));
        assert_eq!(numbers_of(&[0; 64]), Err(FormatError::Damaged));
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn both_ways_to_read_numbers_agree(bytes in prop::collection::vec(prop_oneof![0..4_u8, any::<u8>()], 0..8)) {
            let (mut fast, mut plain) = (Reader(&bytes), Reader(&bytes));
            prop_assert_eq!(fast.numbers(), plain.list(Reader::number));
            prop_assert_eq!(fast.0, plain.0);
        }

        #[test]
        fn file_is_read_back_unless_a_bit_has_changed(numbers: Vec<u64>, at: prop::sample::Index, bit in 0..8_u8) {
            let mut file = file_of(&numbers);
            prop_assert_eq!(numbers_of(&file), Ok(numbers));
            let at = at.index(file.len());
            file[at] ^= 1 << bit;
            prop_assert!(numbers_of(&file).is_err());
        }
    }
}
