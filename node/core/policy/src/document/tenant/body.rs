//! The settings of a tenant's document, without what identifies the tenant. Tenants of one plan share them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_base::signer_key::SignedBy;
use graticule_node_reader::diagnostics::{Located, Location};

use super::models::ModelsDocument;
use super::pins::PinsDocument;
use super::plan::PlanText;
use super::primary::PrimaryDocument;
use super::values::OwnValue;
use super::{
    ByRegion, GateDocument, PortalDocument, RawContentRule, RouteRules, Rules, TableName, TenantDocument,
    budgets, pool,
};
use crate::digest::Canonical;
use crate::document::listed_credentials::ListedCredential;
use crate::policy::{
    AddressMask, Budget, Digest, FixedResponse, GateRoute, Indexed, ListenerName, Mode, Pool, PoolName,
    RequestLimits, SpillScope,
};
use crate::regex::Regex;
use crate::rules::consumers::Consumer;
use crate::rules::limits;

/// All keys of a tenant and its plan apart from `id`, `version`, `match`, `domains`, `proofs`, `owner`, `metadata` and
/// `portal_epoch`.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent keys")]
pub struct TenantBody {
    pub(in crate::document) plan: Option<Arc<PlanText>>,
    /// The specimen of a plan whose residency the node enforces itself: for `within_plan`, or for lack of a history. Not in
    /// the digest.
    pub(in crate::document) bound: Option<Arc<TenantDocument>>,
    pub(in crate::document) suspended: bool,
    pub(in crate::document) unconfirmed_max: Option<Duration>,
    pub(in crate::document) mode: Located<Mode>,
    pub(in crate::document) listener: Option<ListenerName>,
    pub(in crate::document) acme: bool,
    pub(in crate::document) residency: Rules,
    pub(in crate::document) routes: Vec<RouteRules>,
    pub(in crate::document) pins: Option<Located<PinsDocument>>,
    pub(in crate::document) pools: ByRegion,
    /// The pool of the fleet that it uses instead of `pools`.
    pub(in crate::document) shared_pool: Option<Located<PoolName>>,
    pub(in crate::document) weight: u32,
    pub(in crate::document) named_pools: BTreeMap<PoolName, Located<ByRegion>>,
    /// Those of `named_pools` that stand for a pool of the fleet, with its name there.
    pub(in crate::document) shared_names: BTreeMap<PoolName, Located<PoolName>>,
    pub(in crate::document) content: Vec<RawContentRule>,
    /// Those of `content` and `budgets`.
    pub(in crate::document) regexes: Box<[Regex]>,
    pub(in crate::document) expose_region: bool,
    pub(in crate::document) redirect_http: Option<bool>,
    /// The named pool that gets the cleartext requests of a TLS service.
    pub(in crate::document) forward_http: Option<PoolName>,
    pub(in crate::document) informational: bool,
    pub(in crate::document) idempotency_keys: bool,
    pub(in crate::document) spill: Option<SpillScope>,
    pub(in crate::document) primary: Option<Box<PrimaryDocument>>,
    pub(in crate::document) limits: RequestLimits,
    pub(in crate::document) budgets: Indexed<Budget>,
    /// Where each of `budgets` is written.
    pub(in crate::document) budget_locations: Box<[Location]>,
    /// Its values and top-ups. Only their effects are part of the digest.
    pub(in crate::document) values: Box<[OwnValue]>,
    pub(in crate::document) addresses: AddressMask,
    pub(in crate::document) gate: Option<GateDocument>,
    pub(in crate::document) models: Option<ModelsDocument>,
    pub(in crate::document) portal: Option<Box<PortalDocument>>,
    /// Not part of the digest.
    pub(in crate::document) signed_by: Option<SignedBy>,
    /// The files that the gate and the portal name.
    pub(super) files: Vec<Box<str>>,
    /// Whether one of them does not exist, which only a file of credentials may.
    pub(in crate::document) lacks_file: bool,
    /// The files that any key names.
    pub(in crate::document) named_files: Box<[Located<Box<str>>]>,
    /// The digest of all this, if there is a plan.
    pub(super) digest: Option<Digest>,
}

/// What the canonical encoding of a document depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    Text,
    TextAndFiles,
}

