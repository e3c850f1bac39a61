//! The order of the phases for a request that another node has relayed.

use std::cell::OnceCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use graticule_node_base::Reason;
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::outcome::Protocol;
use graticule_node_http::headers;
use graticule_node_link::tunnel::Watermarks;
use graticule_node_mesh::framing::RequestHead;
use graticule_node_policy::policy::{PoolIndex, TenantIndex};
use graticule_node_routing::decide::{PrimaryUse, Snapshot};
use graticule_node_routing::retry::Failure;
use graticule_node_routing::spill::{Destination, Source};
use graticule_node_state::TextField;
use http::{Method, Version};

use super::cache::region::CachedInRegion;
use super::compression::Compressor;
use super::fields::{FieldStage, Next};
use super::models::{ModelStage, own_responses};
use super::regional::{CacheDuty, RegionalHead, RegionalRequest, RegionalScope};
use super::{evidence, in_region, last_message, parse, pool, portal, primary, responses, serving_pin, spill};
use crate::body::RequestBody;
use crate::gateway::{
    Gateway, HeldHead, LoggedHead, Observation, Origin, RequestRecord, SampledAttempt, SharedSnapshot,
};
use crate::informational::InformationalSender;
use crate::message::{Response, UpstreamRequest};
use crate::relay::{EdgeNode, RelayHandler};
use crate::response_body::ResponseBody;

mod admit;
mod gate;

use admit::AdmittedRelay;
use gate::RelayedGate;

/// An admitted request of another node that has no response yet.
struct RelayedRequest {
    gateway: Rc<Gateway>,
    snapshot: SharedSnapshot,
    tenant: TenantIndex,
    pool: PoolIndex,
    client: Option<IpAddr>,
    gate: Option<Box<RelayedGate>>,
    cache_duty: Option<CacheDuty>,
    content_rule: Option<usize>,
    record: Box<RequestRecord>,
    request: Rc<UpstreamRequest>,
    body: RequestBody,
    informational: Option<InformationalSender>,
}

impl RelayedRequest {
    /// Takes the request to its response or refusal. What is rare is boxed, because it would enlarge the future of every
    /// request.
    async fn respond(&mut self) -> Result<Response<ResponseBody>, Reason> {
        let Self { ref gateway, tenant, pool, ref gate, ref body, ref mut record, ref mut request, .. } =
            *self;
        let snapshot: &Snapshot = &self.snapshot;
        if pool == PoolIndex::PORTAL {
            let scope = RegionalScope { gateway, snapshot, tenant, slot: record.slot() };
            let result = record.slot().eviction().unless_evicted(portal::serve(scope, request, body)).await;
            return result.ok_or(Reason::RequestTimeout)?.map_err(|failure| failure.reason);
        }
        // No hold could count it while its acceptance waited for the tunnel.
        if (request.method != Method::GET || request.is_upgrade)
            && pool != PoolIndex::MODELS
            && primary::is_overtaken(gateway, snapshot, tenant)
        {
            return Err(Reason::PrimaryHeld);
        }
        let content_rule = self.content_rule;
        let target = pool::target(gateway, snapshot, tenant, pool, &request.headers);

        // Authenticate.
        let head = match gate {
            None => RegionalHead::Plain(request),
            Some(gate) => {
                let request = Rc::make_mut(request);
                if gate.controls_request_headers(snapshot) {
                    body.drop_trailers();
                }
                gate.authenticate(&gateway.authenticator, snapshot, request, record).await?;
                gate.regional_head(snapshot, request, self.informational.as_ref())
            }
        };

        // Serve in this region.
        if let Some(gate) = gate
            && let Some((routes, client)) = gate.fields(record)
        {
            let next = if pool == PoolIndex::MODELS {
                Next::Models {
                    address: self.client,
                    providers: gate.attested_providers(),
                    models: gate.attested_models(),
                }
            } else if let Some(duty) = self.cache_duty {
                Next::Cache { duty, presented: gate.presented() }
            } else {
                Next::Pool { may_wait: &|| true }
            };
            let is_passed_on = snapshot.policy.tenant(tenant).is_some_and(|tenant| tenant.informational);
            let informational = if is_passed_on { self.informational.as_ref() } else { None };
            let stage = FieldStage {
                gateway,
                snapshot,
                tenant,
                pool,
                routes,
                client,
                content_rule,
                informational,
                next,
            };
            let eviction = record.slot().eviction();
            let result = eviction.unless_evicted(Box::pin(stage.serve(head, body, record))).await;
            let response = result.ok_or(Reason::RequestTimeout)?.map_err(|failure| failure.reason)?;
            if pool == PoolIndex::MODELS {
                own_responses::record_refusal(record, response.headers());
            }
            return Ok(response);
        }
        if pool == PoolIndex::MODELS {
            let attested = gate.as_ref().and_then(|gate| gate.attested_providers());
            let attested_models = gate.as_ref().and_then(|gate| gate.attested_models());
            let address = self.client;
            let stage =
                ModelStage { gateway, snapshot, tenant, record, body, address, attested, attested_models };
            let result = record.slot().eviction().unless_evicted(Box::pin(stage.serve(head))).await;
            let response = result.ok_or(Reason::RequestTimeout)?.map_err(|failure| failure.reason)?;
            own_responses::record_refusal(record, response.headers());
            return Ok(response);
        }
        let target = target.ok_or(Reason::NoCompliantRegion)?;
        let is_passed_on = self.informational.is_some()
            && snapshot.policy.tenant(tenant).is_some_and(|tenant| tenant.informational);
        let informational = if is_passed_on { self.informational.as_ref() } else { None };
        let result = if let Some(duty) = self.cache_duty {
            let cached =
                CachedInRegion { gateway, snapshot, tenant, pool, content_rule, body, informational };
            let presented = gate.as_ref().and_then(|gate| gate.presented());
            Box::pin(cached.serve(head, presented, duty, None, record)).await
        } else {
            let eviction = record.slot().eviction();
            let find_rule = || content_rule;
            let mut regional = RegionalRequest::new(gateway, snapshot, target, record, body, informational);
            regional.content_rule = Some(&find_rule);
            regional.eviction = Some(&eviction);
            // The request has nowhere else to go, so it may wait for the pool.
            in_region::serve(&regional, head, || true).await
        };
        result.map_err(|failure| failure.reason)
    }

