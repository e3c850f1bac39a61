//! One budget with its state at this node, and what all budgets of the node have in common.

use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher};
use std::mem::discriminant;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use atomic_waker::AtomicWaker;
use crossbeam_queue::SegQueue;
use foldhash::quality::FixedState;
use graticule_node_atomics::{Bucket, Moment, Quota};
use graticule_node_base::RegionSet;
use graticule_node_policy::policy::{Budget, BudgetLimit, Indexed, Tenant};
use siphasher::sip::SipHasher13;

use super::clients::{ClientId, ClientTable, TenantUsage};
use super::key::BudgetKey;
use super::leased::LeasedBucket;
use super::meter::Meter;

/// Enforces one version of a budget.
#[derive(Debug)]
pub struct Limiter {
    /// The names of tenant and budget.
    pub key: BudgetKey,
    pub budget: SharedBudget,
    /// The value of the header `RateLimit-Policy`.
    pub policy_header: Arc<str>,
    pub meter: Arc<Meter>,
    pub(super) counter: Counter,
    pub(super) usage: Arc<TenantUsage>,
    pub(super) node: Arc<NodeWide>,
}

/// What a limiter takes from.
#[derive(Debug)]
pub(super) enum Counter {
    Buckets(Arc<Buckets>),
    Leased(Arc<LeasedBucket>),
    /// This many places, which the meter counts.
    InFlight(u32),
}

/// The buckets of a rate that is not strict. A level has another meaning under another rate or burst, so a changed
/// limit has new ones.
#[derive(Debug)]
pub(super) struct Buckets {
    pub(super) quota: Quota,
    /// A hash of the budget's key and limit, which is equal at all nodes.
    pub(super) version: u64,
    /// The number under which the node's table has the buckets of its clients.
    pub(super) number: u64,
    /// The bucket of [`ClientId::TENANT`].
    pub(super) of_tenant: Bucket,
    /// The client whose bucket is full last, and that time in microseconds.
    pub(super) emptiest: [AtomicU64; 2],
    /// Until when the budget counts as approximate, because the nodes miss requests of a client, in microseconds.
    pub(super) approximate_until: AtomicU64,
    /// Set if the node has restored clients from version 1 of the saved buckets. It has hashed all but the client.
    pub(super) version_1: OnceLock<Box<DefaultHasher>>,
}

/// What all limiters of a node share, under all its policies.
#[derive(Debug, Default)]
pub(super) struct NodeWide {
    pub(super) seed: u64,
    pub(super) clients: OnceLock<ClientTable>,
    clients_max: u32,
    /// What the reporter has to look at. Each limiter and each bucket is in it about once.
    pub(super) changes: SegQueue<Change>,
    pub(super) reporter: AtomicWaker,
    delay_micros: AtomicU64,
    others: AtomicU32,
    misses_peers: AtomicBool,
}

/// What a request has changed.
#[derive(Debug)]
pub(super) enum Change {
    /// The counters, or the number of requests in flight.
    Meter(Arc<Limiter>),
    Bucket {
        limiter: Arc<Limiter>,
        client: ClientId,
        audience: Audience,
        at: Moment,
    },
}

/// The regions whose nodes may hear of a bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    /// It names no client, so every region may.
    All,
    /// The regions, and the hash of the list of names that gives the set its meaning.
    Recording(RegionSet, u64),
}

/// The other nodes, as far as budgets depend on them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Peers {
    /// The number of nodes with which this one exchanges reports.
    pub count: u32,
    /// The longest round trip to one of them.
    pub round_trip: Duration,
    /// Whether a member of the mesh is not among them, and may be admitting requests.
    pub is_incomplete: bool,
}

/// What a new limiter is built on.
#[derive(Clone, Copy)]
pub(super) struct Origin<'a> {
    pub(super) node: &'a Arc<NodeWide>,
    pub(super) usage: &'a Arc<TenantUsage>,
    /// The limiter with the same key under the last policy.
    pub(super) previous: Option<&'a Limiter>,
}

/// A budget in the list that all tenants of a plan share.
#[derive(Debug, Clone)]
pub struct SharedBudget {
    all: Indexed<Budget>,
    at: usize,
}

impl SharedBudget {
    pub(super) fn all(tenant: &Tenant) -> impl Iterator<Item = Self> {
        (0..tenant.budgets.len()).map(|at| Self { all: tenant.budgets.clone(), at })
    }
}