impl TenantBody {
    /// Returns the unnamed pools and then the named ones, with their regions.
    pub(in crate::document) fn all_pools(&self) -> impl Iterator<Item = (&RegionName, &Located<Box<Pool>>)> {
        self.pools.iter().chain(self.named_pools.values().flat_map(|at| &at.value))
    }

    /// Returns the general residency rules, and those of all routes.
    pub(in crate::document) fn all_rules(&self) -> impl Iterator<Item = &Rules> {
        std::iter::once(&self.residency).chain(self.routes.iter().map(|route| &route.rules))
    }

    /// Returns whether other residency rules could permit more.
    pub(in crate::document) fn limits_residency(&self) -> bool {
        self.all_rules().any(Rules::limit_anything)
    }

    /// Returns the shared pools that it can move to.
    pub(in crate::document) fn cells(&self) -> impl Iterator<Item = &Located<PoolName>> {
        self.primary.iter().flat_map(|primary| &primary.cells)
    }

    /// Returns all pools of the fleet that it names.
    pub fn shared_pools(&self) -> impl Iterator<Item = &Located<PoolName>> {
        self.shared_pool.iter().chain(self.shared_names.values()).chain(self.cells())
    }

    /// Returns whether the same text may have another meaning, or other errors, with another id or other hosts.
    pub(in crate::document) fn depends_on_identity(&self) -> bool {
        let redirects = |route: &GateRoute| {
            let respond = route.respond.as_ref().map(|respond| &respond.table.response);
            matches!(respond, Some(FixedResponse::Redirect(target)) if target.contains("//"))
                || route.ask.as_ref().is_some_and(|ask| ask.table.sign_in.is_some())
        };
        let gate = self.gate.as_ref().map(|written| &*written.gate);
        gate.is_some_and(|gate| gate.redirect_host.is_some() || gate.all_tables().any(redirects))
            || self.all_pools().any(|(_, pool)| pool.value.secrets().next().is_some())
            || self
                .all_pools()
                .any(|(_, pool)| pool.value.tls.as_ref().is_some_and(|tls| tls.client_certificate.is_some()))
    }

