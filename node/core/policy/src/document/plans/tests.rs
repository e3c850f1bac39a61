//! Tests of plans and shared pools: merging, sharing, errors, reloads and comparisons.

use std::borrow::Cow;
use std::cell::Cell;

use super::*;
use crate::document::changes::{Effect, changes, is_routine, takeovers};
use crate::document::testing::{FLEET, PROVIDERS, key_digest, shown};
use crate::document::{
    DocumentCache, LoadedDocuments, Sources, check_tenant, exceeded_plan_limits, load, load_cached,
    load_or_keep_previous, load_sources, with_version,
};
use crate::policy::{Policy, Receive};

const PRO: &str = "pools = 'app'
weight = 4
access = 'consumers'
match = [{ host = '{id}.app.example' }]
residency.allow = ['set:EU']
budgets.rate = { rate = '100/s' }
budgets.each = { rate = '10/s', per = 'consumer' }
route = [{ path_prefix = '/open', access = 'anyone' }]
";

fn fleet() -> Source {
    let pools = "[pools.app]\nde.backends = ['10.0.0.1:80']\nus.backends = ['10.0.0.2:80']";
    Source::new("fleet.toml", format!("{FLEET}{pools}"))
}

fn plan(text: &str) -> Source {
    Source::new("plans/pro.toml", text)
}

fn tenant(id: &str, keys: &str) -> Source {
    Source::new(format!("tenants/{id}.toml"), format!("version = 1\nid = '{id}'\nplan = 'pro'\n{keys}"))
}

fn loaded(sources: &[Source]) -> LoadedDocuments {
    load(&fleet(), sources).unwrap_or_else(|found| panic!("{}", shown(&found)))
}

fn errors(sources: &[Source]) -> String {
    shown(&load(&fleet(), sources).expect_err("an error"))
}

fn described(before: &[Source], after: &[Source]) -> Vec<(Effect, String)> {
    changes(&loaded(before), &loaded(after))
        .iter()
        .map(|change| (change.effect, change.to_string()))
        .collect()
}

fn with_key(key: &str) -> String {
    format!("consumers.app.keys = ['{}']\n", key_digest(key))
}

fn regions(policy: &Policy, tenant: usize) -> Vec<&str> {
    let served = policy.tenants[tenant].served_in();
    served.iter().map(|region| policy.fleet.region(region).unwrap().name.as_str()).collect()
}

#[test]
fn tenants_share_settings_only_if_their_plan_and_keys_are_equal() {
    let own = ["", "", "suspended = true", "residency.allow = ['country:DE']", "weight = 5", ""];
    let mut sources: Vec<_> =
        ["a", "b", "c", "d", "e", "f"].into_iter().zip(own).map(|(id, keys)| tenant(id, keys)).collect();
    sources.push(plan(PRO));
    let policy = loaded(&sources).policy;
    let first = &policy.tenants[0];
    let shares: Vec<_> =
        policy.tenants.iter().map(|other| Arc::ptr_eq(&other.settings, &first.settings)).collect();
    assert_eq!(shares, [true, true, false, false, false, true]);
    let values = |tenant: &Tenant| (tenant.suspended, tenant.residency.reach().len(), tenant.weight);
    let found: Vec<_> = policy.tenants.iter().map(|tenant| values(tenant)).collect();
    let usual = (false, 2, 4);
    assert_eq!(found, [usual, usual, (true, 2, 4), (false, 1, 4), (false, 2, 5), usual]);
    assert_eq!(policy.tenants[5].claims[0].to_string(), "host `f.app.example`");

    let mut changed = Tenant::clone(first);
    changed.suspended = true;
    assert_eq!([&changed, first, &policy.tenants[1]].map(values), [(true, 2, 4), usual, usual]);
}

#[test]
fn tenant_of_three_lines_gets_everything_from_its_plan() {
    let LoadedDocuments { policy, warnings, .. } = loaded(&[plan(PRO), tenant("a", "")]);
    assert_eq!(shown(&warnings), "");
    let a = &policy.tenants[0];
    assert_eq!((a.weight, a.budgets.len(), a.plan.as_ref().unwrap().as_str()), (4, 2, "pro"));
    assert_eq!(a.claims[0].to_string(), "host `a.app.example`");
    assert_eq!(regions(&policy, 0), ["de"]);
    assert!(Arc::ptr_eq(&a.pools, &policy.fleet.pools[0].pools));
    assert_eq!(policy.all_pools().count(), 2);
}

