//! Tests of what new documents may name, claim and permit.

use graticule_node_reader::source::Source;

use super::*;
use crate::document::testing::{FLEET, PROVIDERS, shown};
use crate::document::{LoadedDocuments, check_fleet, load};

const PRO: &str = "access = 'anyone'\nmatch = [{ host = '{id}.app.example' }]\nresidency.allow = ['any']";
const NETWORKS: &str = "backend_networks = ['10.0.0.0/8']";
const LIMITED: &str = "plans = ['pro']";

/// A fleet with one signer and some plans, the first of which is `pro`.
struct Setup {
    fleet: Source,
    plans: Vec<Source>,
}

impl Setup {
    fn new(signer: &str, plans: &[&str]) -> Self {
        let key = "1".repeat(64);
        let fleet = format!("{FLEET}[providers]{PROVIDERS}\n[signers.s]\nkey = 'ed25519:{key}'\n{signer}");
        let plan = |(name, keys)| {
            Source::new(format!("plans/{name}.toml"), format!("pools.de.backends = ['10.0.0.1:80']\n{keys}"))
        };
        let plans = ["pro", "other"].into_iter().zip(plans).map(plan).collect();
        Self { fleet: Source::new("fleet.toml", fleet), plans }
    }

    /// Returns the errors of a tenant of `pro` whose versions in force have the keys `held`.
    #[track_caller]
    fn errors(&self, id: &str, keys: &str, held: &[&str]) -> String {
        self.judge(id, keys, held, false)
    }

    #[track_caller]
    fn token_errors(&self, keys: &str, held: &[&str]) -> String {
        self.judge("acme", keys, held, true)
    }

    #[track_caller]
    fn judge(&self, id: &str, keys: &str, held: &[&str], has_tenant_token: bool) -> String {
        let (fleet, found) = check_fleet(&self.fleet);
        let fleet = fleet.unwrap_or_else(|| panic!("{}", shown(&found)));
        let plans = Plans::read(self.plans.clone());
        let read = |keys: &str| {
            let (document, found) = plans.check_tenant(&tenant(id, keys), Some(&fleet));
            document.unwrap_or_else(|| panic!("{keys}: {}", shown(&found)))
        };
        let admission = Admission { signer: fleet.fleet().signers.first(), fleet: &fleet, plans: &plans };
        let errors = if has_tenant_token { Admission::errors_of_tenant_token } else { Admission::errors };
        shown(&errors(&admission, &read(keys), &held.iter().map(|keys| read(keys)).collect::<Vec<_>>()))
    }

    /// Checks the tenant `acme` with each of these keys. An empty text stands for no error.
    #[track_caller]
    fn assert_all(&self, cases: &[(&str, &str)]) {
        for (keys, expected) in cases {
            let errors = self.errors("acme", keys, &[]);
            assert!(
                errors.contains(expected) && errors.is_empty() == expected.is_empty(),
                "{keys}: `{errors}`"
            );
        }
    }

    #[track_caller]
    fn assert_matches(&self, cases: &[(&str, &str)]) {
        for (claim, expected) in cases {
            self.assert_all(&[(&format!("match = [{{ {claim} }}]"), expected)]);
        }
    }

    fn load(&self, tenants: &[Source]) -> LoadedDocuments {
        load(&self.fleet, &[&self.plans, tenants].concat())
            .unwrap_or_else(|found| panic!("{}", shown(&found)))
    }
}

fn tenant(id: &str, keys: &str) -> Source {
    let plan = if keys.contains("plan =") { "" } else { "plan = 'pro'" };
    Source::new(format!("tenants/{id}.toml"), format!("version = 1\nid = '{id}'\n{plan}\n{keys}"))
}

/// Keys that name the file `$`.
const NAMING: [&str; 9] = [
    "networks.deny = ['file:$']",
    "consumers.app.keys = ['file:$']",
    "consumers.app = { issuer = 'https://a.example', audience = ['a'], jwks = 'file:$' }",
    "consumers.app = { issuer = 'https://a.example', audience = ['a'], issuer_ca = '$' }",
    "route = [{ path_prefix = '/a', respond = { status = 200, file = '$' } }]",
    "error_pages = { 404 = 'acme/first.html', 503 = '$' }",
    "consumers.app.ca = '$'",
    "respond = { status = 503, except = ['file:acme/first.txt', 'file:$'] }",
    "pools.de = { backends = ['10.0.0.1:1'], tls = { name = 'a.example', ca = '$' } }",
];

