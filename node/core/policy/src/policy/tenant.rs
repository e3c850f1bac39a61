//! A tenant, and the selection of its rules and pools for a request.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::network_set::NetworkSet;
use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_http::path_prefix::PathPrefix;

use super::{
    AddressMask, Budget, Content, ContentRule, DocumentVersion, FeedName, Gate, HostPattern, HostProof,
    Indexed, Life, ListenerName, Mode, Models, NamedPools, Permission, Pin, PlanName, Pool, PoolIndex,
    PoolName, Portal, Primary, RequestLimits, Residency, Route, SimilarPaths, TenantId, TenantMatch,
    TrafficSplit, WrittenResidency,
};

/// The validated document of one tenant.
#[derive(Debug, Clone)]
pub struct Tenant {
    pub id: TenantId,
    /// Distinguishes it from earlier and later tenants with this id.
    pub life: Life,
    /// Whether its document names that life. If not, other nodes may know it by another name.
    pub is_life_written: bool,
    /// Whether the tenant API manages its document, so that a customer may have chosen its hosts.
    pub is_managed: bool,
    /// Set by a node if another tenant has had this id before.
    pub succession: Option<Succession>,
    pub version: DocumentVersion,
    /// The claims that its requests are recognised by, as written, without those of unproven hosts.
    pub claims: Box<[TenantMatch]>,
    /// The hosts that need or have a proof of ownership, in order.
    pub proofs: Arc<[HostProof]>,
    /// The host of its portal, unless that waits for a proof.
    pub portal_host: Option<Arc<str>>,
    /// The sessions of its portal are valid only while this stays the same.
    pub portal_epoch: u64,
    /// Everything else, which it dereferences to. A change through the tenant copies them first.
    pub settings: Arc<TenantSettings>,
}

/// The part of a tenant that does not identify it. Tenants with the same plan and the same keys share one.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent keys")]
pub struct TenantSettings {
    /// The plan that it inherits keys from.
    pub plan: Option<PlanName>,
    /// Whether all its requests are refused.
    pub suspended: bool,
    /// Whether this node has suspended it, because its copied files go back.
    pub is_held_back: bool,
    /// How long a node may serve it without confirming that its documents are current.
    pub unconfirmed_max: Option<Duration>,
    pub mode: Mode,
    /// The only listener at which clients reach it.
    pub listener: Option<ListenerName>,
    /// Whether nodes with `[acme]` order certificates for its hosts.
    pub acme: bool,
    /// Where it may be served, for requests that no route matches.
    pub residency: Residency,
    /// Rules for some of its paths, longest path prefix first.
    pub routes: Indexed<Route>,
    /// What `routes` mean for other spellings of their paths.
    pub similar_paths: SimilarPaths,
    /// `residency` and `routes` as they are written.
    pub written_residency: WrittenResidency,
    /// Where its application can confine a request, ordered by name. Empty unless it has `pins`.
    pub pins: Box<[Pin]>,
    /// Its unnamed pools, at most one for each region, ordered by region: for requests that no content
    /// rule matches. With a `shared_pool`, they are those of the fleet.
    pub pools: Arc<[(RegionIndex, Pool)]>,
    /// The name of its unnamed pools in [`Fleet::pools`](super::Fleet::pools), if it shares them with other tenants.
    pub shared_pool: Option<PoolName>,
    /// Its share of a busy shared pool, relative to those of other tenants: 1 to [`Tenant::WEIGHT_MAX`].
    pub weight: u32,
    /// The regions with an unnamed pool.
    pub pool_regions: RegionSet,
    /// Its named pools, ordered by name, at most [`Tenant::NAMED_POOLS_MAX`] names: for content rules. The shared
    /// cells of its primary follow them.
    pub named: Indexed<NamedPools>,
    /// Whether any of its pools has a `session_header` or an `affinity_cookie`.
    pub has_sessions: bool,
    /// The rules that select pools; the first match applies.
    pub content: Indexed<ContentRule>,
    /// Whether responses may have the header `x-graticule-region`.
    pub expose_region: bool,
    /// Whether HTTP requests are redirected to HTTPS. If it is not set, they are for the hosts that have a certificate.
    pub redirect_http: Option<bool>,
    /// The named pool for the cleartext requests of a TLS service, whose unnamed pools get its connections.
    pub forward_http: Option<TrafficSplit>,
    /// Whether informational responses (1xx) of backends are forwarded.
    pub informational: bool,
    /// Whether its backends recognise repeated requests by their `Idempotency-Key`, so that those are safe to repeat.
    pub idempotency_keys: bool,
    pub spill: SpillScope,
    /// Whether its document has written `spill`, and so says that any region can serve its sessions and writes.
    pub is_interchangeable: bool,
    pub primary: Option<Box<Primary>>,
    /// The limits for each of its requests.
    pub limits: RequestLimits,
    /// Its budgets, ordered by name.
    pub budgets: Indexed<Budget>,
    /// How much of client addresses may be recorded, where requests may be recorded at all.
    pub addresses: AddressMask,
    /// Its request policies, if it has any.
    pub gate: Option<Arc<Gate>>,
    /// Its aliases of models, if it has any.
    pub models: Option<Arc<Models>>,
    /// Its developer portal, if it has one.
    pub portal: Option<Arc<Portal>>,
    /// The networks that the signer of its document is limited to; `None` for all.
    pub backend_networks: Option<NetworkSet>,
}