#[test]
fn keys_are_replaced_named_tables_and_routes_merged_and_matches_added() {
    let own = "weight = 2\nresidency.allow = ['country:US']\nbudgets.rate = { rate = '7/s' }
        match = [{ host = 'shop.example' }]\nroute = [{ path_prefix = '/open/', rewrite = '/{id}' }]";
    let policy = loaded(&[plan(PRO), tenant("a", own)]).policy;
    let a = &policy.tenants[0];
    assert_eq!((a.weight, a.claims.len(), regions(&policy, 0)), (2, 2, vec!["us"]));
    let budgets: Vec<_> = a.budgets.iter().map(|budget| (&*budget.name, budget.limit_shown())).collect();
    assert!(budgets[0].0 == "each" && budgets[1].1.contains("7/s"), "{budgets:?}");
    let [route] = &a.gate.as_ref().unwrap().routes[..] else { panic!("one route") };
    assert_eq!(&*route.rewrite.as_ref().unwrap().table, "/a");
    assert_eq!(route.depths.access, "/open".len(), "the plan's `access` stays");
}

#[test]
fn budget_that_replaces_one_of_the_plan_keeps_only_its_unit() {
    let text = format!("{PRO}budgets.ai = {{ unit = 'tokens', rate = '60/m', burst = 5 }}");
    for (keys, expected) in [("", "600 tokens/m, burst 600"), (", unit = 'requests'", "600/m, burst 600")] {
        let own = format!("budgets.ai = {{ rate = '600/m'{keys} }}");
        assert_eq!(
            loaded(&[plan(&text), tenant("a", &own)]).policy.tenants[0].budgets[0].limit_shown(),
            expected
        );
    }
}

#[test]
fn tenants_share_what_the_plan_has_compiled() {
    let all = loaded(&[
        plan(PRO),
        tenant("a", ""),
        tenant("b", "match = [{ host = 'b.example' }]"),
        tenant("c", &with_key("k")),
    ]);
    let [a, b, c] = [0, 1, 2].map(|at| &all.policy.tenants[at]);
    assert!(Arc::ptr_eq(&all.documents.tenants[0].body, &all.documents.tenants[1].body));
    assert!(Arc::ptr_eq(a.gate.as_ref().unwrap(), b.gate.as_ref().unwrap()));
    assert_eq!((b.id.as_str(), b.claims[0].to_string()), ("b", "host `b.app.example`".to_owned()));
    assert_eq!(a.budgets.as_ptr(), c.budgets.as_ptr());
    assert_eq!([a, c].map(|tenant| tenant.gate.as_ref().unwrap().consumers.all().len()), [0, 1]);
}

#[test]
fn result_does_not_depend_on_which_tenant_is_read_first() {
    for more in ["", "headers.request.x-tenant = '{id}'", "redirect_host = '{id}.app.example'"] {
        let plan = plan(&format!("{PRO}{more}"));
        let alone = loaded(&[plan.clone(), tenant("b", "")]);
        let second = loaded(&[plan, tenant("a", ""), tenant("b", "")]);
        assert_eq!(alone.documents.tenants[0].digest(), second.documents.tenants[1].digest(), "{more}");
    }
    let plan = plan(&format!("{PRO}headers.request.x-tenant = 'is {{id}}'"));
    let policy = loaded(&[plan, tenant("a", ""), tenant("b", "")]).policy;
    let rules = policy.tenants[1].gate.as_ref().unwrap().general.request_headers.as_ref().unwrap();
    assert_eq!(rules.table.lines.get("x-tenant"), Some(&b"is b"[..]));
}

