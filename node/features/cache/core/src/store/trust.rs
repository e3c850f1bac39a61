//! Which entries are withheld, because the node may have missed their purges.

use graticule_node_atomics::Moment;

#[derive(Debug)]
pub(super) struct Trust {
    /// The sequence number before which fetches are withheld, and since when.
    pub(super) withheld: Option<(u64, Moment)>,
    /// The control runtime keeps this ahead. So workers that wake from a pause before it does serve nothing.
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