#[test]
fn limited_signer_names_only_files_of_the_tenant_and_granted_ones() {
    let setup =
        Setup::new(&format!("tenants = ['acme', 'beta']\nfiles = ['ca/', 'common.txt']\n{NETWORKS}"), &[PRO]);
    for keys in NAMING {
        for path in ["acme/a.html", "acme/beta/a.html", "ca/a.html"] {
            setup.assert_all(&[(&keys.replace('$', path), "")]);
        }
        for path in ["beta/a.html", "acme2/a.html", "cab/a.html", "a.html", "common.txt/a.html"] {
            setup.assert_all(&[(&keys.replace('$', path), "is not a file of tenant `acme`")]);
        }
    }
    setup.assert_all(&[(&NAMING[0].replace('$', "common.txt"), "")]);
    Setup::new("", &[PRO]).assert_all(&[(&NAMING[0].replace('$', "beta/a.txt"), "")]);
}

#[test]
fn tenant_token_keeps_servers_and_files_but_adds_none() {
    let setup = Setup::new("", &[PRO]);
    for (keys, what) in [
        ("pools.de.backends = ['10.0.0.2:80']", "the backend `10.0.0.2:80` in `de`"),
        ("pools.fr.backends = ['10.0.0.1:80']", "the backend `10.0.0.1:80` in `fr`"),
        ("named_pools.a.de.backends = ['bank.internal:80']", "the backend `bank.internal:80`"),
        (
            "consumers.app = { issuer = 'https://a.example', audience = ['a'] }",
            "the issuer `https://a.example",
        ),
        ("networks.deny = ['file:beta/list.txt']", "the file `beta/list.txt`"),
    ] {
        let errors = setup.token_errors(keys, &[""]);
        assert!(errors.contains(&format!("limited to tenants cannot add {what}")), "{keys}: {errors}");
        assert_eq!(setup.token_errors(&format!("suspended = true\n{keys}"), &[keys]), "", "{keys}");
    }
}

#[test]
fn tenant_token_uses_plans_own_files_and_what_its_signer_states() {
    let other = format!("{PRO}\npools.fr.backends = ['10.0.0.2:80']");
    let setup = Setup::new("", &[PRO, &other]);
    for keys in ["", "plan = 'other'", "networks.deny = ['file:acme/list.txt']"] {
        assert_eq!(setup.token_errors(keys, &[]), "", "{keys}");
    }
    assert_eq!(Setup::new(NETWORKS, &[PRO]).token_errors("pools.de.backends = ['10.0.0.2:80']", &[]), "");
}

#[test]
fn documents_are_not_the_files_of_a_tenant_that_is_named_like_their_directory() {
    let setup = Setup::new("tenants = ['tenants', 'plans']", &[PRO]);
    for (id, path) in [("tenants", "tenants/beta.toml"), ("plans", "plans/pro.toml"), ("plans", "fleet.toml")]
    {
        assert!(setup.errors(id, &NAMING[0].replace('$', path), &[]).contains("cannot name"), "{path}");
    }
}

#[test]
fn files_of_the_plan_and_of_the_version_in_force_stay_usable() {
    let setup = Setup::new(
        &format!("tenants = ['acme']\n{NETWORKS}"),
        &[&format!("{PRO}\nnetworks.deny = ['file:all.txt']")],
    );
    setup.assert_all(&[("", "")]);
    let shared = NAMING[1].replace('$', "beta/keys.txt");
    assert_eq!(setup.errors("acme", &format!("suspended = true\n{shared}"), &[&shared]), "");
    let of_plan = NAMING[4].replace('$', "all.txt");
    assert!(setup.errors("acme", &of_plan, &[""]).contains("cannot name `all.txt`"));
}

#[test]
fn hosts_of_other_ids_are_refused_under_every_plan() {
    Setup::new(LIMITED, &[PRO, "match = [{ host = 't-{id}.big.example', path_prefix = '/api' }]"])
        .assert_matches(&[
            ("host = 'beta.app.example'", "by plan `pro` (host `{id}.app.example`)"),
            ("host = 'BETA.app.example.', path_prefix = '/a'", "plan `pro`"),
            ("host = 'a.b.app.example'", "plan `pro`"),
            ("host = '*.app.example'", "plan `pro`"),
            ("host = '*.beta.app.example'", "plan `pro`"),
            ("host = 't-beta.big.example', path_prefix = '/other'", "plan `other`"),
            ("host = '*.big.example'", "plan `other`"),
            ("host = 't-acme.big.example'", ""),
            ("host = 'beta.big.example'", ""),
            ("host = 'acme.app.example', path_prefix = '/a'", ""),
            ("host = 'app.example'", ""),
            ("hosts = ['shop.example', '*.shop.example']", ""),
        ]);
}

