//! A store with two tenants, and requests and responses written as text.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::cache_outcome::CacheReason;
use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_http::headers::Headers;
use graticule_node_policy::document::testing::{loaded, tenant};
use graticule_node_policy::policy::{Policy, Tenant};
use http::{Method, StatusCode, Uri};

use crate::{
    Arena, Body, Caller, Entry, Exchange, Extent, Freshness, Head, Lookup, Memory, Profile, Request, Secret,
    Store, Sweep, Ticket,
};

pub(crate) struct Node {
    pub(crate) store: Store<()>,
    pub(crate) policy: Policy,
    pub(crate) now: Moment,
    pub(crate) wall: Duration,
    /// The regions that requests permit. The first one responds.
    pub(crate) regions: RegionSet,
}

/// A request for `a.example` or `b.example`.
pub(crate) struct Get {
    tenant: Arc<Tenant>,
    url: Uri,
    headers: Headers,
    profile: Profile,
}

/// The arena of a test's thread.
#[derive(Debug)]
struct ThreadMemory;

thread_local! {
    static ARENA: RefCell<Arena> = RefCell::default();
}

impl Memory for ThreadMemory {
    fn take(&self, bytes: usize) -> Extent {
        ARENA.with_borrow_mut(|arena| arena.take(bytes))
    }

    fn give_back(&self, extent: Extent) {
        ARENA.with_borrow_mut(|arena| arena.give_back(extent));
    }
}

pub(crate) fn memory() -> Arc<dyn Memory> {
    Arc::new(ThreadMemory)
}

impl Node {
    pub(crate) fn new(keys: &str) -> Self {
        let mut store = Store::default();
        store.set_bytes_max(BYTES_MAX);
        let wall = crate::date::parse(NOON.as_bytes()).unwrap();
        Self { store, policy: policy(keys), now: Moment::from_millis(1_000), wall, regions: regions(&[0]) }
    }

    pub(crate) fn pass(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
    }

    pub(crate) fn get(&self, url: &str, lines: &str) -> Get {
        let tenant = Arc::clone(&self.policy.tenants[usize::from(url.starts_with('b'))]);
        let url = format!("http://{url}").parse().unwrap();
        // A line that begins with `-` is removed before the cache sees the request.
        let presented = headers(&lines.replace("\n-", "\n"));
        let mut headers = headers(lines);
        headers.retain(|name, _| !name.starts_with(b"-"));
        let consumers = &tenant.gate.as_ref().unwrap().consumers;
        let is_consumer = headers.contains("x-graticule-consumer");
        let caller = Caller {
            is_consumer,
            ask: None,
            consumers,
            presented: &presented,
            content_rule: None,
            pool: None,
            regions: self.regions,
        };
        let profile = request(&tenant, &url, &headers).profile(&caller, Secret([1, 2]));
        Get { tenant, url, headers, profile }
    }

    pub(crate) fn entry(
        &self,
        get: &Get,
        status: u16,
        lines: &str,
        content: &[u8],
    ) -> Result<Arc<Entry>, CacheReason> {
        let exchange = Exchange {
            request: request(&get.tenant, &get.url, &get.headers),
            profile: &get.profile,
            consumers: &get.tenant.gate.as_ref().unwrap().consumers,
            region: self.regions.iter().next().unwrap(),
            sent: self.now,
            received: self.now,
            wall: self.wall,
        };
        let status = StatusCode::from_u16(status).unwrap();
        let response = headers(lines);
        let freshness = Freshness::of(&exchange, status, &response)?;
        let head = Head::new(&exchange, status, &response, freshness, &memory());
        let mut body = Body::default();
        body.push(content, &memory());
        body.seal(&memory());
        Ok(Arc::new(Entry { head, body: Arc::new(body) }))
    }

    pub(crate) fn begin(&mut self, get: &Get) -> Ticket {
        self.store.begin(
            &get.lookup(&self.policy),
            &self.policy,
            self.regions.iter().next().unwrap(),
            Some(()),
        )
    }

    pub(crate) fn complete(&mut self, ticket: Ticket, get: &Get, response: &str, body_bytes: usize) {
        let entry = self.entry(get, 200, response, &vec![0; body_bytes]).unwrap();
        self.store.complete(ticket, &entry, &self.policy, self.now);
    }

    pub(crate) fn put(&mut self, url: &str, request: &str, response: &str, body_bytes: usize) {
        let get = self.get(url, request);
        let ticket = self.begin(&get);
        self.complete(ticket, &get, response, body_bytes);
    }

    pub(crate) fn find(&self, url: &str, request: &str) -> Option<Arc<Entry>> {
        self.store.find(&self.get(url, request).lookup(&self.policy), self.now).ok().cloned()
    }

    pub(crate) fn has(&self, url: &str, request: &str) -> bool {
        self.find(url, request).is_some()
    }

    pub(crate) fn sweep(&mut self) {
        let mut sweep = Sweep::default();
        while self.store.sweep(&mut sweep, &self.policy, self.now) {}
    }
}

impl Get {
    pub(crate) fn lookup<'a>(&'a self, policy: &'a Policy) -> Lookup<'a> {
        Lookup { tenant: &self.tenant, fleet: &policy.fleet, profile: &self.profile, headers: &self.headers }
    }
}

fn request<'a>(tenant: &'a Tenant, url: &'a Uri, headers: &'a Headers) -> Request<'a> {
    Request {
        settings: &tenant.gate.as_ref().unwrap().general.cache.as_ref().unwrap().table,
        method: &Method::GET,
        authority: url.authority().unwrap(),
        target: url.path_and_query().unwrap(),
        path: url.path(),
        headers,
    }
}

/// Returns the tenants `a` and `b`, which both have these keys.
pub(crate) fn policy(keys: &str) -> Policy {
    let sources = ["a", "b"].map(|id| {
        let mut source = tenant(id, "allow = ['any']");
        source.text = format!("{keys}\n{}", String::from_utf8_lossy(&source.text)).into();
        source
    });
    loaded(&sources).policy
}

pub(crate) fn regions(positions: &[usize]) -> RegionSet {
    positions.iter().copied().filter_map(RegionIndex::new).collect()
}

pub(crate) fn headers(lines: &str) -> Headers {
    lines.lines().map(|line| line.split_once(": ").unwrap()).collect()
}

pub(crate) const BYTES_MAX: usize = 1 << 20;
pub(crate) const NOON: &str = "Fri, 01 Jan 2027 12:00:00 GMT";
pub(crate) const FRESH: &str = "cache-control: max-age=60";
pub(crate) const URL: &str = "a.example/x";
