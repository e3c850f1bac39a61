//! The effect of the reports of registries on pools.

use graticule_node_policy::policy::{Backend, Service};

use super::*;
use crate::pool::{DnsEndpoints, Endpoint, ServiceChange, SourceReport};

/// Tenants whose pools have one service each.
struct Region {
    policy: Policy,
    sources: Sources,
    pools: Pools,
}

fn host(tenant: u32) -> BackendHost {
    BackendHost::Service(Arc::new(Service::parse(&format!("consul:s{tenant}")).unwrap()))
}

impl Region {
    fn new(tenants: u32, template: &Pool) -> Self {
        let pool = |at| {
            Some(Pool { backends: vec![Backend { host: host(at), port: 0, weight: 1 }], ..template.clone() })
        };
        let mut new = Self {
            policy: policy((0..tenants).map(pool).collect()),
            sources: Sources::default(),
            pools: Pools::default(),
        };
        new.sources.adopt(&new.policy, Some(region(0)), START);
        new.pools.adopt(&new.policy, Some(region(0)), &new.sources, START);
        new
    }

    fn report(&mut self, tenant: u32, report: SourceReport) {
        self.sources.handle_report(&host(tenant), report, START);
        self.pools.follow(&self.policy, Some(region(0)), &mut self.sources, START);
    }

    fn list(&mut self, tenant: u32, backends: &[u8]) {
        self.report(
            tenant,
            SourceReport::found(addresses(backends).into_iter().map(Endpoint::from).collect()),
        );
    }
}

#[test]
fn error_keeps_the_endpoints_and_an_empty_list_removes_them() {
    let mut region = Region::new(2, &Pool::of([]));
    region.list(1, &[9]);
    assert!(region.pools.states().awaits_registries());
    let other = state(&region.pools, 1);
    region.list(0, &[1, 2]);
    assert!(!region.pools.states().awaits_registries());
    region.report(0, SourceReport::failed("no\x1b[2Jleader"));
    assert_eq!(usable(&region.pools, 0), addresses(&[1, 2]));
    let status = Arc::clone(&state(&region.pools, 0).sources()[0]);
    assert_eq!((status.age(seconds(7)).as_secs(), status.last_error.as_deref()), (7, Some("no [2Jleader")));
    region.list(0, &[]);
    assert!(region.pools.states().is_exhausted(TenantIndex(0)));
    assert!(Arc::ptr_eq(&other, &state(&region.pools, 1)), "other pools are not rebuilt");
}

#[test]
fn service_warms_up_after_it_was_empty_unless_requests_wait_for_it() {
    for (wait_for_backends, percent) in [(None, 10), (Some(Duration::from_secs(9)), 100)] {
        let mut region = Region::new(1, &Pool { wait_for_backends, ..with_slow_start(&[], None) });
        region.list(0, &[1]);
        assert_eq!(state(&region.pools, 0).warm_percent(START), 100, "the first list ends no outage");
        region.list(0, &[]);
        region.list(0, &[2]);
        assert_eq!(state(&region.pools, 0).warm_percent(START), percent);
    }
}

#[test]
fn endpoints_from_dns_are_kept_while_a_pool_names_their_source() {
    let service = |name| BackendHost::Service(Arc::new(Service::parse(name).unwrap()));
    let hosts = [BackendHost::Name("app.internal".into()), service("srv:_http._tcp.app"), host(0)];
    let pool = |host: &BackendHost| {
        Some(Pool { backends: vec![Backend { host: host.clone(), port: 0, weight: 1 }], ..Pool::of([]) })
    };
    let mut known = Region {
        policy: policy(hosts.iter().map(pool).collect()),
        sources: Sources::default(),
        pools: Pools::default(),
    };
    known.sources.adopt(&known.policy, Some(region(0)), START);
    known.pools.adopt(&known.policy, Some(region(0)), &known.sources, START);
    let starting = known.pools.states();
    for host in &hosts {
        known.sources.handle_report(host, SourceReport::found(vec![address(1).into()]), START);
    }
    known.pools.follow(&known.policy, Some(region(0)), &mut known.sources, START);
    let saved = known.pools.states().dns_endpoints(&DnsEndpoints::new());
    assert_eq!(saved.keys().collect::<Vec<_>>(), ["dns:app.internal", "srv:_http._tcp.app"]);
    assert_eq!(starting.dns_endpoints(&saved), saved, "a node may restart twice without DNS");
    assert_eq!(adopted(vec![None]).states().dns_endpoints(&saved), DnsEndpoints::new());

    let mut restarted = Sources::default();
    restarted.adopt(&known.policy, Some(region(0)), START);
    restarted.handle_report(&hosts[0], SourceReport::found(vec![address(2).into()]), START);
    restarted.restore(&saved);
    let mut pools = Pools::default();
    pools.adopt(&known.policy, Some(region(0)), &restarted, START);
    assert_eq!([0, 1].map(|tenant| usable(&pools, tenant)), [[address(2)], [address(1)]]);
}

