//! The terms on which a request was admitted, which are reviewed when the documents change.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use graticule_gossip_core::RegionName;
use graticule_node_atomics::Moment;
use graticule_node_base::{RegionIndex, Revocation};
use graticule_node_http::path;
use graticule_node_policy::gate::{
    AdmittedRequest, CertificateRefusal, HeldCredential, ScreenedRequest, Secrets,
};
use graticule_node_policy::policy::{ClientCountry, Content, Tenant, TenantIndex, Venue};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::review::{Edge, OpenRequest};
use graticule_node_state::{Disconnection, RuleConfirmations};
use http::Method;
use http::uri::PathAndQuery;

use super::snapshots::ActivePolicy;
use crate::ingress::TlsInfo;
use crate::message::UpstreamRequest;

mod failover;
mod primary;

pub(crate) use primary::PrimaryTerms;
pub(super) use primary::Stage;

/// What is needed to decide about a request again. Most requests end before their first review, so this holds only
/// references, and derives nothing.
#[derive(Debug)]
pub(crate) struct Terms {
    pub(super) placement: Placement,
    origin: Origin,
    details: Option<Box<Details>>,
    /// The documents of the last review.
    reviewed: Option<Rc<ActivePolicy>>,
    /// Whether they are those of a task that works for another request.
    pub(super) is_for_task: bool,
}

/// Whose request it is, and where it is served.
#[derive(Debug, Clone)]
pub(super) struct Placement {
    /// The documents that have admitted the request.
    pub(super) active: Rc<ActivePolicy>,
    pub(super) tenant: TenantIndex,
    pub(super) serving: Option<RegionIndex>,
    pub(super) country: ClientCountry,
    pub(super) pin: Option<Rc<str>>,
}

/// What a request asks for, and where it comes from.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    pub(crate) head: HeldHead,
    pub(crate) address: Option<IpAddr>,
    /// Only the edge node knows this.
    pub(crate) is_client_hidden: bool,
    /// The region of the edge, if that is another node.
    pub(crate) edge: Option<Rc<RegionName>>,
    /// The client's handshake with this node.
    pub(crate) tls: Option<Rc<TlsInfo>>,
}

#[derive(Debug, Clone)]
pub(crate) enum HeldHead {
    Whole(Rc<UpstreamRequest>),
    /// For a head that is changed in place, which sharing it would prevent.
    Target(Box<PathAndQuery>),
}

/// The terms that only some requests have.
#[derive(Debug, Default)]
pub(crate) struct Details {
    /// At the edge, its secrets are read from the head at the first review.
    pub(crate) credential: Option<HeldCredential>,
    /// The providers of which one may have the prompt.
    pub(crate) providers: Vec<Venue>,
    /// The listener's port, for a connection to a service.
    pub(crate) port: Option<u16>,
    /// When the confirmation of the tenant's rules expires, as of the last review.
    pub(crate) confirmed_until: Option<Moment>,
    pub(crate) primary: Option<PrimaryTerms>,
}

impl HeldHead {
    fn raw_path(&self) -> &str {
        match self {
            Self::Whole(request) => request.target.path(),
            Self::Target(target) => target.path(),
        }
    }
}

impl Terms {
    #[inline]
    pub(super) fn new(placement: Placement, origin: Origin) -> Self {
        Self { placement, origin, details: None, reviewed: None, is_for_task: false }
    }

    /// Returns the terms of a task that works for this request. It has no credential, because others may wait for it too.
    pub(super) fn for_task(&self) -> Self {
        Self { is_for_task: true, ..Self::new(self.placement.clone(), self.origin.clone()) }
    }