impl Deref for SharedBudget {
    type Target = Budget;

    #[inline]
    fn deref(&self) -> &Budget {
        &self.all[self.at]
    }
}

impl Limiter {
    pub(super) fn new(key: BudgetKey, budget: SharedBudget, origin: Origin<'_>) -> Self {
        let previous = origin.previous.filter(|previous| {
            discriminant(&previous.budget.limit) == discriminant(&budget.limit)
                && previous.budget.unit == budget.unit
        });
        let meter =
            previous.map_or_else(|| Arc::new(Meter::new(&budget)), |previous| Arc::clone(&previous.meter));
        let counter = match budget.limit {
            BudgetLimit::Fleet { strict: true, .. } => {
                Counter::Leased(previous.and_then(Self::leased).cloned().unwrap_or_default())
            }
            BudgetLimit::Fleet { quota, .. }
            | BudgetLimit::PerAddress(quota)
            | BudgetLimit::PerConsumer(quota)
            | BudgetLimit::PerSubject(quota)
            | BudgetLimit::PerValue(quota) => {
                let version = version(&key, &budget, quota);
                let same = previous.and_then(Self::buckets).filter(|buckets| buckets.version == version);
                let new = || Arc::new(Buckets::new(quota, version, origin.node.hash((&key, version))));
                Counter::Buckets(same.map_or_else(new, Arc::clone))
            }
            BudgetLimit::InFlight(max) => Counter::InFlight(max),
            // Quotas have no limiter.
            BudgetLimit::Calendar { .. } => Counter::InFlight(u32::MAX),
        };
        Self {
            key,
            policy_header: policy_header(&budget).into(),
            budget,
            meter,
            counter,
            usage: Arc::clone(origin.usage),
            node: Arc::clone(origin.node),
        }
    }

    /// Returns the bucket of a strict budget, which outlasts changes of its rate and burst.
    pub fn leased(&self) -> Option<&Arc<LeasedBucket>> {
        if let Counter::Leased(leased) = &self.counter { Some(leased) } else { None }
    }

    pub(super) fn buckets(&self) -> Option<&Arc<Buckets>> {
        if let Counter::Buckets(buckets) = &self.counter { Some(buckets) } else { None }
    }
}

impl Buckets {
    fn new(quota: Quota, version: u64, number: u64) -> Self {
        Self {
            quota,
            version,
            number,
            of_tenant: Bucket::default(),
            emptiest: Default::default(),
            approximate_until: AtomicU64::default(),
            version_1: OnceLock::new(),
        }
    }
}

impl NodeWide {
    pub(super) fn new(seed: u64, bytes_max: u64) -> Self {
        Self { seed, clients_max: ClientTable::capacity_within(bytes_max), ..Self::default() }
    }

    /// Returns a hash that clients cannot predict, and that differs between nodes.
    pub(super) fn hash(&self, value: impl Hash) -> u64 {
        FixedState::with_seed(self.seed).hash_one(value)
    }

    #[inline]
    pub(super) fn table(&self) -> &ClientTable {
        self.clients.get_or_init(|| ClientTable::new(self.clients_max, self.seed))
    }

    pub(super) fn enqueue(&self, change: Change) {
        self.changes.push(change);
        self.reporter.wake();
    }

    pub(super) fn set_peers(&self, peers: Peers) {
        self.delay_micros.store(peers.delay().as_micros() as u64, Relaxed);
        self.others.store(peers.count, Relaxed);
        self.misses_peers.store(peers.is_incomplete, Relaxed);
    }

    #[inline]
    pub(super) fn delay(&self) -> Duration {
        Duration::from_micros(self.delay_micros.load(Relaxed))
    }

    /// Returns the number of nodes that exchange reports, with this one.
    pub(super) fn nodes(&self) -> u32 {
        self.others.load(Relaxed).saturating_add(1)
    }

    pub(super) fn misses_peers(&self) -> bool {
        self.misses_peers.load(Relaxed)
    }
}

impl Peers {
    /// Returns the least time between two reports. It grows with the fleet, so that a node with up to 250 peers sends
    /// at most 500 a second.
    pub fn interval(self) -> Duration {
        (INTERVAL_PER_PEER * self.count).clamp(INTERVAL_MIN, INTERVAL_MAX)
    }