#[test]
fn public_suffixes_and_matches_without_a_host_are_refused() {
    Setup::new(LIMITED, &[PRO]).assert_matches(&[
        ("host = '*.com'", "public-suffixes"),
        ("host = '*.test'", "public-suffixes"),
        ("host = '*.co.uk'", "public-suffixes"),
        ("host = '*.github.io'", "public-suffixes"),
        ("host = '*.公司.cn'", "public-suffixes"),
        ("host = '*.kawasaki.jp'", "public-suffixes"),
        ("host = '*.shop.co.uk'", ""),
        ("path_prefix = '/'", "any-host"),
        ("header = { name = 'x-tenant', value = 'acme' }", "any-host"),
        ("api_key = true", "any-host"),
    ]);
    Setup::new(LIMITED, &["mode = 'tcp'\nresidency.allow = ['any']"])
        .assert_all(&[("match = [{ port = 5432 }]", "\"ports\"")]);
}

#[test]
fn each_grant_permits_only_its_kind() {
    let claims = ["host = '*.app.example'", "host = '*.com'", "path_prefix = '/'"];
    for (at, kind) in ["other-ids", "public-suffixes", "any-host"].into_iter().enumerate() {
        let setup = Setup::new(&format!("{LIMITED}\nmay_claim = ['{kind}']"), &[PRO]);
        let accepted =
            claims.map(|claim| setup.errors("acme", &format!("match = [{{ {claim} }}]"), &[]).is_empty());
        assert_eq!(accepted, [0, 1, 2].map(|other| other == at), "{kind}");
    }
    let team = Setup::new("tenants = ['acme']\nbackend_networks = []", &[PRO]);
    team.assert_matches(&[(claims[0], "belongs to other ids"), (claims[1], ""), (claims[2], "")]);
}

#[test]
fn paths_headers_and_token_claims_of_other_ids_are_refused() {
    let plan = "residency.allow = ['any']
        access = 'consumers'
        consumers.all = { issuer = 'https://a.example', audience = ['a'], claims.tid = 'org-{id}' }
        match = [
            { host = 'p.example', path_prefix = '/t/{id}' },
            { host = 'h.example', header = { name = 'x-tenant', value = '{id}' } },
            { host = 'c.example', claim = { name = 'tid', value = 'org-{id}' } },
            { host = 'k.example', api_key = true },
        ]";
    let setup = Setup::new(LIMITED, &[plan]);
    setup.assert_matches(&[
        ("host = 'p.example'", "other-ids"),
        ("host = 'p.example', path_prefix = '/t'", "other-ids"),
        ("host = 'p.example', path_prefix = '/t/beta/pay'", "other-ids"),
        ("host = 'p.example', path_prefix = '/t/acme2'", "other-ids"),
        ("host = 'p.example', path_prefix = '/t/acme/pay'", ""),
        ("host = 'p.example', path_prefix = '/docs'", ""),
        ("host = 'h.example', header = { name = 'x-tenant', value = 'beta' }", "other-ids"),
        ("host = 'h.example', header = { name = 'x-other', value = 'acme' }", "other-ids"),
        ("host = 'h.example', header = { name = 'x-tenant', value = 'acme' }, path_prefix = '/a'", ""),
        ("host = 'c.example', claim = { name = 'tid', value = 'org-beta' }", "other-ids"),
        ("host = 'c.example', claim = { name = 'sub', value = 'org-acme' }", "other-ids"),
        ("host = 'k.example'", "other-ids"),
        ("host = 'shop.example', path_prefix = '/t/beta'", ""),
    ]);
    let exclusive = "residency = { allow = ['set:EU'], receive = 'allowed' }";
    setup.assert_all(&[("", ""), (exclusive, "could not share the host")]);
    assert!(setup.errors("acme", exclusive, &[""]).contains("could not share the host"));
    assert_eq!(setup.errors("acme", exclusive, &[exclusive]), "");
}

