//! Serves relayed requests: checks residency again, and sends them to a pool of this region.

use std::future::Future;
use std::net::IpAddr;
use std::rc::Rc;

use graticule_node_base::Reason;
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::outcome::Protocol;
use graticule_node_http::{headers, path};
use graticule_node_mesh::framing::RequestHead;
use graticule_node_policy::policy::{Content, PoolIndex, TenantIndex};
use graticule_node_routing::decide::{RelayedRequest, Snapshot, serve};
use http::Version;

use super::account::{self, DecisionSummary, LoggedHead, RequestRecord};
use super::relayed_gate::RelayedGate;
use super::slots::Slot;
use super::{Gateway, SharedSnapshot, answer};
use crate::body::RequestBody;
use crate::informational::InformationalSender;
use crate::message::{Response, UpstreamRequest};
use crate::relay::RelayHandler;
use crate::response_body::ResponseBody;
use crate::upstream::{OutgoingRequest, PooledBody, TargetPool};

/// A relayed request that this node has accepted.
#[derive(Debug)]
pub struct Admission {
    snapshot: SharedSnapshot,
    tenant: TenantIndex,
    pool: PoolIndex,
    /// The client's address, if it is known.
    client: Option<IpAddr>,
    /// The stages of the tenant's request policies that remain, if it has any.
    gate: Option<Box<RelayedGate>>,
    account: Box<RequestRecord>,
}

impl RelayHandler for Gateway {
    type Admission = Admission;

    fn admit(self: &Rc<Self>, head: &RequestHead, edge: IpAddr) -> Result<Admission, Reason> {
        let admitted = self.try_admit(head, edge);
        admitted.inspect_err(|reason| {
            let tenant = |snapshot: &Snapshot| snapshot.policy.tenant_by_id(&head.tenant);
            account::record_early_refusal(self, Protocol::Tunnel, tenant, *reason);
        })
    }

    fn client(&self, admission: &Admission) -> ClientKey {
        admission.account.slot().client()
    }

    fn is_leaving(&self) -> bool {
        self.shared.drain.is_draining()
    }

    fn passes_on_informational(&self, admission: &Admission) -> bool {
        let tenant = admission.snapshot.policy.tenant(admission.tenant);
        tenant.is_some_and(|tenant| tenant.informational)
            || admission.gate.as_ref().is_some_and(|gate| gate.asks)
    }

    fn forward(
        self: Rc<Self>,
        admission: Admission,
        head: RequestHead,
        body: RequestBody,
        listener: Option<InformationalSender>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Reason>> {
        let Admission { snapshot, tenant, pool, client, gate, mut account } = admission;
        account.set_traffic(body.traffic());
        let mut request = self.upstream_request(head);
        account.describe(|| LoggedHead {
            request: Rc::clone(&request),
            client,
            trace: headers::read_trace_context(&request.headers),
            span: self.chance_bits() as u64,
        });
        if let Some(span) = account.span() {
            headers::set_trace_parent(&mut Rc::make_mut(&mut request).headers, span);
        }
        async move {
            let asked = self.asked(&snapshot, (tenant, pool), &request.headers);
            let rejection = match &gate {
                None => None,
                Some(gate) => {
                    let applying =
                        self.apply_relayed_gate(gate, &snapshot, Rc::make_mut(&mut request), &mut account);
                    // Boxed, because it would enlarge the future of every request.
                    Box::pin(applying).await.transpose()
                }
            };
            if let (Some(gate), Some(listener)) = (&gate, &listener) {
                gate.announce_cookies(listener);
            }
            let is_rejected = rejection.is_some();
            let sent = match (rejection, asked) {
                (Some(rejection), _) => rejection,
                (None, Some(asked)) => {
                    let asked = TargetPool { last_attempt: Some(account.last_attempt()), ..asked };
                    let listener = listener.as_ref().filter(|_| {
                        snapshot.policy.tenant(tenant).is_some_and(|tenant| tenant.informational)
                    });
                    let outgoing = OutgoingRequest { request: &request, body: &body, listener };
                    self.send_to_backend(account.slot(), &asked, outgoing).await
                }
                (None, None) => Err(Reason::NoCompliantRegion),
            };
            let response = sent.inspect_err(|reason| account.refused(*reason))?;
            let mut response = self.response_for_edge(response, account);
            if let Some(gate) = &gate {
                gate.finish(&snapshot, &request, is_rejected, response.headers_mut());
            }
            Ok(response)
        }
    }
}

impl Gateway {
    #[inline]
    fn upstream_request(&self, head: RequestHead) -> Rc<UpstreamRequest> {
        let RequestHead { method, target, mut headers, authority, upgrade: is_upgrade, upgrade_body, .. } =
            head;
        headers.append_all(self.own_lines.via(Version::HTTP_11));
        headers.insert("host", authority.as_str());
        Rc::new(UpstreamRequest { method, target, authority, headers, is_upgrade, upgrade_body })
    }