#[test]
fn errors_point_at_the_file_that_has_the_key() {
    let found = errors(&[plan(&PRO.replace("weight = 4", "weight = 0"))]);
    assert!(found.starts_with("plans/pro.toml:2:10: error: expected an integer from 1"), "{found}");
    assert!(errors(&[plan(PRO), tenant("a", "weight = 0")]).starts_with("tenants/a.toml:4:10: "));
    assert!(errors(&[tenant("a", "")]).starts_with("tenants/a.toml:3:8: error: unknown plan `pro`"));
    assert!(errors(&[plan(&PRO.replace("'app'", "'apps'"))]).contains("unknown shared pool `apps`"));
    assert!(errors(&[plan("id = 'a'")]).contains("a plan cannot have `id`"));
    assert!(errors(&[plan("plan = 'free'")]).contains("plans do not inherit"));
    assert!(errors(&[plan("weight = 2"), tenant("a", "")]).contains("missing key `residency`"));
}

#[test]
fn mistake_in_a_plan_is_not_reported_for_its_tenants() {
    let lost = Source::new("tenants/c.toml", "version = 1\nid = 'c'\nplan = 'gold'");
    let found = errors(&[plan(&PRO.replace("weight", "weights")), tenant("a", ""), tenant("b", ""), lost]);
    assert!(found.starts_with("plans/pro.toml:2:"), "{found}");
    assert!(!found.contains("unknown plan `pro`") && found.contains("unknown plan `gold`"), "{found}");
}

#[test]
fn id_that_is_invalid_in_its_place_is_reported_once() {
    let found = errors(&[plan(PRO), tenant("a", ""), tenant("b..c", ""), tenant("d..e", "")]);
    assert!(
        found.starts_with("plans/pro.toml:4:19: ") && found.contains("(for tenant `b..c` and 1 more)"),
        "{found}"
    );
    assert_eq!(found.matches("error").count(), 1, "{found}");
}

#[test]
fn placeholder_in_another_place_is_a_warning() {
    let warnings = loaded(&[plan(&format!("{PRO}respond = {{ status = 200, body = '{{id}}' }}"))]).warnings;
    assert!(shown(&warnings).contains("`{id}` is not replaced here"));
    assert!(!warnings.iter().any(Diagnostic::is_hazard));
}

#[test]
fn placeholder_that_a_protection_takes_literally_is_a_hazard() {
    let mask = "fields.response = [{ at = '/{id}/card', remove = true }]";
    let warnings = loaded(&[plan(&format!("{PRO}{mask}"))]).warnings;
    let hazard = warnings.iter().find(|found| found.is_hazard()).unwrap();
    assert_eq!(hazard.message, "`{id}` is not replaced in `/{id}/card`");
}

#[test]
fn route_of_a_plan_cannot_leave_the_regions_of_a_tenant() {
    let plan = plan(&PRO.replace("access = 'anyone'", "residency.allow = ['any']"));
    let own = "residency.allow = ['country:DE']\n";
    assert!(
        errors(&[plan.clone(), tenant("a", own)])
            .contains("the plan permits `ch`, `fr`, `gb`, `us` for `/open`")
    );
    loaded(&[plan, tenant("a", &format!("{own}route = [{{ path_prefix = '/open', {} }}]", own.trim()))]);
}

#[test]
fn route_of_a_plan_cannot_lift_the_rules_for_clients_or_edges() {
    let plan = plan(&PRO.replace("access = 'anyone'", "residency.allow = ['set:EU']"));
    let with =
        |rules: &str| [plan.clone(), tenant("a", &format!("residency = {{ allow = ['set:EU'], {rules} }}"))];
    let by_client = "unknown = 'refuse', client = [{ when = ['country:DE'], allow = ['country:DE'] }]";
    assert!(errors(&with(by_client)).contains("the plan permits `fr` for `/open`"));
    let sealed = with("receive = 'allowed'");
    assert_eq!(loaded(&sealed).policy.tenants[0].residency_for("/open").receive, Receive::Allowed);
    let open = PRO.replace("access = 'anyone'", "residency = { allow = ['set:EU'], receive = 'any' }");
    let found = errors(&[Source::new("plans/pro.toml", open), sealed[1].clone()]);
    assert!(found.contains("the plan permits `receive = \"any\"` for `/open`"), "{found}");
    loaded(&with("fallback = [['country:US']]"));
}