#[test]
fn plan_without_a_host_is_usable_and_keeps_its_paths() {
    let setup = Setup::new(LIMITED, &["residency.allow = ['any']\nmatch = [{ path_prefix = '/t/{id}' }]"]);
    setup.assert_all(&[("", "")]);
    setup.assert_matches(&[
        ("host = 'shop.example'", ""),
        ("host = 'shop.example', path_prefix = '/t/beta'", "other-ids"),
        ("path_prefix = '/t/beta'", "any-host"),
    ]);
}

#[test]
fn id_cannot_be_chosen_so_that_the_plan_claims_for_others() {
    let plan = |hosts: &str| format!("residency.allow = ['any']\nmatch = [{{ hosts = [{hosts}] }}]");
    for (own, other, refused) in [
        ("'{id}.app.example'", "'{id}.eu.app.example'", "beta.eu"),
        ("'{id}.app.example', '{id}-api.app.example'", "'{id}.big.example'", "beta-api"),
        ("'{id}.app.example', '*.{id}.app.example'", "'{id}.big.example'", "www.beta"),
        ("'*.{id}.example'", "'{id}.app.example'", "app"),
        ("'{id}.app.example'", "'www.app.example'", "www"),
        ("'*.{id}.uk'", "'{id}.big.example'", "co"),
    ] {
        let setup = Setup::new(LIMITED, &[&plan(own), &plan(other)]);
        let errors = setup.errors(refused, "", &[]);
        assert!(
            errors.contains(":2:6: error") && errors.contains("choose another id"),
            "{refused}: `{errors}`"
        );
        for id in ["beta", "0id0", "1id1"] {
            assert_eq!(setup.errors(id, "", &[]), "", "{id} with {own}");
        }
    }
}

#[test]
fn claims_in_force_stay_but_excuse_no_others() {
    let setup = Setup::new(LIMITED, &[PRO]);
    let held = "match = [{ hosts = ['*.app.example', '*.com'] }, { api_key = true }]";
    let changed = format!("{held}\nsuspended = true\nconsumers.app.keys = ['{}']", "ab".repeat(32));
    assert_eq!(setup.errors("acme", &changed, &[held]), "");
    assert!(setup.errors("acme", &held.replace("*.com", "*.org"), &[held]).contains("`*.org`"));
}

const BINDING: &str = "match = [{ host = '{id}.app.example' }]
route = [{ path_prefix = '/{id}/vault', residency.allow = ['country:DE'] }]
[residency]
allow = ['set:EU']
fallback = [['country:CH']]
";

#[test]
fn binding_residency_can_only_be_narrowed() {
    let route = |path: &str, places: &str| {
        format!("route = [{{ path_prefix = '{path}', residency.allow = [{places}] }}]")
    };
    Setup::new("", &[BINDING]).assert_all(&[
        ("", ""),
        ("residency.allow = ['country:DE']", ""),
        ("residency = { allow = ['label:sovereign'], fallback = [['country:CH']] }", ""),
        ("residency = { allow = ['set:EU'], deny = ['country:FR'] }", ""),
        ("residency.allow = ['any']", "binding residency of plan `pro`: they permit `gb`, `us`"),
        ("residency = { allow = ['country:DE'], fallback = [['country:US']] }", "`us`"),
        ("residency.allow = ['country:DE', 'country:JP']", "future regions in JP"),
        ("residency = { allow = ['any'], deny = ['country:US', 'country:GB'] }", "future regions in any country"),
        (
            "residency = { allow = ['set:EU'], unknown = 'refuse', client = [{ when = ['country:US'], allow = ['set:EU', 'country:US'] }] }",
            "`us` for clients from US",
        ),
        (&route("/a", "'country:FR'"), ""),
        (&route("/a", "'country:US'"), "`us` at `/a`"),
        (&route("/acme/vault", "'set:EU'"), "`fr` at `/acme/vault`"),
        (&route("/acme/vault/a", "'set:EU'"), "`fr` at `/acme/vault/a`"),
        (&route("/acme/Vault", "'set:EU'"), "`fr` at `/acme/Vault`"),
        (&route("/acme/vault.json", "'country:DE'"), ""),
    ]);
}

