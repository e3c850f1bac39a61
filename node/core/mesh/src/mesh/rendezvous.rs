//! The hash for rendezvous hashing, which is the same on every node and in every version.

use graticule_node_policy::policy::Digest;

/// Returns the first 64 bits of SHA-256 over the parts, each prefixed with its length (eight bytes,
/// big-endian).
///
/// Nodes of different versions must compute the same rank, and it must not be possible to choose a name
/// that ranks highest everywhere. So this is neither the standard library's hash nor a fast one. It is
/// computed when membership changes, not per request.
pub(super) fn rank(parts: &[&str]) -> u64 {
    let mut encoded = Vec::new();
    for part in parts {
        encoded.extend((part.len() as u64).to_be_bytes());
        encoded.extend(part.bytes());
    }
    Digest::of(encoded).prefix()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `printf '\0\0\0\0\0\0\0\1a\0\0\0\0\0\0\0\2bc' | sha256sum` begins with these digits.
    #[test]
    fn rank_is_prefix_of_sha256() {
        assert_eq!(rank(&["a", "bc"]), 0x3faf_a1cf_2f19_a7c1);
    }

    #[test]
    fn boundaries_of_parts_are_significant() {
        assert_ne!(rank(&["a", "bc"]), rank(&["ab", "c"]));
        assert_ne!(rank(&["a", "bc"]), rank(&["bc", "a"]));
    }
}