#[test]
fn networks_of_a_plan_apply() {
    let policy = loaded(&[plan(&format!("{PRO}networks.deny = ['192.0.2.0/24']")), tenant("a", "")]).policy;
    let networks = &policy.tenants[0].gate.as_ref().unwrap().general.networks[0].table;
    assert!(
        networks.check("192.0.2.1".parse().ok(), crate::policy::FeedLists::NONE).is_err()
            && networks.check("192.0.3.1".parse().ok(), crate::policy::FeedLists::NONE).is_ok()
    );
}

#[test]
fn cells_are_shared_pools_that_only_the_plan_may_choose() {
    let cells = "primary = { region = 'de', cells = ['app'], pool = 'app' }";
    let own = |name: &str| tenant("a", &format!("named_pools.{name}.de.backends = ['10.0.0.3:80']"));
    let with_cells = || plan(&format!("{PRO}{cells}"));
    let policy = loaded(&[with_cells(), own("z")]).policy;
    let found = &policy.tenants[0];
    let shared: Vec<_> = found.pool_indexes().map(|index| found.shared_pool_at(index).is_some()).collect();
    assert_eq!(shared, [true, false, true]);
    assert_eq!(found.own_pools().count(), 1);
    assert!(errors(&[with_cells(), own("app")]).contains("another pool called `app`"));
    let exceeded = exceeded_plan_limits(&tenant("a", cells), &["pro".parse().unwrap()].into(), true);
    assert!(shown(&exceeded).contains("cannot choose a shared pool"));
}

/// A rule whose pool is the shared pool `app`, under another name.
const SERVICE: &str = "named_pools.api = 'app'\ncontent = [{ path_prefix = '/api', pool = 'api' }]\n";

#[test]
fn named_pool_is_shared_unless_the_tenant_has_its_own() {
    let own = tenant("b", "named_pools.api.de.backends = ['10.0.0.3:80']");
    let policy = loaded(&[plan(&format!("{PRO}{SERVICE}")), tenant("a", ""), own]).policy;
    let found = |at: usize| {
        let tenant = &policy.tenants[at];
        let index = tenant.content[0].split.shares()[0].pool;
        let shared = tenant.shared_pool_at(index).map(ToString::to_string);
        (shared, tenant.regions_of(index).iter().count(), tenant.own_pools().count())
    };
    assert_eq!([0, 1].map(found), [(Some("app".to_owned()), 2, 0), (None, 1, 1)]);
}

#[test]
fn shared_pool_of_a_rule_is_checked_and_compared() {
    let with = |shared: &str| [plan(&format!("{PRO}{}", SERVICE.replace("app", shared))), tenant("a", "")];
    assert!(errors(&with("search")).contains("unknown shared pool `search`"));
    let fleet = format!("{}\n[pools.search]\nde.backends = ['10.0.0.4:80']", fleet().decoded().unwrap());
    let [old, new] = ["app", "search"]
        .map(|shared| load(&Source::new("fleet.toml", fleet.clone()), &with(shared)).unwrap());
    assert_ne!(old.policy.digest, new.policy.digest);
    assert!(changes(&old, &new)[0].to_string().ends_with("pool api search instead of app"));

    let chosen = tenant("a", &format!("within_plan = true\n{SERVICE}"));
    let exceeded = exceeded_plan_limits(&chosen, &["pro".parse().unwrap()].into(), true);
    assert!(shown(&exceeded).contains("cannot choose a shared pool"));
    let service = plan("mode = 'tls'\nnamed_pools.api = 'app'\ncontent = [{ pool = 'api' }]");
    assert!(errors(&[service]).contains("a shared pool needs HTTP"));
}

#[test]
fn two_names_of_one_shared_pool_lead_to_the_same_application() {
    let rules = "content = [{ path_prefix = '/admin', pool = 'default', networks.allow = ['10.0.0.0/8'] },
        { path_prefix = '/b', pool = 'api', rewrite = '/admin' }]";
    let has_hazard = |pool: &str| {
        let found = loaded(&[plan(&format!("{PRO}{pool}\n{rules}")), tenant("a", "")]).warnings;
        found.iter().any(Diagnostic::is_hazard)
    };
    assert!(has_hazard("named_pools.api = 'app'"));
    assert!(!has_hazard("named_pools.api.de.backends = ['10.0.0.3:80']"));
}