    #[inline]
    fn response_for_edge(
        &self,
        response: Response<PooledBody>,
        account: Box<RequestRecord>,
    ) -> Response<ResponseBody> {
        let mut response = response.map(ResponseBody::backend);
        answer::strip_backend_headers(&mut response);
        response.headers_mut().append_all(self.own_lines.via(Version::HTTP_11));
        account.answers(&mut response);
        response
    }

    fn try_admit(self: &Rc<Self>, head: &RequestHead, edge: IpAddr) -> Result<Admission, Reason> {
        // This is the address that is forwarded to backends. If the edge does not send it, all clients
        // of the edge count as one.
        let rule = &self.settings.client_address;
        let client = headers::forwarded_client_address(&head.headers, rule);
        let counted = client.or_else(|| headers::forwarded_peer_address(&head.headers, rule));
        let counted = ClientKey::of(counted.unwrap_or(edge));
        let guard = self.acquire_slot(|| counted).map_err(|_| Reason::Overloaded)?;
        // In this order: see `Drain`.
        if !self.shared.drain.admits() {
            return Err(Reason::Draining);
        }
        let snapshot = self.snapshot();
        let path = path::read(head.target.path())?;
        let query = head.target.query().unwrap_or_default();
        let content = Content { method: &head.method, path: &path.path, query, headers: &head.headers };
        let random = self.random();
        let tenant = &head.tenant;
        let country = head.client;
        let relayed =
            RelayedRequest { tenant, content, alternatives: &path.alternatives, client: country, random };
        let (tenant, mut pool) = serve(&snapshot, &relayed)?;
        let gate = RelayedGate::of(&snapshot, tenant, head, &path)?;
        if let Some(headers) = &gate.as_ref().and_then(|gate| gate.headers_with_keys(&snapshot, head)) {
            let content = Content { headers, ..content };
            (_, pool) = serve(&snapshot, &RelayedRequest { content, ..relayed })?;
        }
        let slot = self.slots.take(counted, guard);
        self.assign_slot(&snapshot, tenant, &slot)?;
        let mut account = RequestRecord::begin(self, Protocol::Tunnel, slot);
        // A node that may serve a request may also record it.
        let label = "serve";
        let region = Some(snapshot.here.region);
        let verdict =
            DecisionSummary { label, tenant: Some(tenant), region, record: true, client: head.client };
        account.begin_attempt(&snapshot, verdict);
        Ok(Admission { snapshot, tenant, pool, client, gate, account })
    }

    /// Sends a relayed request to a backend once the pool has a free slot for it.
    async fn send_to_backend(
        &self,
        slot: &Slot,
        asked: &TargetPool<'_>,
        outgoing: OutgoingRequest<'_>,
    ) -> Result<Response<PooledBody>, Reason> {
        if !slot.try_enter_pool(asked) {
            Box::pin(slot.queue_for_pool(asked, true)).await?;
        }
        match slot.eviction().unless_evicted(self.backends.send(asked, self.random(), outgoing)).await {
            Some(sent) => sent.map_err(|failure| failure.reason),
            None => Err(Reason::RequestTimeout),
        }
    }
}
