//! The sessions of pools with a `session_header` or an `affinity_cookie`. Clients get each session's id behind a tag that
//! names its pool and its backend, so that any node can find both.
//!
//! Clients can forge a tag. It only chooses among the regions, pools and backends that their request may use anyway.

use std::net::SocketAddr;

use graticule_node_base::RegionIndex;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::{AffinityCookie, Pool, PoolIndex, SessionHeader, Tenant, TrafficSplit};

use super::maglev::{address_hash, mixed};
use super::request_key;
use super::state::{Condition, PoolState};

/// The value of a session header or an affinity cookie, as clients have it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Session<'h> {
    pool_tag: u32,
    backend_tag: u32,
    /// The value that the backend has sent.
    pub id: &'h [u8],
}

/// The pool that has a request's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionPlace {
    pub region: RegionIndex,
    pub pool: PoolIndex,
}

impl<'h> Session<'h> {
    /// Describes the session `id` of a backend.
    pub fn new(header: &SessionHeader, backend: SocketAddr, id: &'h [u8]) -> Self {
        Self { pool_tag: header.pool_tag, backend_tag: backend_tag(backend), id }
    }

    /// Returns `None` for a value without a tag, such as one from before the pool had a `session_header`.
    pub fn parse(value: &'h [u8]) -> Option<Self> {
        let (tag, id) = value.strip_prefix(TAG_PREFIX.as_bytes())?.split_at_checked(TAG_DIGITS)?;
        let tag = u64::from_str_radix(std::str::from_utf8(tag).ok()?, 16).ok()?;
        Some(Self { pool_tag: (tag >> 32) as u32, backend_tag: tag as u32, id: id.strip_prefix(b".")? })
    }

    /// Returns the session of a request, if it is one of the pool with this `header`.
    pub fn of_request(header: &SessionHeader, headers: &'h Headers) -> Option<Self> {
        Self::parse(headers.get(&header.name)?).filter(|session| session.pool_tag == header.pool_tag)
    }

    /// Returns the session in a request's cookie, if it is one of the pool with this `cookie`.
    pub fn of_cookie(cookie: &AffinityCookie, headers: &'h Headers) -> Option<Self> {
        let value = request_key::cookie(headers, cookie.name.as_bytes())?;
        Self::parse(value).filter(|session| session.pool_tag == cookie.pool_tag)
    }

    /// Returns the value of a new cookie that names `backend`.
    pub fn cookie_value(cookie: &AffinityCookie, backend: SocketAddr, random: u64) -> String {
        format!("{}{random:016x}", tag(cookie.pool_tag, backend_tag(backend)))
    }

    /// Returns the value for clients.
    pub fn tagged(&self) -> Vec<u8> {
        [tag(self.pool_tag, self.backend_tag).as_bytes(), self.id].concat()
    }

    /// Returns the position of its backend, unless that is gone. No other can serve the session, so it stays while its
    /// backend is ejected, on standby or unchecked.
    pub fn member(&self, state: &PoolState) -> Option<usize> {
        self.position(state)
            .filter(|at| !matches!(state.members()[*at].condition, Condition::Failed | Condition::Refused(_)))
    }

    /// Returns the position of its backend if that receives requests. Any backend can serve the client of a cookie.
    pub fn usable_member(&self, state: &PoolState) -> Option<usize> {
        self.position(state).filter(|at| state.is_usable(*at))
    }

    /// Returns whether its backend is in the pool, but receives no requests or accepts no connections.
    pub fn is_backend_down(&self, state: &PoolState) -> bool {
        self.position(state)
            .is_some_and(|at| !state.is_usable(at) || state.members()[at].failed_connections() > 0)
    }

    fn position(&self, state: &PoolState) -> Option<usize> {
        state.members().iter().position(|member| backend_tag(member.address) == self.backend_tag)
    }
}

impl SessionPlace {
    /// Returns where a request's session is, if it has one in a pool of its split.
    #[inline]
    pub fn of(tenant: &Tenant, split: &TrafficSplit, headers: &Headers) -> Option<Self> {
        if tenant.has_sessions { Self::search(tenant, split, headers) } else { None }
    }

    fn search(tenant: &Tenant, split: &TrafficSplit, headers: &Headers) -> Option<Self> {
        let places = || {
            split.shares().iter().flat_map(|share| {
                let pool = share.pool;
                tenant.regions_of(pool).iter().map(move |region| Self { region, pool })
            })
        };
        let find = |has_session: &dyn Fn(&Pool) -> bool| {
            places().find(|place| tenant.pool_at(place.region, place.pool).is_some_and(has_session))
        };
        let by_header = |header: &SessionHeader| Session::of_request(header, headers).is_some();
        let by_cookie = |cookie: &AffinityCookie| Session::of_cookie(cookie, headers).is_some();
        find(&|pool| pool.session_header.as_deref().is_some_and(by_header)).or_else(|| {
            let place = find(&|pool| pool.affinity_cookie.as_deref().is_some_and(by_cookie))?;
            // If only some pools held their clients, all clients would gather there, whatever the weights are.
            find(&|pool| pool.affinity_cookie.is_none()).is_none().then_some(place)
        })
    }
}

