//! Tests of complete decisions, in small fleets and in random ones.

use std::sync::Arc;

use graticule_node_base::RegionIndex;
use graticule_node_http::headers::Headers;
use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_mesh::cordons::Cordons;
use graticule_node_mesh::mesh::{Condition, PeerState, RegionState, TenantLookup};
use graticule_node_policy::policy::{
    Permission, Receive, Residency, Route, Tenant, TrafficSplit, UnknownLocation,
};
use proptest::prelude::*;

use super::testing::*;
use super::*;
use crate::pool::PoolStates;
use crate::pool::testing::states;
use crate::spill::Weights;

mod changes;
mod cordons;

mod paths;
mod pins;
mod portals;
mod preflights;
mod primary;
mod spill;

const TENANT: TenantIndex = TenantIndex(0);
const LOCAL: Decision = Decision::Local { tenant: TENANT, pool: PoolIndex::UNNAMED };

/// Returns a snapshot of a node in region `here` of a fleet with five regions and one tenant.
fn fleet_with(tenant: Tenant, here: usize) -> Snapshot {
    snapshot(policy(5, vec![tenant]), here)
}

/// Decides with a verdict for every region, which must not change the decision.
fn decide(snapshot: &Snapshot, request: &Request<'_>) -> ExplainedDecision {
    let explained = identify_and_route(snapshot, request, true);
    let brief = super::decide(snapshot, request);
    assert_eq!(brief.decision, explained.decision);
    assert_eq!(brief.rationale, Rationale { candidates: Vec::new(), ..explained.rationale.clone() });
    explained
}

fn ask(snapshot: &Snapshot) -> ExplainedDecision {
    decide(snapshot, &request("shop.example", &Headers::new()))
}

fn relay(position: usize) -> Decision {
    Decision::Relay { tenant: TENANT, region: region(position) }
}

fn verdicts(decided: &ExplainedDecision) -> Vec<Verdict> {
    decided.rationale.candidates.iter().map(|candidate| candidate.verdict).collect()
}

fn change_region(snapshot: &mut Snapshot, position: usize, change: impl FnOnce(&mut RegionState)) {
    change(&mut Arc::make_mut(&mut snapshot.mesh).regions[position]);
}

fn set_condition(snapshot: &mut Snapshot, position: usize, condition: Condition) {
    change_region(snapshot, position, |region| {
        region.peers.iter_mut().for_each(|peer| peer.condition = condition);
    });
}

/// Lets the backends of this region fail, for all of its nodes.
fn fail_own_pool(snapshot: &mut Snapshot) {
    snapshot.pools = Arc::new(states([Some(Vec::new())]));
    let here = snapshot.here.region.position();
    change_region(snapshot, here, |region| {
        region.peers.iter_mut().for_each(|peer| peer.exceptions = exceptions(&["shop"]));
    });
}

#[test]
fn request_stays_in_this_region_if_permitted_and_able() {
    use Verdict::{Chosen, CostsMore, Forbidden};
    let decided = ask(&fleet_with(document("shop", &[&[1, 2, 3]]), 2));
    assert_eq!(decided.decision, LOCAL);
    assert_eq!(verdicts(&decided), [Forbidden, CostsMore, Chosen, CostsMore, Forbidden]);
    assert!(decided.rationale.record_here);
}

#[test]
fn request_goes_to_the_nearest_permitted_region() {
    let decided = ask(&fleet_with(document("shop", &[&[3, 2]]), 0));
    assert_eq!(decided.decision, relay(2));
    assert!(!decided.rationale.record_here, "nothing is recorded here");
}

#[test]
fn fallback_region_records_only_the_requests_that_are_left_to_it() {
    let outcome = |snapshot: &Snapshot| {
        let decided = ask(snapshot);
        (decided.decision, decided.rationale.record_here)
    };
    let mut snapshot = fleet_with(document("shop", &[&[3], &[0]]), 0);
    assert_eq!(outcome(&snapshot), (relay(3), false));
    set_condition(&mut snapshot, 3, Condition::Unreachable);
    assert_eq!(outcome(&snapshot), (LOCAL, true));
    fail_own_pool(&mut snapshot);
    assert_eq!(outcome(&snapshot), (Decision::Refuse(Reason::NoCompliantRegion), true));
    set_condition(&mut snapshot, 3, Condition::Usable);
    assert_eq!(outcome(&snapshot), (relay(3), false));
}

