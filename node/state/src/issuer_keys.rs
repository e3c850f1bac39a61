//! The fetched keys of token issuers, which the control runtime publishes and workers read.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use graticule_node_atomics::Moment;
use graticule_node_policy::gate::issuer::IssuerState;
use graticule_node_policy::policy::{KeyId, KeySource};
use tokio::sync::Notify;

/// The issuers of all tenants, by the source of their keys.
pub type IssuerTable = BTreeMap<Arc<KeySource>, Arc<Issuer>>;

#[derive(Debug, Default)]
pub struct IssuerKeys {
    table: ArcSwap<IssuerTable>,
    /// Rises whenever the keys of any issuer change.
    version: AtomicU64,
    table_replaced: Notify,
    /// The number of fetches that have succeeded.
    pub successes: AtomicU64,
    /// The number of fetches that have failed.
    pub failures: AtomicU64,
}

/// The signing keys of one token issuer, and the workers' requests to fetch them again when a key is missing or wrong.
#[derive(Debug)]
pub struct Issuer {
    state: ArcSwap<IssuerState>,
    state_replaced: Notify,
    /// The ids of keys that tokens have named, or 0. One id can displace another, which is then named again.
    missing: [AtomicU64; MISSING_SLOTS],
    /// Whether a signature has been wrong, which a replaced key would explain.
    needs_replacement: AtomicBool,
    /// Notified when a key becomes wanted.
    pub key_requested: Notify,
}

impl IssuerKeys {
    /// Returns the version of all keys. Tokens that were verified under another one must be verified again.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Returns all issuers.
    pub fn table(&self) -> Arc<IssuerTable> {
        self.table.load_full()
    }

    /// Returns the issuer of a source. There is none for a moment after a document has added it.
    pub fn get(&self, source: &KeySource) -> Option<Arc<Issuer>> {
        self.table.load().get(source).cloned()
    }

    /// Waits until a source has an issuer.
    pub async fn added(&self, source: &KeySource) {
        until(&self.table_replaced, || self.table.load().contains_key(source)).await;
    }

    pub fn set_table(&self, table: IssuerTable) {
        self.table.store(Arc::new(table));
        self.version.fetch_add(1, Ordering::Release);
        self.table_replaced.notify_waiters();
    }

    /// Publishes the state of one issuer.
    pub fn publish(&self, issuer: &Issuer, state: &IssuerState) {
        let digest = |state: &IssuerState| state.keys().map(|keys| keys.digest());
        let before = issuer.state.swap(Arc::new(state.clone()));
        if digest(&before) != digest(state) {
            self.version.fetch_add(1, Ordering::Release);
        }
        issuer.state_replaced.notify_waiters();
    }
}

impl Issuer {
    pub fn new(now: Moment) -> Self {
        Self {
            state: ArcSwap::from_pointee(IssuerState::new(now)),
            state_replaced: Notify::new(),
            missing: Default::default(),
            needs_replacement: AtomicBool::new(false),
            key_requested: Notify::new(),
        }
    }

    pub fn state(&self) -> Arc<IssuerState> {
        self.state.load_full()
    }

    /// Waits until the state is another one than `seen`.
    pub async fn changed_from(&self, seen: &Arc<IssuerState>) {
        until(&self.state_replaced, || !Arc::ptr_eq(&self.state.load(), seen)).await;
    }

    /// Asks for a fetch, because a token names a missing key.
    pub fn want(&self, id: KeyId) {
        let id = id.0.get();
        if self.missing[id as usize % MISSING_SLOTS].swap(id, Ordering::AcqRel) != id {
            self.key_requested.notify_one();
        }
    }

    /// Asks for a fetch, because no key verifies a token that names a known one or none.
    pub fn want_replacement(&self) {
        if !self.needs_replacement.swap(true, Ordering::AcqRel) {
            self.key_requested.notify_one();
        }
    }

    /// Returns whether a replaced key has been asked for since the last call.
    pub fn take_replacement_request(&self) -> bool {
        self.needs_replacement.swap(false, Ordering::AcqRel)
    }

    /// Returns the keys that have been asked for since the last call.
    pub fn take_missing(&self) -> impl Iterator<Item = KeyId> {
        self.missing.iter().filter_map(|slot| NonZeroU64::new(slot.swap(0, Ordering::AcqRel)).map(KeyId))
    }
}

/// Waits until `is_done` holds, which can change only before `changed` notifies its waiters.
async fn until(changed: &Notify, is_done: impl Fn() -> bool) {
    loop {
        let notified = pin!(changed.notified());
        if is_done() {
            return;
        }
        notified.await;
    }
}

const MISSING_SLOTS: usize = 32;

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use graticule_node_policy::policy::KeyLocation;

    use super::*;

    fn table(url: &str) -> IssuerTable {
        let source = KeySource {
            location: KeyLocation::KeySet(url.into()),
            authorities: Arc::default(),
            networks: None,
        };
        [(Arc::new(source), Arc::new(Issuer::new(Moment::default())))].into()
    }

    fn id(number: usize) -> KeyId {
        KeyId(NonZeroU64::new(number as u64).unwrap())
    }

    #[test]
    fn request_waits_until_a_table_has_its_source() {
        let keys = IssuerKeys::default();
        let missing = table("https://a.example");
        let source = Arc::clone(missing.keys().next().unwrap());
        let mut added = pin!(keys.added(&source));
        assert_eq!(added.as_mut().now_or_never(), None);
        keys.set_table(table("https://b.example"));
        assert_eq!(added.as_mut().now_or_never(), None);
        let version = keys.version();
        keys.set_table(missing);
        assert_eq!(added.now_or_never(), Some(()));
        assert!(keys.version() > version, "the keys of the removed issuer are no longer valid");
    }

    #[test]
    fn state_with_the_same_keys_wakes_requests_and_keeps_verified_tokens_valid() {
        let keys = IssuerKeys::default();
        let issuer = Issuer::new(Moment::default());
        let seen = issuer.state();
        let version = keys.version();
        let mut changed = pin!(issuer.changed_from(&seen));
        assert_eq!(changed.as_mut().now_or_never(), None);
        keys.publish(&issuer, &IssuerState::new(Moment::from_millis(1)));
        assert_eq!((changed.now_or_never(), keys.version()), (Some(()), version));
    }

    #[test]
    fn missing_key_causes_one_notification_until_it_is_taken() {
        let issuer = Issuer::new(Moment::default());
        let notifies = || {
            issuer.want(id(7));
            issuer.key_requested.notified().now_or_never().is_some()
        };
        assert_eq!([notifies(), notifies()], [true, false]);
        assert_eq!(issuer.take_missing().collect::<Vec<_>>(), [id(7)]);
        assert_eq!(issuer.take_missing().count(), 0);
        assert!(notifies());
    }

    #[test]
    fn number_of_wanted_keys_is_limited() {
        let issuer = Issuer::new(Moment::default());
        (1..=1_000).for_each(|number| issuer.want(id(number)));
        let missing: Vec<_> = issuer.take_missing().collect();
        assert_eq!(missing.len(), MISSING_SLOTS);
        assert!(missing.contains(&id(1_000)));
    }
}
