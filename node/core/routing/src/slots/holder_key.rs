//! The hash key under which the slots of one client at one resource are counted.

use std::num::NonZeroU64;

use graticule_node_base::client_key::ClientKey;

/// A resource with a limited number of request slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Resource {
    /// The worker that handles the request.
    Worker,
    /// A pool, identified by [`PoolCounts::key`](crate::pool::PoolCounts::key).
    Pool(NonZeroU64),
}

/// The key of one client's slots at one resource. Different pairs have different keys, except for hash
/// collisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HolderKey(NonZeroU64);

impl HolderKey {
    /// Returns the key for the slots of `client` at `resource`.
    #[inline]
    pub fn new(resource: Resource, client: ClientKey) -> Self {
        let resource = match resource {
            Resource::Worker => 0,
            Resource::Pool(key) => key.get(),
        };
        Self::of(mix(client.number() ^ mix(resource)))
    }

    /// Returns the key for the client's queued requests for these slots, which are counted in the same
    /// tables.
    pub fn queued(self) -> Self {
        Self::of(mix(self.number().wrapping_add(1)))
    }

    fn of(number: u64) -> Self {
        Self(NonZeroU64::new(number).unwrap_or(NonZeroU64::MIN))
    }

    /// Returns the key as a number. Every bit depends on both the client and the resource.
    #[inline]
    pub fn number(self) -> u64 {
        self.0.get()
    }
}

/// The finalizer of splitmix64: one-to-one, and every bit of the result depends on every bit of
/// `number`.
fn mix(number: u64) -> u64 {
    let mixed = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ mixed >> 31
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::IpAddr;

    use super::*;

    #[test]
    fn clients_resources_and_queues_have_keys_of_their_own() {
        let mut keys = BTreeSet::new();
        for last in 0..100 {
            let client = ClientKey::of(IpAddr::from([192, 0, 2, last]));
            for resource in
                [Resource::Worker, Resource::Pool(NonZeroU64::MIN), Resource::Pool(NonZeroU64::MAX)]
            {
                let key = HolderKey::new(resource, client);
                assert_eq!(key, HolderKey::new(resource, client));
                assert!(keys.insert(key.number()) && keys.insert(key.queued().number()));
            }
        }
    }
}