#[test]
fn fallback_region_records_no_redirect_unless_the_tiers_before_it_are_empty() {
    for (first, is_recorded) in [(&[3][..], false), (&[], true)] {
        let mut tenant = document("shop", &[first, &[0]]);
        tenant.redirect_http = Some(true);
        let redirected = ask(&fleet_with(tenant, 0));
        assert_eq!(redirected.decision, Decision::Redirect { tenant: TENANT });
        assert_eq!(redirected.rationale.record_here, is_recorded);
    }
}

#[test]
fn redirected_and_misdirected_requests_are_recorded_only_where_permitted() {
    let mut tenant = document("shop", &[&[1]]);
    tenant.redirect_http = Some(true);
    for (here, is_recorded) in [(1, true), (0, false)] {
        let snapshot = snapshot(policy(5, vec![tenant.clone(), document("tea", &[&[2]])]), here);
        let redirected = ask(&snapshot);
        assert_eq!(redirected.decision, Decision::Redirect { tenant: TENANT });
        assert_eq!(redirected.rationale.record_here, is_recorded);

        let headers = Headers::new();
        let arrival = ClientTransport::Secured { server_name: Some("tea.example") };
        let misdirected = decide(&snapshot, &Request { arrival, ..request("shop.example", &headers) });
        assert_eq!(misdirected.decision, Decision::Refuse(Reason::Misdirected));
        assert_eq!(misdirected.rationale.record_here, is_recorded);
    }
}

#[test]
fn acme_challenges_are_not_redirected_to_https() {
    let mut tenant = document("shop", &[&[0]]);
    tenant.redirect_http = Some(true);
    let snapshot = fleet_with(tenant, 0);
    let headers = Headers::new();
    for (path, decision) in [
        ("/.well-known/acme-challenge/token", LOCAL),
        ("/.well-known/acme-challenge/", LOCAL),
        ("/.well-known/acme-challenge-x", Decision::Redirect { tenant: TENANT }),
        ("/.well-known/acme-challenge", Decision::Redirect { tenant: TENANT }),
        ("/.well-known/security.txt", Decision::Redirect { tenant: TENANT }),
        ("/a/.well-known/acme-challenge/token", Decision::Redirect { tenant: TENANT }),
    ] {
        let decided = decide(&snapshot, &Request { path, ..request("shop.example", &headers) });
        assert_eq!(decided.decision, decision, "{path}");
    }
}

#[test]
fn host_with_a_certificate_is_redirected_unless_its_tenant_keeps_cleartext() {
    let redirect = Decision::Redirect { tenant: TENANT };
    let headers = Headers::new();
    for (redirect_http, has_https, path, decision) in [
        (None, true, "/", redirect),
        (None, true, "/.well-known/acme-challenge/token", LOCAL),
        (None, false, "/", LOCAL),
        (Some(false), true, "/", LOCAL),
    ] {
        let mut tenant = document("shop", &[&[0]]);
        tenant.redirect_http = redirect_http;
        let request = Request { path, has_https, ..request("shop.example", &headers) };
        assert_eq!(decide(&fleet_with(tenant, 0), &request).decision, decision, "{redirect_http:?} {path}");
    }
}

