//! Which entries are withheld, because the node may have missed their purges.

use graticule_node_atomics::Moment;

#[derive(Debug)]
pub(super) struct Trust {
    /// Entries whose fetch has a lower sequence number than this are not served. The moment is when that began.
    pub(super) withheld: Option<(u64, Moment)>,
    /// No entry is served from this moment on. The control runtime keeps moving it ahead, so after the process was frozen,
    /// workers serve nothing until the control runtime has noticed the pause.
    pub(super) until: Moment,
}

impl Default for Trust {
    fn default() -> Self {
        Self { withheld: None, until: Moment::MAX }
    }
}

impl Trust {
    /// Returns the sequence number of the first fetch whose response may be served.
    #[inline]
    pub(super) fn fetched_min(&self, now: Moment) -> u64 {
        if now < self.until { self.withheld.map_or(0, |(sequence, _)| sequence) } else { u64::MAX }
    }

    pub(super) fn withholds_since(&self, now: Moment) -> Option<Moment> {
        if now < self.until { self.withheld.map(|(_, since)| since) } else { Some(now) }
    }
}