/// What one node knows about a tenant that has taken over the id of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Succession {
    /// When the node first had the tenant, in seconds since 1970.
    pub since_s: u64,
    /// The version of its document then.
    pub since_version: DocumentVersion,
    /// Whether the secret files under its id are known not to be those of the other tenant.
    pub owns_files: bool,
}

/// Where requests may go while their first region is degraded. Residency applies in any case.
/// `into_str` returns the value of the key `spill`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum SpillScope {
    /// They stay.
    #[strum(serialize = "false")]
    Off,
    /// To the other regions of its tier.
    Tier,
    /// Also to later tiers.
    Fallback,
}

impl Deref for Tenant {
    type Target = TenantSettings;

    #[inline]
    fn deref(&self) -> &TenantSettings {
        &self.settings
    }
}

impl DerefMut for Tenant {
    fn deref_mut(&mut self) -> &mut TenantSettings {
        Arc::make_mut(&mut self.settings)
    }
}

impl Tenant {
    /// The lowest `unconfirmed_max`. It leaves room for one confirmation to fail.
    pub const UNCONFIRMED_MIN: Duration = Duration::from_secs(5);
    /// The highest `unconfirmed_max`.
    pub const UNCONFIRMED_MAX: Duration = Duration::from_hours(720);

    /// Returns the feeds that decide which clients it serves, perhaps repeatedly. None does while it is suspended.
    pub fn feeds(&self) -> impl Iterator<Item = &FeedName> {
        let gate = if self.suspended { None } else { self.gate.as_deref() };
        gate.into_iter().flat_map(Gate::feeds)
    }

    /// Creates a tenant without claims and pools, with the same rules for all clients and the defaults
    /// of documents.
    pub fn of(id: TenantId, permission: Permission) -> Self {
        let settings = TenantSettings {
            has_sessions: false,
            plan: None,
            suspended: false,
            is_held_back: false,
            unconfirmed_max: None,
            mode: Mode::Http,
            listener: None,
            acme: true,
            residency: Residency::for_all_clients(permission),
            routes: Indexed::default(),
            similar_paths: SimilarPaths::default(),
            written_residency: WrittenResidency::default(),
            pins: Box::default(),
            pools: Arc::default(),
            shared_pool: None,
            weight: 1,
            pool_regions: RegionSet::EMPTY,
            named: Indexed::default(),
            content: Indexed::default(),
            expose_region: false,
            redirect_http: None,
            forward_http: None,
            informational: false,
            idempotency_keys: false,
            spill: SpillScope::Tier,
            is_interchangeable: false,
            primary: None,
            limits: RequestLimits::default(),
            budgets: Indexed::default(),
            addresses: AddressMask::Network,
            gate: None,
            models: None,
            portal: None,
            backend_networks: None,
        };
        Self {
            id,
            life: Life::UNNAMED,
            is_life_written: false,
            is_managed: false,
            succession: None,
            version: DocumentVersion(1),
            claims: Box::default(),
            proofs: Arc::default(),
            portal_host: None,
            portal_epoch: 0,
            settings: Arc::new(settings),
        }
    }