#[test]
fn no_key_is_asked_for_or_checked_in_cleartext() {
    use graticule_node_policy::document::testing::{loaded, tenant_known_by};

    let key = "5a".repeat(32);
    for (claim, is_attributed) in
        [("host = 'a.example'", true), ("host = 'a.example'\napi_key = true", false)]
    {
        let mut source = tenant_known_by("a", claim, "allow = ['any']");
        let access = format!("access = 'consumers'\nconsumers.app.keys = ['{key}']\n");
        source.text = [access.as_bytes(), &source.text[..]].concat();
        let snapshot = snapshot(loaded(&[source]).policy, 0);
        for path in ["/", "/.well-known/acme-challenge/token"] {
            for headers in [Headers::new(), Headers::from_iter([("x-api-key", "guess")])] {
                let request = Request { has_https: true, path, ..request("a.example", &headers) };
                let decided = decide(&snapshot, &request);
                assert_eq!(decided.decision, Decision::Redirect { tenant: TENANT }, "{claim} {path}");
                assert_eq!(decided.rationale.tenant.is_some(), is_attributed);
            }
        }
    }
}

#[test]
fn later_tier_is_used_only_if_all_earlier_regions_are_unable() {
    use Verdict::{Chosen, Draining, Forbidden, Suspect};
    let mut snapshot = fleet_with(document("shop", &[&[3, 4], &[1]]), 0);
    assert_eq!(verdicts(&ask(&snapshot))[1], Verdict::LaterTier);
    set_condition(&mut snapshot, 3, Condition::Suspect);
    assert_eq!(
        ask(&snapshot).decision,
        relay(4),
        "the far one of the first tier before the near one of the second"
    );
    set_condition(&mut snapshot, 4, Condition::Draining);
    let decided = ask(&snapshot);
    assert_eq!(decided.decision, relay(1));
    assert_eq!(verdicts(&decided), [Forbidden, Chosen, Forbidden, Suspect, Draining]);
    assert_eq!(decided.rationale.candidates[1].tier, Some(1));
}

#[test]
fn refusal_has_a_reason_for_every_region() {
    use Verdict::{NoHealthyBackend, NoPool, Tried, Unreachable};
    let mut tenant = document("shop", &[&[0, 1, 2, 3, 4]]);
    tenant.pool_regions = set(&[0, 1, 2, 3]);
    let mut snapshot = fleet_with(tenant, 0);
    fail_own_pool(&mut snapshot);
    change_region(&mut snapshot, 1, |region| region.peers[0].exceptions = exceptions(&["shop"]));
    change_region(&mut snapshot, 2, |region| region.peers.clear());
    let headers = Headers::new();
    let tried = Request { tried: set(&[3]), ..request("shop.example", &headers) };
    let decided = decide(&snapshot, &tried);
    assert_eq!(decided.decision, Decision::Refuse(Reason::NoCompliantRegion));
    assert_eq!(verdicts(&decided), [NoHealthyBackend, NoHealthyBackend, Unreachable, Tried, NoPool]);
}

#[test]
fn region_is_able_with_one_able_node_and_otherwise_its_best_node_gives_the_reason() {
    use Condition::{Draining, Suspect, Unreachable, Usable};
    let mut snapshot = fleet_with(document("shop", &[&[1]]), 0);
    let mut with = |conditions: &[Condition]| {
        let peers = conditions.iter().zip(0..).map(|(condition, id)| peer(id, *condition)).collect();
        change_region(&mut snapshot, 1, |region| region.peers = peers);
        verdicts(&ask(&snapshot))[1]
    };
    assert_eq!(with(&[Unreachable, Usable, Suspect]), Verdict::Chosen);
    assert_eq!(with(&[Unreachable, Draining, Suspect]), Verdict::Suspect);
    assert_eq!(with(&[Unreachable, Draining]), Verdict::Draining);
    assert_eq!(with(&[Unreachable]), Verdict::Unreachable);
}

#[test]
fn retries_go_to_other_regions_until_none_is_left() {
    let snapshot = fleet_with(document("shop", &[&[1, 2], &[3]]), 0);
    let headers = Headers::new();
    let mut request = request("shop.example", &headers);
    let mut went = Vec::new();
    for _ in 0..3 {
        let Decision::Relay { region, .. } = decide(&snapshot, &request).decision else { break };
        went.push(region.position());
        request.tried.insert(region);
    }
    assert_eq!(went, [1, 2, 3]);
    assert_eq!(decide(&snapshot, &request).decision, Decision::Refuse(Reason::NoCompliantRegion));
}

