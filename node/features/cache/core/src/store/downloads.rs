//! Tracks the large responses of one tenant that are being fetched whole, ahead of their clients.
//!
//! Such a response is an *object* that is stored in slices, and its slices must not evict each other.

use std::sync::{Arc, Weak};

use crate::slices::Object;

/// Permits a fetch to run ahead of its client, until it is dropped.
#[derive(Debug)]
pub struct ReadAhead {
    _object: Arc<Size>,
}

#[derive(Debug, Default)]
pub(super) struct Downloads(Vec<Weak<Size>>);

#[derive(Debug)]
struct Size {
    id: u64,
    bytes: usize,
}

impl Downloads {
    pub(super) fn contains(&self, id: u64) -> bool {
        self.running().any(|object| object.id == id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.running().next().is_none()
    }

    /// Returns the length of all objects.
    pub(super) fn bytes(&self) -> usize {
        self.running().map(|object| object.bytes).sum()
    }

    /// Returns `None` if the object is being fetched already, or too many are.
    pub(super) fn begin(&mut self, object: &Object) -> Option<ReadAhead> {
        self.0.retain(|object| object.strong_count() > 0);
        if self.0.len() == DOWNLOADS_MAX || object.length > OBJECT_BYTES_MAX || self.contains(object.id) {
            return None;
        }
        let size = Arc::new(Size { id: object.id, bytes: object.length });
        self.0.push(Arc::downgrade(&size));
        Some(ReadAhead { _object: size })
    }

    fn running(&self) -> impl Iterator<Item = Arc<Size>> {
        self.0.iter().filter_map(Weak::upgrade)
    }
}

const DOWNLOADS_MAX: usize = 8;
/// Limits the traffic that a client causes without reading it.
const OBJECT_BYTES_MAX: usize = 1 << 30;
