//! Lists the documents that mean something else than in the previous release, for `graticule check --upgrade`.

use std::net::Ipv4Addr;

use graticule_node_base::network_set::is_private;
use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics, Location};

use super::Documents;
use super::tenant::{Rules, TenantDocument};
use crate::policy::{Budget, BudgetLimit, Gate, GateRoute, Mode, NetworkList, Pool, ProofDemand, Receive};

/// What changes, and what to do about it.
type Change = (&'static str, &'static str);

impl Documents {
    /// Returns a warning for each default that has changed for a document. Those of a plan are not repeated for its tenants.
    pub fn changed_defaults(&self, fleet_file: &str) -> Vec<Diagnostic> {
        let mut found = warnings(fleet_file, self.changes_of_fleet());
        for plan in &self.plans {
            let proofs = (plan.proof_demand() == ProofDemand::Customers).then_some(PROOFS);
            let binding = (!plan.text.states_binding && plan.specimen.limits_residency()).then_some(BINDING);
            found.extend(warnings(
                plan.file(),
                changes(&plan.specimen).into_iter().chain(proofs).chain(binding),
            ));
        }
        for tenant in &self.tenants {
            let plan = self.plans.iter().find(|plan| Some(plan.name()) == tenant.plan());
            let inherited = plan.map_or_default(|plan| changes(&plan.specimen));
            let own = changes(tenant).into_iter().filter(|change| !inherited.contains(change));
            found.extend(warnings(tenant.file(), own));
        }
        found
    }

    fn changes_of_fleet(&self) -> Vec<Change> {
        let fleet = self.fleet.fleet();
        let lacks_servers = fleet.signers.iter().any(|signer| signer.lacks_servers() && !signer.retired);
        let mut shared = self.fleet.pools.values().flat_map(|pools| pools.value.values());
        applying([
            (shared.clone().any(|pool| hides_host(&pool.value)), POOL_HOST),
            (shared.any(|pool| pool.value.limits.requests_max == Some(1_024)), SHARED_LIMIT),
            (self.fleet.removals_max().is_none(), REMOVALS),
            (lacks_servers, SERVERS),
            (!fleet.providers.is_empty(), PROMPTS),
        ])
    }
}

fn changes(tenant: &TenantDocument) -> Vec<Change> {
    let gate = tenant.gate.as_ref().map(|written| &*written.gate);
    let any = |holds: fn(&GateRoute) -> bool| gate.is_some_and(|gate| gate.all_tables().any(holds));
    let sign_in = tenant.portal.as_ref().and_then(|written| written.portal.sign_in.as_ref());
    let is_forwarded = tenant.mode.value == Mode::Http && tenant.all_rules().any(has_default_receive);
    let may_share_host =
        tenant.claims.iter().any(|claim| claim.value.host.is_none() || !claim.value.is_whole());
    applying([
        (is_forwarded, RECEIVE),
        (is_forwarded, KEYS),
        (is_forwarded && may_share_host, SHARED_HOSTS),
        (is_forwarded && tenant.callback().is_some(), CALLBACKS),
        (tenant.mode.value == Mode::Http && tenant.redirect_http.is_none(), CLEARTEXT),
        (any(|route| route.cache.as_ref().is_some_and(|cache| !cache.table.is_per_caller)), CACHE),
        (any(|route| route.fields.as_ref().is_some_and(|fields| fields.is_combined())), FIELDS),
        (any(|route| route.response_headers.as_ref().is_some_and(|rules| rules.table.is_combined)), HEADERS),
        (any(admits_private_network), PROXIES),
        (tenant.models.is_some(), HOSTED_TOOLS),
        (gate.is_some_and(|gate| gate.deny_feeds().next().is_some()), FEEDS),
        (sign_in.is_some_and(|sign_in| sign_in.reads_claim("email")) || gate.is_some_and(reads_email), EMAIL),
        (tenant.all_rules().any(|rules| rules.without_inherited_denials().is_some()), DENY),
        (tenant.all_rules().any(inherits_receive_allowed), RECEIVE_ALLOWED),
        (tenant.routes.iter().any(|route| route.path_prefix.value.as_path() != "/"), SPELLINGS),
        (tenant.budgets.iter().any(has_other_burst), BURST),
        (tenant.budgets.iter().any(was_local), WORLDWIDE),
        (tenant.all_pools().any(|(_, pool)| hides_host(&pool.value)), POOL_HOST),
    ])
}