    /// Returns the longest time from a request at a peer until this node has its report, even if that is lost once.
    fn delay(self) -> Duration {
        if self.count == 0 {
            return Duration::ZERO;
        }
        (self.interval() + self.round_trip * 3 / 2 + SCHEDULING_TIME).min(DELAY_MAX)
    }
}

/// Nodes compare the result, so it must not change between releases.
fn version(key: &BudgetKey, budget: &Budget, Quota { rate, burst }: Quota) -> u64 {
    let per = match budget.limit {
        BudgetLimit::PerAddress(_) => "address".to_owned(),
        BudgetLimit::PerConsumer(_) => "consumer".to_owned(),
        BudgetLimit::PerSubject(_) => "subject".to_owned(),
        _ => budget.value.as_ref().map_or_default(ToString::to_string),
    };
    let mut hasher = SipHasher13::new();
    for text in [key.as_str(), budget.unit.into_str(), &per] {
        hasher.write(text.as_bytes());
        hasher.write(&[0]);
    }
    for number in [rate.requests(), rate.seconds(), burst, budget.local.into()] {
        hasher.write(&number.to_be_bytes());
    }
    hasher.finish()
}

/// Describes a budget as in draft-ietf-httpapi-ratelimit-headers.
fn policy_header(budget: &Budget) -> String {
    let name = &budget.name;
    match budget.limit {
        BudgetLimit::Fleet { quota, .. }
        | BudgetLimit::PerAddress(quota)
        | BudgetLimit::PerConsumer(quota)
        | BudgetLimit::PerSubject(quota)
        | BudgetLimit::PerValue(quota) => {
            let unit = if budget.is_for_models() { ";qu=\"tokens\"" } else { "" };
            format!("\"{name}\";q={};w={}{unit}", quota.rate.requests(), quota.rate.seconds())
        }
        BudgetLimit::Calendar { limit, .. } => format!("\"{name}\";q={limit}"),
        BudgetLimit::InFlight(requests) => format!("\"{name}\";q={requests};qu=\"concurrent-requests\""),
    }
}

const INTERVAL_MIN: Duration = Duration::from_millis(25);
const INTERVAL_PER_PEER: Duration = Duration::from_millis(2);
const INTERVAL_MAX: Duration = Duration::from_millis(500);
/// How long a report may wait for a thread at both ends.
const SCHEDULING_TIME: Duration = Duration::from_millis(25);
const DELAY_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::testing::policy_with_budgets;

    use super::*;

    const EACH: &str = "rate = '5/s', per = 'address'";

    fn limiter(keys: &str, previous: Option<&Limiter>) -> Limiter {
        let policy = policy_with_budgets(&format!("logins = {{ {keys} }}"));
        let budget = SharedBudget::all(&policy.tenants[0]).next().unwrap();
        let origin = Origin { node: &Arc::default(), usage: &Arc::default(), previous };
        Limiter::new("a/logins".parse().unwrap(), budget, origin)
    }

    #[test]
    fn policy_header_has_the_quota_and_its_window_in_seconds() {
        for (keys, expected) in [
            ("rate = '10/m', burst = 5, per = 'address'", "\"logins\";q=10;w=60"),
            ("rate = '1000/s'", "\"logins\";q=1000;w=1"),
            ("rate = '60/h'", "\"logins\";q=60;w=3600"),
        ] {
            assert_eq!(&*limiter(keys, None).policy_header, expected);
        }
    }

    #[test]
    fn meter_outlasts_a_new_limit_but_not_another_kind_of_limit() {
        let before = limiter("rate = '5/s'", None);
        let keeps_meter = |keys| Arc::ptr_eq(&limiter(keys, Some(&before)).meter, &before.meter);
        assert_eq!(["rate = '9/m'", "rate = '5/s', strict = true"].map(keeps_meter), [true; 2]);
        assert_eq!([EACH, "in_flight_max = 5", "rate = '5/s', unit = 'tokens'"].map(keeps_meter), [false; 3]);
    }

    #[test]
    fn only_another_limit_starts_with_new_buckets() {
        let before = limiter(EACH, None);
        let keeps_buckets = |keys: &str| {
            Arc::ptr_eq(limiter(keys, Some(&before)).buckets().unwrap(), before.buckets().unwrap())
        };
        assert!(keeps_buckets(&format!("{EACH}, shadow = true, path_prefix = '/login'")));
        assert!(!keeps_buckets(&format!("{EACH}, burst = 6")));
        assert!(!keeps_buckets("rate = '6/s', burst = 5, per = 'address'"));
    }
}
