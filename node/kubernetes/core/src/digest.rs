//! Digests for names and comparisons.

use std::fmt::Write;

use aws_lc_rs::digest::SHA256;

/// Returns the SHA-256 of `bytes` in 64 hexadecimal digits.
pub(crate) fn digest(bytes: &[u8]) -> String {
    aws_lc_rs::digest::digest(&SHA256, bytes).as_ref().iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