#[test]
fn binding_covers_denials_client_rules_unknown_clients_and_receiving() {
    let rules = "residency = { allow = ['any'], deny = ['country:GB', 'country:RU'], receive = 'allowed', home = 'de', unknown = 'refuse', client = [{ when = ['set:EU'], allow = ['set:EU'] }] }";
    let plan =
        format!("match = [{{ host = '{{id}}.example' }}]\n{}", rules.replacen('{', "{ binding = true,", 1));
    Setup::new("", &[&plan]).assert_all(&[
        (rules, ""),
        (&rules.replace("'country:GB', ", ""), ""),
        (&format!("lifts = ['residency']\n{}", rules.replace("'country:GB', ", "")), "`gb`"),
        (&format!("lifts = ['residency']\n{}", rules.replace(", 'country:RU'", "")), "future regions in RU"),
        (&rules.replace("when = ['set:EU']", "when = ['country:DE']"), "for clients from FR"),
        (&rules.replace("'refuse'", "'home'"), "`de` for clients from unknown countries"),
        (&rules.replace("'allowed'", "'any'"), "`receive = \"any\"`"),
    ]);
}

#[test]
fn region_of_a_plan_does_not_stand_for_its_country() {
    Setup::new("", &["match = [{ host = '{id}.example' }]\nresidency.allow = ['de', 'country:FR']"])
        .assert_all(&[
            ("residency.allow = ['de', 'fr']", ""),
            ("residency.allow = ['us']", "`us`"),
            ("residency.allow = ['country:DE']", "future regions in DE"),
        ]);
}

#[test]
fn binding_covers_providers() {
    let plan = "match = [{ host = '{id}.example' }]\nmodels.chat.targets = ['us/a', 'de/a']
        access = 'consumers'
        route = [{ path_prefix = '/v1', model_api = true }]
        residency = { binding = true, allow = ['set:EU'] }";
    Setup::new("", &[plan])
        .assert_all(&[("residency.allow = ['set:EU', 'label:no-retention']", "provider `us`")]);
}

#[test]
fn weaker_rules_in_force_stay_but_do_not_grow_or_move_to_a_binding_plan() {
    let setup = Setup::new("", &[BINDING, PRO]);
    let held = "residency.allow = ['set:EU', 'country:US']";
    assert_eq!(setup.errors("acme", &format!("{held}\nsuspended = true"), &[held]), "");
    assert_eq!(setup.errors("acme", "residency.allow = ['country:DE', 'country:US']", &[held]), "");
    assert!(setup.errors("acme", "residency.allow = ['any']", &[held]).contains("permit `gb`\n"));
    assert!(setup.errors("acme", held, &[&format!("plan = 'other'\n{held}")]).contains("`us`"));
}

#[test]
fn weakening_is_reported_at_load_for_each_tenant_and_they_still_share_their_settings() {
    for (binding, expected) in [("true", "weaken the binding residency"), ("false", "weaken the residency")] {
        let plan = format!(
            "match = [{{ host = '{{id}}.example' }}]\nresidency = {{ binding = {binding}, allow = ['set:EU'] }}"
        );
        let setup = Setup::new("", &[&plan]);
        let wide = "residency.allow = ['any']";
        let loaded = setup.load(&[
            tenant("a", wide),
            tenant("b", wide),
            tenant("c", "residency.allow = ['country:DE']"),
        ]);
        let warned = loaded.warnings.iter().filter(|found| found.message.contains(expected));
        let places: Vec<_> = warned.map(|found| (found.file.as_str(), found.line)).collect();
        assert_eq!(places, [("tenants/a.toml", 4), ("tenants/b.toml", 4)]);
        assert!(Arc::ptr_eq(&loaded.documents.tenants[0].body, &loaded.documents.tenants[1].body));
        assert_eq!(setup.errors("a", wide, &[]).is_empty(), binding == "false");
    }
}

#[test]
fn only_a_plan_can_be_binding_and_the_change_is_shown() {
    let [loose, binding] =
        [format!("{BINDING}binding = false"), BINDING.to_owned()].map(|plan| Setup::new("", &[&plan]));
    let [before, after] = [&loose, &binding].map(|setup| setup.load(&[tenant("a", "")]));
    let changes = crate::document::changes::changes(&before, &after);
    assert_eq!(
        changes.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["plan pro (1 tenant): residency now binding"]
    );
    let own = tenant("a", "residency = { allow = ['any'], binding = false }");
    assert!(shown(&Plans::read(binding.plans).check_tenant(&own, None).1).contains("unknown key `binding`"));
}