#[test]
fn unknown_host_is_refused_without_candidates() {
    let snapshot = fleet_with(document("shop", &[&[0]]), 0);
    let decided = decide(&snapshot, &request("z.example", &Headers::new()));
    assert_eq!(decided.decision, Decision::Refuse(Reason::UnknownTenant));
    assert_eq!(decided.rationale, Rationale::default());
}

#[test]
fn node_outside_permitted_regions_does_not_receive_if_the_tenant_forbids_it() {
    let mut tenant = document("shop", &[&[1], &[2]]);
    tenant.residency.receive = Receive::Allowed;
    let decided = ask(&fleet_with(tenant.clone(), 0));
    assert_eq!(decided.decision, Decision::Refuse(Reason::ReceiveNotAllowed));
    assert!(!decided.rationale.record_here && decided.rationale.candidates.is_empty());
    assert_eq!(ask(&fleet_with(tenant, 2)).decision, relay(1), "a fallback region may receive");
}

#[test]
fn tenant_without_permitted_region_is_refused_as_not_permitted() {
    let mut tenant = document("shop", &[]);
    tenant.residency.receive = Receive::Allowed;
    assert_eq!(ask(&fleet_with(tenant, 0)).decision, Decision::Refuse(Reason::NotPermitted));
}

#[test]
fn client_without_known_country_is_refused_or_served_at_home_only_if_a_rule_depends_on_it() {
    let mut tenant = document("shop", &[&[1, 2]]);
    assert_eq!(ask(&fleet_with(tenant.clone(), 0)).rationale.client, ClientCountry::NotAsked);
    tenant.residency.by_client.push(([country("CH")].into_iter().collect(), permission(&[&[3]])));
    let decided = ask(&fleet_with(tenant.clone(), 0));
    assert_eq!(decided.decision, Decision::Refuse(Reason::UnknownLocation));
    assert_eq!(decided.rationale.client, ClientCountry::Unknown);
    assert_eq!(decided.rationale.tenant, Some(TENANT));
    tenant.residency.unknown = UnknownLocation::Home(region(2));
    assert_eq!(ask(&fleet_with(tenant, 0)).decision, relay(2));
}

#[test]
fn route_has_its_own_rules() {
    let mut tenant = document("shop", &[&[1, 2]]);
    let residency = Residency { permission: permission(&[&[2]]), ..tenant.residency.clone() };
    tenant.routes =
        [Route { path_prefix: PathPrefix::new("/health").unwrap(), residency }].into_iter().collect();
    let snapshot = fleet_with(tenant, 0);
    let headers = Headers::new();
    let to = |path| decide(&snapshot, &Request { path, ..request("shop.example", &headers) }).decision;
    assert_eq!(to("/health/blood"), relay(2));
    assert_eq!(to("/healthy"), relay(1));
}

#[test]
fn region_that_loses_because_of_load_is_overloaded() {
    let mut snapshot = fleet_with(document("shop", &[&[1, 2, 3]]), 0);
    change_region(&mut snapshot, 1, |region| {
        region.load = 0.97;
        region.cost = graticule_node_mesh::mesh::Cost(65_000);
    });
    let decided = ask(&snapshot);
    assert_eq!(decided.decision, relay(2));
    assert_eq!(verdicts(&decided)[1], Verdict::Overloaded);
    assert_eq!(verdicts(&decided)[3], Verdict::CostsMore);
    for other in [2, 3] {
        change_region(&mut snapshot, other, |region| region.load = 1.2);
    }
    assert_eq!(verdicts(&ask(&snapshot))[1], Verdict::CostsMore, "the chosen one is no better");
}

#[test]
fn region_that_the_mesh_state_lacks_is_unreachable() {
    let mut snapshot = fleet_with(document("shop", &[&[0, 4]]), 0);
    Arc::make_mut(&mut snapshot.mesh).regions.truncate(2);
    assert_eq!(verdicts(&ask(&snapshot))[4], Verdict::Unreachable);
    fail_own_pool(&mut snapshot);
    assert_eq!(ask(&snapshot).decision, Decision::Refuse(Reason::NoCompliantRegion));
}

