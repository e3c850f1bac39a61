//! How far the region's archive has the history.

use graticule_node_consensus::history::{Catalogue, Timeline};

/// What this node knows about the journal of its region.
#[derive(Debug, Default)]
pub(crate) struct JournalState {
    pub(crate) saved: Journal,
    /// What callers have asked for. The node saves it even if it is not the region's writer.
    pub(crate) wanted: Journal,
    pub(crate) is_failing: bool,
}

/// The history up to an entry. As a call, it asks a node to have that in its archive, and waits a little.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Journal {
    pub(crate) timeline: Timeline,
    pub(crate) index: u64,
}

impl Journal {
    pub(crate) fn of(catalogue: &Catalogue) -> Self {
        Self { timeline: Timeline::of(catalogue), index: catalogue.index() }
    }

    pub(crate) fn includes(self, other: Self) -> bool {
        other.index == 0 || self.timeline == other.timeline && self.index >= other.index
    }
}
