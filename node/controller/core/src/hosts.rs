//! Groups rules into one tenant for each host, and decides its plan.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{Action, Host, Passthrough, PathMatch, Pool, Routing, Rule, Source};
use crate::report::{Objection, Reports};
use crate::resources::Resources;
use crate::settings::{PLAN_LABEL, Settings};
use crate::tenant::{Entry, Tenant, Traffic, closing_pool, shadows};

pub(crate) struct Hosts<'a> {
    resources: &'a Resources,
    settings: &'a Settings,
    pub(crate) tenants: BTreeMap<Host, Tenant>,
    /// The resource that has decided the plan of each host.
    deciders: BTreeMap<Host, Source>,
}

/// What the resources ask for one host.
#[derive(Default)]
struct Claims {
    rules: BTreeMap<Source, Vec<Rule>>,
    passthroughs: BTreeMap<Source, Passthrough>,
}

impl<'a> Hosts<'a> {
    pub(crate) fn group(
        routing: &mut Routing,
        resources: &'a Resources,
        settings: &'a Settings,
        reports: &mut Reports,
    ) -> Self {
        let mut hosts = Self { resources, settings, tenants: BTreeMap::new(), deciders: BTreeMap::new() };
        let mut claims = BTreeMap::<Host, Claims>::new();
        for rule in routing.rules.drain(..) {
            if hosts.may_claim(&rule.source, &rule.host, reports) {
                let rules = &mut claims.entry(rule.host.clone()).or_default().rules;
                rules.entry(rule.source.clone()).or_default().push(rule);
            }
        }
        for passthrough in routing.passthroughs.drain(..) {
            if passthrough.host.is_any() {
                reports.refuse(&passthrough.source, Objection::unsupported("TLS passthrough without a host"));
            } else if hosts.may_claim(&passthrough.source, &passthrough.host, reports) {
                let passthroughs = &mut claims.entry(passthrough.host.clone()).or_default().passthroughs;
                passthroughs.entry(passthrough.source.clone()).or_insert(passthrough);
            }
        }
        let mut claims = Vec::from_iter(claims);
        claims.sort_by_cached_key(|(host, _)| host.and_wider().len());
        for (host, claims) in claims {
            hosts.add(host, claims, reports);
        }
        hosts
    }

    fn may_claim(&self, source: &Source, host: &Host, reports: &mut Reports) -> bool {
        let objection = if host.is_any() && !self.settings.allow_any_host {
            Objection::new("HostRequired", "rules without a host need the controller's --allow-any-host")
        } else if self.plan(source).is_none() {
            Objection::new("Pending", "the controller has not seen the namespace yet")
        } else {
            return true;
        };
        reports.refuse(source, objection);
        false
    }

