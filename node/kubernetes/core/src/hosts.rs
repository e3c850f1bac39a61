//! Builds the tenants of one listener, one for each host, from the claims that `ownership.rs` has accepted.
//!
//! A tenant can also inherit rules from wider hosts, which are the wildcards that cover its host and the rules without a host.

use std::collections::{BTreeMap, BTreeSet};

use crate::claim::Claim;
use crate::ingress::confine_guests;
use crate::lifts::RESTRICTIONS;
use crate::model::{Action, Host, Kind, Pool, Rule, Source};
use crate::ownership::Ownership;
use crate::report::{Objection, Reports};
use crate::settings::Settings;
use crate::tenant::{Entry, Tenant, Traffic, closing_pool, shadows};

pub(crate) struct Hosts<'a> {
    pub(crate) ownership: &'a Ownership<'a>,
    /// Those of the listener.
    pub(crate) settings: &'a Settings,
    pub(crate) tenants: BTreeMap<Host, Tenant>,
}

impl<'a> Hosts<'a> {
    pub(crate) fn group(
        mut accepted: BTreeMap<Host, Vec<Claim>>,
        ownership: &'a Ownership<'a>,
        settings: &'a Settings,
        reports: &mut Reports,
    ) -> Self {
        let mut hosts = Self { ownership, settings, tenants: BTreeMap::new() };
        let names: BTreeSet<_> = ownership.tenures.keys().chain(ownership.permissions.hosts()).collect();
        let mut names = Vec::from_iter(names);
        names.sort_by_cached_key(|host| host.and_wider().len());
        for host in names {
            let claims = accepted.remove(host).unwrap_or_default();
            if let Some(tenure) = ownership.tenures.get(host)
                && (!claims.is_empty() || tenure.is_held() && hosts.is_retained(host))
            {
                let mut tenant = Tenant::new(host.clone(), &tenure.plan, settings);
                tenant.namespaces = tenure.metadata();
                tenant.is_vacant = claims.is_empty();
                tenant.traffic = hosts.traffic(&tenant, claims, reports);
                hosts.insert(tenant);
            } else if let Some(wider) = hosts.nearest(host)
                && !wider.sources().all(|source| hosts.may_reach(source, host))
            {
                // Without a tenant of its own, a reserved host would fall to the wildcard of a stranger.
                let tenant = Tenant::new(host.clone(), &wider.plan, settings);
                hosts.insert(tenant);
            }
        }
        hosts
    }

    /// Adds a host that only a certificate names, so that its clients can complete a handshake.
    pub(crate) fn add_without_routes(&mut self, host: &Host, plan: Option<&str>) {
        let wider = self.nearest(host);
        if wider.is_none_or(|tenant| tenant.host.is_any() && !host.is_any())
            && let Some(plan) = wider.map(|tenant| tenant.plan.as_str()).or(plan)
        {
            let tenant = Tenant::new(host.clone(), plan, self.settings);
            self.insert(tenant);
        }
    }

    /// Returns whether a resource for a wider host may serve this one too.
    pub(crate) fn may_reach(&self, source: &Source, host: &Host) -> bool {
        self.ownership.permissions.check(source, host, self.settings.listener).is_ok()
            || self.ownership.is_platform_of(source.namespace(), host)
    }

    fn nearest(&self, host: &Host) -> Option<&Tenant> {
        host.and_wider().iter().find_map(|wider| self.tenants.get(wider))
    }

    /// Returns whether the tenant of a held host stays. If its owner runs in other clusters too, one of them takes over.
    /// That of TLS passthrough has no certificate to keep, and would have to change its mode twice.
    fn is_retained(&self, host: &Host) -> bool {
        let input = self.ownership.input;
        let is_local = |owner: &str| input.resources.regions(owner, self.settings).len() == 1;
        input.memory.uploads.contains_key(&(self.settings.listener, host.clone()))
            && input.memory.owner(host).is_some_and(is_local)
    }