    /// Returns whether both are versions of one tenant: they have the same id and the same life.
    pub fn is_same_life(&self, other: &Self) -> bool {
        self.id == other.id && self.life == other.life
    }

    /// Returns whether the fleet's zone, which has the addresses of the default listeners, has a name for it.
    pub fn has_dns_name(&self) -> bool {
        self.listener.is_none() && self.id.is_dns_label()
    }

    /// Returns whether DNS has proven that it owns a host.
    pub fn has_proven(&self, host: &HostPattern) -> bool {
        HostProof::find(&self.proofs, host).is_some_and(|proof| proof.state.is_proven())
    }

    /// Returns whether a node that has this version of a document with its id still has a predecessor.
    #[inline]
    pub fn follows_version(&self, version: u64) -> bool {
        self.succession.is_some_and(|succession| version < succession.since_version.0)
    }

    /// Returns whether it may use the secret files that the node has under its id.
    pub fn owns_files(&self) -> bool {
        self.succession.map_or(self.life == Life::UNNAMED, |succession| succession.owns_files)
    }

    /// Returns whether its own pools or its portal name secrets or client certificates, whose files are on the nodes.
    pub fn names_secret_files(&self) -> bool {
        let of_portal = self.portal.as_ref().and_then(|portal| portal.sign_in.as_ref()?.secret(&self.id));
        of_portal.is_some_and(|secret| secret.tenant().is_some())
            || self.own_pools().any(|(_, pool)| {
                pool.secrets().next().is_some()
                    || pool.tls.as_ref().is_some_and(|tls| tls.client_certificate.is_some())
            })
    }

    /// Returns all pools, with their regions.
    pub fn all_pools(&self) -> impl Iterator<Item = &(RegionIndex, Pool)> {
        self.pools.iter().chain(self.named.iter().flat_map(|named| named.pools.iter()))
    }

    /// Returns the pools that it does not share with other tenants, with their regions.
    pub fn own_pools(&self) -> impl Iterator<Item = &(RegionIndex, Pool)> {
        let unnamed = self.pools.iter().filter(|_| self.shared_pool.is_none());
        let named = self.named.iter().filter(|named| named.shared.is_none());
        unnamed.chain(named.flat_map(|named| named.pools.iter()))
    }

    /// Returns the name of the pool at `index` in the fleet, if the tenant shares it with others.
    #[inline]
    pub fn shared_pool_at(&self, index: PoolIndex) -> Option<&PoolName> {
        let Some(named) = index.named() else { return self.shared_pool.as_ref() };
        self.named.get(named)?.shared.as_ref()
    }

    /// Returns whether it has backends for HTTP requests, and not only for whole connections.
    #[inline]
    pub fn serves_requests(&self) -> bool {
        self.mode == Mode::Http || self.forward_http.is_some()
    }

    /// Returns whether a pool preserves the spelling of header names.
    pub fn preserves_header_case(&self) -> bool {
        self.pools.iter().any(|(_, pool)| pool.header_case == super::HeaderCase::Preserve)
            || self.named.summary().is_some_and(|named| named.preserves_header_case)
    }

    /// Returns the rules for `path`: those of the longest matching route, otherwise the general ones. They are narrowed
    /// by the routes whose prefix some backends read the path as.
    #[inline]
    pub fn residency_for(&self, path: &str) -> &Residency {
        self.similar_paths.find(&self.residency, &self.routes, path).1
    }

    /// Returns the position of the route that the [rules for `path`](Self::residency_for) come from. They permit nothing
    /// that this route forbids.
    pub fn route_for(&self, path: &str) -> Option<usize> {
        self.similar_paths.find(&self.residency, &self.routes, path).0
    }

    /// Returns whether the same rules apply to a request under its own path and under each of the
    /// `alternatives`.
    pub fn rules_agree(&self, content: &Content<'_>, alternatives: &[String]) -> bool {
        let rules = |path: &str| {
            let content = Content { path, ..*content };
            (
                self.residency_for(path),
                self.split_for(&content),
                self.rule_name(&content),
                self.primary_by_rule(&content),
            )
        };
        alternatives.iter().all(|path| rules(path) == rules(content.path))
    }

    /// Maximum weight of a tenant.
    pub const WEIGHT_MAX: u32 = 1_000;

