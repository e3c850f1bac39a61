//! Scans and converts text in blocks of 16 bytes, with the vector instructions that every processor of the
//! target has.
//!
//! This saves about 2 % of the CPU time of a request through two nodes. For its four heads of three to seven lines,
//! callgrind counts 1,600 instructions here, 4,500 in loops over arrays of 16 bytes, and 5,900 with `take_while`.

use wide::{i8x16, u8x16};

/// Returns how many bytes at the beginning of `text` are ASCII characters from `lowest`, which is a
/// space or `!`, to `~`.
#[inline]
pub fn visible_bytes(text: &[u8], lowest: u8) -> usize {
    let mut rest = text;
    while let Some((block, more)) = rest.split_first_chunk() {
        let visible = leading(within(load(block), lowest, b'~'));
        if visible < BLOCK_BYTES {
            return text.len() - rest.len() + visible;
        }
        rest = more;
    }
    let is_visible = |byte: &&u8| (lowest..=b'~').contains(*byte);
    text.len() - rest.len() + rest.iter().take_while(is_visible).count()
}

/// Makes the letters, digits and `-` at the beginning of `block` lower case, and returns their number.
#[inline]
pub fn make_name_lower_case(block: &mut [u8; BLOCK_BYTES]) -> usize {
    let bytes = load(block);
    let letters = within(bytes | splat(CASE_BIT), b'a', b'z');
    let name_bytes = leading(letters | digits_and_hyphens(bytes));
    // Digits and `-` have the case bit already.
    *block = (bytes | load(&CASE_BITS[name_bytes])).to_ne_bytes();
    name_bytes
}

/// Returns the number of lower-case letters, digits and `-` at the beginning of `text`. Bytes after its
/// last whole block are not counted.
#[inline]
pub fn lower_case_name_bytes(text: &[u8]) -> usize {
    let mut rest = text;
    while let Some((block, more)) = rest.split_first_chunk() {
        let bytes = load(block);
        let name_bytes = leading(within(bytes, b'a', b'z') | digits_and_hyphens(bytes));
        if name_bytes < BLOCK_BYTES {
            return text.len() - rest.len() + name_bytes;
        }
        rest = more;
    }
    text.len() - rest.len()
}

/// Returns whether a text has only printable ASCII characters that need no escape in a JSON string.
#[inline]
pub fn is_plain_json(text: &[u8]) -> bool {
    let is_plain = |block: &[u8; BLOCK_BYTES]| {
        let bytes = load(block);
        (!within(bytes, b' ', b'~') | bytes.simd_eq(splat(b'"')) | bytes.simd_eq(splat(b'\\'))).none()
    };
    if let Some(last) = text.last_chunk() {
        // The last 16 bytes may overlap the blocks that end before the last byte.
        text[..text.len() - 1].as_chunks().0.iter().all(is_plain) && is_plain(last)
    } else if let Some((first, last)) = text.first_chunk().zip(text.last_chunk()) {
        // The first and the last 8 bytes cover the text, and form one block.
        let [first, last] = [first, last].map(|half| u128::from(u64::from_ne_bytes(*half)));
        is_plain(&(first << 64 | last).to_ne_bytes())
    } else {
        text.iter().all(|byte| !matches!(byte, ..b' ' | b'"' | b'\\' | 0x7f..))
    }
}

/// Returns the hexadecimal digits of a number in lower case: those of its upper half, and of its lower one.
#[inline]
pub fn hex_digits(number: u128) -> [[u8; BLOCK_BYTES]; 2] {
    let bytes = u8x16::from_array(number.to_be_bytes());
    let high = (bytes >> 4_u32).cast_signed();
    let low = (bytes & u8x16::splat(0xf)).cast_signed();
    let digits = |values: i8x16| values + splat(b'0') + (values.simd_gt(splat(9)) & splat(b'a' - b'0' - 10));
    [digits(high.interleave_low(low)).to_ne_bytes(), digits(high.interleave_high(low)).to_ne_bytes()]
}

#[inline]
fn digits_and_hyphens(bytes: i8x16) -> i8x16 {
    within(bytes, b'0', b'9') | bytes.simd_eq(splat(b'-'))
}

