//! Routing: decides where a request goes, and records why. [`decide`] passes a request through all
//! stages.

use std::net::IpAddr;
use std::sync::Arc;

use crate::headers::Headers;
use graticule_geo::Locator;
use graticule_gossip_core::NodeName;
use http::Method;

use crate::budget::Budgets;
use crate::gate::{self, Answer, ScreenedRequest};
use crate::mesh::{MeshState, TenantLookup};
use crate::path::NormalizedPath;
use crate::policy::{AddressMask, Content, Policy, PoolIndex, Tenant, TenantId, TenantIndex};
use crate::pool::{Availability, PoolStates};
use crate::shared::RequestCounters;
use crate::{Reason, RegionIndex, RegionSet};

mod location;
pub mod peers;
mod rationale;
mod residency;
mod routing;
mod tenant;
mod two_choices;

pub use crate::policy::ClientCountry;
pub use rationale::{Candidate, Rationale, Verdict};

/// Decides where `request` goes.
///
/// Never blocks or allocates. To retry a request, call this again with the failed region in
/// [`Request::tried`]: every attempt is checked against the residency rules. The rationale has no
/// candidates, because only [`explain`] evaluates the regions that the decision does not depend on.
pub fn decide(snapshot: &Snapshot, request: &Request<'_>) -> ExplainedDecision {
    Stages { snapshot, request, is_explained: false }.run()
}

/// The stages of one decision.
struct Stages<'a> {
    snapshot: &'a Snapshot,
    request: &'a Request<'a>,
    /// Whether every region gets a verdict.
    is_explained: bool,
}

impl Stages<'_> {
    fn run(&self) -> ExplainedDecision {
        let mut rationale = Rationale::default();
        let decision = self.identify_and_route(&mut rationale).unwrap_or_else(Decision::Refuse);
        ExplainedDecision { decision, rationale }
    }

    fn identify_and_route(&self, rationale: &mut Rationale) -> Result<Decision, Reason> {
        // Identify the tenant.
        let (tenant, document) = tenant::recognise(&self.snapshot.policy, self.request)?;
        rationale.tenant = Some(tenant);
        self.route_tenant((tenant, document), rationale)
    }

    /// Runs the stages that follow the identification of the tenant.
    fn route_tenant(
        &self,
        (tenant, document): (TenantIndex, &Tenant),
        rationale: &mut Rationale,
    ) -> Result<Decision, Reason> {
        let Self { snapshot, request, .. } = self;
        let here = snapshot.here.region;
        if !document.rules_agree(&request.content(), request.alternatives) {
            return Err(Reason::BadRequest);
        }
        let rules = document.residency_for(request.path);

        // Locate the client.
        rationale.client =
            location::client(rules, request.client, |address| snapshot.locator.locate(address));

        // Determine where the request may be served, recorded and received.
        let permission = residency::permission(rules, rationale.client);
        rationale.record_here = permission.as_ref().is_ok_and(|permission| permission.all.contains(here));
        // Check the server name and redirects before rules refuse the request, but after `record_here`
        // is known.
        tenant::check_server_name(&snapshot.policy, tenant, request.host, request.arrival)?;
        if tenant::redirects_to_https(document, request) {
            // Without a host, there is no URL to redirect to.
            let has_host = !request.host.is_empty();
            return has_host.then_some(Decision::Redirect { tenant }).ok_or(Reason::BadRequest);
        }
        let permission = permission?;
        residency::may_receive(rules, &permission, here)?;

        // Apply the request policies that need no credentials.
        if let Some(gate) = &document.gate
            && let Some(answer) = gate::screen(gate, &request.screened())?
        {
            return Ok(Decision::Respond { tenant, answer });
        }

        // Select the nearest region that is able to serve the request.
        let sought = TenantLookup::new(&document.id);
        let split = document.split_for(&request.content());
        let question = routing::RoutingInput {
            snapshot,
            tenant,
            document,
            sought,
            split,
            permission: &permission,
            request,
        };
        let region = routing::choose(&question);
        if self.is_explained {
            rationale.candidates = routing::candidates(&question, region);
        }
        match region {
            Some(region) if region == here => {
                // Select one of the tenant's pools in this region.
                let pool = snapshot.pools.draw(tenant, split, request.chance);
                Ok(Decision::Local { tenant, pool: pool.ok_or(Reason::NoCompliantRegion)? })
            }
            Some(region) => Ok(Decision::Relay { tenant, region }),
            None => Err(Reason::NoCompliantRegion),
        }
    }
}

