//! What a rehearsal makes of each key of the documents. A new field of the policy does not compile until it is listed here.

use std::collections::BTreeMap;

use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::{
    Access, Ask, Backend, BackendHost, BackendTls, Budget, BudgetLimit, Consumer, ContentCondition,
    ContentRule, Credential, DetourRules, EjectionRule, Fleet, Gate, GateRoute, NamedPools, Permission,
    Policy, Pool, PoolHeaders, PoolLimits, Primary, Region, RequestLimits, Residency, Respond, Route, Scheme,
    Tenant, TenantMatch, TenantSettings, TokenIssuer, TokenKeys,
};

use super::findings::Unrehearsed;
use super::setting::Incident;

/// Destructures a table without `..`, so that each field is in one of three lists. A choice for a field that is a table
/// holds for all keys in it.
///
/// - `simulated`: nodes get it unchanged or with a stand-in. If it can change a result, it must be part of `FlowClass`, or
///   be read in `effects.rs`.
/// - `irrelevant`: requests fare the same with it, whatever fails; or it is derived from other fields.
/// - `examined`: it becomes a variable, for a call of [`Coverage::name`] or for its own fields.
macro_rules! keys {
    ($table:ident = $value:expr;
        $(simulated: $($simulated:ident),+;)?
        $(irrelevant: $($irrelevant:ident),+;)?
        $(examined: $($examined:ident),+;)?
    ) => {
        let $table { $($($simulated: _,)+)? $($($irrelevant: _,)+)? $($($examined,)+)? } = $value;
    };
}

/// Returns what the fleet and its active tenants use, and a rehearsal does not test, ordered by key.
pub(super) fn unrehearsed(policy: &Policy) -> Vec<Unrehearsed> {
    keys! { Policy = policy;
        irrelevant: plans, free_plans, claims, client_authorities, preserves_header_case, needs_confirmations,
            has_primaries, deny_feeds, plan_domains, restricted_domains, digest;
        examined: fleet, tenants;
    }
    let mut coverage = Coverage::default();
    coverage.fleet(fleet);
    for tenant in tenants.iter().filter(|tenant| !tenant.suspended) {
        coverage.tenant_id = Some(tenant.id.as_str());
        coverage.tenant(tenant);
    }
    coverage.by_key.into_values().collect()
}

#[derive(Default)]
struct Coverage<'c> {
    /// `None` while the fleet is examined.
    tenant_id: Option<&'c str>,
    by_key: BTreeMap<String, Unrehearsed>,
}

