//! The order of the phases for a request that another node has relayed.

use std::rc::Rc;
use std::sync::Arc;

use graticule_node_base::Reason;
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::outcome::Protocol;
use graticule_node_http::headers;
use graticule_node_link::tunnel::Ledgers;
use graticule_node_mesh::framing::RequestHead;
use graticule_node_policy::policy::PoolIndex;
use graticule_node_routing::decide::Snapshot;
use http::Version;

use super::cache::region::CachedInRegion;
use super::models::ModelStage;
use super::regional::{RegionalHead, RegionalRequest};
use super::{last_message, model_responses, parse, pool, serve_in_region};
use crate::body::RequestBody;
use crate::gateway::{Gateway, HeldHead, LoggedHead, Origin};
use crate::informational::InformationalSender;
use crate::message::Response;
use crate::relay::{EdgeNode, RelayHandler};
use crate::response_body::ResponseBody;

mod admit;
mod gate;

use admit::AdmittedRelay;

impl RelayHandler for Gateway {
    type Admission = AdmittedRelay;

    /// Checks residency again, and takes one of the worker's request slots.
    fn admit(self: &Rc<Self>, head: &RequestHead, edge: &EdgeNode) -> Result<AdmittedRelay, Reason> {
        admit::relayed(self, head, edge).inspect_err(|reason| {
            let tenant = |snapshot: &Snapshot| snapshot.policy.tenant_by_id(&head.tenant);
            self.recorder.record_early_refusal(Protocol::Tunnel, tenant, *reason);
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
            is_deduplicated,
            mut record,
        } = admission;
        record.set_traffic(body.traffic());
        let mut request = parse::relayed_request(&self, head);
        if is_deduplicated {
            request.honour_idempotency_key(&body);
        }
        record.describe(|| LoggedHead {
            request: Rc::clone(&request),
            client,
            trace: headers::read_trace_context(&request.headers),
            span: self.random.next_u128() as u64,
        });
        if let Some(span) = record.span() {
            headers::set_trace_parent(&mut Rc::make_mut(&mut request).headers, span);
        }
        let kept = match gate {
            None => HeldHead::Whole(Rc::clone(&request)),
            Some(_) => HeldHead::Target(Box::new(request.target.clone())),
        };
        record.bind(Origin { head: kept, address: client, edge: Some(edge) });
        if request.is_upgrade {
            last_message::prepare_upgrade(&self, record.slot(), &request.headers, &body);
        }
        record.slot().revocable().unless_revoked(async move {
            let result = 'served: {
                let snapshot: &Snapshot = &snapshot;
                let target = pool::target(&self, snapshot, tenant, pool, &request.headers);

                // Authenticate.
                let head = match &gate {
                    None => RegionalHead::Plain(&request),
                    Some(gate) => {
                        let request = Rc::make_mut(&mut request);
                        if gate.controls_request_headers(snapshot) {
                            body.drop_trailers();
                        }
                        // Boxed, because it would enlarge the future of every request.
                        let authenticating =
                            Box::pin(gate.authenticate(&self.authenticator, snapshot, request, &mut record));
                        if let Err(reason) = authenticating.await {
                            break 'served Err(reason);
                        }
                        gate.regional_head(snapshot, request, informational.as_ref())
                    }
                };

                if pool == PoolIndex::MODELS {
                    let attested = gate.as_ref().and_then(|gate| gate.attested_providers());
                    let stage = ModelStage {
                        gateway: &self,
                        snapshot,
                        tenant,
                        record: &record,
                        body: &body,
                        address: client,
                        attested,
                    };
                    let result = record.slot().eviction().unless_evicted(Box::pin(stage.serve(head))).await;
                    let result = result.map_or(Err(Reason::RequestTimeout), |result| {
                        result.map_err(|failure| failure.reason)
                    });
                    break 'served result.inspect(|response| {
                        model_responses::record_refusal(&mut record, response.headers());
                    });
                }
                let Some(target) = target else { break 'served Err(Reason::NoCompliantRegion) };

                // Serve in this region. The request has nowhere else to go, so it may wait for the pool.
                let informational = informational
                    .as_ref()
                    .filter(|_| snapshot.policy.tenant(tenant).is_some_and(|tenant| tenant.informational));
                if let Some(duty) = cache_duty {
                    let cached =
                        CachedInRegion { gateway: &self, snapshot, tenant, pool, body: &body, informational };
                    let presented = gate.as_ref().and_then(|gate| gate.presented());
                    break 'served Box::pin(cached.serve(head, presented, duty, &mut record))
                        .await
                        .map_err(|failure| failure.reason);
                }
                let eviction = record.slot().eviction();
                let mut regional =
                    RegionalRequest::new(&self, snapshot, target, &record, &body, informational);
                regional.eviction = Some(&eviction);
                serve_in_region(&regional, head, || true).await.map_err(|failure| failure.reason)
            };

            // Finish and record.
            let mut response = result.inspect_err(|reason| record.refused(*reason))?;
            response.headers_mut().append_all(self.node_headers.via(Version::HTTP_11));
            if let Some(gate) = &gate {
                gate.finish(record.consumer.is_some(), response.headers_mut());
            }
            last_message::prepare_response(record.slot(), &mut response);
            record.attach_to(&mut response);
            Ok(response)
        })
    }

    fn client(&self, admission: &AdmittedRelay) -> ClientKey {
        admission.record.slot().client()
    }

    fn ledgers(&self) -> &Arc<Ledgers> {
        &self.shared.ledgers
    }

    fn is_leaving(&self) -> bool {
        self.shared.drain.is_draining()
    }

    fn passes_on_informational(&self, admission: &AdmittedRelay) -> bool {
        let tenant = admission.snapshot.policy.tenant(admission.tenant);
        tenant.is_some_and(|tenant| tenant.informational)
            || admission.gate.as_ref().is_some_and(|gate| gate.has_authorizer())
    }
}