    /// Returns whether both differ at most in their request policies, their limits, the names of their plans and `suspended`.
    pub(in crate::document) fn has_routing_of(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|body| body.append_routing(Canonical::default(), None, false));
        let [own_portal, other_portal] =
            [self, other].map(|body| body.portal.as_ref().map(|portal| portal.digest));
        own == others
            && own_portal == other_portal
            && self.redirect_http == other.redirect_http
            && self.spill == other.spill
            && self.has_residency_of(other)
            && self.has_pool_limits_of(other)
    }

    /// Returns whether the residency rules of both mean the same, which their digests do not show.
    pub(super) fn has_residency_of(&self, other: &Self) -> bool {
        self.residency_meaning() == other.residency_meaning()
    }

    pub(in crate::document) fn residency_meaning(&self) -> Canonical {
        let route = |route: &RouteRules| route.rules.meaning().text(route.path_prefix.value.as_str());
        self.residency.meaning().set(self.routes.iter().map(route))
    }

    /// Returns the digest of each consumer's table, with its files.
    pub(in crate::document) fn consumer_tables(&self) -> impl Iterator<Item = &(TableName, Digest)> {
        let tables = self.gate.iter().flat_map(|written| &written.tables);
        tables.filter(|(name, _)| matches!(name, TableName::Consumer(_)))
    }

    /// Returns the API keys, passwords and authorities of all consumers, each with its consumer.
    pub(in crate::document) fn credentials(&self) -> impl Iterator<Item = (ListedCredential, &Consumer)> {
        self.gate.iter().map(|written| &written.gate.consumers).flat_map(|consumers| {
            let keys = consumers.keys().map(|(digest, consumer)| (ListedCredential::Key(*digest), consumer));
            keys.chain(consumers.all().iter().flat_map(|consumer| {
                let users = consumer.credential.passwords().into_iter().flat_map(|own| own.users.iter());
                let others =
                    users.map(ListedCredential::of_user).chain(ListedCredential::authorities_of(consumer));
                others.map(move |credential| (credential, consumer))
            }))
        })
    }

    /// Returns whether it sends requests only to backends to which `other` sends them, and by the same rules.
    pub(in crate::document) fn keeps_backends_of(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|body| body.content.iter().map(RawContentRule::canonical));
        let [own_primary, other_primary] =
            [self, other].map(|body| body.primary.as_deref().map(PrimaryDocument::canonical));
        own.eq(others)
            && own_primary == other_primary
            && self.shared_pool.as_ref().map(|name| &name.value)
                == other.shared_pool.as_ref().map(|name| &name.value)
            && self.shared_names.iter().all(|(name, shared)| {
                other.shared_names.get(name).is_some_and(|old| old.value == shared.value)
            })
            && self.all_pools().all(|(region, pool)| {
                other.all_pools().any(|(known, old)| known == region && old.value == pool.value)
            })
    }

    /// Returns whether the pools of both agree in the limits whose defaults have the digests of earlier defaults.
    pub(super) fn has_pool_limits_of(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|body| {
            body.all_pools().map(|(_, pool)| (pool.value.response_timeout(), pool.value.limits.requests_max))
        });
        own.eq(others)
    }

    /// Appends the canonical encoding, in which the gate and the portal are represented by their digests.
    pub(super) fn append(&self, canonical: Canonical, coverage: Coverage) -> Canonical {
        let covered =
            |text: Digest, with_files: Digest| if coverage == Coverage::Text { text } else { with_files };
        let gate = self.gate.as_ref().map(|written| covered(written.text_digest, written.gate.digest));
        let mut canonical = self.append_routing(canonical, gate, true);
        if let Some(portal) = &self.portal {
            canonical = canonical.text("portal").bytes(&covered(portal.text_digest, portal.digest).0);
        }
        if self.suspended { canonical.text("suspended") } else { canonical }
    }

    fn append_routing(&self, canonical: Canonical, gate: Option<Digest>, with_limits: bool) -> Canonical {
        let mut canonical = canonical
            .list([self.residency.canonical()])
            .set(self.routes.iter().map(RouteRules::canonical))
            .set(pool::canonical_by_region(&self.pools))
            .set(pool::canonical_by_name(&self.named_pools))
            .list(self.content.iter().map(RawContentRule::canonical))
            .number(u64::from(self.expose_region))
            .number(u64::from(self.redirect_http == Some(true)))
            .number(u64::from(self.informational))
            .list(with_limits.then(|| limits::canonical(self.limits)))
            .number(self.addresses as u64);
        // Documents without later keys have the same digest as in releases without them.
        if let Some(gate) = gate {
            canonical = canonical.text("gate").bytes(&gate.0);
        }
        if with_limits && !self.budgets.is_empty() {
            canonical = canonical.text("budgets").list(self.budgets.iter().map(budgets::canonical));
        }
        if let Some(name) = &self.shared_pool {
            canonical = canonical.text("shared_pool").text(name.value.as_str());
        }
        for (name, shared) in &self.shared_names {
            canonical = canonical.text("shared_name").text(name.as_str()).text(shared.value.as_str());
        }
        if let Some(models) = &self.models {
            canonical = canonical.text("models").list(models.canonical());
        }
        if with_limits && self.weight != 1 {
            canonical = canonical.text("weight").number(self.weight.into());
        }
        if let Some(limit) = self.unconfirmed_max {
            canonical = canonical.text("unconfirmed_max").number(limit.as_millis() as u64);
        }
        if let Some(name) = &self.listener {
            canonical = canonical.text("listener").text(name.as_str());
        }
        if !self.acme {
            canonical = canonical.text("no_acme");
        }
        if self.idempotency_keys {
            canonical = canonical.text("idempotency_keys");
        }
        if let Some(scope) = self.spill.filter(|scope| *scope != SpillScope::Tier) {
            canonical = canonical.text("spill").text(scope.into_str());
        }
        if let Some(primary) = &self.primary {
            canonical = canonical.text("primary").list([primary.canonical()]);
        }
        if let Some(pins) = &self.pins {
            canonical = canonical.text("pins").list([pins.value.canonical()]);
        }
        if self.mode.value != Mode::Http {
            canonical = canonical.text("mode").text(self.mode.value.into_str());
        }
        if let Some(name) = &self.forward_http {
            canonical = canonical.text("forward_http").text(name.as_str());
        }
        if with_limits && let Some(plan) = &self.plan {
            canonical = canonical.text("plan").text(plan.name.as_str());
        }
        canonical
    }
}