fn hides_host(pool: &Pool) -> bool {
    pool.headers.as_ref().is_some_and(|headers| headers.host.is_some()) && !pool.options.expose_host
}

fn has_other_burst(budget: &Budget) -> bool {
    budget.former_burst.zip(budget.limit.bucket()).is_some_and(|(former, quota)| former != quota.burst)
}

fn was_local(budget: &Budget) -> bool {
    use BudgetLimit::{InFlight, PerAddress, PerConsumer, PerSubject};
    !budget.local && matches!(budget.limit, PerAddress(_) | PerConsumer(_) | PerSubject(_) | InFlight(_))
}

fn has_default_receive(rules: &Rules) -> bool {
    rules.receive.is_none() && rules.limit_anything()
}

fn inherits_receive_allowed(rules: &Rules) -> bool {
    rules.receive == Some(Receive::Allowed) && rules.exclusive_hosts.is_none()
}

fn reads_email(gate: &Gate) -> bool {
    let of_consumers = gate.consumers.all().iter().filter_map(|consumer| consumer.credential.token());
    let conditions = of_consumers.flat_map(|issuer| &issuer.claims).map(|condition| &condition.name);
    conditions.chain(&gate.rule_claims).any(|name| name.to_string() == "email")
}

fn admits_private_network(route: &GateRoute) -> bool {
    let has_private = |list: &NetworkList| {
        list.networks_from(Ipv4Addr::UNSPECIFIED.into())
            .any(|network| network.prefix_len() > 0 && is_private(network.addr()))
    };
    let allowed = route.networks.iter().flat_map(|networks| networks.table.allow.iter().flatten());
    let excepted = route.respond.iter().flat_map(|respond| &respond.table.except);
    allowed.chain(excepted).any(|list| has_private(list))
}

fn applying<const N: usize>(cases: [(bool, Change); N]) -> Vec<Change> {
    cases.into_iter().filter_map(|(applies, change)| applies.then_some(change)).collect()
}

fn warnings(file: &str, changes: impl IntoIterator<Item = Change>) -> Vec<Diagnostic> {
    let diagnostics = Diagnostics::new(file);
    for (message, help) in changes {
        diagnostics.warn(Location::Document, message, help);
    }
    diagnostics.into_diagnostics()
}