    /// Maximum number of pool names of a tenant.
    pub const NAMED_POOLS_MAX: usize = 1_024;

    /// Returns the unnamed pool in `region`.
    pub fn pool(&self, region: RegionIndex) -> Option<&Pool> {
        self.pools.iter().find_map(|(at, pool)| (*at == region).then_some(pool))
    }

    /// Returns the pool at `index` in `region`.
    pub fn pool_at(&self, region: RegionIndex, index: PoolIndex) -> Option<&Pool> {
        let Some(named) = index.named() else { return self.pool(region) };
        let pools = &self.named.get(named)?.pools;
        pools.iter().find_map(|(at, pool)| (*at == region).then_some(pool))
    }

    /// Returns whether only its content rules or its `respond` serve requests, so that all others get 404.
    pub fn has_only_rules(&self) -> bool {
        let responds = || self.gate.as_ref().is_some_and(|gate| gate.general.respond.is_some());
        self.pools.is_empty() && (!self.content.is_empty() || self.models.is_none() && responds())
    }

    /// Returns the regions of its unnamed pools, or of its named ones if it [has only rules](Self::has_only_rules).
    pub fn backend_regions(&self) -> RegionSet {
        if self.has_only_rules() { self.named.regions() } else { self.pool_regions }
    }

    /// Returns the regions that have a pool or need none, and are permitted for some request.
    pub fn served_in(&self) -> RegionSet {
        if self.models.is_some() || self.has_only_rules() && self.named.is_empty() {
            return self.permitted_regions();
        }
        self.permitted_regions().intersection(self.pool_regions.union(self.named.regions()))
    }

    /// Returns the regions that are permitted for some request.
    pub fn permitted_regions(&self) -> RegionSet {
        self.residency.reach().union(self.routes.summary().map_or(RegionSet::EMPTY, |routes| routes.reach))
    }

    /// Returns whether one of its pools in `region` has `wait_for_backends`.
    pub fn waits_for_backends_in(&self, region: RegionIndex) -> bool {
        self.pool(region).is_some_and(|pool| pool.wait_for_backends.is_some())
            || self.named.summary().is_some_and(|named| named.waiting.contains(region))
    }

    /// Returns the regions whose nodes charge one of its budgets; `None` if every edge does.
    pub fn regions_charging(&self, budget: &Budget) -> Option<RegionSet> {
        let gate = self.gate.as_ref().filter(|_| budget.is_for_models());
        let prefixes = gate.iter().flat_map(|gate| {
            let prefixes = gate
                .all_routes()
                .map(|route| &route.path_prefix)
                .chain(self.routes.iter().map(|route| &route.path_prefix));
            prefixes.map(PathPrefix::as_str).filter(|prefix| gate.leads_to_models(prefix))
        });
        let regions = prefixes.map(|prefix| self.residency_for(prefix).reach());
        budget.is_for_models().then(|| regions.fold(RegionSet::EMPTY, RegionSet::union))
    }

    /// Returns the permissions of all its paths and clients.
    pub fn permissions(&self) -> impl Iterator<Item = &Permission> {
        let rules = self.routes.iter().map(|route| &route.residency).chain([&self.residency]);
        rules.flat_map(|rules| {
            rules.by_client.iter().map(|(_, permission)| permission).chain([&rules.permission])
        })
    }

    /// Returns whether the tenant has models, but its rules permit none of their providers for any path or client.
    pub fn lacks_providers(&self) -> bool {
        self.models.is_some() && self.permissions().all(|permission| permission.providers.is_empty())
    }

    /// Returns every pool index of this tenant, the unnamed pool first.
    pub fn pool_indexes(&self) -> impl Iterator<Item = PoolIndex> {
        (0..=self.named.len()).map(|at| PoolIndex(at as u16))
    }

    /// Returns the regions that have a pool at `index`.
    pub fn regions_of(&self, index: PoolIndex) -> RegionSet {
        match index.named() {
            None => self.pool_regions,
            Some(_) if index == PoolIndex::MODELS => self.permitted_regions(),
            Some(_) if index == PoolIndex::PORTAL => self.portal_regions(),
            Some(named) => self.named.get(named).map_or(RegionSet::EMPTY, |named| named.regions),
        }
    }

