//! Limits the file descriptors that one worker's connections to backends take.

use std::sync::Arc;

/// Counts the open connections.
#[derive(Debug)]
pub(super) struct Descriptors {
    /// Each permit has a clone.
    permits: Arc<()>,
    permits_max: usize,
}

/// The permission for one connection, which is dropped with it.
#[derive(Debug)]
pub(super) struct DescriptorPermit {
    counted: Arc<()>,
}

impl Descriptors {
    pub(super) fn new(permits_max: usize) -> Self {
        Self { permits: Arc::default(), permits_max }
    }

    pub(super) fn try_take(&self) -> Option<DescriptorPermit> {
        let taken = Arc::strong_count(&self.permits) - 1;
        (taken < self.permits_max).then(|| DescriptorPermit { counted: Arc::clone(&self.permits) })
    }

    pub(super) fn has_issued(&self, permit: &DescriptorPermit) -> bool {
        Arc::ptr_eq(&self.permits, &permit.counted)
    }
}
