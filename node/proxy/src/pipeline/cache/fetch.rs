//! The task that gets a response for the cache. It does not depend on the client that has caused it.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::cache_outcome::CacheReason;
use graticule_node_base::{Reason, RegionIndex};
use graticule_node_cache_core::{Entry, Exchange, Freshness, Head, is_error, remove_conditions};
use graticule_node_http::headers::Headers;
use graticule_node_policy::gate::EdgeCaching;
use graticule_node_policy::policy::Consumers;
use graticule_node_routing::retry::Failure;
use graticule_node_runtime::task;
use graticule_node_shared::Moment;
use http::StatusCode;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::claim::Claim;
use super::fill::Fill;
use super::request::{CacheRequest, reduced};
use crate::gateway::{Attempts, RequestRecord};
use crate::message::{Response, UpstreamRequest};
use crate::pipeline::{AttemptResult, responses};
use crate::response_body::ResponseBody;

/// The phases that follow the cache.
pub(super) trait Origin {
    /// Returns the request in the form that they expect.
    fn head(&self) -> &UpstreamRequest;

    fn send(self, head: UpstreamRequest, record: Box<RequestRecord>, purpose: EdgeCaching) -> Sending;
}

pub(super) type Sending = Pin<Box<dyn Future<Output = (AttemptResult, Box<RequestRecord>)>>>;

pub(super) struct Fetch {
    claim: Claim,
    /// The entry that the response confirms or replaces.
    stale: Option<Arc<Entry>>,
    /// Whether the client's conditions and range are left out. If the response is unlikely to be stored, they are not.
    is_for_whole: bool,
    is_validating: bool,
    sent: Moment,
}

/// What the client of a fetch gets.
pub(super) struct Delivery {
    pub(super) answer: Result<Answer, Failure>,
    pub(super) attempts: Attempts,
    /// Whether `stale-if-error` applies.
    pub(super) has_failed: bool,
}

pub(super) enum Answer {
    Validated(Arc<Entry>),
    Response { response: Response<ResponseBody>, unstored: Option<CacheReason>, ignores_conditions: bool },
}

impl Fetch {
    pub(super) fn new(claim: Claim, stale: Option<Arc<Entry>>) -> Self {
        let sent = claim.request.gateway.world.clock.now();
        Self {
            is_for_whole: stale.is_some() || claim.is_collapsing(),
            is_validating: false,
            claim,
            stale,
            sent,
        }
    }

    pub(super) fn start(self, origin: impl Origin, record: &RequestRecord) -> oneshot::Receiver<Delivery> {
        self.spawn(origin, record, EdgeCaching::ForClient)
    }

    pub(super) fn start_in_background(self, origin: impl Origin, record: &RequestRecord) {
        drop(self.spawn(origin, record, EdgeCaching::InBackground));
    }

    fn spawn(
        mut self,
        origin: impl Origin,
        record: &RequestRecord,
        purpose: EdgeCaching,
    ) -> oneshot::Receiver<Delivery> {
        let mut head = reduced(&self.claim.request.settings.table, origin.head());
        if self.is_for_whole {
            remove_conditions(&mut head.headers);
        }
        self.is_validating =
            self.stale.as_ref().is_some_and(|stale| stale.head.add_validators(&mut head.headers));
        let fetch_record = record.for_fetch();
        let attempts = fetch_record.attempts();
        let revocable = fetch_record.slot().revocable();
        let sending = origin.send(head, fetch_record, purpose);
        let client_key = record.slot().client();
        let (mut client, receiver) = oneshot::channel();
        task::spawn_detached("cache fetch", async move {
            let mut sending = Box::pin(revocable.unless_revoked(async { Ok(sending.await) }));
            let sent = tokio::select! {
                biased;
                () = client.closed() => {
                    if !self.claim.is_collapsing() {
                        return;
                    }
                    // It takes the place of its client, who could otherwise start any number of fetches.
                    let Ok(_in_flight) = self.claim.request.gateway.slots.acquire(|| client_key) else { return };
                    let Ok(sent) = timeout(UNATTENDED_TIMEOUT, sending).await else { return };
                    sent
                }
                sent = &mut sending => sent,
            };
            let (delivery, fill) = match sent {
                Ok((result, record)) => self.receive(result, record),
                Err(reason) => {
                    (Delivery { answer: Err(Failure::sent(reason)), attempts, has_failed: false }, None)
                }
            };
            drop(client.send(delivery));
            if let Some(fill) = fill {
                fill.run().await;
            }
        });
        receiver
    }