const BINDING: Change = (
    "this plan's tenants can now only narrow its residency",
    "to let them choose other places, write `binding = false` in the plan's `residency`",
);
const BURST: Change = (
    "a rate without `burst` now admits the amount of its period at once, up to 1,000",
    "to keep the earlier burst, write `burst = N`, where N is the requests of one second, or the tokens of one minute",
);
const CACHE: Change = (
    "the cache now shares a response with a request that has a cookie or a credential only on `public` or `s-maxage`",
    "let backends send one of these for shared pages, or list harmless cookies in `cache.ignore_cookies`",
);
const CALLBACKS: Change = (
    "a restricted portal now uses `callback_host` only if that host is decrypted within the portal's regions",
    "before the upgrade, restrict the tenant that matches that host likewise, or register the portal's own redirect URI",
);
const CLEARTEXT: Change = (
    "hosts with a certificate now redirect to HTTPS",
    "to keep cleartext, write `redirect_http = false`; add a proxy that ends TLS to `ingress.trusted`, and let it send `X-Forwarded-Proto`",
);
const DENY: Change = (
    "a tenant or route with its own `residency` now keeps the `deny` of the rules that it replaces",
    "to serve it in those places, write `lifts = [\"residency\"]` beside its `residency`",
);
const EMAIL: Change = (
    "portals now rely on `email` only if it is verified, and access rules ignore one that is said not to be",
    "if the provider does not send `email_verified = true`, select users by another claim",
);
const FEEDS: Change = (
    "a starting node now refuses the requests that a feed in `deny` might block, until it has the list",
    "before the upgrade, make sure that `graticule status` reports no `feed-failing`",
);
const FIELDS: Change = (
    "a route with rules for fields now keeps those above it",
    "before the upgrade, repeat those rules in the route, or write `lifts = [\"fields\"]` there",
);
const HEADERS: Change = (
    "a route with `headers.response` now keeps the security headers above it",
    "to drop them, write `lifts = [\"headers\"]` in the route",
);
const HOSTED_TOOLS: Change = (
    "if residency restricts a request, hosted tools such as web search now pass only if its alias lists them",
    "to keep one, write `hosted_tools = [\"web_search\"]` in the alias after the upgrade",
);
const KEYS: Change = (
    "the keys of these hosts now stay in the permitted regions, and upgraded nodes elsewhere delete theirs",
    "before the upgrade, give these regions nodes with `ingress.https`, and `[acme]` or the certificate files; if hosts get new \
     certificates meanwhile, or you may downgrade, write `receive = \"any\"` until all nodes are upgraded",
);
const POOL_HOST: Change = (
    "redirects and cookies that name the `host` of a pool are now mapped back to the client's host",
    "if clients are meant to go to that host, write `expose_host = true` in the pool after the upgrade",
);
const PROMPTS: Change = (
    "prompts now begin with a label that keeps tenants apart in the provider's cache",
    "for a model that needs exact prompts, write `accepts.cache_label = false` after the upgrade",
);
const PROOFS: Change = (
    "new domains of this plan's tenants now need a proof of ownership",
    "write `prove_domains = true`, so that nodes of 0.5.0 demand it too, or `false` to serve them without",
);
const PROXIES: Change = (
    "a private network no longer admits the clients behind a proxy that is not trusted",
    "if the nodes are behind a proxy, add it to `ingress.trusted` before the upgrade",
);
const RECEIVE: Change = (
    "nodes outside the permitted regions now forward TLS connections without decrypting them",
    "to let every node decrypt, write `receive = \"any\"` beside `allow` in the tenant's or the plan's `residency`",
);
const RECEIVE_ALLOWED: Change = (
    "a tenant or route with its own `residency` now keeps the `receive = \"allowed\"` of the rules that it replaces",
    "to accept its requests at every node, write `receive = \"any\"` in its `residency`",
);
const REMOVALS: Change = (
    "`graticule apply` now removes at most 2 tenants at once",
    "for another limit, write `removals_max = 100`",
);
const SERVERS: Change = (
    "a signer with `tenants` can no longer add servers, unless it has servers of its own",
    "give it `backends`, or a line such as `backend_networks = [\"10.1.0.0/16\"]`",
);
const SPELLINGS: Change = (
    "the residency of a route such as `/a` now also restricts `/A` and `/a.json`",
    "give each such path that clients use a route with its own `residency`",
);
const SHARED_LIMIT: Change = (
    "`limits.requests_max = 1024` now fixes the limit of a shared pool, like any other number",
    "to let nodes go on learning the limit, remove the key",
);
const SHARED_HOSTS: Change = (
    "nodes of 0.5.0 accept no forwarded connection to a host that tenants share, or for a match without a host",
    "upgrade the permitted regions first, or write `receive = \"any\"` until all nodes are upgraded",
);
const WORLDWIDE: Change = (
    "`in_flight_max`, and rates of requests or tokens for each client, now count at all nodes together",
    "raise the number if clients use several nodes, or write `local = true` in the budget after the upgrade",
);

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use super::*;
    use crate::document::load;
    use crate::document::testing::{Example, FLEET, loaded, tenant, tenant_known_by};

    #[test]
    fn restricted_tenant_is_listed_for_its_keys_and_for_a_host_that_it_may_share() {
        for (claim, rules, expected) in [
            ("", "allow = ['set:EU']", [true, false]),
            ("path_prefix = '/a'", "allow = ['set:EU']", [true, true]),
            ("path_prefix = '/a'", "allow = ['set:EU']\nreceive = 'any'", [false, false]),
        ] {
            let source = tenant_known_by("a", &format!("host = 'a.example'\n{claim}"), rules);
            let found = changes(&loaded(&[source]).documents.tenants[0]);
            assert_eq!(
                [KEYS, SHARED_HOSTS].map(|change| found.contains(&change)),
                expected,
                "{claim}, {rules}"
            );
        }
    }

    #[test]
    fn document_is_listed_for_each_default_that_it_relies_on() {
        let route = |keys: &str| format!("route = [{{ path_prefix = '/a', {keys} }}]");
        let masks = "fields.response = [{ at = '/a', mask = true }]";
        let other = "fields.response = [{ at = '/b', mask = true }]";
        for (keys, expected) in [
            (String::new(), None),
            ("cache = true".to_owned(), Some(CACHE)),
            ("budgets.a.rate = '100/m'".to_owned(), Some(BURST)),
            ("budgets.a.rate = '100/s'".to_owned(), None),
            ("budgets.a = { rate = '100/m', burst = 2 }".to_owned(), None),
            ("budgets.a = { rate = '100/s', per = 'address' }".to_owned(), Some(WORLDWIDE)),
            ("budgets.a.in_flight_max = 2".to_owned(), Some(WORLDWIDE)),
            ("budgets.a = { in_flight_max = 2, local = true }".to_owned(), None),
            ("networks.allow = ['10.1.0.0/16']".to_owned(), Some(PROXIES)),
            ("networks.allow = ['192.0.2.0/24']".to_owned(), None),
            (format!("{masks}\n{}", route(other)), Some(FIELDS)),
            (format!("{masks}\n{}", route(&format!("{other}, lifts = ['fields']"))), None),
            (
                format!("headers.response.server = false\n{}", route("headers.response.x-a = '1'")),
                Some(HEADERS),
            ),
        ] {
            let documents = Example::new(&format!("redirect_http = false\n{keys}")).loaded().documents;
            assert_eq!(changes(&documents.tenants[0]), Vec::from_iter(expected), "{keys}");
        }
        let found = Example::new("").loaded().documents.changed_defaults("fleet.toml");
        assert!(found.iter().map(|found| found.message.as_str()).eq([REMOVALS.0, CLEARTEXT.0]), "{found:?}");
    }

    #[test]
    fn route_is_listed_for_what_it_inherits_and_for_its_spellings() {
        let listed = |general: &str| {
            let rules = format!(
                "allow = ['set:EU']\n{general}\n[[route]]\npath_prefix = '/a'\nresidency.allow = ['country:DE']"
            );
            changes(&loaded(&[tenant("a", &rules)]).documents.tenants[0])
        };
        let found = listed("deny = ['country:FR']\nreceive = 'allowed'");
        assert_eq!([DENY, RECEIVE_ALLOWED, SPELLINGS].map(|change| found.contains(&change)), [true; 3]);
        let found = listed("receive = 'any'");
        assert_eq!([DENY, RECEIVE, RECEIVE_ALLOWED].map(|change| found.contains(&change)), [false; 3]);
        assert!(listed("").contains(&RECEIVE));
    }

    #[test]
    fn fleet_is_listed_for_a_shared_pool_whose_limit_was_learnt() {
        for (requests_max, is_listed) in [(1_024, true), (1_000, false)] {
            let pool =
                format!("[pools.app.de]\nbackends = ['10.0.0.1:80']\nlimits.requests_max = {requests_max}");
            let fleet = Source::new("fleet.toml", format!("{FLEET}{pool}"));
            let documents = load(&fleet, &[tenant("a", "allow = ['any']")]).unwrap().documents;
            assert_eq!(documents.changes_of_fleet().contains(&SHARED_LIMIT), is_listed);
        }
    }

    #[test]
    fn plan_is_listed_if_it_binds_only_by_default() {
        for (rules, is_listed) in
            [("['set:EU']", true), ("['set:EU'], binding = false", false), ("['any']", false)]
        {
            let plan = Source::new("plans/pro.toml", format!("residency = {{ allow = {rules} }}"));
            let found = loaded(&[plan]).documents.changed_defaults("fleet.toml");
            assert_eq!(found.iter().any(|found| found.message == BINDING.0), is_listed, "{rules}");
        }
    }
}