#[test]
fn shared_authorizer_must_be_in_every_region_with_backends() {
    let with = |region: &str| {
        let keys = format!(
            "match = [{{ host = '{{id}}.example' }}]\nresidency.allow = ['any']\npools.{region}.backends = ['10.0.0.3:80']
            named_pools.auth = 'app'\nask = {{ pool = 'auth', path = '/check' }}"
        );
        [plan(&keys), tenant("a", "")]
    };
    assert_eq!(loaded(&with("de")).policy.tenants.len(), 1);
    assert!(errors(&with("fr")).contains("there is no pool `auth` in `fr`"));
}

#[test]
fn tenant_chooses_its_primary_region_and_keeps_the_rest_of_the_plan() {
    let keys = "primary = { region = 'de', cells = ['app'], pool = 'app', read_after_write = '9s' }";
    let own = "primary.region = 'us'\nresidency.allow = ['country:US']";
    let policy = loaded(&[plan(&format!("{PRO}{keys}")), tenant("a", own)]).policy;
    let primary = policy.tenants[0].primary.as_ref().unwrap();
    assert_eq!(primary.region, policy.fleet.region_by_name(&"us".parse().unwrap()));
    assert_eq!((primary.pool.as_ref().unwrap().as_str(), primary.read_after_write.as_secs()), ("app", 9));
    assert!(errors(&[plan(PRO), tenant("a", "primary.requests = 'all'")]).contains("region"));
}

#[test]
fn limited_signer_neither_changes_the_cell_nor_weakens_the_primary() {
    for (keys, may_route, is_accepted) in [
        ("primary = { region = 'us', requests = 'all' }", false, true),
        ("primary.requests = 'writes'", false, false),
        ("primary.read_after_write = '0s'", false, false),
        ("primary.pool = 'default'", false, false),
        ("primary.cells = []", false, false),
        ("within_plan = true\nprimary.pool = 'default'", true, false),
        ("within_plan = true\nprimary.pool = 'b'", true, false),
        ("within_plan = true\nprimary.pool = 'b'\nnamed_pools.b.de.backends = ['10.0.0.3:80']", true, true),
    ] {
        let exceeded = exceeded_plan_limits(&tenant("a", keys), &["pro".parse().unwrap()].into(), may_route);
        assert_eq!(exceeded.is_empty(), is_accepted, "{keys}");
    }
}

#[test]
fn shared_pools_are_checked_and_compared() {
    let with = |old, new| Source::new("fleet.toml", fleet().decoded().unwrap().replace(old, new));
    assert!(
        shown(&load(&with("us.backends", "uk.backends"), &[]).unwrap_err()).contains("unknown region `uk`")
    );
    let found = changes(&loaded(&[]), &load(&with("10.0.0.2", "10.0.0.3"), &[]).unwrap());
    assert!(found[0].to_string().starts_with("fleet: pool app in us: backend 10.0.0."), "{found:?}");
}

#[test]
fn changed_plan_is_described_once_and_residency_for_each_tenant() {
    let with = |text: &str| {
        [plan(text), tenant("a", ""), tenant("b", ""), tenant("c", "residency.allow = ['country:DE']")]
    };
    let lines = |old, new| described(&with(PRO), &with(&PRO.replace(old, new)));
    let title = "plan pro (3 tenants)";
    assert_eq!(
        lines("weight = 4", "weight = 5"),
        [(Effect::Neutral, format!("{title}: weight 5 instead of 4"))]
    );
    assert_eq!(
        lines("'set:EU'", "'set:EU', 'country:US'"),
        [(Effect::Widens, format!("{title}: us allowed, for tenants a, b"))]
    );
    assert!(
        lines("app.example", "web.example")
            .contains(&(Effect::Neutral, format!("{title}: host {{id}}.web.example added")))
    );
    assert!(
        lines("access = 'consumers'", "access = 'anyone'")
            .iter()
            .any(|(effect, _)| *effect == Effect::Widens)
    );
}

