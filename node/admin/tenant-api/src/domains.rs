//! Shows the domains of a tenant: those of its latest document, with their certificates and their records in DNS.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::ownership::{Claimant, DomainFacts, FleetAddresses, Observation, Obstacle};
use axum::Json;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use graticule_node_acme_core::why_unmanaged;
use graticule_node_api::tenants::{DomainResource, Rollout};
use graticule_node_api::{Domain, Domains};
use graticule_node_consensus::history::Change;
use graticule_node_control::history::HistoryHandle;
use graticule_node_editing::{Target, entity_tag};
use graticule_node_policy::document::ClaimedHost;
use graticule_node_policy::policy::{HostProof, Policy, Receiving, Tenant, TenantId};
use tokio::time::Instant;

use crate::call::Call;
use crate::lookups::{LISTING_TIME_MAX, Lookups};
use crate::refusal::Refusal;
use crate::resources::Latest;
use crate::served_domains::{UNPROVEN, collect, fleet_addresses};
use crate::zone_records::ZoneChecks;
use crate::{TenantApiState, proofs, serving};

pub(super) async fn list(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: &Call,
) -> Result<Response, Refusal> {
    let listing = Listing::read(state, history, call, None).await?;
    let mut all = collect(&state.domains, Some(listing.tenant.to_string())).await?;
    let checks = ZoneChecks { delegation: call.options.check == Some(true), records: listing.checks };
    let of_zone = checks.run(&state.world, &state.domains, &mut all);
    let (found, ()) = tokio::join!(listing.look_up(), of_zone);
    let domains = listing.describe(all, found).await?;
    Ok(state.background.run(move || Json(domains).into_response()).await?)
}

pub(super) async fn get(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: &Call,
) -> Result<Response, Refusal> {
    let listing = Listing::read(state, history, call, None).await?;
    let found = listing.look_up().await;
    listing.respond(call, found, None).await
}

pub(super) async fn check(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: &Call,
) -> Result<Response, Refusal> {
    prove(Listing::read(state, history, call, None).await?, call, None).await
}

/// Responds to the call that has added a domain with `change`, or would have.
pub(super) async fn added(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: &Call,
    change: Option<&Change>,
    rollout: Rollout,
) -> Result<Response, Refusal> {
    let written = change.and_then(|change| change.documents().next());
    let written = written.map(|new| Latest {
        version: new.version,
        contents: new.contents.clone(),
        ..Latest::default()
    });
    let listing = Listing::read(state, history, call, written).await?;
    if call.options.dry_run {
        let found = listing.look_up().await;
        return listing.respond(call, found, Some(rollout)).await;
    }
    prove(listing, call, Some(rollout)).await
}

/// Returns the domains whose records the customer of a tenant sets, as the API would show them now.
pub(crate) async fn statuses(
    state: &TenantApiState,
    history: &HistoryHandle,
    tenant: &TenantId,
) -> Option<Vec<Domain>> {
    let mut listing = Listing::of(state, history, tenant, None).await.ok()?;
    listing.hosts.retain(|claimed| listing.claimant.has_records_for(claimed));
    let found = listing.look_up().await;
    let all = collect(&state.domains, Some(tenant.to_string())).await.ok()?;
    Some(listing.describe(all, found).await.ok()?.domains)
}

/// Returns all hosts of a tenant's `latest` document, as the API would show them now.
pub(super) async fn of_document(
    state: &TenantApiState,
    history: &HistoryHandle,
    tenant: &TenantId,
    latest: Latest,
) -> Option<Vec<Domain>> {
    let listing = Listing::of(state, history, tenant, Some(latest)).await.ok()?;
    let found = listing.look_up().await;
    let all = collect(&state.domains, Some(tenant.to_string())).await.ok()?;
    Some(listing.describe(all, found).await.ok()?.domains)
}

