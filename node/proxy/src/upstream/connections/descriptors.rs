//! Limits the file descriptors that one worker's connections to backends take.

use std::rc::Rc;

/// Counts the open connections.
#[derive(Debug)]
pub(super) struct Descriptors {
    /// Each permit has a clone.
    permits: Rc<()>,
    permits_max: usize,
}

/// The permission for one connection, which is dropped with it.
#[derive(Debug)]
pub(super) struct DescriptorPermit {
    _counted: Rc<()>,
}

impl Descriptors {
    pub(super) fn new(permits_max: usize) -> Self {
        Self { permits: Rc::default(), permits_max }
    }

    pub(super) fn try_take(&self) -> Option<DescriptorPermit> {
        let taken = Rc::strong_count(&self.permits) - 1;
        (taken < self.permits_max).then(|| DescriptorPermit { _counted: Rc::clone(&self.permits) })
    }
}