#[test]
fn tenant_that_moves_to_another_plan_is_compared_as_resolved() {
    let world = Source::new("plans/world.toml", PRO.replace("set:EU", "country:US"));
    let moved = Source::new("tenants/a.toml", "version = 2\nid = 'a'\nplan = 'world'");
    let found = described(&[plan(PRO), world.clone(), tenant("a", "")], &[plan(PRO), world, moved]);
    assert!(found.contains(&(Effect::Widens, "tenant a: us allowed".to_owned())), "{found:?}");
    assert!(
        found.contains(&(Effect::Neutral, "tenant a: plan world instead of pro".to_owned())),
        "{found:?}"
    );
}

#[test]
fn only_tenants_keys_limits_and_suspensions_are_routine() {
    let before = loaded(&[plan(PRO), tenant("a", &with_key("old"))]);
    let is = |keys: &str| is_routine(&before, &loaded(&[plan(PRO), tenant("a", keys), tenant("new", "")]));
    let key = with_key("new");
    for keys in [&key, "", "consumers.app = { keys = [], pending = true }", "suspended = true", "weight = 9"]
    {
        assert!(is(keys), "{keys}");
    }
    let issuer = "consumers.staff = { issuer = 'https://login.example', audience = ['api'] }";
    for more in [
        "residency.allow = ['any']",
        "access = 'anyone'",
        "expose_region = false",
        "consumers.app.scopes = ['all']",
        issuer,
    ] {
        assert!(!is(&format!("{key}{more}")), "{more}");
    }
}

#[test]
fn takeovers_are_claims_within_those_of_another_tenant() {
    let before = [plan(PRO), tenant("a", "match = [{ host = '*.a.example' }]")];
    let taken = |matches: &str| {
        let after = [before[0].clone(), before[1].clone(), tenant("b", &format!("match = [{matches}]"))];
        takeovers(&loaded(&before), &loaded(&after)).unwrap().len()
    };
    assert_eq!(taken("{ host = 'a.app.example', path_prefix = '/pay' }"), 1);
    assert_eq!(taken("{ host = 'www.a.example' }"), 1);
    assert_eq!(taken("{ host = 'b.example' }, { host = '*.example' }"), 0);
}

#[test]
fn key_of_another_tenant_on_a_longer_path_is_a_takeover() {
    let keyed = |id: &str, path: &str, key: &str| {
        let matches = format!("match = [{{ host = 'api.example', path_prefix = '{path}', api_key = true }}]");
        tenant(id, &format!("{matches}\nconsumers.app.keys = ['{}']", key_digest(key)))
    };
    let with = |key: &str| loaded(&[plan(PRO), keyed("a", "/", "key-a"), keyed("b", "/v1", key)]);
    let taken = |key: &str| takeovers(&with("key-b"), &with(key)).unwrap().len();
    assert_eq!([taken("new"), taken("key-a")], [0, 1]);
}

#[test]
fn invalid_plan_keeps_its_last_version_and_its_tenants_can_change() {
    let mut cache = DocumentCache::default();
    let before =
        load_cached(&fleet(), &[plan(&format!("version = 2\n{PRO}")), tenant("a", "")], &mut cache).unwrap();
    for broken in ["weight = ", PRO] {
        let sources = [plan(broken), tenant("a", ""), tenant("b", "")];
        let reloaded = load_or_keep_previous(Some(&before.documents), &fleet(), &sources, &mut cache);
        assert!(reloaded.diagnostics.iter().any(|found| found.is_error() && found.file == "plans/pro.toml"));
        assert_eq!(reloaded.loaded.unwrap().policy.tenants[1].weight, 4);
    }
    let reloaded = load_or_keep_previous(Some(&before.documents), &fleet(), &[tenant("a", "")], &mut cache);
    assert_eq!((reloaded.kept.len(), reloaded.loaded.unwrap().policy.tenants[0].weight), (1, 4));
}

/// Sources that never change, and count how often they are read.
struct Counted(Vec<Source>, Cell<usize>);

impl Sources for Counted {
    fn count(&self) -> usize {
        self.0.len()
    }