/// Records the proof of one domain if DNS has it, and responds with the result.
async fn prove(listing: Listing<'_>, call: &Call, rollout: Option<Rollout>) -> Result<Response, Refusal> {
    let Listing { state, history, tenant, version, .. } = listing;
    let found = listing.look_up().await;
    let proof = listing.hosts.first().and_then(|claimed| claimed.proof.as_ref());
    if let (Some(proof), Some(Some(records))) = (proof, found.hosts.first())
        && !proof.state.is_final()
    {
        let fleet = [&fleet_addresses(&state.domains).await[..], &found.addresses].concat();
        let records = records.clone().with_addresses(records.addresses.clone(), &fleet);
        if proofs::record(state, history, tenant, &proof.host, &records).await.is_err() {
            return listing.respond(call, found, rollout).await;
        }
        let listing = Listing::read(state, history, call, None).await?;
        if listing.is_settled && listing.version != version {
            serving::until_served(state, tenant, listing.version).await;
        }
        return listing.respond(call, found, rollout).await;
    }
    listing.respond(call, found, rollout).await
}

/// The hosts that a call is about.
struct Listing<'l> {
    state: &'l TenantApiState,
    history: &'l HistoryHandle,
    /// Whether records are looked up.
    checks: bool,
    tenant: &'l TenantId,
    version: u64,
    /// Whether that version is not being rolled out.
    is_settled: bool,
    claimant: Claimant,
    hosts: Vec<ClaimedHost>,
}

/// The answers of the resolver.
struct Found {
    /// In the order of [`Listing::hosts`].
    hosts: Vec<Option<Observation>>,
    /// The addresses of the tenant's own name, which can be those of a load balancer.
    addresses: Vec<IpAddr>,
}

impl<'l> Listing<'l> {
    /// Reads the latest document, or the one that the call has `written`.
    async fn read(
        state: &'l TenantApiState,
        history: &'l HistoryHandle,
        call: &'l Call,
        written: Option<Latest>,
    ) -> Result<Self, Refusal> {
        let mut listing = Self::of(state, history, call.tenant()?, written).await?;
        listing.checks = call.options.check != Some(false);
        if let Target::Domain { host, .. } = &call.target {
            listing.hosts.retain(|claimed| claimed.host == *host);
        }
        Ok(listing)
    }

    /// Reads all hosts of a tenant.
    async fn of(
        state: &'l TenantApiState,
        history: &'l HistoryHandle,
        tenant: &'l TenantId,
        written: Option<Latest>,
    ) -> Result<Self, Refusal> {
        let known = history.state();
        let latest = written.unwrap_or_else(|| Latest::of(&known.catalogue, tenant));
        let version = latest.version;
        let is_settled = latest.rollout.is_none();
        let policy = Arc::clone(&state.shared.snapshot().policy);
        let id = tenant.clone();
        let reading = state.background.run(move || {
            let life = latest.continued_life(&id, &policy).unwrap_or_default();
            let document = latest.checked(&id, &known.catalogue.plans());
            document
                .map(|document| (Claimant::of(&document, &life, policy.fleet.dns.as_ref()), document.hosts()))
        });
        let (claimant, hosts) = reading.await??;
        Ok(Self { state, history, checks: true, tenant, version, is_settled, claimant, hosts })
    }

    async fn look_up(&self) -> Found {
        let zone = self.state.shared.snapshot().policy.fleet.dns.clone();
        let deadline = Instant::now() + LISTING_TIME_MAX;
        let lookups = Lookups { names: &*self.state.world.names, zone: zone.as_ref(), deadline };
        let is_looked_up = |claimed: &ClaimedHost| self.checks && self.claimant.has_records_for(claimed);
        let hosts = stream::iter(0..self.hosts.len()).map(|at| async move {
            let claimed = &self.hosts[at];
            if is_looked_up(claimed) { Some(lookups.all(&claimed.host).await) } else { None }
        });
        let own = async {
            match self.claimant.target() {
                Some(target) if self.hosts.iter().any(is_looked_up) => lookups.addresses(target).await,
                _ => None,
            }
        };
        let (hosts, addresses) = tokio::join!(hosts.buffered(CONCURRENT_DOMAINS_MAX).collect(), own);
        Found { hosts, addresses: addresses.unwrap_or_default() }
    }