    fn traffic(&self, tenant: &Tenant, mut claims: Vec<Claim>, reports: &mut Reports) -> Traffic {
        confine_guests(&mut claims, tenant.owner(), reports);
        let (mut served, mut surplus) = (Vec::new(), Vec::new());
        for Claim { source, rules, passthrough, .. } in claims {
            if let Some(passthrough) = passthrough {
                reports.serve(&source, &tenant.id);
                let closing = closing_pool(&source);
                let pools = passthrough.shares.iter().filter_map(|share| share.pool.as_ref());
                let regions = self.regions(&source, pools.chain(&passthrough.challenges).chain([&closing]));
                return Traffic::Tls { passthrough, regions };
            }
            if served.len() + rules.len() > SERVED_RULES_MAX {
                let message = format!("{} would have more than {SERVED_RULES_MAX} rules", tenant.host);
                reports.refuse(&source, Objection::new("TooManyRules", message));
                surplus.extend(rules);
            } else {
                reports.serve(&source, &tenant.id);
                served.extend(rules);
            }
        }
        let closed = closures(surplus, RULES_MAX - served.len());
        Traffic::Http(served.into_iter().chain(closed).map(|rule| self.entry(rule)).collect())
    }

    /// Inserts a tenant, with the rules that it inherits from wider hosts.
    fn insert(&mut self, mut tenant: Tenant) {
        for host in tenant.host.and_wider().iter().skip(1) {
            if let Some(wider) = self.tenants.get(host)
                && let (Traffic::Http(entries), Traffic::Http(offered)) =
                    (&mut tenant.traffic, &wider.traffic)
            {
                let has_same_plan = wider.plan == tenant.plan;
                let inherited = offered.iter().filter(|entry| {
                    entry.rule.host == *host
                        && self.inherits(&tenant.host, &entry.rule, has_same_plan)
                        && self.may_reach(&entry.rule.source, &tenant.host)
                });
                let inherited: Vec<_> = inherited.cloned().collect();
                // With only some of them, a rule could get requests that another has restricted.
                if entries.len() + inherited.len() > RULES_MAX {
                    break;
                }
                entries.extend(inherited);
            }
        }
        self.tenants.insert(tenant.host.clone(), tenant);
    }

    fn inherits(&self, host: &Host, rule: &Rule, has_same_plan: bool) -> bool {
        let namespace = rule.source.namespace();
        let is_route = rule.source.kind != Kind::Ingress;
        let is_of_platform = || self.ownership.is_platform_of(namespace, host);
        if !has_same_plan {
            return is_route && rule.is_https_redirect() && is_of_platform();
        }
        // A wildcard gets the host's cookies with the paths that are left over, and so is a guest like any other.
        if !rule.host.is_any() {
            return rule.is_https_redirect()
                || is_of_platform()
                || self.ownership.is_invited(namespace, host);
        }
        // As in ingress-nginx, an Ingress without a host serves only the hosts that no other has.
        self.settings.allow_any_host
            || self
                .ownership
                .owned(host)
                .is_none_or(|(_, tenure)| is_route && (tenure.includes(namespace) || is_of_platform()))
    }

    fn entry(&self, mut rule: Rule) -> Entry {
        rule.exempt_if_solver();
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
        let resources = self.ownership.input.resources;
        let regions = |pool: &Pool| {
            let service = pool.backend.strip_prefix("kubernetes:").and_then(|name| name.split_once('/'));
            let namespace = service.map_or(source.namespace(), |(namespace, _)| namespace);
            resources.regions(namespace, self.settings).into_iter().map(str::to_owned).collect()
        };
        pools.map(|pool| (pool.backend.clone(), regions(pool))).collect()
    }
}

/// Returns at most `room` rules that keep the requests of refused ones from other backends. Restricted paths come first.
fn closures(mut surplus: Vec<Rule>, room: usize) -> Vec<Rule> {
    surplus.sort_by_key(|rule| {
        let is_restricted = RESTRICTIONS.iter().any(|key| rule.policies.contains_key(*key));
        !is_restricted && !matches!(rule.action, Action::Close(_))
    });
    let mut closed = Vec::<Rule>::new();
    for rule in &surplus {
        if closed.len() == room {
            break;
        }
        if !closed.iter().any(|earlier| shadows(&earlier.condition, &rule.condition)) {
            closed.push(rule.closed());
        }
    }
    closed
}

/// The most that a document can have, less the two that block user agents and referers.
const RULES_MAX: usize = 1_022;
/// The others are kept for closing the paths of resources that do not fit.
const SERVED_RULES_MAX: usize = 1_000;