    /// Returns the name of the pools at `index`; `None` for the unnamed ones.
    pub fn pool_name(&self, index: PoolIndex) -> Option<&PoolName> {
        self.named.get(index.named()?).map(|named| &named.name)
    }

    /// Returns the position of the first content rule that matches a request. For a relayed one, that is the rule whose
    /// policies the edge has applied.
    #[inline]
    pub fn content_rule(&self, content: &Content<'_>) -> Option<usize> {
        if self.content.is_empty() {
            return None;
        }
        if let Some(attested) = self.gate.as_deref().and_then(|gate| gate.attested_rule(content.headers)) {
            return attested.0.map(usize::from);
        }
        let mut candidates = self.content.candidates(|search| search.add_content(content));
        candidates.find_map(|(at, rule)| rule.condition.matches(content).then_some(at))
    }

    /// Returns the name of the content rule of a request, if it has one.
    #[inline]
    pub fn rule_name(&self, content: &Content<'_>) -> Option<&str> {
        if !self.content.summary()?.has_names {
            return None;
        }
        self.content.get(self.content_rule(content)?)?.name.as_deref()
    }

    /// Returns `primary` of the content rule of a request, if it has one.
    pub fn primary_by_rule(&self, content: &Content<'_>) -> Option<bool> {
        self.primary.as_ref()?;
        self.content.get(self.content_rule(content)?)?.primary
    }

    /// Returns the pools for a request with their shares: those of the first content rule that matches
    /// it, otherwise the unnamed pool. Routes to models use no pool.
    pub fn split_for(&self, content: &Content<'_>) -> &TrafficSplit {
        if self.models.is_some() && self.gate.as_ref().is_some_and(|gate| gate.leads_to_models(content.path))
        {
            return TrafficSplit::models();
        }
        let rule = self.content_rule(content).and_then(|at| self.content.get(at));
        rule.map_or(TrafficSplit::UNNAMED, |rule| &rule.split)
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use super::*;
    use crate::document::testing::loaded;
    use crate::policy::Policy;

    /// Returns a policy whose tenant has unnamed pools in `de` and `gb`, and pools called `canary` in `fr` and `us`.
    fn policy(rules: &str) -> Policy {
        let text = format!(
            "version = 1\nid = 'a'\nmatch = [{{ host = 'a.example' }}]\n{rules}
            pools = {{ de.backends = ['10.0.0.1:1'], gb.backends = ['10.0.0.1:2'] }}
            named_pools.canary = {{ fr.backends = ['10.0.0.1:3'], us.backends = ['10.0.0.1:4'] }}"
        );
        loaded(&[Source::new("a.toml", text)]).policy
    }

    fn region(policy: &Policy, name: &str) -> RegionIndex {
        policy.fleet.region_by_name(&name.parse().unwrap()).unwrap()
    }

    #[test]
    fn pool_is_found_only_in_its_region_and_at_its_index() {
        let policy = policy("residency.allow = ['any']");
        let port = |name, index| {
            Some(policy.tenants[0].pool_at(region(&policy, name), PoolIndex(index))?.backends[0].port)
        };
        assert_eq!([0, 1, 2].map(|index| port("gb", index)), [Some(2), None, None]);
        assert_eq!([0, 1, 2].map(|index| port("us", index)), [None, Some(4), None]);
        assert_eq!(policy.all_pools().count(), 4);
    }

    #[test]
    fn tenant_is_served_where_any_rule_permits_any_of_its_pools() {
        let us = "allow = ['country:US']";
        for (rules, expected) in [
            ("residency.allow = ['set:EU', 'country:CH']".to_owned(), ["de", "fr"]),
            (
                format!(
                    "residency.allow = ['set:NEAR']\nroute = [{{ path_prefix = '/us', residency.{us} }}]"
                ),
                ["gb", "us"],
            ),
            (format!("residency = {{ {us}, fallback = [['country:DE']] }}"), ["de", "us"]),
            (
                format!(
                    "residency = {{ {us}, unknown = 'refuse', client = [{{ when = ['set:EU'], allow = ['country:FR'] }}] }}"
                ),
                ["fr", "us"],
            ),
        ] {
            let policy = policy(&rules);
            let expected: RegionSet = expected.into_iter().map(|name| region(&policy, name)).collect();
            assert_eq!(policy.tenants[0].served_in(), expected, "{rules}");
        }
    }
}
