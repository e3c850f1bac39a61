//! Decodes the Huffman code of header strings (RFC 7541, section 5.2 and appendix B).
//!
//! The code is canonical: ordered by length and then by symbol, each code is the successor of the one before. So the
//! lengths define it, and the tables are computed from them at compile time.

/// Returns how long the text of `encoded_bytes` bytes can be.
pub(super) fn decoded_bytes_max(encoded_bytes: usize) -> usize {
    encoded_bytes * 8 / CODE_BITS_MIN
}

/// Decodes `input` into `output`, which has at least [`decoded_bytes_max`] bytes. Returns the length of the text, or
/// `None` if the input has the end-of-string symbol or invalid padding.
pub(super) fn decode(mut input: &[u8], output: &mut [u8]) -> Option<usize> {
    // The next `bits` bits of the input are the highest of `window`, and zeros follow them.
    let mut window = 0_u64;
    let mut bits = 0;
    let mut length = 0;
    loop {
        if bits < u32::BITS {
            if let Some((word, rest)) = input.split_first_chunk() {
                window |= u64::from(u32::from_be_bytes(*word)) << (u32::BITS - bits);
                bits += u32::BITS;
                input = rest;
            } else {
                for byte in std::mem::take(&mut input) {
                    bits += u8::BITS;
                    window |= u64::from(*byte) << (u64::BITS - bits);
                }
            }
        }
        let mut code = TABLES.short[(window >> (u64::BITS - SHORT_BITS)) as usize];
        if code.bits == 0 {
            code = find_long((window >> u32::BITS) as u32)?;
        }
        if u32::from(code.bits) > bits {
            let is_padding = bits < u8::BITS && window.leading_ones() == bits;
            return is_padding.then_some(length);
        }
        *output.get_mut(length)? = code.symbol;
        length += 1;
        window <<= code.bits;
        bits -= u32::from(code.bits);
    }
}

/// Returns the code at the beginning of `window`; `None` if it is that of the end of a string.
#[cold]
fn find_long(window: u32) -> Option<Code> {
    if window.leading_ones() >= END_OF_STRING_BITS {
        return None;
    }
    Some(TABLES.sorted[TABLES.starts.partition_point(|start| *start <= window) - 1])
}

#[derive(Clone, Copy)]
struct Code {
    symbol: u8,
    bits: u8,
}

struct Tables {
    /// The code at the beginning of each sequence of [`SHORT_BITS`] bits. It has 0 bits if it is longer.
    short: [Code; 1 << SHORT_BITS],
    /// All codes in their order.
    sorted: [Code; 256],
    /// The bits of each of them, followed by zeros.
    starts: [u32; 256],
}

static TABLES: Tables = {
    let none = Code { symbol: 0, bits: 0 };
    let mut tables = Tables { short: [none; _], sorted: [none; _], starts: [0; _] };
    let mut start = 0_u32;
    let mut rank = 0;
    let mut bits = 1;
    while bits <= END_OF_STRING_BITS {
        let mut symbol = 0;
        while symbol < CODE_BITS.len() {
            if CODE_BITS[symbol] as u32 == bits {
                let code = Code { symbol: symbol as u8, bits: bits as u8 };
                let end = start + (1 << (u32::BITS - bits));
                tables.sorted[rank] = code;
                tables.starts[rank] = start;
                let mut prefix = start >> (u32::BITS - SHORT_BITS);
                while bits <= SHORT_BITS && prefix < end >> (u32::BITS - SHORT_BITS) {
                    tables.short[prefix as usize] = code;
                    prefix += 1;
                }
                start = end;
                rank += 1;
            }
            symbol += 1;
        }
        bits += 1;
    }
    assert!(
        start == u32::MAX << (u32::BITS - END_OF_STRING_BITS),
        "only the end of a string has no code yet"
    );
    tables
};