    fn plan(&self, source: &Source) -> Option<&'a str> {
        self.resources.plan(&source.name.namespace, self.settings)
    }

    /// Adds a host after all that cover it.
    fn add(&mut self, host: Host, mut claims: Claims, reports: &mut Reports) {
        let deciding = claims.rules.iter().filter(|(_, rules)| !rules.iter().all(is_challenge));
        let oldest = deciding.map(|(source, _)| source).chain(claims.passthroughs.keys()).min();
        let wider = host.and_wider().iter().skip(1).find_map(|wider| self.deciders.get(wider));
        let Some(oldest) = oldest.or(claims.rules.keys().next()).cloned() else { return };
        let decider = wider.filter(|wider| **wider < oldest).unwrap_or(&oldest).clone();
        let Some(plan) = self.plan(&decider) else { return };
        let mut tenant = Tenant::new(host.clone(), plan, self.settings);
        let other_plan = Objection::new(
            "PlanConflict",
            format!(
                "an older route has given {host} the plan `{plan}`; see the namespace's label {PLAN_LABEL}"
            ),
        );
        let taken = Objection::new("HostConflict", format!("{host} cannot be shared with TLS passthrough"));
        if let Some(mut passthrough) = claims.passthroughs.remove(&oldest) {
            if self.plan(&oldest) == Some(plan) {
                reports.serve(&oldest, &tenant.id);
            } else {
                reports.refuse(&oldest, other_plan.clone());
                passthrough.shares.clear();
                passthrough.tenant.clear();
            }
            let closing = closing_pool(&oldest);
            let pools = passthrough
                .shares
                .iter()
                .filter_map(|share| share.pool.as_ref())
                .chain(&passthrough.challenges)
                .chain([&closing]);
            tenant.traffic = Traffic::Tls { regions: self.regions(&oldest, pools), passthrough };
            for source in claims.rules.keys().filter(|source| **source != oldest) {
                reports.refuse(source, taken.clone());
            }
        }
        for source in claims.passthroughs.keys() {
            reports.refuse(source, taken.clone());
        }
        if let Traffic::Http(entries) = &mut tenant.traffic {
            let (mut surplus, mut foreign) = (Vec::new(), Vec::new());
            for (source, rules) in claims.rules {
                if self.plan(&source) != Some(plan) && !rules.iter().all(is_challenge) {
                    reports.refuse(&source, other_plan.clone());
                    foreign.extend(rules.into_iter().map(|rule| Rule { yields: true, ..rule }));
                } else if entries.len() + rules.len() > SERVED_RULES_MAX {
                    let message = format!("{host} would have more than {SERVED_RULES_MAX} rules");
                    reports.refuse(&source, Objection::new("TooManyRules", message));
                    surplus.extend(rules);
                } else {
                    reports.serve(&source, &tenant.id);
                    if let Some(note) = shadowing(entries, &rules) {
                        reports.note(&source, note);
                    }
                    entries.extend(rules.into_iter().map(|rule| self.entry(rule)));
                }
            }
            let closed = closures(surplus, &foreign, RULES_MAX - entries.len());
            entries.extend(closed.into_iter().map(|rule| self.entry(rule)));
        }
        self.deciders.insert(host, decider);
        self.insert(tenant);
    }

    /// Adds a host that only a certificate names, so that its clients can complete a handshake.
    pub(crate) fn add_without_routes(&mut self, host: &Host, gateway: &Source) {
        let wider = host.and_wider().iter().find_map(|wider| self.deciders.get(wider)).cloned();
        let Some(plan) = self.plan(wider.as_ref().unwrap_or(gateway)) else { return };
        // It must not stand in the way of a host that has routes.
        let is_needless = self.tenants.iter().any(|(other, tenant)| {
            !other.is_any() && other.covers(host) || host.covers(other) && tenant.plan != plan
        });
        if !is_needless {
            self.insert(Tenant::new(host.clone(), plan, self.settings));
        }
    }

    /// Inserts a tenant, with the rules of the wider hosts that have its plan.
    fn insert(&mut self, mut tenant: Tenant) {
        for host in tenant.host.and_wider().iter().skip(1) {
            let Some(wider) = self.tenants.get_mut(host) else { continue };
            if wider.plan != tenant.plan {
                wider.comes_after.push(tenant.id.clone());
            } else if let (Traffic::Http(entries), Traffic::Http(inherited)) =
                (&mut tenant.traffic, &wider.traffic)
            {
                let inherited: Vec<_> =
                    inherited.iter().filter(|entry| entry.rule.host == *host).cloned().collect();
                // With only some of them, a rule could get requests that another has restricted.
                if entries.len() + inherited.len() > RULES_MAX {
                    break;
                }
                entries.extend(inherited);
            }
        }
        self.tenants.insert(tenant.host.clone(), tenant);
    }

    fn entry(&self, rule: Rule) -> Entry {
        let shares = if let Action::Forward(shares) = &rule.action { shares.as_slice() } else { &[] };
        let pools = shares.iter().filter_map(|share| share.pool.as_ref()).chain(&rule.pools);
        Entry { regions: self.regions(&rule.source, pools), rule }
    }

    /// Returns the regions of each backend, which are those of its Service's namespace.
    fn regions<'p>(
        &self,
        source: &Source,
        pools: impl Iterator<Item = &'p Pool>,
    ) -> BTreeMap<String, BTreeSet<String>> {
        let regions = |pool: &Pool| {
            let service = pool.backend.strip_prefix("kubernetes:").and_then(|name| name.split_once('/'));
            let namespace = service.map_or(source.name.namespace.as_str(), |(namespace, _)| namespace);
            self.resources.regions(namespace, self.settings).into_iter().map(str::to_owned).collect()
        };
        pools.map(|pool| (pool.backend.clone(), regions(pool))).collect()
    }
}

/// Returns whether a rule only answers one challenge of a CA. cert-manager creates such a route in the namespace of the
/// Gateway, whose plan need not be that of the host.
fn is_challenge(rule: &Rule) -> bool {
    let (PathMatch::Exact(path) | PathMatch::Prefix(path)) = &rule.condition.path else { return false };
    let token = path.strip_prefix("/.well-known/acme-challenge/");
    token.is_some_and(|token| !token.is_empty()) && !rule.policies.contains_key("rewrite")
}

/// Returns at most `room` rules that keep the requests of refused ones from other backends. Restricted paths come first.
fn closures(mut surplus: Vec<Rule>, foreign: &[Rule], room: usize) -> Vec<Rule> {
    surplus.sort_by_key(|rule| {
        let is_restricted = ["access", "ask", "networks"].iter().any(|key| rule.policies.contains_key(*key));
        !is_restricted && !matches!(rule.action, Action::Close(_))
    });
    let mut closed = Vec::<Rule>::new();
    for rule in surplus.iter().chain(foreign) {
        if closed.len() == room {
            break;
        }
        if !closed.iter().any(|earlier| shadows(&earlier.condition, &rule.condition)) {
            closed.push(rule.closed());
        }
    }
    closed
}

/// Returns a warning if an older resource gets all requests of one of these rules.
fn shadowing(older: &[Entry], rules: &[Rule]) -> Option<Objection> {
    let is_rest = |rule: &Rule| rule.condition.path == PathMatch::Rest;
    let winner = older.iter().map(|entry| &entry.rule).find(|old| {
        !old.yields
            && rules
                .iter()
                .any(|rule| shadows(&old.condition, &rule.condition) && is_rest(rule) == is_rest(old))
    })?;
    let message =
        format!("a rule for {} gets no requests, because {} has the same", winner.host, winner.source);
    Some(Objection::new("Shadowed", message))
}

/// The most that a document can have.
const RULES_MAX: usize = 256;
/// The others are kept for closing the paths of resources that do not fit.
const SERVED_RULES_MAX: usize = RULES_MAX - 32;
