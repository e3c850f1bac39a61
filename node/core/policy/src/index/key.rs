//! The properties of requests under which the items of a list are filed.

use std::hash::BuildHasher;

use foldhash::fast::FixedState;

use crate::prefix_match::visit_prefix_hashes;

/// A property that a request has or lacks, such as a path prefix or the value of a header.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    pub(super) kind: Kind,
    /// The number of segments of a path, or the length of a name.
    pub(super) size: usize,
    pub(super) hash: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::EnumCount)]
pub(crate) enum Kind {
    Path,
    Header,
    Query,
    Cookie,
    Consumer,
    /// The name of a content rule or of a pool.
    Name,
}

impl Key {
    /// Returns the key of the paths below a normalized prefix, in all their spellings; `None` for the root, which all have.
    pub(crate) fn path(prefix: &str) -> Option<Self> {
        let mut key = None;
        visit_prefix_hashes(prefix, usize::MAX, |size, hash| {
            key = Some(Self { kind: Kind::Path, size, hash });
        });
        key.filter(|key| key.size > 0)
    }

    /// Returns the key of a name with a value, which is empty for the kinds that have none.
    pub(crate) fn named(kind: Kind, name: &[u8], value: &[u8]) -> Self {
        Self { kind, size: name.len(), hash: FixedState::with_seed(kind as u64).hash_one((name, value)) }
    }
}
