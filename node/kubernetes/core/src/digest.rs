//! Digests for names and comparisons.

use aws_lc_rs::digest::SHA256;
use graticule_node_base::text::to_hex;

/// Returns the SHA-256 of `bytes` in 64 hexadecimal digits.
pub(crate) fn digest(bytes: &[u8]) -> String {
    to_hex(aws_lc_rs::digest::digest(&SHA256, bytes).as_ref())
}