/// Returns the decision for a hypothetical request of `tenant` for its main host; nothing is sent. `query` is the part
/// of the target after `?`.
pub fn explain(
    snapshot: &Snapshot,
    tenant: TenantIndex,
    method: &Method,
    path: &NormalizedPath<'_>,
    query: &str,
    client: Option<IpAddr>,
) -> ExplainedDecision {
    let headers = Headers::new();
    let gate = snapshot.policy.tenant(tenant).and_then(|document| document.gate.as_ref());
    // The middle of the range gives the result that most requests get.
    let chance = u32::MAX / 2;
    let request = Request {
        host: gate.and_then(|gate| gate.redirect_host.as_deref()).unwrap_or_default(),
        method,
        path: &path.path,
        alternatives: &path.alternatives,
        query,
        headers: &headers,
        arrival: ClientTransport::Secured { server_name: None },
        client,
        tried: RegionSet::EMPTY,
        chance,
    };
    let mut rationale = Rationale { tenant: Some(tenant), ..Rationale::default() };
    let decision = match snapshot.policy.tenant(tenant) {
        None => Err(Reason::UnknownTenant),
        Some(document) => {
            let stages = Stages { snapshot, request: &request, is_explained: true };
            stages.route_tenant((tenant, document), &mut rationale)
        }
    };
    ExplainedDecision { decision: decision.unwrap_or_else(Decision::Refuse), rationale }
}

/// Decides whether this node serves a request that another node has relayed to it. It never relays it
/// again.
///
/// The residency rules are evaluated again, for this node's region and with the documents that are
/// active here. If they forbid the request, it fails with [`Reason::PolicySkew`], and the edge tries the
/// next compliant region. The same applies if the tenant is unknown here, or if only the rules here
/// depend on the client's country. Without a healthy backend, it fails with
/// [`Reason::NoCompliantRegion`], which the edge remembers for a second, and the edge tries another
/// region. Tiers are evaluated by the edge alone, because it alone knows which regions are able. The
/// pool is selected here.
pub fn serve(snapshot: &Snapshot, relayed: &RelayedRequest<'_>) -> Result<(TenantIndex, PoolIndex), Reason> {
    let permitted = permitted_here(snapshot, relayed.tenant, relayed.content.path, relayed.client);
    let consistent =
        permitted.filter(|(_, document)| document.rules_agree(&relayed.content, relayed.alternatives));
    let (tenant, document) = consistent.ok_or(Reason::PolicySkew)?;
    let split = document.split_for(&relayed.content);
    let pool = snapshot.pools.draw(tenant, split, relayed.chance);
    Ok((tenant, pool.ok_or(Reason::NoCompliantRegion)?))
}

/// Returns how much of a client's address this node may record of a request that was decided with
/// earlier documents, according to the active ones; `None` if they permit no personal data.
pub fn recorded(
    snapshot: &Snapshot,
    tenant: &TenantId,
    path: &NormalizedPath<'_>,
    client: ClientCountry,
) -> Option<AddressMask> {
    let (_, document) = permitted_here(snapshot, tenant, &path.path, client)?;
    let is_permitted = |path: &String| permitted_here(snapshot, tenant, path, client).is_some();
    path.alternatives.iter().all(is_permitted).then_some(document.addresses)
}

/// Returns a tenant that is known here, if its rules permit this node's region for such a request.
fn permitted_here<'s>(
    snapshot: &'s Snapshot,
    tenant: &TenantId,
    path: &str,
    client: ClientCountry,
) -> Option<(TenantIndex, &'s Tenant)> {
    let index = snapshot.policy.tenant_by_id(tenant)?;
    let document = snapshot.policy.tenant(index)?;
    let permits = residency::permits_relayed(document.residency_for(path), client, snapshot.here.region);
    permits.then_some((index, document))
}