fn relayed(tenant: &TenantId, client: ClientCountry) -> RelayedRequest<'_> {
    static NONE: std::sync::LazyLock<Headers> = std::sync::LazyLock::new(Headers::new);
    let content = Content { method: &Method::GET, path: "/", query: "", headers: &NONE };
    RelayedRequest { tenant, content, alternatives: &[], client, random: 0 }
}

#[test]
fn serving_node_evaluates_its_own_rules() {
    let shop = tenant_id("shop");
    let serve_at = |here, tenant| serve(&fleet_with(tenant, here), &relayed(&shop, ClientCountry::NotAsked));
    assert_eq!(
        serve_at(1, document("shop", &[&[2], &[1]])),
        Ok((TENANT, PoolIndex::UNNAMED)),
        "any tier: only the edge evaluates tiers"
    );
    assert_eq!(serve_at(0, document("shop", &[&[2], &[1]])), Err(Reason::PolicySkew));
    assert_eq!(serve_at(1, document("other", &[&[1]])), Err(Reason::PolicySkew), "the tenant is unknown");
}

#[test]
fn serving_node_uses_the_country_from_the_edge() {
    let shop = tenant_id("shop");
    let mut tenant = document("shop", &[&[1]]);
    tenant.residency.by_client.push(([country("CH")].into_iter().collect(), permission(&[&[3]])));
    let snapshot = fleet_with(tenant, 1);
    let serve_for = |client| serve(&snapshot, &relayed(&shop, client));
    assert_eq!(serve_for(ClientCountry::Known(country("DE"))), Ok((TENANT, PoolIndex::UNNAMED)));
    assert_eq!(serve_for(ClientCountry::Known(country("CH"))), Err(Reason::PolicySkew));
    assert_eq!(serve_for(ClientCountry::Unknown), Err(Reason::PolicySkew));
    assert_eq!(serve_for(ClientCountry::NotAsked), Err(Reason::PolicySkew));
}

#[test]
fn serving_node_without_backend_refuses_and_never_relays() {
    let shop = tenant_id("shop");
    let mut snapshot = fleet_with(document("shop", &[&[0, 1]]), 1);
    fail_own_pool(&mut snapshot);
    assert_eq!(serve(&snapshot, &relayed(&shop, ClientCountry::NotAsked)), Err(Reason::NoCompliantRegion));
    snapshot.pools = Arc::new(states([None]));
    assert_eq!(serve(&snapshot, &relayed(&shop, ClientCountry::NotAsked)), Err(Reason::NoCompliantRegion));
}

#[test]
fn decisions_have_labels() {
    assert_eq!(LOCAL.into_str(), "local");
    assert_eq!(relay(1).into_str(), "relay");
    assert_eq!(Decision::Refuse(Reason::NotPermitted).into_str(), "refuse");
}

const REGIONS: usize = 6;

fn any_permission() -> impl Strategy<Value = Permission> {
    // The tier of every region; 3 means none.
    proptest::collection::vec(0usize..4, REGIONS).prop_map(|tiers| {
        let tier = |expected| {
            tiers.iter().enumerate().filter(move |(_, tier)| **tier == expected).map(|(at, _)| region(at))
        };
        let tiers: Vec<RegionSet> = (0..3).map(|expected| tier(expected).collect()).collect();
        Permission {
            all: tiers.iter().copied().fold(RegionSet::EMPTY, RegionSet::union),
            tiers,
            ..Permission::new([])
        }
    })
}

fn any_peer() -> impl Strategy<Value = PeerState> {
    use Condition::{Draining, Suspect, Unreachable, Usable};
    let condition = prop::sample::select(vec![Usable, Usable, Usable, Suspect, Draining, Unreachable]);
    (condition, any::<bool>(), 0u32..100).prop_map(|(condition, excepts, id)| {
        let exceptions = if excepts { exceptions(&["shop"]) } else { exceptions(&["other"]) };
        PeerState { exceptions, ..peer(id, condition) }
    })
}