    /// Returns whether they are those of a connection to a TCP service.
    pub(super) fn is_service(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.port.is_some())
    }

    /// Must be called after every change, which the last review has not seen.
    pub(super) fn forget_review(&mut self) {
        self.reviewed = None;
    }

    pub(super) fn details_mut(&mut self) -> &mut Details {
        self.details.get_or_insert_default()
    }

    /// Returns the tenant's document that has admitted the request.
    pub(crate) fn tenant(&self) -> Option<&Tenant> {
        self.placement.active.policy.tenant(self.placement.tenant).map(Arc::as_ref)
    }

    /// Returns the path as the client has written it.
    pub(crate) fn raw_path(&self) -> &str {
        self.origin.head.raw_path()
    }

    /// Returns whether a client of this node has made the request.
    pub(super) fn is_of_own_client(&self) -> bool {
        self.origin.edge.is_none() && !self.is_for_task
    }

    pub(super) fn is_covered_by(&self, disconnection: &Disconnection) -> bool {
        let consumer = self.credential().map(|credential| &credential.consumer);
        self.tenant().is_some_and(|tenant| tenant.id == disconnection.tenant)
            && disconnection.consumer.as_ref().is_none_or(|named| consumer == Some(named))
    }

    /// Returns whether a review under `active` may have another result than the last one.
    pub(super) fn is_due(&self, active: &ActivePolicy, now: SystemTime, moment: Moment) -> bool {
        let confirmed_until = self.details.as_ref().and_then(|details| details.confirmed_until);
        !self.reviewed.as_ref().is_some_and(|reviewed| Arc::ptr_eq(&reviewed.policy, &active.policy))
            || self.credential().is_some_and(|credential| credential.is_due(unix_time(now)))
            || confirmed_until.is_some_and(|until| moment >= until)
            || self.is_misplaced()
    }

    /// Returns whether this node may no longer decrypt the client's connection.
    fn is_misplaced(&self) -> bool {
        self.is_of_own_client() && self.origin.tls.as_ref().is_some_and(|tls| tls.is_misplaced.get())
    }

    /// Returns why the request must end, if it must. `active` is that of `snapshot`.
    pub(super) fn review(
        &mut self,
        snapshot: &Snapshot,
        active: &Rc<ActivePolicy>,
        confirmations: &RuleConfirmations,
        now: SystemTime,
        moment: Moment,
    ) -> Result<(), Revocation> {
        let is_first = self.reviewed.replace(Rc::clone(active)).is_none();
        let admitting = Rc::clone(&self.placement.active);
        let before = admitting.policy.tenant(self.placement.tenant).ok_or(Revocation::TenantRemoved)?;
        let tenant = if Arc::ptr_eq(&admitting.policy, &snapshot.policy) {
            before
        } else {
            self.review_placement(before, snapshot)?
        };
        if self.is_misplaced() {
            return Err(Revocation::Receive);
        }
        let confirmed_until = confirmations.expiry(tenant);
        if confirmed_until.is_some_and(|until| moment >= until) {
            return Err(Revocation::RulesUnconfirmed);
        }
        if confirmed_until.is_some() || self.details.is_some() {
            self.details_mut().confirmed_until = confirmed_until;
        }
        // The credential comes first, because it names the more specific cause.
        self.review_credential(before, tenant, is_first, now)?;
        self.review_access(before, tenant, snapshot)
    }

    fn review_credential(
        &mut self,
        before: &Tenant,
        tenant: &Tenant,
        is_first: bool,
        now: SystemTime,
    ) -> Result<(), Revocation> {
        let Some(Details { credential: Some(credential), .. }) = self.details.as_deref_mut() else {
            return Ok(());
        };
        let raw_path = self.origin.head.raw_path();
        if is_first {
            if let (HeldHead::Whole(request), None) = (&self.origin.head, &self.origin.edge) {
                credential.secrets = Secrets::of(before.gate.as_deref(), &request.headers);
            }
            // This only shows the credential what has admitted it. The newest document decides.
            let _ = credential.review(before, raw_path, unix_time(now), |_, _| true);
        }
        // Only the edge has seen the certificate.
        let certificate = self.origin.tls.as_ref().and_then(|tls| tls.certificate.as_deref());
        credential.review(tenant, raw_path, unix_time(now), |consumer, authorities| {
            certificate.is_none_or(|certificate| {
                certificate.subject(consumer.verifier, authorities, now) != Err(CertificateRefusal::Issuer)
            })
        })
    }

    /// Applies `networks` and `access` again if the tenant's request policies have changed. That needs the whole head, so
    /// a serving node leaves most requests but upgrades to their edge node.
    fn review_access(&self, before: &Tenant, tenant: &Tenant, snapshot: &Snapshot) -> Result<(), Revocation> {
        let (HeldHead::Whole(request), Some(gate)) = (&self.origin.head, tenant.gate.as_deref()) else {
            return Ok(());
        };
        let host = request.authority.host();
        let is_unchanged = before.gate.as_ref().is_some_and(|old| old.digest == gate.digest);
        if is_unchanged
            || self.is_for_task
            || request.method == Method::CONNECT
            || before.is_portal_host(host)
        {
            return Ok(());
        }
        let path = path::read(self.raw_path()).map_err(|_| Revocation::Service)?;
        let query = request.target.query().unwrap_or_default();
        let head = ScreenedRequest {
            host,
            content: Content { method: &request.method, path: &path.path, query, headers: &request.headers },
            alternatives: &path.alternatives,
            client: self.origin.address,
            is_client_hidden: self.origin.is_client_hidden,
            is_acme_challenge: false,
        };
        let consumer = self.credential().map(|credential| &credential.consumer);
        let admitted = AdmittedRequest { head, consumer, is_at_edge: self.origin.edge.is_none() };
        admitted.review(before.gate.as_deref(), gate, &snapshot.feeds)
    }

    fn review_placement<'s>(
        &self,
        before: &Tenant,
        snapshot: &'s Snapshot,
    ) -> Result<&'s Tenant, Revocation> {
        let details = self.details.as_deref();
        let edge = match (&self.origin.edge, &self.origin.head) {
            (Some(region), _) => Edge::Peer(region),
            (None, HeldHead::Whole(request)) => {
                Edge::Here { host: request.authority.host(), port: details.and_then(|details| details.port) }
            }
            (None, HeldHead::Target(_)) => Edge::Here { host: "", port: None },
        };
        let request = OpenRequest {
            policy: &self.placement.active.policy,
            tenant: before,
            // A client's own `CONNECT` is refused, or has become an upgrade.
            is_connection: matches!(&self.origin.head, HeldHead::Whole(head) if head.method == Method::CONNECT),
            is_portal: matches!(&self.origin.head, HeldHead::Whole(head) if before.is_portal_host(head.authority.host())),
            // The path has been read before. If it could not be, no rule would permit it.
            path: &path::read(self.raw_path()).map_err(|_| Revocation::Residency)?,
            country: self.placement.country,
            pin: self.placement.pin.as_deref(),
            address: self.origin.address,
            edge,
            serving: self.placement.serving,
            providers: details.map_or(&[], |details| &details.providers),
        };
        let tenant = request.review(snapshot)?;
        // Its consumer may have got another pin.
        let consumer =
            self.credential().and_then(|held| tenant.gate.as_ref()?.consumers.named(held.consumer.as_str()));
        let pin = consumer
            .filter(|consumer| consumer.pin_claim.is_none())
            .and_then(|consumer| consumer.pin.as_deref());
        request.check_pin(snapshot, tenant, pin).map(|()| tenant)
    }

    fn credential(&self) -> Option<&HeldCredential> {
        self.details.as_ref()?.credential.as_ref()
    }
}

fn unix_time(now: SystemTime) -> u64 {
    now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