    /// Begins to observe the request for graded health, if it is sampled.
    #[inline]
    fn observe(&self, destination: Destination) -> Option<Observation> {
        self.gateway.sampler.observe(SampledAttempt {
            index: self.tenant,
            tenant: self.snapshot.policy.tenant(self.tenant)?,
            destination,
            source: Source::new(
                self.record.slot().client().number(),
                &self.request.method,
                self.request.target.path(),
            ),
            headers: &self.request.headers,
            upload: self.body.traffic(),
            record: &self.record,
        })
    }

    /// Prepares a response for the edge.
    #[inline]
    fn finish(&mut self, response: &mut Response<ResponseBody>) {
        response.headers_mut().append_all(self.gateway.node_headers.via(Version::HTTP_11));
        if let Some(gate) = &self.gate {
            gate.finish(&self.snapshot, self.record.consumer.is_some(), response.headers_mut());
        }
        last_message::prepare_response(self.record.slot(), response);
        if let Some((encoding, settings)) =
            self.gate.as_ref().and_then(|gate| gate.compression(&self.snapshot))
            && let Some(tenant) = self.snapshot.policy.tenant(self.tenant)
        {
            Compressor { gateway: &self.gateway, tenant: &tenant.id, settings, record: &mut self.record }
                .for_tunnel(encoding, response);
        }
    }
}

impl RelayHandler for Gateway {
    type Admission = AdmittedRelay;

    /// Checks residency again, and takes one of the worker's request slots.
    fn admit(self: &Rc<Self>, head: &RequestHead, edge: &EdgeNode) -> Result<AdmittedRelay, Reason> {
        admit::relayed(self, head, edge).inspect_err(|reason| {
            let tenant = |snapshot: &Snapshot| snapshot.policy.tenant_by_id(&head.tenant);
            // A declined request goes to another region, and a held one waits. Neither must raise an alarm.
            let is_declined = *reason == Reason::Overloaded && spill::announced(&head.headers).is_guest();
            if !is_declined && *reason != Reason::PrimaryHeld {
                self.recorder.record_early_refusal(Protocol::Tunnel, tenant, *reason, &[]);
            }
            if let Some(witness) = &self.witness {
                evidence::not_admitted(witness, &self.snapshot(), head);
            }
        })
    }