#[test]
fn service_is_lacking_until_its_registry_lists_it_and_served_while_its_backends_are_known() {
    let mut region =
        Region::new(1, &Pool { wait_for_backends: Some(Duration::from_secs(9)), ..Pool::of([]) });
    let counts = |region: &Region| {
        let pool = state(&region.pools, 0);
        (
            region.pools.states().lacks_endpoints(),
            pool.lacking_services().count(),
            pool.served_services().count(),
        )
    };
    assert_eq!(counts(&region), (true, 1, 0));
    region.report(0, SourceReport::unusable("no such registry"));
    assert_eq!(counts(&region), (true, 1, 0));
    region.list(0, &[]);
    assert_eq!(counts(&region), (false, 0, 1));
    region.list(0, &[1]);
    region.report(0, SourceReport::failed("unreachable"));
    assert_eq!(counts(&region), (false, 0, 1));
}

#[test]
fn only_services_of_the_own_region_are_followed() {
    let Region { policy, mut sources, .. } = Region::new(1, &Pool::of([]));
    assert_eq!(sources.expect(&policy, Some(region(0)), START), []);
    let removed = ServiceChange::Removed(Arc::clone(host(0).service().unwrap()));
    assert_eq!(sources.adopt(&policy, Some(region(1)), START), [removed]);
    assert!(!sources.has_pending_services());
}

#[test]
fn scaling_to_zero_does_not_halt_a_rollout_but_a_wrong_name_does() {
    let halts = |region: &Region| region.pools.states().lacks_backends(TenantIndex(0));
    for wait_for_backends in [None, Some(Duration::from_secs(9))] {
        let mut region = Region::new(1, &Pool { wait_for_backends, ..Pool::of([]) });
        assert!(!halts(&region), "the registry has not responded yet");
        region.list(0, &[]);
        assert_eq!(halts(&region), wait_for_backends.is_none());
        region.list(0, &[1]);
        region.list(0, &[]);
        assert!(!halts(&region));
        region.report(0, SourceReport::unusable("no such port"));
        assert!(halts(&region));
    }
}

#[test]
fn next_priority_takes_over_when_all_of_the_first_are_ejected() {
    let mut region = Region::new(1, &Pool::of([]));
    let endpoint = |(last, priority, weight)| Endpoint { address: address(last), priority, weight };
    region
        .report(0, SourceReport::found([(1, 10, 60_000), (2, 10, 15_000), (3, 20, 0)].map(endpoint).into()));
    let pools = &mut region.pools;
    assert_eq!(
        state(pools, 0).members().iter().map(|member| member.weight).collect::<Vec<_>>(),
        [1_000, 250, 1]
    );
    for (failing, left) in [(1, 2), (2, 3)] {
        pools.handle_failures(id(pools, failing), StreakEvent::Full, START);
        assert_eq!(usable(pools, 0), addresses(&[left]));
    }
    pools.handle_timeout(seconds(30));
    assert_eq!(usable(pools, 0), addresses(&[1, 2]));
}

proptest! {
    #[test]
    fn exactly_the_listed_endpoints_are_checked(
        lists in prop::collection::vec((0_u32..3, prop::collection::btree_set(0_u8..8, 0..4)), 1..20),
    ) {
        let mut region = Region::new(3, &pool(&[], Some(check("/"))));
        let mut listed = BTreeMap::new();
        for (round, (tenant, backends)) in (1..).zip(lists) {
            listed.insert(tenant, Vec::from_iter(backends));
            region.list(tenant, &listed[&tenant]);
            let now = seconds(round * 60);
            let mut due: Vec<_> = std::iter::from_fn(|| region.pools.poll_check(now)).collect();
            due.sort();
            let expected: BTreeSet<_> = listed.values().flatten().map(|last| target(*last, "/")).collect();
            prop_assert_eq!(&due, &Vec::from_iter(expected));
            for target in due {
                let result = if target.address < address(4) { Ok(()) } else { Err(CheckFailure::Broken) };
                region.pools.handle_result(&target, result, now);
            }
            for (tenant, backends) in &listed {
                let healthy: Vec<_> = backends.iter().copied().filter(|last| *last < 4).collect();
                prop_assert_eq!(usable(&region.pools, *tenant), addresses(&healthy));
            }
        }
    }
}
