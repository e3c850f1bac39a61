//! The tenants without a healthy backend at a peer.

use graticule_node_policy::policy::TenantId;

use super::rendezvous::rank;

/// Tenants without a healthy backend at a peer, as the peer reports them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Exceptions {
    /// Ordered by id, at most [`Exceptions::TENANTS_MAX`].
    pub tenants: Vec<TenantId>,
    /// Whether there are more such tenants than fit. The others are learned one by one, from refusals.
    pub many: bool,
}

/// The digest of [`Exceptions`]. Different lists have different digests, and that of an empty list is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ExceptionsDigest(pub u64);

impl ExceptionsDigest {
    /// The digest of an empty list.
    pub const NONE: Self = Self(0);
}

impl Exceptions {
    /// Maximum number of tenants in one report.
    pub const TENANTS_MAX: usize = 500;

    /// Creates a list from `tenants` in any order. If there are too many, the list is truncated and
    /// `many` is set.
    pub fn new(tenants: impl IntoIterator<Item = TenantId>) -> Self {
        let mut tenants: Vec<_> = tenants.into_iter().collect();
        tenants.sort_unstable();
        tenants.dedup();
        let many = tenants.len() > Self::TENANTS_MAX;
        tenants.truncate(Self::TENANTS_MAX);
        Self { tenants, many }
    }

    /// Returns the digest of the list.
    pub fn digest(&self) -> ExceptionsDigest {
        if self.tenants.is_empty() && !self.many {
            return ExceptionsDigest::NONE;
        }
        let many = if self.many { "many" } else { "all" };
        let parts: Vec<_> = [many].into_iter().chain(self.tenants.iter().map(TenantId::as_str)).collect();
        ExceptionsDigest(rank(&parts).max(1))
    }

    /// Returns whether `tenant` is listed.
    #[inline]
    pub fn contains(&self, tenant: &TenantId) -> bool {
        self.tenants.binary_search(tenant).is_ok()
    }

    /// Normalizes a list received from a peer, which may have any order and length, as
    /// [`Exceptions::new`] does.
    pub(super) fn checked(self) -> Self {
        let claims_many = self.many;
        let checked = Self::new(self.tenants);
        Self { many: claims_many || checked.many, ..checked }
    }

    /// Returns the list with `more` tenants, regardless of the limit for reports.
    pub(super) fn with<'t>(&'t self, more: impl Iterator<Item = &'t TenantId>) -> Self {
        let mut tenants: Vec<_> = self.tenants.iter().chain(more).cloned().collect();
        tenants.sort_unstable();
        tenants.dedup();
        Self { tenants, many: self.many }
    }
}

/// [`Exceptions`] with a Bloom filter. Most tenants are in no list, which the filter determines in a few
/// nanoseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExceptionSet {
    listed: Exceptions,
    filter: [u64; FILTER_WORDS],
}

impl ExceptionSet {
    /// Returns the list.
    pub fn listed(&self) -> &Exceptions {
        &self.listed
    }

    /// Returns whether `tenant` is listed.
    #[inline]
    pub fn contains(&self, tenant: &TenantLookup<'_>) -> bool {
        let (word, bit) = tenant.place;
        self.filter[word] & bit != 0 && self.listed.contains(tenant.id)
    }
}

impl From<Exceptions> for ExceptionSet {
    fn from(listed: Exceptions) -> Self {
        let mut filter = [0; FILTER_WORDS];
        for tenant in &listed.tenants {
            let (word, bit) = TenantLookup::new(tenant).place;
            filter[word] |= bit;
        }
        Self { listed, filter }
    }
}

impl Default for ExceptionSet {
    fn default() -> Self {
        Self::from(Exceptions::default())
    }
}

/// A tenant to look up at many peers. Its position in their filters is computed only once.
#[derive(Debug, Clone, Copy)]
pub struct TenantLookup<'t> {
    id: &'t TenantId,
    place: (usize, u64),
}

impl<'t> TenantLookup<'t> {
    /// Prepares the lookup of `id`.
    pub fn new(id: &'t TenantId) -> Self {
        // FNV-1a is sufficient: operators choose the ids of their tenants, and a collision only costs
        // time.
        let fnv = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        let hash = id.as_str().bytes().fold(0xcbf2_9ce4_8422_2325, fnv);
        let folded = hash ^ hash >> 32;
        Self { id, place: ((folded >> 6) as usize % FILTER_WORDS, 1 << (folded % 64)) }
    }
}

/// Size of the filter. A full report sets one bit in nine.
const FILTER_WORDS: usize = 64;

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::testing::tenant_id;
    use proptest::prelude::*;

    use super::*;

    fn ids(numbers: &[u32]) -> Vec<TenantId> {
        numbers.iter().map(|number| tenant_id(&format!("t{number}"))).collect()
    }

    proptest! {
        #[test]
        fn tenants_are_listed_unless_there_are_too_many(numbers in proptest::collection::vec(0u32..2_000, 0..1_200)) {
            let exceptions = Exceptions::new(ids(&numbers));
            prop_assert!(exceptions.tenants.len() <= Exceptions::TENANTS_MAX);
            prop_assert!(exceptions.many || ids(&numbers).iter().all(|id| exceptions.contains(id)));
            prop_assert!(!exceptions.contains(&tenant_id("t2000")));
        }

        #[test]
        fn unsorted_report_is_accepted(numbers in proptest::collection::vec(0u32..500, 1..40)) {
            let checked = Exceptions { tenants: ids(&numbers), many: true }.checked();
            prop_assert!(ids(&numbers).iter().all(|id| checked.contains(id)));
            prop_assert!(checked.many);
        }

        #[test]
        fn filter_does_not_change_results(numbers in proptest::collection::vec(0u32..1_000, 0..500)) {
            let listed = Exceptions::new(ids(&numbers));
            let excepted = ExceptionSet::from(listed.clone());
            for id in ids(&(0..1_000).collect::<Vec<_>>()) {
                prop_assert_eq!(excepted.contains(&TenantLookup::new(&id)), listed.contains(&id));
            }
        }
    }

    #[test]
    fn different_lists_have_different_digests() {
        let list = |numbers: &[u32], many| Exceptions { tenants: ids(numbers), many }.digest();
        let digests =
            [list(&[], false), list(&[], true), list(&[1], false), list(&[1], true), list(&[1, 2], false)];
        assert_eq!(digests[0], ExceptionsDigest::NONE);
        for (at, digest) in digests.iter().enumerate() {
            assert!(!digests[..at].contains(digest), "digest {at} equals an earlier one");
        }
        assert_eq!(list(&[1, 2], false), Exceptions::new(ids(&[2, 1])).digest());
    }

    #[test]
    fn filter_rejects_most_unlisted_tenants() {
        let excepted = ExceptionSet::from(Exceptions::new(ids(&(0..500).collect::<Vec<_>>())));
        let unlisted = ids(&(1_000..2_000).collect::<Vec<_>>());
        let passed = unlisted.iter().map(TenantLookup::new).filter(|lookup| {
            let (word, bit) = lookup.place;
            excepted.filter[word] & bit != 0
        });
        // 500 of 4,096 bits: 115 expected, with a standard deviation of 10.
        assert!(passed.count() < 200);
    }

    #[test]
    fn refusals_are_added_to_report() {
        let reported = Exceptions::new([tenant_id("a"), tenant_id("c")]);
        let b = tenant_id("b");
        let c = tenant_id("c");
        assert_eq!(reported.with([&b, &c].into_iter()).tenants, [tenant_id("a"), b, c]);
    }
}