fn any_region() -> impl Strategy<Value = RegionState> {
    (0u32..300, 0f32..1.3, proptest::collection::vec(any_peer(), 0..3))
        .prop_map(|(cost, load, peers)| region_state(cost, load, peers))
}

prop_compose! {
    fn any_snapshot()(
        permission in any_permission(),
        pools in proptest::collection::vec(any::<bool>(), REGIONS),
        regions in proptest::collection::vec(any_region(), REGIONS),
        here in 0..REGIONS,
        receive in prop::sample::select(vec![Receive::Any, Receive::Allowed]),
        healthy in any::<bool>(),
    ) -> Snapshot {
        let mut tenant = document("shop", &[]);
        tenant.residency.permission = permission;
        tenant.residency.receive = receive;
        tenant.pool_regions = (0..REGIONS).filter(|at| pools[*at]).map(region).collect();
        let has_pool = tenant.pool_regions.contains(region(here));
        let mut snapshot = snapshot(policy(REGIONS, vec![tenant]), here);
        Arc::make_mut(&mut snapshot.mesh).regions = regions;
        let own = has_pool.then(|| if healthy { vec![backend()] } else { Vec::new() });
        snapshot.pools = Arc::new(states([own]));
        snapshot
    }
}

fn rules(snapshot: &Snapshot) -> &Tenant {
    &snapshot.policy.tenants[0]
}

/// Returns whether a region is able to serve, as an independent check of `decide`.
fn is_able(snapshot: &Snapshot, at: RegionIndex) -> bool {
    let shop = tenant_id("shop");
    let peers = &snapshot.mesh.regions[at.position()].peers;
    let has_able_peer = peers.iter().any(|peer| peer.can_serve(&TenantLookup::new(&shop)));
    let reachable = match snapshot.pools.availability(TENANT, TrafficSplit::UNNAMED) {
        Availability::Able if at == snapshot.here.region => true,
        Availability::NoPool if at == snapshot.here.region => false,
        _ => has_able_peer,
    };
    rules(snapshot).pool_regions.contains(at) && reachable
}

proptest! {
    #[test]
    fn request_goes_only_to_permitted_regions(
        snapshot in any_snapshot(), tried in proptest::collection::vec(0..REGIONS, 0..3), random: u32
    ) {
        let headers = Headers::new();
        let tried = set(&tried);
        let decided = decide(&snapshot, &Request { tried, random, ..request("shop.example", &headers) });
        let permission = &rules(&snapshot).residency.permission;
        let here = snapshot.here.region;
        let could = |at: &RegionIndex| is_able(&snapshot, *at) && !tried.contains(*at);
        let target = match decided.decision {
            Decision::Local { .. } => Some(here),
            Decision::Relay { region, .. } => {
                prop_assert!(region != here || snapshot.pools.is_exhausted(TENANT), "a usable pool was passed over");
                Some(region)
            }
            Decision::Redirect { .. } | Decision::Respond { .. } => return Err(TestCaseError::fail("no tenant redirects to HTTPS")),
            Decision::Refuse(reason) => {
                let expected = if permission.all.is_empty() {
                    Reason::NotPermitted
                } else if rules(&snapshot).residency.receive == Receive::Allowed && !permission.all.contains(here) {
                    Reason::ReceiveNotAllowed
                } else {
                    prop_assert!(!permission.all.iter().any(|at| could(&at)), "an able region was passed over");
                    Reason::NoCompliantRegion
                };
                prop_assert_eq!(reason, expected);
                None
            }
        };
        prop_assert_eq!(decided.rationale.chosen(), target);
        prop_assert!(!decided.rationale.record_here || permission.all.contains(here));
        if let Some(target) = target {
            prop_assert!(permission.all.contains(target) && could(&target));
            let first = permission.tiers.iter().find(|tier| tier.iter().any(|at| could(&at))).unwrap();
            prop_assert!(first.contains(target), "an earlier tier was passed over");
            let cost = |at: RegionIndex| snapshot.mesh.regions[at.position()].cost;
            prop_assert!(first.iter().filter(could).all(|at| cost(target) <= cost(at)), "a cheaper one was passed over");
        }
    }

    #[test]
    fn every_region_has_one_verdict_and_at_most_one_is_chosen(snapshot in any_snapshot(), random: u32) {
        let headers = Headers::new();
        let decided = decide(&snapshot, &Request { random, ..request("shop.example", &headers) });
        let candidates = &decided.rationale.candidates;
        prop_assume!(!candidates.is_empty());
        let permission = &rules(&snapshot).residency.permission;
        prop_assert!(candidates.iter().map(|candidate| candidate.region.position()).eq(0..REGIONS));
        for candidate in candidates {
            let allowed = permission.all.contains(candidate.region);
            prop_assert_eq!(candidate.verdict == Verdict::Forbidden, !allowed);
            prop_assert_eq!(candidate.tier.is_some(), allowed);
        }
        let chosen = candidates.iter().filter(|candidate| candidate.verdict == Verdict::Chosen).count();
        prop_assert_eq!(chosen, usize::from(!matches!(decided.decision, Decision::Refuse(_))));
    }

    #[test]
    fn region_chosen_by_the_edge_agrees_if_its_documents_are_the_same(snapshot in any_snapshot()) {
        let headers = Headers::new();
        let decided = decide(&snapshot, &request("shop.example", &headers));
        let Decision::Relay { region, .. } = decided.decision else { return Ok(()) };
        let mut there = snapshot;
        there.here.region = region;
        there.pools = Arc::new(states([Some(vec![backend()])]));
        let shop = tenant_id("shop");
        prop_assert_eq!(serve(&there, &relayed(&shop, decided.rationale.client)), Ok((TENANT, PoolIndex::UNNAMED)));
    }
}