/// Letters, digits and the punctuation of URLs and user agents have codes of at most this length.
const SHORT_BITS: u32 = 10;
const CODE_BITS_MIN: usize = 5;
/// The code for the end of a string consists of this many ones.
const END_OF_STRING_BITS: u32 = 30;

/// The length of each byte's code.
#[rustfmt::skip]
const CODE_BITS: [u8; 256] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
     6, 10, 10, 12, 13,  6,  8, 11, 10, 10,  8, 11,  8,  6,  6,  6,
     5,  5,  5,  6,  6,  6,  6,  6,  6,  6,  7,  8, 15,  6, 12, 10,
    13,  6,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,  7,
     7,  7,  7,  7,  7,  7,  7,  7,  8,  7,  8, 13, 19, 13, 14,  6,
    15,  5,  6,  5,  6,  5,  6,  6,  6,  5,  7,  7,  6,  6,  6,  5,
     6,  7,  6,  5,  5,  6,  7,  7,  7,  7,  7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
];

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::http3::tests::{hex, seeded};

    fn decoded(input: &[u8]) -> Option<Vec<u8>> {
        let mut output = vec![0; decoded_bytes_max(input.len())];
        let length = decode(input, &mut output)?;
        Some(output[..length].to_vec())
    }

    fn encoded(text: &[u8]) -> Vec<u8> {
        let code = |symbol: &u8| {
            let rank = TABLES.sorted.iter().position(|code| code.symbol == *symbol).unwrap();
            format!("{:032b}", TABLES.starts[rank])[..usize::from(TABLES.sorted[rank].bits)].to_owned()
        };
        let bits = text.iter().map(code).collect::<String>() + "1111111";
        (0..bits.len() / 8).map(|at| u8::from_str_radix(&bits[at * 8..][..8], 2).unwrap()).collect()
    }

    #[test]
    fn examples_of_rfc_7541_are_decoded() {
        for (input, text) in [
            ("", ""),
            ("f1e3 c2e5 f23a 6ba0 ab90 f4ff", "www.example.com"),
            ("a8eb 1064 9cbf", "no-cache"),
            ("25a8 49e9 5bb8 e8b4 bf", "custom-value"),
            ("6402", "302"),
            ("d07a be94 1054 d444 a820 0595 040b 8166 e082 a62d 1bff", "Mon, 21 Oct 2013 20:13:21 GMT"),
            (
                "94e7 821d d7f2 e6c7 b335 dfdf cd5b 3960 d5af 2708 7f36 72c1 ab27 0fb5 291f 9587 3160 65c0 03ed 4ee5 \
                 b106 3d50 07",
                "foo=ASDJKHQKBZXOQWEOPIUAXQWEOIU; max-age=3600; version=1",
            ),
        ] {
            assert_eq!(decoded(&hex(input)).as_deref(), Some(text.as_bytes()));
        }
    }

    #[test]
    fn long_codes_are_those_of_the_appendix() {
        for (input, symbol) in [("ffc7", 0), ("ffff fff3", b'\n'), ("fffe 1f", b'\\'), ("ffff fbbf", 255)] {
            assert_eq!(decoded(&hex(input)), Some(vec![symbol]));
        }
    }

    #[test]
    fn end_of_string_and_invalid_padding_are_refused() {
        assert_eq!(decoded(&hex("1f")), Some(b"a".to_vec()));
        for input in ["18", "1e", "ff", "1fff", "ffff ffff", "1fff ffff ff"] {
            assert_eq!(decoded(&hex(input)), None, "{input}");
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn any_text_is_decoded(text in prop::collection::vec(any::<u8>(), 0..40)) {
            prop_assert_eq!(decoded(&encoded(&text)), Some(text));
        }

        #[test]
        fn each_text_has_only_one_encoding(input in prop::collection::vec(any::<u8>(), 0..12)) {
            if let Some(text) = decoded(&input) {
                prop_assert_eq!(encoded(&text), input);
            }
        }
    }
}