    fn name(&self, at: usize) -> Cow<'_, str> {
        Cow::Borrowed(&self.0[at].name)
    }

    fn stamp(&self, _: usize) -> Option<u64> {
        Some(1)
    }

    fn trusts_stamps(&self) -> bool {
        true
    }

    fn read(&self, at: usize) -> Cow<'_, Source> {
        self.1.set(self.1.get() + 1);
        Cow::Borrowed(&self.0[at])
    }
}

#[test]
fn added_tenant_is_read_alone_and_a_changed_plan_with_all_its_tenants() {
    let mut cache = DocumentCache::default();
    let mut sources = Counted(vec![plan(PRO), tenant("a", ""), tenant("b", "")], Cell::new(0));
    let first = load_sources(&fleet(), &sources, &mut cache).unwrap();
    sources.0.push(tenant("c", ""));
    sources.1.set(0);
    let second = load_sources(&fleet(), &sources, &mut cache).unwrap();
    assert_eq!(sources.1.take(), 2, "the plan and the new tenant");
    assert!(Arc::ptr_eq(&first.policy.tenants[1], &second.policy.tenants[1]));
    assert!(Arc::ptr_eq(&first.documents.tenants[0].body, &second.documents.tenants[2].body));
    sources.0[0] = plan(&PRO.replace("weight = 4", "weight = 5"));
    let third = load_sources(&fleet(), &sources, &mut cache).unwrap();
    assert!(third.policy.tenants.iter().all(|tenant| tenant.weight == 5));
}

#[test]
fn resolved_keys_say_where_they_come_from() {
    let keys = Plans::read([plan(PRO)]).resolved(&tenant("a", "weight = 2")).unwrap();
    let lines: Vec<_> =
        keys.iter().map(|key| format!("{} = {} {}:{}", key.key, key.value, key.file, key.line)).collect();
    for line in [
        "weight = 2 tenants/a.toml:4",
        "match[0].host = \"a.app.example\" plans/pro.toml:4",
        "residency.allow = [\"set:EU\"] plans/pro.toml:5",
    ] {
        assert!(lines.iter().any(|found| found == line), "{lines:#?}");
    }
}

#[test]
fn tenant_without_its_plan_shows_its_own_destinations() {
    let source = tenant("a", "pools.de.backends = ['192.0.2.1:80']\ncontent = [{ pool = 'of-the-plan' }]");
    let document = check_tenant(&source, None).0.unwrap();
    assert_eq!(
        document.destination_outside(&graticule_node_base::network_set::NetworkSet::default()),
        "192.0.2.1:80".parse().ok()
    );
    assert!(check_tenant(&tenant("a", "wieght = 1"), None).0.is_none());
}

#[test]
fn plan_without_a_version_gets_one() {
    assert_eq!(with_version(&plan("weight = 2"), 7).unwrap(), "version = 7\nweight = 2");
    assert_eq!(with_version(&plan("#:schema a\n# b\n"), 7).unwrap(), "#:schema a\nversion = 7\n# b\n");
    assert_eq!(with_version(&plan("version = 1"), 7).unwrap(), "version = 7");
}

#[test]
fn tenant_can_shorten_but_not_lengthen_the_time_without_confirmation() {
    let limit = |seconds: u64| format!("unconfirmed_max = '{seconds}s'\n");
    let limited = || plan(&format!("{}{PRO}", limit(60)));
    let tenants = [tenant("a", ""), tenant("b", &limit(10)), tenant("c", &limit(90))];
    let policy = loaded(&[&[limited()], &tenants[..]].concat()).policy;
    let limits: Vec<_> =
        policy.tenants.iter().map(|tenant| tenant.unconfirmed_max.unwrap().as_secs()).collect();
    assert_eq!((limits, policy.needs_confirmations), (vec![60, 10, 60], true));
    assert!(!loaded(&[plan(PRO), tenant("a", "")]).policy.needs_confirmations);
    assert!(exceeded_plan_limits(&tenants[1], &["pro".parse().unwrap()].into(), false).is_empty());
    assert!(errors(&[plan(PRO), tenant("a", &limit(4))]).contains("a duration from \"5s\""));

    let effects = |before: &str, after: &str| {
        let changes = described(&[plan(PRO), tenant("a", before)], &[plan(PRO), tenant("a", after)]);
        changes.into_iter().map(|(effect, _)| effect).collect::<Vec<_>>()
    };
    assert_eq!(
        [effects("", &limit(60)), effects(&limit(60), &limit(10))],
        [[Effect::Narrows], [Effect::Narrows]]
    );
    assert_eq!(
        [effects(&limit(60), ""), effects(&limit(10), &limit(60))],
        [[Effect::Widens], [Effect::Widens]]
    );
}