fn tag(pool_tag: u32, backend_tag: u32) -> String {
    format!("{TAG_PREFIX}{pool_tag:08x}{backend_tag:08x}.")
}

/// Open sessions depend on this function, so all releases must agree on it.
fn backend_tag(address: SocketAddr) -> u32 {
    mixed(address_hash(address)) as u32
}

const TAG_PREFIX: &str = "g1.";
const TAG_DIGITS: usize = 16;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use graticule_node_atomics::Moment;
    use graticule_node_policy::document::testing as documents;
    use graticule_node_policy::policy::{Balance, HashKey};

    use super::*;
    use crate::pool::Member;
    use crate::pool::testing::{address, member};

    fn header(pool_tag: u32) -> SessionHeader {
        SessionHeader { name: "x-session".into(), pool_tag }
    }

    #[test]
    fn id_survives_whatever_it_contains() {
        for id in [&b""[..], b"a", b"g1.0000000000000000.nested", b"\xff. x"] {
            let session = Session::new(&header(7), address(1), id);
            assert_eq!(Session::parse(&session.tagged()), Some(session));
        }
    }

    #[test]
    fn value_without_a_whole_tag_is_no_session() {
        for value in
            ["", "4f2a", "g1.", "g1.0000000000000000", "g1.000000000000000x.a", "g1.000000000000000\u{e9}.a"]
        {
            assert_eq!(Session::parse(value.as_bytes()), None, "{value}");
        }
    }

    #[test]
    fn session_belongs_only_to_the_pool_that_has_tagged_it() {
        let mut headers = Headers::new();
        headers.insert("x-session", Session::new(&header(7), address(1), b"a").tagged());
        assert!(Session::of_request(&header(7), &headers).is_some());
        assert_eq!(Session::of_request(&header(8), &headers), None);
    }

    #[test]
    fn cookie_names_its_backend_by_its_tag() {
        let cookie = AffinityCookie {
            name: "route".into(),
            attributes: "".into(),
            is_always_secure: false,
            pool_tag: 7,
        };
        let pool = Pool { balance: Balance::Maglev(HashKey::Cookie("route".into())), ..Pool::of([]) };
        let members = (0..10).map(|at| member(at.into(), address(at))).collect();
        let state = PoolState::new(&pool, members, false, Arc::default(), Moment::default());
        for at in 0..10 {
            let value = Session::cookie_value(&cookie, address(at), u64::MAX);
            let headers = Headers::from_iter([("cookie", format!("a=1; route={value}").as_str())]);
            assert_eq!(Session::of_cookie(&cookie, &headers).unwrap().usable_member(&state), Some(at.into()));
            assert_eq!(Session::of_cookie(&AffinityCookie { pool_tag: 8, ..cookie.clone() }, &headers), None);
        }
    }

    #[test]
    fn cookie_holds_its_pool_only_if_all_pools_of_the_split_set_one() {
        for has_cookie in [true, false] {
            let pool =
                "backends = ['10.0.0.1:80'], balance = 'maglev', hash = 'cookie:route', affinity_cookie";
            let mut source = documents::tenant("a", "");
            source.text = format!(
                "version = 1\nid = 'a'\nmatch = [{{ host = 'a.example' }}]\nresidency.allow = ['any']
                content = [{{ split = {{ default = 9, canary = 1 }} }}]
                pools.de = {{ {pool} = true }}\nnamed_pools.canary.de = {{ {pool} = {has_cookie} }}"
            )
            .into();
            let tenant = Arc::clone(&documents::loaded(&[source]).policy.tenants[0]);
            let pool_tag = tenant.pools[0].1.affinity_cookie.as_ref().unwrap().pool_tag;
            let headers = Headers::from_iter([("cookie", format!("route={}x", tag(pool_tag, 0)).as_str())]);
            let place = SessionPlace::of(&tenant, &tenant.content[0].split, &headers);
            assert_eq!(place.map(|place| place.pool), has_cookie.then_some(PoolIndex::UNNAMED));
        }
    }

    #[test]
    fn session_stays_with_its_backend_until_that_fails_its_check() {
        let found = |condition| {
            let members = vec![member(0, address(1)), Member { condition, ..member(1, address(2)) }];
            let state = PoolState::new(&Pool::of([]), members, false, Arc::default(), Moment::default());
            [2, 3].map(|last| Session::new(&header(7), address(last), b"a").member(&state))
        };
        for condition in [Condition::Usable, Condition::Standby, Condition::Ejected(Moment::default())] {
            assert_eq!(found(condition), [Some(1), None]);
        }
        assert_eq!(found(Condition::Failed), [None, None]);
    }
}