impl Coverage<'_> {
    /// Names a key in the report if it `is_used`.
    fn name(&mut self, is_used: bool, key: &str, assumption: &'static str) {
        if !is_used {
            return;
        }
        let unnamed = || Unrehearsed { key: key.to_owned(), assumption, tenants: Vec::new() };
        let named = self.by_key.entry(key.to_owned()).or_insert_with(unnamed);
        if named.tenants.last().map(String::as_str) != self.tenant_id {
            named.tenants.extend(self.tenant_id.map(str::to_owned));
        }
    }

    fn fleet(&mut self, fleet: &Fleet) {
        // Shared pools and the limits of signers are examined with their tenants.
        keys! { Fleet = fleet;
            simulated: sets, revoked, pools;
            irrelevant: version, mesh, signers;
            examined: regions, providers, dns, detours, feeds;
        }
        for region in regions {
            keys! { Region = region; simulated: name, country, coordinates, labels; }
        }
        keys! { DetourRules = detours; simulated: excluded_regions; examined: is_enabled, mbit_max; }
        let is_narrow = *is_enabled && *mbit_max < DetourRules::DEFAULT.mbit_max;
        self.name(is_narrow, "detours.mbit_max", "detours have enough bandwidth");
        self.name(!providers.is_empty(), "providers", "they never fail, and every node has their keys");
        self.name(dns.is_some(), "dns", "a name server is left");
        self.name(!feeds.is_empty(), "feeds", "every node has fetched them");
        self.name(true, "node.toml", "nodes have the default settings, and all certificates");
        self.name(true, "archive", "no data is lost, and nothing has to be restored");
        self.name(true, "cordon", "no cordon or dial is set");
    }

    fn tenant(&mut self, tenant: &Tenant) {
        keys! { Tenant = tenant;
            simulated: id, proofs;
            irrelevant: life, is_life_written, is_managed, succession, version, portal_host, portal_epoch;
            examined: claims, settings;
        }
        keys! { TenantSettings = &**settings;
            simulated: plan, suspended, unconfirmed_max, mode, shared_pool, redirect_http, spill, is_interchangeable,
                similar_paths, pins;
            irrelevant: written_residency, pool_regions, has_sessions, expose_region, informational,
                idempotency_keys, addresses, is_held_back;
            examined: listener, acme, residency, routes, pools, weight, named, content, forward_http, primary, limits,
                budgets, gate, models, portal, backend_networks;
        }
        self.name(listener.is_some(), "listener", "every node has it, and its clients reach every region");
        self.name(*acme, "acme", "no certificate has to be ordered or renewed");
        self.name(*weight > 1, "weight", "the shared pool has no queue");
        self.name(forward_http.is_some(), "forward_http", "no cleartext request is sent");
        self.name(models.is_some(), "models", "all aliases fare like the first that is permitted");
        self.name(portal.is_some(), "portal", "nobody visits it");
        self.name(backend_networks.is_some(), "backend_networks", "all backends are within them");
        keys! { RequestLimits = limits; simulated: request_timeout; irrelevant: body_bytes_max; }
        keys! { Residency = residency; simulated: by_client, unknown, receive; examined: permission; }
        keys! { Permission = permission; simulated: tiers, all, providers, countries; }
        for claim in claims {
            keys! { TenantMatch = claim; simulated: host, path_prefix, header, credential, port, is_portal, listener; }
        }
        for route in &**routes {
            keys! { Route = route; simulated: path_prefix, residency; }
        }
        self.pools(pools);
        for named_pools in &**named {
            keys! { NamedPools = named_pools; simulated: name, shared, regions; examined: pools; }
            self.pools(pools);
        }
        for rule in &**content {
            keys! { ContentRule = rule; simulated: name, primary; examined: condition, split; }
            self.name(split.draw_failure(0).is_some(), "content.fail", "no request fails on purpose");
            self.name(!has_example(condition), "content", UNMET_CONDITIONS);
        }
        if let Some(primary) = primary.as_deref() {
            keys! { Primary = primary;
                simulated: region, pool, requests;
                examined: read_after_write;
            }
            self.name(!read_after_write.is_zero(), "primary.read_after_write", "no reader has just written");
        }
        for budget in &**budgets {
            self.budget(budget);
        }
        if let Some(gate) = gate {
            self.gate(gate);
        }
    }

    fn pools(&mut self, pools: &[(RegionIndex, Pool)]) {
        for (_, pool) in pools {
            keys! { Pool = pool;
                simulated: balance, protocol, slow_start, retry;
                irrelevant: connect_timeout, header_case, idle_timeout;
                examined: backends, tls, check, ejection, limits, response_timeout, wait_for_backends, headers,
                    affinity_cookie, session_header, options;
            }
            for option in options.plain_keys().filter(|option| !IRRELEVANT_OPTIONS.contains(&option.name)) {
                self.name(option.is_set(), &format!("pools.{}", option.name), "it changes no result");
            }
            self.name(check.is_some(), "pools.check", "it notices no slow or failing region");
            self.name(wait_for_backends.is_some(), "pools.wait_for_backends", "no pool is scaled to zero");
            self.name(affinity_cookie.is_some(), "pools.affinity_cookie", "no client has a session");
            self.name(session_header.is_some(), "pools.session_header", "no client has a session");
            let is_short = response_timeout.is_some_and(|timeout| timeout <= Incident::DELAY);
            self.name(is_short, "pools.response_timeout", "even a slow region responds in time");
            let is_limited = *limits != PoolLimits::default();
            self.name(is_limited, "pools.limits", "they suffice, unless measured demand exceeds them");
            for backend in backends {
                keys! { Backend = backend; simulated: port, weight; examined: host; }
                let is_looked_up = !matches!(host, BackendHost::Address(_));
                self.name(is_looked_up, "pools.backends", "DNS and service registries keep working");
            }
            if let Some(tls) = tls {
                keys! { BackendTls = tls; simulated: name, authorities; examined: client_certificate; }
                self.name(client_certificate.is_some(), "pools.tls.client_certificate", FILES);
            }
            if let Some(headers) = headers.as_deref() {
                keys! { PoolHeaders = headers; irrelevant: host, is_forwarded; examined: secrets; }
                self.name(!secrets.is_empty(), "pools.secret_headers", FILES);
            }
            if let Some(ejection) = ejection {
                keys! { EjectionRule = ejection; simulated: failures, base, max; examined: panic_percent; }
                self.name(*panic_percent == 0, "pools.ejection", "a failing region keeps its backends");
            }
        }
    }

    fn budget(&mut self, budget: &Budget) {
        keys! { Budget = budget;
            simulated: rule, consumer, except, count, unit, value;
            irrelevant: name, expose, terms, former_burst;
            examined: condition, limit, local, shadow;
        }
        let (key, assumption) = match limit {
            BudgetLimit::Calendar { .. } => ("budgets.quota", "no node without a leader uses up its share"),
            _ if *local => ("budgets.local", "the remaining edges stay below the limit"),
            BudgetLimit::InFlight(_) => ("budgets.in_flight_max", "slower requests stay below it"),
            BudgetLimit::Fleet { .. }
            | BudgetLimit::PerAddress(_)
            | BudgetLimit::PerConsumer(_)
            | BudgetLimit::PerSubject(_)
            | BudgetLimit::PerValue(_) => ("budgets.rate", "clients stay below it"),
        };
        self.name(!shadow, key, assumption);
        self.name(!shadow && !has_example(condition), "budgets", UNMET_CONDITIONS);
    }

    fn gate(&mut self, gate: &Gate) {
        // The tables of `general`, `routes` and `rules` are examined below.
        keys! { Gate = gate;
            simulated: redirect_host, general, routes, rules;
            irrelevant: rules_digest, reserved_headers, rule_claims, digest;
            examined: consumers;
        }
        for tables in gate.all_tables() {
            self.policies(tables);
        }
        for consumer in consumers.all() {
            keys! { Consumer = consumer;
                simulated: name, scopes, is_pending, expiries, pin, pin_claim;
                irrelevant: places, models, verifier, application, names_files, readmit, is_inherited;
                examined: credential;
            }
            match credential {
                Credential::Token(token) => {
                    keys! { TokenIssuer = &**token;
                        simulated: issuer, audience, claims, scopes_claim, allowed_kinds;
                        examined: keys;
                    }
                    let is_fetched = matches!(keys, TokenKeys::Fetched(_));
                    self.name(is_fetched, "consumers.issuer", "it does not fail with a region");
                }
                // Nodes check these by themselves.
                Credential::Key | Credential::Certificate(_) | Credential::Password(_) => {}
            }
        }
    }

    fn policies(&mut self, tables: &GateRoute) {
        keys! { GateRoute = tables;
            simulated: path_prefix, limits, model, deprecated;
            irrelevant: cors, request_headers, response_headers, withheld_headers, has_templates, error_pages,
                compression, rewrite, rewrites_responses, openapi, unscoped_access, fields, networks, depths;
            examined: access, respond, ask, cache, waf;
        }
        self.name(cache.is_some(), "cache", "it is empty");
        self.name(waf.is_some(), "waf", "every node has a working engine");
        if let Some(access) = access {
            keys! { Access = &access.table; simulated: by_method, otherwise; }
        }
        if let Some(ask) = ask {
            keys! { Ask = &ask.table; simulated: pool_name, pool; irrelevant: target, headers, renamed, sign_in, digest; }
        }
        if let Some(respond) = respond {
            keys! { Respond = &respond.table; simulated: status, response, retry_after; examined: except; }
            self.name(!except.is_empty(), "respond.except", "all clients are in these networks");
        }
    }
}

/// Returns whether the simulator composes a request that meets a condition.
fn has_example(condition: &ContentCondition) -> bool {
    keys! { ContentCondition = condition;
        simulated: path_prefix, path, methods, cookie;
        examined: path_regex, scheme, host_labels, headers, queries;
    }
    (path_regex.is_none() || condition.regex_example().is_some())
        && *scheme != Some(Scheme::Http)
        && host_labels.is_none()
        && headers.iter().all(|header| header.example().is_some())
        && queries.iter().all(|query| query.example().is_some())
}

/// The options of pools with which requests fare the same. Any other is named in the report if it is set.
const IRRELEVANT_OPTIONS: [&str; 4] =
    ["buffer_body_bytes_max", "expose_host", "proxy_protocol", "upgrade_timeout"];
const FILES: &str = "the nodes of every region have the files";
const UNMET_CONDITIONS: &str = "no request needs cleartext, host_labels or an unusual pattern to match";