mod content {
    use graticule_node_atomics::Moment;
    use graticule_node_http::path_prefix::PathPrefix;
    use graticule_node_policy::policy::{
        ContentCondition, ContentRule, NamedPools, Pool, PoolShare, TenantIndex,
    };

    use super::*;
    use crate::pool::{CheckFailure, CheckTarget, Pools, Sources};

    const API: PoolIndex = PoolIndex(1);

    /// A tenant in regions 0 and 1 whose `/api` goes to a pool that is in `regions` only.
    fn tenant(regions: &[usize], split: TrafficSplit) -> Tenant {
        let mut tenant = document("shop", &[&[0, 1]]);
        let check = Some(graticule_node_policy::policy::HealthCheck::http("/", "shop"));
        let pool = Pool { check, ..Pool::of(["10.0.0.9:80".parse().unwrap()]) };
        let named = NamedPools {
            name: "api".parse().unwrap(),
            shared: None,
            pools: regions.iter().map(|at| (region(*at), pool.clone())).collect(),
            regions: set(regions),
        };
        let rule = ContentRule {
            primary: None,
            name: None,
            condition: ContentCondition {
                path_prefix: PathPrefix::new("/api"),
                ..ContentCondition::default()
            },
            split,
        };
        tenant.named = [named].into_iter().collect();
        tenant.content = [rule].into_iter().collect();
        tenant
    }

    fn pools_of(snapshot: &Snapshot, api_fails: bool) -> Arc<PoolStates> {
        let mut pools = Pools::default();
        let now = Moment::default();
        pools.adopt(&snapshot.policy, Some(snapshot.here.region), &Sources::default(), now);
        if api_fails {
            let check = graticule_node_policy::policy::HealthCheck::http("/", "shop");
            let target = Arc::new(CheckTarget { address: "10.0.0.9:80".parse().unwrap(), check });
            assert!(pools.handle_result(&target, Err(CheckFailure::Broken), now).is_some());
        }
        Arc::new(pools.states())
    }