    fn receive(self, result: AttemptResult, record: Box<RequestRecord>) -> (Delivery, Option<Fill>) {
        let attempts = record.attempts();
        let has_failed = match &result {
            Ok(response) => is_error(response.status().as_u16()),
            // The request has not passed a check of newer documents.
            Err(Failure {
                reason: Reason::IssuerUnavailable | Reason::AuthorizerUnavailable | Reason::WafUnavailable,
                ..
            }) => false,
            Err(failure) => is_error(failure.reason.row().status),
        };
        let (answer, fill) = match result {
            Ok(mut response) => {
                // The record holds the slot of the pool.
                record.attach_to(&mut response);
                let (answer, fill) = self.handle_response(response, attempts.region());
                (Ok(answer), fill)
            }
            Err(failure) => {
                self.claim.release_waiters(has_failed);
                (Err(failure), None)
            }
        };
        (Delivery { answer, attempts, has_failed }, fill)
    }

    fn handle_response(
        mut self,
        mut response: Response<ResponseBody>,
        region: Option<RegionIndex>,
    ) -> (Answer, Option<Fill>) {
        let request = Rc::clone(&self.claim.request);
        let ignores_conditions = self.is_for_whole;
        let unstored = |response: Response<ResponseBody>, reason| {
            (
                Answer::Response {
                    response: response.map(ResponseBody::boxed),
                    unstored: Some(reason),
                    ignores_conditions,
                },
                None,
            )
        };
        let Some(region) = region else { return unstored(response, CacheReason::Status) };
        let Some(gate) = &request.tenant.gate else { return unstored(response, CacheReason::Skew) };
        let exchange = self.exchange(&request, &gate.consumers, region);
        let status = response.status();
        if let Some(stale) = self.stale.take() {
            if status == StatusCode::NOT_MODIFIED && self.is_validating {
                return (Answer::Validated(self.renew(&exchange, &stale, &response)), None);
            }
            let freshness = stale.head.freshness;
            if is_error(status.as_u16())
                && (freshness.is_usable_on_error(exchange.received) || freshness.is_usable(exchange.received))
            {
                self.claim.release_waiters(true);
                return unstored(response, CacheReason::Status);
            }
            // Other errors may be about this request alone.
            if matches!(status.as_u16(), ..400 | 404 | 410) {
                self.claim.supersede(stale);
            }
        }
        let fill = match assess(&exchange, status, response.headers()) {
            Ok(freshness) => Fill::begin(
                self.claim,
                Head::new(
                    &exchange,
                    status,
                    response.headers(),
                    freshness,
                    &request.gateway.shared.cache.memory(),
                ),
                response.body_mut(),
            ),
            Err(reason) => {
                // The response to a conditional or partial request says nothing about the others.
                let is_typical = status == StatusCode::OK
                    && reason != CacheReason::Head
                    && !exchange.request.forbids_storing();
                if self.is_for_whole || is_typical {
                    self.claim.give_up(reason);
                }
                Err(reason)
            }
        };
        match fill {
            Ok(fill) => (Answer::Response { response, unstored: None, ignores_conditions }, Some(fill)),
            Err(reason) => unstored(response, reason),
        }
    }

    /// Returns the updated entry, which is stored unless the update forbids that.
    fn renew(
        mut self,
        exchange: &Exchange<'_>,
        stale: &Arc<Entry>,
        not_modified: &Response<ResponseBody>,
    ) -> Arc<Entry> {
        let headers = stale.head.updated_by(not_modified.headers());
        // An entry must not combine the data of two regions.
        let freshness = if exchange.region == stale.head.region {
            assess(exchange, stale.head.status, &headers)
        } else {
            Err(CacheReason::Purged)
        };
        let head = Head::new(
            exchange,
            stale.head.status,
            &headers,
            freshness.unwrap_or(Freshness::single_use(exchange.received)),
            &self.claim.request.gateway.shared.cache.memory(),
        );
        let entry = Arc::new(Entry { head, body: Arc::clone(&stale.body) });
        self.claim.supersede(Arc::clone(stale));
        match freshness {
            Ok(_) => self.claim.complete(&entry),
            Err(reason) => self.claim.give_up(reason),
        }
        entry
    }

    fn exchange<'r>(
        &self,
        request: &'r CacheRequest,
        consumers: &'r Consumers,
        region: RegionIndex,
    ) -> Exchange<'r> {
        let clock = &request.gateway.world.clock;
        Exchange {
            request: request.view(),
            profile: &request.profile,
            consumers,
            region,
            sent: self.sent,
            received: clock.now(),
            wall: clock.wall().duration_since(std::time::UNIX_EPOCH).unwrap_or_default(),
        }
    }
}

fn assess(exchange: &Exchange<'_>, status: StatusCode, response: &Headers) -> Result<Freshness, CacheReason> {
    if responses::is_marked(response) {
        Err(CacheReason::Skew)
    } else {
        Freshness::of(exchange, status, response)
    }
}

/// How long a fetch without a client waits for the head of its response.
const UNATTENDED_TIMEOUT: Duration = Duration::from_mins(1);
