//! Records in a placement order which regions a forced move has retired. Their databases no longer follow the primary, so
//! they must not serve the tenant.
//!
//! Nodes of 0.5.0 reject an order with an additional field. So up to two retired regions are encoded in the upper 32 bits of
//! the order's `revision`, each as a *mark*: a 16-bit hash of its name. Those nodes store and pass on the marks unchanged.

use graticule_gossip_core::RegionName;

use super::PlacementOrder;

impl PlacementOrder {
    pub fn has_retired(&self, region: &RegionName) -> bool {
        self.marks() != [NONE; 2] && self.region != *region && self.marks().contains(&mark_of(region))
    }

    /// Retires `region` in the first order of an epoch. A third region replaces the one that was retired first.
    pub fn retiring(self, region: &RegionName) -> Self {
        if self.region == *region || self.has_retired(region) {
            return self;
        }
        let latest = self.marks().into_iter().find(|mark| *mark != NONE).unwrap_or(NONE);
        self.with_marks([mark_of(region), latest])
    }

    /// Returns the next order, under which `region` serves again; `None` if it is not retired.
    pub fn readmitting(&self, region: &RegionName) -> Option<Self> {
        let marks = self.marks().map(|mark| if mark == mark_of(region) { LIFTED } else { mark });
        self.has_retired(region).then(|| self.in_phase(self.phase).with_marks(marks))
    }

    /// Readmits the primary's own region. This lowers the revision, so it needs a new epoch.
    pub(super) fn with_marks_of_new_epoch(self) -> Self {
        let own = mark_of(&self.region);
        let marks = self.marks().map(|mark| if mark == own || mark == LIFTED { NONE } else { mark });
        self.with_marks(marks)
    }

    /// The latest one comes first.
    fn marks(&self) -> [u16; 2] {
        [(self.revision >> 32) as u16, (self.revision >> 48) as u16]
    }

    fn with_marks(self, marks: [u16; 2]) -> Self {
        let count = self.revision & u64::from(u32::MAX);
        Self { revision: count | (u64::from(marks[0]) << 32) | (u64::from(marks[1]) << 48), ..self }
    }
}

/// Folds the 32-bit FNV-1a hash of the name. Stored orders depend on this function.
fn mark_of(region: &RegionName) -> u16 {
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = region.as_str().bytes().fold(0x811c_9dc5, mix);
    (((hash >> 16) ^ hash) as u16).clamp(NONE + 1, LIFTED - 1)
}

const NONE: u16 = 0;
/// Replaces the mark of a readmitted region. It is the highest, so that the revision rises.
const LIFTED: u16 = u16::MAX;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::Phase;

    fn region(name: &str) -> RegionName {
        name.parse().unwrap()
    }

    fn failed_over(order: &PlacementOrder, to: &str) -> PlacementOrder {
        order.moved(region(to), None).forced().retiring(&order.region)
    }

    fn retired(order: &PlacementOrder) -> Vec<&'static str> {
        ["ap", "eu", "us"].into_iter().filter(|name| order.has_retired(&region(name))).collect()
    }

    #[test]
    fn region_stays_retired_until_it_is_readmitted_or_becomes_the_primary() {
        let first = failed_over(&"a first 0 0 eu - open".parse().unwrap(), "us");
        assert_eq!(first.to_string(), "a first 1 62212602282561 us - open");
        assert_eq!(retired(&first.in_phase(Phase::Held { max_s: 5 }).in_phase(Phase::Open).forced()), ["eu"]);
        assert_eq!(retired(&first.moved(region("ap"), None)), ["eu"]);
        assert!(retired(&first.moved(region("eu"), None).moved(region("us"), None)).is_empty());

        let second = failed_over(&first, "ap");
        assert_eq!(retired(&second), ["eu", "us"]);
        let readmitted = second.readmitting(&region("us")).unwrap();
        assert!(readmitted > second);
        assert_eq!((retired(&readmitted), readmitted.readmitting(&region("us"))), (vec!["eu"], None));
        assert_eq!(retired(&failed_over(&readmitted, "us")), ["ap", "eu"]);
    }
}