    fn decision(tenant: Tenant, path: &str, api_fails: bool, random: u32) -> Decision {
        let mut snapshot = fleet_with(tenant, 0);
        snapshot.pools = pools_of(&snapshot, api_fails);
        change_region(&mut snapshot, 0, |own| own.peers.clear());
        let headers = Headers::new();
        decide(&snapshot, &Request { path, random, ..request("shop.example", &headers) }).decision
    }

    const TENANT: TenantIndex = TenantIndex(0);

    #[test]
    fn request_goes_to_the_pool_of_its_rule() {
        let local = |pool| Decision::Local { tenant: TENANT, pool };
        let all = || tenant(&[0, 1], TrafficSplit::all_to(API));
        assert_eq!(decision(all(), "/api/x", false, 0), local(API));
        assert_eq!(decision(all(), "/apis", false, 0), local(PoolIndex::UNNAMED));
    }

    #[test]
    fn region_without_the_pool_or_its_backends_is_unable() {
        assert_eq!(decision(tenant(&[1], TrafficSplit::all_to(API)), "/api", false, 0), relay(1));
        assert_eq!(decision(tenant(&[0, 1], TrafficSplit::all_to(API)), "/api", true, 0), relay(1));
        let only_here = decision(tenant(&[0], TrafficSplit::all_to(API)), "/api", true, 0);
        assert_eq!(only_here, Decision::Refuse(Reason::NoCompliantRegion));
        assert_eq!(decision(tenant(&[0], TrafficSplit::all_to(API)), "/", true, 0), LOCAL);
    }

    #[test]
    fn split_is_kept_and_the_share_of_an_unable_pool_goes_to_the_others() {
        let share = |pool, weight| PoolShare { pool, weight };
        let split = || TrafficSplit::new([share(PoolIndex::UNNAMED, 3), share(API, 1)]);
        let to_api = |api_fails| {
            let chances = (0..4_000u32).map(|at| at.wrapping_mul(0x9e37_79b9));
            let is_api = |random: &u32| {
                let decided = decision(tenant(&[0], split()), "/api", api_fails, *random);
                decided == Decision::Local { tenant: TENANT, pool: API }
            };
            chances.filter(is_api).count()
        };
        assert!((900..1_100).contains(&to_api(false)), "a quarter of 4,000");
        assert_eq!(to_api(true), 0);
    }

    #[test]
    fn serving_node_evaluates_content_rules() {
        let mut snapshot = fleet_with(tenant(&[0], TrafficSplit::all_to(API)), 0);
        let shop = tenant_id("shop");
        let serve_with = |snapshot: &Snapshot| {
            let mut relayed = relayed(&shop, ClientCountry::NotAsked);
            relayed.content.path = "/api";
            serve(snapshot, &relayed)
        };
        snapshot.pools = pools_of(&snapshot, false);
        assert_eq!(serve_with(&snapshot), Ok((TENANT, API)));
        snapshot.pools = pools_of(&snapshot, true);
        assert_eq!(serve_with(&snapshot), Err(Reason::NoCompliantRegion));
    }
}

#[test]
fn request_waits_only_for_suspect_nodes_that_may_serve_it() {
    let at = Moment::from_millis;
    let suspect = |id, until| PeerState { awaited_until: Some(at(until)), ..peer(id, Condition::Suspect) };
    let without_backends = PeerState { exceptions: exceptions(&["shop"]), ..suspect(3, 3_000) };
    let mut snapshot = snapshot(policy(3, vec![document("shop", &[&[1]])]), 0);
    Arc::make_mut(&mut snapshot.mesh).regions = vec![
        region_state(0, 0.0, Vec::new()),
        region_state(10, 0.0, vec![suspect(1, 1_000), suspect(2, 2_000), without_backends]),
        region_state(10, 0.0, vec![suspect(4, 4_000)]),
    ];
    let headers = Headers::new();
    let request = request("shop.example", &headers);
    assert_eq!(awaited_until(&snapshot, &request, &[], at(0)), Some(at(2_000)));
    assert_eq!(awaited_until(&snapshot, &request, &[PeerId(2)], at(0)), Some(at(1_000)));
    assert_eq!(awaited_until(&snapshot, &request, &[], at(2_000)), None);
}