/// Everything that a decision depends on. Immutable, replaced as a whole, and loaded once per decision.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// The contents of the documents.
    pub policy: Arc<Policy>,
    /// Locates IP addresses.
    pub locator: Arc<Locator>,
    /// The state of the other regions.
    pub mesh: Arc<MeshState>,
    /// The state of this region's backends.
    pub pools: Arc<PoolStates>,
    /// Counters of every tenant's requests, in the order of the policy's tenants.
    pub request_counters: Arc<RequestCounters>,
    /// The state of the policy's budgets.
    pub budgets: Arc<Budgets>,
    /// The node that decides.
    pub here: LocalNode,
}

/// The node that decides.
#[derive(Debug, Clone)]
pub struct LocalNode {
    /// Its name.
    pub node: NodeName,
    /// Its region in the snapshot's policy.
    pub region: RegionIndex,
}

/// The properties of a request that decisions depend on. The body is never read to decide.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The requested host, in lower case and without port; empty if the request has none.
    pub host: &'a str,
    /// The method.
    pub method: &'a Method,
    /// The normalized path without query: [`NormalizedPath::path`].
    pub path: &'a str,
    /// Other paths that backends may interpret it as: [`NormalizedPath::alternatives`].
    pub alternatives: &'a [String],
    /// The part of the target after `?`, unchanged; empty if there is none.
    pub query: &'a str,
    /// The headers.
    pub headers: &'a Headers,
    /// The security of the connection to the client.
    pub arrival: ClientTransport<'a>,
    /// The client's address; `None` if it is unknown.
    pub client: Option<IpAddr>,
    /// Regions in which this request has already failed.
    pub tried: RegionSet,
    /// A random number, uniform over all values. Selects among regions when one sheds load, and among
    /// several pools.
    pub chance: u32,
}

impl<'a> Request<'a> {
    fn content(&self) -> Content<'a> {
        Content { method: self.method, path: self.path, query: self.query, headers: self.headers }
    }

    fn screened(&self) -> ScreenedRequest<'a> {
        let Self { host, alternatives, client, .. } = *self;
        ScreenedRequest {
            host,
            content: self.content(),
            alternatives,
            client,
            is_acme_challenge: tenant::is_acme_challenge(self),
        }
    }
}

/// The security of the connection on which a client sent a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientTransport<'a> {
    /// Cleartext HTTP.
    Cleartext,
    /// TLS, terminated here or by a trusted proxy.
    Secured {
        /// The server name (SNI) that the client sent in the TLS handshake, in lower case, if it is
        /// known here.
        server_name: Option<&'a str>,
    },
}

/// The properties of a request that another node relayed, as received from that node.
#[derive(Debug, Clone, Copy)]
pub struct RelayedRequest<'a> {
    /// The tenant, as identified by the edge.
    pub tenant: &'a TenantId,
    /// The properties that content rules match.
    pub content: Content<'a>,
    /// Other paths that backends may interpret its path as: [`NormalizedPath::alternatives`].
    pub alternatives: &'a [String],
    /// The client's country, if the edge's rules depend on it.
    pub client: ClientCountry,
    /// A random number, uniform over all values. Selects one of several pools.
    pub chance: u32,
}

/// The result of routing a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    /// Serve it from one of the tenant's pools in this region.
    Local {
        /// The tenant.
        tenant: TenantIndex,
        /// The pool.
        pool: PoolIndex,
    },
    /// Relay it through a tunnel to a node of another region.
    Relay {
        /// The tenant.
        tenant: TenantIndex,
        /// The region.
        region: RegionIndex,
    },
    /// Redirect the client to HTTPS.
    Redirect {
        /// The tenant.
        tenant: TenantIndex,
    },
    /// Respond without a backend, as the tenant's request policies demand.
    Respond {
        /// The tenant.
        tenant: TenantIndex,
        /// The response.
        answer: Answer,
    },
    /// Refuse it.
    Refuse(Reason),
}

/// A decision with its rationale.
#[derive(Debug, Clone)]
pub struct ExplainedDecision {
    /// The decision.
    pub decision: Decision,
    /// The reasons for it.
    pub rationale: Rationale,
}

impl Decision {
    /// Returns the decision's label for the admin API, logs and metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Local { .. } => "local",
            Self::Relay { .. } => "relay",
            Self::Redirect { .. } => "redirect",
            Self::Respond { .. } => "respond",
            Self::Refuse(_) => "refuse",
        }
    }
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