/// Marks the bytes from `first` to `last`, which are ASCII characters.
#[inline]
fn within(bytes: i8x16, first: u8, last: u8) -> i8x16 {
    // Only signed comparisons are cheap everywhere, so the range is moved to the top of the signed numbers.
    let shift = 0x7f - last;
    (bytes + splat(shift)).simd_gt(splat((first + shift).wrapping_sub(1)))
}

/// Returns how many bytes at the beginning of a block are marked.
#[inline]
fn leading(marks: i8x16) -> usize {
    (marks.to_bitmask() & 0xffff).trailing_ones() as usize
}

#[inline]
fn load(block: &[u8; BLOCK_BYTES]) -> i8x16 {
    i8x16::from_ne_bytes(*block)
}

#[inline]
fn splat(byte: u8) -> i8x16 {
    i8x16::splat(byte.cast_signed())
}

/// The number of bytes that are processed at once.
pub const BLOCK_BYTES: usize = 16;
/// The bit that distinguishes lower-case letters from upper-case ones.
const CASE_BIT: u8 = 0x20;
/// For each length, a block with the case bit in that many bytes.
static CASE_BITS: [[u8; BLOCK_BYTES]; BLOCK_BYTES + 1] = {
    let mut blocks = [[0; BLOCK_BYTES]; BLOCK_BYTES + 1];
    let mut length = 1;
    while length < blocks.len() {
        blocks[length] = blocks[length - 1];
        blocks[length][length - 1] = CASE_BIT;
        length += 1;
    }
    blocks
};

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns texts of up to three blocks that consist of `filler`, with each byte at each position.
    fn texts(filler: u8) -> impl Iterator<Item = Vec<u8>> {
        let places = (1..=3 * BLOCK_BYTES).flat_map(|length| (0..length).map(move |at| (length, at)));
        places.flat_map(move |(length, at)| {
            (0..=u8::MAX).map(move |byte| {
                let mut text = vec![filler; length];
                text[at] = byte;
                text
            })
        })
    }

    fn count(text: &[u8], is_counted: impl Fn(u8) -> bool) -> usize {
        text.iter().take_while(|byte| is_counted(**byte)).count()
    }

    #[test]
    fn visible_bytes_end_at_the_first_other_byte() {
        for text in texts(b'~') {
            assert_eq!(visible_bytes(&text, b'!'), count(&text, |byte| byte.is_ascii_graphic()));
            assert_eq!(
                visible_bytes(&text, b' '),
                count(&text, |byte| byte.is_ascii_graphic() || byte == b' ')
            );
        }
    }

    #[test]
    fn only_the_name_is_made_lower_case() {
        for mut block in texts(b'Z').filter_map(|text| <[u8; BLOCK_BYTES]>::try_from(text).ok()) {
            let name_bytes = count(&block, |byte| byte.is_ascii_alphanumeric() || byte == b'-');
            let mut expected = block;
            expected[..name_bytes].make_ascii_lowercase();
            assert_eq!((make_name_lower_case(&mut block), block), (name_bytes, expected));
        }
    }

    #[test]
    fn lower_case_name_ends_at_the_first_other_byte_or_the_last_whole_block() {
        for text in texts(b'a') {
            let whole = text.as_chunks::<BLOCK_BYTES>().0.as_flattened();
            let expected =
                count(whole, |byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
            assert_eq!(lower_case_name_bytes(&text), expected);
        }
    }

    #[test]
    fn only_visible_ascii_without_quotes_and_backslashes_is_plain() {
        assert!(is_plain_json(b""));
        for text in texts(b'a') {
            let expected = text.iter().all(|byte| (b' '..=b'~').contains(byte) && !b"\"\\".contains(byte));
            assert_eq!(is_plain_json(&text), expected, "{}", text.escape_ascii());
        }
    }

    proptest! {
        #[test]
        fn hex_digits_match_the_standard_library(number: u128) {
            prop_assert_eq!(hex_digits(number).concat(), format!("{number:032x}").into_bytes());
        }
    }
}
