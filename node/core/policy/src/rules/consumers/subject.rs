//! The subjects of tokens and certificates in the form in which backends receive them.

use std::fmt::Write;
use std::rc::Rc;

/// Returns a subject as a header value: bytes other than visible ASCII, and `%`, are percent-encoded.
pub fn encode_subject(subject: &str) -> Rc<str> {
    let mut encoded = String::with_capacity(subject.len());
    for byte in subject.bytes() {
        if byte.is_ascii_graphic() && byte != b'%' {
            encoded.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded.into()
}

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;

    /// Decodes percent-escapes as in RFC 3986, section 2.1.
    fn decode(encoded: &str) -> Vec<u8> {
        let mut parts = encoded.split('%');
        let mut decoded = parts.next().unwrap().as_bytes().to_vec();
        for (digits, rest) in parts.map(|part| part.split_at(2)) {
            decoded.push(u8::from_str_radix(digits, 16).unwrap());
            decoded.extend(rest.bytes());
        }
        decoded
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn any_subject_is_visible_ascii_that_backends_can_decode(subject in "(?s)(.|%|%41|[\\x00-\\x20\\x7f]){0,20}") {
            let encoded = encode_subject(&subject);
            prop_assert!(encoded.bytes().all(|byte| byte.is_ascii_graphic()));
            prop_assert_eq!(decode(&encoded), subject.as_bytes());
        }

        #[test]
        fn visible_ascii_without_percent_is_unchanged(subject in "[!-$&-~]{0,40}") {
            prop_assert_eq!(&*encode_subject(&subject), subject.as_str());
        }
    }
}