    /// Responds with the one domain of the call.
    async fn respond(self, call: &Call, found: Found, rollout: Option<Rollout>) -> Result<Response, Refusal> {
        let Self { state, tenant, version, .. } = self;
        let all = collect(&state.domains, Some(tenant.to_string())).await?;
        let domain = self.describe(all, found).await?.domains.pop();
        let mut domain = domain.ok_or_else(|| Refusal::not_found(tenant, &call.target))?;
        if call.options.dry_run {
            // The real call gets another TXT value.
            domain.records.iter_mut().for_each(|records| records.retain(|record| record.r#type != "TXT"));
            domain.errors = Some(Vec::new());
        }
        Ok(([(header::ETAG, entity_tag(version))], Json(DomainResource { domain, rollout })).into_response())
    }

    /// Replaces the domains of `all`, which are those that this node serves, by the hosts.
    async fn describe(self, mut all: Domains, found: Found) -> Result<Domains, Refusal> {
        let obstacles = self.obstacles(&found).await;
        let policy = Arc::clone(&self.state.shared.snapshot().policy);
        let served = policy.tenant_by_id(self.tenant).and_then(|at| policy.tenant(at)).cloned();
        let mut addresses = FleetAddresses {
            advised: served
                .as_ref()
                .and_then(|served| receiving_addresses(self.state, &policy, served))
                .unwrap_or_else(|| all.addresses.clone()),
            all: [&all.addresses[..], &found.addresses].concat(),
        };
        if addresses.advised.is_empty() {
            addresses.advised = found.addresses;
        }
        let is_ordering = self.state.domains.acme.is_some();
        let Self { claimant, hosts, .. } = self;
        let tenant = self.tenant.to_string();
        let describing = self.state.background.run(move || {
            let mut known: BTreeMap<_, _> =
                all.domains.drain(..).map(|domain| (domain.host.clone(), domain)).collect();
            for ((claimed, records), obstacle) in hosts.iter().zip(&found.hosts).zip(&obstacles) {
                let host = claimed.host.to_string();
                let has_acme = is_ordering
                    && served
                        .as_ref()
                        .is_none_or(|served| why_unmanaged(&policy.fleet, served, &claimed.host).is_none());
                let blank = |state: &str| Domain { state: state.to_owned(), ..Domain::default() };
                let domain = match known.remove(&host) {
                    _ if unproven(claimed).is_some() => blank(UNPROVEN),
                    Some(domain) if domain.state != UNPROVEN => domain,
                    _ => blank(if has_acme { "pending" } else { "unmanaged" }),
                };
                let found = records.as_ref();
                let facts = DomainFacts {
                    claimant: &claimant,
                    claimed,
                    addresses: &addresses,
                    has_acme: has_acme && domain.wildcard.is_none(),
                    found,
                    obstacle,
                };
                all.domains.push(facts.describe(Domain { host, tenant: tenant.clone(), ..domain }));
            }
            all
        });
        Ok(describing.await?)
    }

    /// Returns for each host why it is not served, in case it is unproven.
    async fn obstacles(&self, found: &Found) -> Vec<Obstacle> {
        let mut obstacles = Vec::new();
        let mut drafts = 0;
        for (claimed, records) in self.hosts.iter().zip(&found.hosts) {
            let claim = unproven(claimed).zip(records.as_ref());
            obstacles.push(match claim {
                Some((proof, records)) if self.claimant.judge(proof, records, &[]).is_ok() => {
                    drafts += 1;
                    let drafting =
                        proofs::draft(self.state, self.history.state(), self.tenant, &proof.host, records);
                    let obstacle = if drafts <= DRAFTS_MAX { drafting.await.err() } else { None };
                    obstacle.unwrap_or(Obstacle::NotRecorded)
                }
                _ => Obstacle::NoProof,
            });
        }
        obstacles
    }
}

fn unproven(claimed: &ClaimedHost) -> Option<&HostProof> {
    claimed.proof.as_ref().filter(|proof| !proof.state.is_proven())
}

/// Returns the addresses of the nodes that may receive a tenant, if not all may and the name server knows them.
fn receiving_addresses(state: &TenantApiState, policy: &Policy, tenant: &Tenant) -> Option<Vec<IpAddr>> {
    let regions = Receiving::of(tenant)?.key_regions();
    let served = state.domains.name_server.authority.load().served.clone()?;
    let edges = served.edges().iter();
    let receiving =
        edges.filter(|edge| policy.fleet.region_by_name(&edge.region).is_some_and(|at| regions.contains(at)));
    let addresses: Vec<_> = receiving.flat_map(|edge| &edge.addresses).copied().collect();
    // Otherwise the nodes of other regions forward its connections.
    (tenant.is_sealed() || !addresses.is_empty()).then_some(addresses)
}

const CONCURRENT_DOMAINS_MAX: usize = 16;
/// The number of proofs in one response that are compared with other tenants.
const DRAFTS_MAX: usize = 8;
