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
