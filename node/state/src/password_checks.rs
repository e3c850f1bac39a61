//! Checks passwords on threads of their own, and remembers the results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::client_key::ClientKey;
use graticule_node_policy::gate::PasswordCheck;
use graticule_node_policy::policy::{Digest, TenantId};
use graticule_node_runtime::FairThreads;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

/// The checks of one node. Tenants take turns, and so do the clients of a tenant, so that one that guesses delays
/// another by one check.
///
/// Each waiting check belongs to a request in flight, whose limits therefore bound the queues.
#[derive(Debug, Default)]
pub struct PasswordChecks {
    pub threads: FairThreads<TenantId>,
    results: Arc<Mutex<PasswordResults>>,
    /// Only those with checks. Each has one permit.
    clients: Mutex<BTreeMap<Client, Arc<Semaphore>>>,
}

type Client = (TenantId, Option<ClientKey>);

/// The results of recent checks, by their digests. Wrong passwords do not displace right ones.
#[derive(Debug, Default)]
pub struct PasswordResults {
    right: Recent,
    wrong: Recent,
}

/// When `newer` is full, it replaces `older`.
#[derive(Debug, Default)]
struct Recent {
    newer: BTreeSet<Digest>,
    older: BTreeSet<Digest>,
}

/// A check's place among those of its client.
struct Place<'p> {
    checks: &'p PasswordChecks,
    client: Client,
    /// `None` while it is dropped.
    permits: Option<Arc<Semaphore>>,
}

impl PasswordChecks {
    /// Returns whether the password is right, or `None` if the check has not ended in time.
    pub async fn check(
        &self,
        tenant: &TenantId,
        client: Option<ClientKey>,
        check: PasswordCheck,
    ) -> Option<bool> {
        let digest = check.digest();
        let known = lock(&self.results).get(digest);
        if known.is_some() {
            return known;
        }
        let client = (tenant.clone(), client);
        let new = || Arc::new(Semaphore::new(1));
        let permits = Arc::clone(lock(&self.clients).entry(client.clone()).or_insert_with(new));
        let place = Place { checks: self, client, permits: Some(permits) };
        let results = Arc::clone(&self.results);
        let job = move || {
            // Browsers send many requests at once with the same password.
            let known = lock(&results).get(digest);
            let is_right = known.unwrap_or_else(|| check.run());
            lock(&results).insert(digest, is_right);
            is_right
        };
        let checking = async {
            let _permit = place.permits.as_ref()?.acquire().await.ok()?;
            let known = lock(&self.results).get(digest);
            if known.is_some() { known } else { self.threads.run(tenant, job).await }
        };
        tokio::time::timeout(WAIT_MAX, checking).await.ok()?
    }
}

impl PasswordResults {
    pub fn get(&mut self, check: Digest) -> Option<bool> {
        if self.right.touch(check) { Some(true) } else { self.wrong.touch(check).then_some(false) }
    }

    pub fn insert(&mut self, check: Digest, is_right: bool) {
        if is_right { &mut self.right } else { &mut self.wrong }.insert(check);
    }
}

impl Recent {
    /// Returns whether it has the digest, which it then keeps for longer.
    fn touch(&mut self, digest: Digest) -> bool {
        if self.older.remove(&digest) {
            self.insert(digest);
        }
        self.newer.contains(&digest)
    }

    fn insert(&mut self, digest: Digest) {
        if self.newer.len() == GENERATION_DIGESTS_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(digest);
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut clients = lock(&self.checks.clients);
        self.permits = None;
        if clients.get(&self.client).is_some_and(|permits| Arc::strong_count(permits) == 1) {
            clients.remove(&self.client);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

const GENERATION_DIGESTS_MAX: usize = 4_096;
const WAIT_MAX: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn right_password_outlives_any_number_of_guesses_and_stays_while_it_is_used() {
        let mut results = PasswordResults::default();
        let [used, unused] = ["used", "unused"].map(Digest::of);
        results.insert(used, true);
        results.insert(unused, true);
        let many = || (0..3 * GENERATION_DIGESTS_MAX).map(|number| Digest::of(number.to_be_bytes()));
        many().for_each(|guess| results.insert(guess, false));
        assert_eq!(results.get(unused), Some(true));
        for other in many() {
            results.insert(other, true);
            assert_eq!(results.get(used), Some(true));
        }
        assert_eq!(results.get(unused), None);
    }
}
