//! The files with the names of applications, one for each life of a tenant whose portal was used.
//!
//! Every write passes [`Files::merge`], which checks the life and the region with the documents of that moment.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use graticule_node_control::mirror::Mirror;
use graticule_node_control::peer_calls::Peers;
use graticule_node_control::regional::permits_all_data;
use graticule_node_data::{DataDirectory, Invalid, Loaded, Store, StoreFault, StoreKind};
use graticule_node_editing::key_id;
use graticule_node_policy::policy::{Consumers, Digest, Life, Policy, Tenant, TenantId};
use graticule_node_portal_core::names::{Names, Topic};
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::now_ms;

/// The names that a node keeps for portals. It has no thread and no index until they are first needed.
#[derive(Debug)]
pub struct NameStore {
    pub(super) shared: Arc<NodeState>,
    pub(super) world: World,
    pub(super) peers: Peers,
    /// The thread for the work that needs no file.
    pub(super) background: Arc<Background>,
    pub(super) mirror: Arc<Mirror>,
    files: Store,
    /// The index of the files. Only background threads take the lock, and hold it while they use the disk.
    slots: Mutex<Option<BTreeMap<Owner, Slot>>>,
    /// Whether files have changed since they were last compared with their keepers.
    pub(super) has_changed: AtomicBool,
    pub(super) first_use: Notify,
}

/// The life of a tenant that names belong to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Owner {
    pub(super) tenant: TenantId,
    pub(super) life: Life,
}

/// What a node remembers about one file.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) digest: Digest,
    /// Rises whenever someone may begin to rely on this copy, which cancels a removal that was decided before.
    pub(super) pins: u64,
    /// Stands for the contents and the keepers when all of those last had it.
    pub(super) settled: Option<Digest>,
    /// The rounds that have failed to settle it.
    pub(super) failures: u32,
    /// When the node found that its region is not permitted.
    pub(super) forbidden_since: Option<Instant>,
}

/// The access to all files, on their thread.
pub(super) struct Files<'f> {
    pub(super) store: &'f NameStore,
    pub(super) slots: &'f mut BTreeMap<Owner, Slot>,
}

impl NameStore {
    pub fn new(
        shared: Arc<NodeState>,
        world: World,
        peers: Peers,
        background: Arc<Background>,
        data: &DataDirectory,
    ) -> Arc<Self> {
        let store = Arc::new(Self {
            mirror: Mirror::new(&shared),
            shared,
            world,
            peers,
            background,
            files: data.store(StoreKind::PortalNames),
            slots: Mutex::default(),
            has_changed: AtomicBool::new(false),
            first_use: Notify::new(),
        });
        store
            .files
            .on_erasure(&store, |store, _, round| async move { round.run(move || store.erase()).await });
        store
    }

    /// Deletes the names of all erased tenants.
    fn erase(&self) -> io::Result<()> {
        let mut slots = self.slots.lock();
        let erased = self.shared.erased_lives();
        let is_erased = |owner: &Owner| erased.covers(owner.tenant.as_str(), &owner.life);
        if let Some(slots) = &mut *slots {
            slots.retain(|owner, _| !is_erased(owner));
        }
        for owner in self.owners()?.into_iter().filter(is_erased) {
            self.files.remove(&owner.file_name())?;
        }
        Ok(())
    }

    fn owners(&self) -> io::Result<Vec<Owner>> {
        Ok(self.files.list("")?.iter().filter_map(|name| Owner::of_file(name)).collect())
    }

    /// Returns the names in a file, and their digest.
    fn load(&self, owner: &Owner) -> io::Result<Loaded<(Names, Digest)>> {
        self.files.load(&owner.file_name(), Names::BYTES_MAX, |bytes| {
            Ok((Names::decode(&bytes).map_err(|_| Invalid::Damaged)?, Digest::of(&bytes)))
        })
    }
}

/// Runs a job on the thread of the store. Logs its error, and returns `None` then.
pub(super) async fn with_files<T: Send + 'static>(
    store: &Arc<NameStore>,
    job: impl FnOnce(&mut Files<'_>) -> io::Result<T> + Send + 'static,
) -> Option<T> {
    if store.files.fault() == Some(StoreFault::Hanging) {
        return None;
    }
    let own = Arc::clone(store);
    let running = store.files.run(move |_| {
        let mut slots = own.slots.lock();
        let slots = match &mut *slots {
            Some(slots) => slots,
            absent => absent.insert(load(&own)?),
        };
        job(&mut Files { store: &own, slots })
    });
    running.await.inspect_err(|error| tracing::warn!(%error,  "cannot use the names of portals")).ok()
}

/// Returns whether the node has no file of names.
pub(super) fn is_empty(store: &NameStore) -> bool {
    store.owners().is_ok_and(|owners| owners.is_empty())
}