#[test]
fn signer_with_plans_names_no_backend_file_or_issuer() {
    let plans = ["pro".parse().unwrap()].into();
    let exceeded = |source: &Source| exceeded_plan_limits(source, &plans, false).len();
    assert_eq!(
        exceeded(&tenant("a", &format!("suspended = true\nresidency.allow = ['any']\n{}", with_key("k")))),
        0
    );
    for keys in [
        "pools = 'app'",
        "weight = 9",
        "budgets = {}",
        "consumers.a.issuer = 'x'",
        "consumers.a.ca = 'x'",
        "consumers.a.keys = ['file:x']",
        "x = ",
    ] {
        assert!(exceeded(&tenant("a", keys)) > 0, "{keys}");
    }
    for text in ["id = 'a'", "plan = 'free'", "plan = ['pro']"] {
        assert_eq!(exceeded(&Source::new("a.toml", text)), 1, "{text}");
    }
}

#[test]
fn request_headers_of_a_plan_are_withheld_where_a_tenant_replaces_their_table() {
    let routes = "route = [{ path_prefix = '/{id}/', headers.request = { x-org = 'o', x-role = 'r' } }]";
    let with_headers = |headers: &str| {
        let base = PRO.replace("route = [{ path_prefix = '/open', access = 'anyone' }]", routes);
        plan(&format!("version = 1\n{base}{headers}"))
    };
    let naming = || with_headers("headers.request.X-Org = '{id}'");
    let withheld = |keys: &str, path: &str| {
        let loaded = loaded(&[naming(), tenant("a", keys)]);
        let gate = loaded.policy.tenants[0].gate.as_deref().unwrap();
        let names = gate.route(gate.match_routes(path).exact).withheld_headers.join(" ");
        assert_eq!(shown(&loaded.warnings).contains("replace a table that sets"), !keys.is_empty());
        names
    };
    let own = "headers.response.x-frame-options = 'DENY'";
    assert_eq!([withheld("", "/"), withheld("", "/a")], ["", ""]);
    assert_eq!([withheld(own, "/"), withheld(own, "/a")], ["x-org", ""]);
    let own_route = "route = [{ path_prefix = '/a', headers.response.server = false }]";
    assert_eq!([withheld(own_route, "/"), withheld(own_route, "/a/1")], ["", "x-role"]);

    let widens = |before: [Source; 2], after: [Source; 2]| {
        described(&before, &after).iter().any(|(effect, _)| *effect == Effect::Widens)
    };
    assert!(widens([naming(), tenant("a", "")], [naming(), tenant("a", own)]));
    assert!(widens([with_headers(""), tenant("a", own)], [naming(), tenant("a", own)]));
    assert!(!widens([with_headers(""), tenant("a", "")], [naming(), tenant("a", "")]));
}

#[test]
fn tenant_whose_rules_leave_none_of_the_plans_models_gets_a_warning() {
    let fleet = Source::new("fleet.toml", format!("{FLEET}\n[providers]\n{PROVIDERS}"));
    let pro = plan(
        "access = 'anyone'\nmatch = [{ host = '{id}.app.example' }]
        models = { chat.targets = ['de/large'], code.targets = ['us/large'] }
        route = [{ path_prefix = '/v1', model_api = true }]",
    );
    let warnings = |country: &str| {
        let sources = [pro.clone(), tenant("a", &format!("residency.allow = ['country:{country}']"))];
        shown(&load(&fleet, &sources).unwrap().warnings)
    };
    assert_eq!(warnings("DE"), "");
    assert!(warnings("CH").starts_with("tenants/a.toml:4:"), "{}", warnings("CH"));
    assert!(warnings("CH").contains("no provider of the plan's models"));
}