    fn forward(
        self: Rc<Self>,
        admission: AdmittedRelay,
        head: RequestHead,
        body: RequestBody,
        informational: Option<InformationalSender>,
    ) -> impl Future<Output = Result<Response<ResponseBody>, Reason>> {
        let AdmittedRelay {
            snapshot,
            tenant,
            pool,
            client,
            edge,
            gate,
            cache_duty,
            content_rule,
            is_deduplicated,
            destination,
            primary,
            mut record,
        } = admission;
        record.set_traffic(body.traffic());
        let mut request = parse::relayed_request(&self, head);
        if is_deduplicated {
            request.honour_idempotency_key(&body);
        }
        if let Some(tenant) = snapshot.policy.tenant(tenant) {
            record.expect_response(tenant, &request);
        }
        record.story.begin(&request, client);
        record.story.texts.set(TextField::EdgeRegion, edge.as_str());
        record.describe(|| LoggedHead {
            request: Rc::clone(&request),
            client,
            edge: Some(Rc::clone(&edge)),
            trace: headers::read_trace_context(&request.headers),
            span: self.random.next_u128() as u64,
            calls: OnceCell::new(),
        });
        if let Some(span) = record.span() {
            headers::set_trace_parent(&mut Rc::make_mut(&mut request).headers, span);
        }
        // If the tenant gets a primary, only the whole head tells an upgrade from a download.
        let kept = if gate.is_none() || request.is_upgrade {
            HeldHead::Whole(Rc::clone(&request))
        } else {
            HeldHead::Target(Box::new(request.target.clone()))
        };
        record.bind(Origin {
            head: kept,
            address: client,
            is_client_hidden: false,
            edge: Some(edge),
            tls: None,
        });
        if let Some(usage) = primary {
            let epoch = primary::epoch(&snapshot, tenant);
            primary::attest(&mut Rc::make_mut(&mut request).headers, epoch);
            primary::mark(record.slot(), usage, epoch, &request.method, &request.headers);
        }
        if request.is_upgrade {
            last_message::prepare_upgrade(&self, record.slot(), &request.headers, &body);
        }
        let revocable = record.slot().revocable();
        let mut relayed = RelayedRequest {
            gateway: self,
            snapshot,
            tenant,
            pool,
            client,
            gate,
            cache_duty,
            content_rule,
            record,
            request,
            body,
            informational,
        };
        revocable.unless_revoked(async move {
            let mut observation = destination.and_then(|destination| relayed.observe(destination));
            let mut result = relayed.respond().await;
            if let Ok(response) = &result
                && responses::is_instructing(response.headers())
                && let Some(tenant) = relayed.snapshot.policy.tenant(tenant)
                && serving_pin::note(
                    &mut relayed.record,
                    tenant,
                    relayed.snapshot.here.region,
                    response.headers(),
                )
            {
                // A request that is handed back says nothing about the pool's health.
                observation = None;
            }
            if let Some(observation) = observation {
                observation.finish(result.as_mut().map_err(|reason| Failure::after_acceptance(*reason)));
            }
            let mut response = result.inspect_err(|reason| relayed.record.refused(*reason))?;
            relayed.finish(&mut response);
            relayed.record.attach_to(&mut response);
            Ok(response)
        })
    }

    fn client(&self, admission: &AdmittedRelay) -> ClientKey {
        admission.record.slot().client()
    }

    fn watermarks(&self) -> &Arc<Watermarks> {
        &self.shared.watermarks
    }

    fn is_leaving(&self) -> bool {
        self.shared.drain.is_draining()
    }

    fn is_write(&self, admission: &AdmittedRelay) -> bool {
        admission.primary == Some(PrimaryUse::Write)
    }

    fn passes_on_informational(&self, admission: &AdmittedRelay) -> bool {
        let tenant = admission.snapshot.policy.tenant(admission.tenant);
        tenant.is_some_and(|tenant| tenant.informational)
            || admission.gate.as_ref().is_some_and(|gate| gate.has_authorizer())
    }
}