impl Files<'_> {
    pub(super) fn digest(&self, owner: &Owner) -> Option<Digest> {
        self.slots.get(owner).map(|slot| slot.digest)
    }

    /// Like [`digest`](Self::digest), for a peer that may then delete its own copy.
    pub(super) fn pin(&mut self, owner: &Owner) -> Option<Digest> {
        let slot = self.slots.get_mut(owner)?;
        slot.pins += 1;
        Some(slot.digest)
    }

    /// Returns the contents of a file, if the node has it.
    pub(super) fn bytes(&self, owner: &Owner) -> io::Result<Option<Vec<u8>>> {
        if !self.slots.contains_key(owner) {
            return Ok(None);
        }
        self.store.files.read(&owner.file_name(), Names::BYTES_MAX)
    }

    /// Adds records to a file, and returns when they are durable. A damaged file is replaced.
    pub(super) fn merge(&mut self, owner: &Owner, new: Names) -> io::Result<()> {
        let store = self.store;
        let snapshot = store.shared.snapshot();
        let tenant = owner
            .find(&snapshot.policy)
            .filter(|tenant| permits_all_data(&snapshot.policy, tenant, &store.peers.region));
        let tenant =
            tenant.ok_or_else(|| io::Error::other(format!("`{}` has left this region", owner.tenant)))?;
        let (names, old) = store.load(owner)?.current().unzip();
        let mut names = names.unwrap_or_default();
        names.merge(new);
        let none = Consumers::default();
        names.prune(
            existing_topics(tenant.gate.as_ref().map_or(&none, |gate| &gate.consumers)),
            now_ms(store),
        );
        names.prune_sign_ins(store.shared.time.passed_s());
        let bytes = names.encode();
        if bytes.len() > Names::BYTES_MAX {
            return Err(owner.invalid(format!("it would exceed {} bytes", Names::BYTES_MAX)));
        }
        let digest = Digest::of(&bytes);
        if old != Some(digest) {
            let written = store.files.replace(&owner.file_name(), &bytes);
            store.files.report(&written);
            written?;
            store.mirror.handle_change();
        }
        let slot = self.slots.entry(owner.clone()).or_insert_with(|| Slot::new(digest));
        slot.digest = digest;
        slot.pins += 1;
        store.has_changed.store(true, Ordering::Relaxed);
        store.first_use.notify_one();
        Ok(())
    }

    pub(super) fn remove(&mut self, owner: &Owner) -> io::Result<()> {
        self.store.files.remove(&owner.file_name())?;
        self.slots.remove(owner);
        Ok(())
    }
}

impl Slot {
    fn new(digest: Digest) -> Self {
        Self { digest, pins: 0, settled: None, failures: 0, forbidden_since: None }
    }
}

impl Owner {
    /// Returns the tenant, if it is in force with this life.
    pub(super) fn find<'p>(&self, policy: &'p Policy) -> Option<&'p Arc<Tenant>> {
        policy.tenant(policy.tenant_in_life(&self.tenant, &self.life)?)
    }

    pub(super) fn invalid(&self, problem: impl std::fmt::Display) -> io::Error {
        io::Error::new(ErrorKind::InvalidData, format!("the file of `{}`: {problem}", self.tenant))
    }

    fn file_name(&self) -> String {
        format!("{}+{}.json", self.tenant, self.life)
    }

    fn of_file(name: &str) -> Option<Self> {
        let (tenant, life) = name.strip_suffix(".json")?.split_once('+')?;
        Some(Self { tenant: tenant.parse().ok()?, life: life.parse().ok()? })
    }
}

/// Returns the test whether a record is about something that a document has.
fn existing_topics(consumers: &Consumers) -> impl Fn(&Topic) -> bool {
    let applications = consumers.all().iter().filter_map(|consumer| consumer.application.as_deref());
    let teams: BTreeSet<_> = applications.map(|application| &*application.team).collect();
    let keys: BTreeSet<_> = consumers.keys().map(|(digest, _)| key_id(digest)).collect();
    move |topic: &Topic| match topic {
        Topic::Team(hash) => teams.contains(hash.as_str()),
        Topic::Key(id) => keys.contains(id),
        Topic::Application(application)
        | Topic::Creation(application)
        | Topic::Request { application, .. }
        | Topic::Decision { application, .. } => consumers.named(application).is_some(),
    }
}

/// Reads the index. A file that cannot be read is listed too, so that nobody takes it for an absent one.
fn load(store: &NameStore) -> io::Result<BTreeMap<Owner, Slot>> {
    let slot = |owner| match store.load(&owner) {
        Ok(Loaded::Current((_, digest))) => Some((owner, Slot::new(digest))),
        Ok(Loaded::Newer) | Err(_) => Some((owner, Slot::new(Digest([0; 32])))),
        Ok(Loaded::Absent | Loaded::Discarded) => None,
    };
    Ok(store.owners()?.into_iter().filter_map(slot).collect())
}
