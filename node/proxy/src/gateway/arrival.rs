//! Serves a client's request: admits it to a request slot, reads its head, and routes it.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;

use graticule_node_base::Reason;
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::outcome::Protocol;
use graticule_node_base::shared::InFlightGuard;
use graticule_node_http::headers::{self, Headers};
use graticule_node_routing::slots::Admission;
use graticule_node_runtime::pinned_in_place;
use http::Method;
use http::uri::PathAndQuery;

use super::account::RequestRecord;
use super::answer::{self, ErrorFormat};
use super::dispatch::Pending;
use super::{Gateway, facts};
use crate::ingress::{Client, Handler, Upload};
use crate::message::{ClientRequest, Response};
use crate::response_body::ResponseBody;

/// A response that is being prepared. Boxed, because it has more than a thousand bytes and would be
/// moved several times.
pub(super) type FutureResponse = Pin<Box<dyn Future<Output = Response<ResponseBody>>>>;

impl Gateway {
    /// Serves one request of a client: takes one of the worker's request slots, or queues the request,
    /// or refuses it.
    pub(super) fn serve(
        self: Rc<Self>,
        request: Box<ClientRequest<Upload>>,
        client: &Client,
    ) -> FutureResponse {
        if self.is_readiness_check(&request) {
            // It takes no request slot, so that a full node responds too.
            return self.respond(answer::readiness(self.shared.is_ready()));
        }
        match self.acquire_slot(|| self.client_key(&request.headers, client)) {
            Ok(guard) => self.serve_admitted(request, client, guard),
            Err(Admission::Queue) => Box::pin(self.serve_queued(request, client.clone())),
            Err(_) => self.respond(self.overloaded(&request)),
        }
    }

    async fn serve_queued(
        self: Rc<Self>,
        request: Box<ClientRequest<Upload>>,
        client: Client,
    ) -> Response<ResponseBody> {
        match self.queue_for_slot(&request.headers, &client).await {
            Some(guard) => self.serve_admitted(request, &client, guard).await,
            None => self.respond(self.overloaded(&request)).await,
        }
    }

    /// Serves a request that has a slot, from its head to the head of its response. Only the returned
    /// future waits.
    fn serve_admitted(
        self: Rc<Self>,
        request: Box<ClientRequest<Upload>>,
        client: &Client,
        guard: InFlightGuard,
    ) -> FutureResponse {
        let protocol = Protocol::of(request.version);
        let error_format = ErrorFormat::of(&request.headers);
        let facts = facts::read(&self, request, client);
        let address = facts.as_ref().ok().and_then(|(facts, _)| facts.client).unwrap_or(client.address);
        let slot = self.slots.take(ClientKey::of(address), guard);
        let eviction = slot.eviction();
        let mut account = RequestRecord::begin(&self, protocol, slot);
        let (facts, body) = match facts {
            Ok(facts) => facts,
            Err(reason) => {
                let mut response = answer::refuse_unread(&self.settings, error_format, reason);
                account.refused(reason);
                account.answers(&mut response);
                return self.respond(response);
            }
        };

        let mut pending = Pending::new(Rc::clone(&self), facts, error_format, body, account);
        pinned_in_place(move || async move {
            let response = eviction.unless_evicted(pending.route()).await;
            let mut response = response.unwrap_or_else(|| pending.refuse(Reason::RequestTimeout));
            pending.finish(&mut response);
            pending.account.answers(&mut response);
            self.add_date(&mut response);
            response
        })
    }

    /// Returns a response that is ready.
    fn respond(&self, mut response: Response<ResponseBody>) -> FutureResponse {
        self.add_date(&mut response);
        Box::pin(std::future::ready(response))
    }

    fn add_date(&self, response: &mut Response<ResponseBody>) {
        self.dates.add_to(response, || self.world.clock.wall());
    }

    fn is_readiness_check<B>(&self, request: &ClientRequest<B>) -> bool {
        let Some(ready_path) = self.settings.ready_path.as_deref() else { return false };
        let path = request.target.path_and_query.as_ref().map(PathAndQuery::path);
        path == Some(ready_path) && matches!(request.method, Method::GET | Method::HEAD)
    }

    /// Waits until the worker has a free slot for a request; `None` if that takes too long.
    async fn queue_for_slot(&self, fields: &Headers, client: &Client) -> Option<InFlightGuard> {
        let slots_max = self.settings.requests_in_flight_max;
        let has_free_slot = || self.in_flight.count() < slots_max;
        let is_free = self.slots.queue_for_worker(self.client_key(fields, client), has_free_slot).await;
        is_free.then(|| self.in_flight.try_enter(slots_max)).flatten()
    }

    /// Takes one of the worker's request slots for a client. `client` is called only if slots are short.
    /// Returns `Admission::Queue` or `Admission::Refuse` as the error if there is no slot.
    pub(super) fn acquire_slot(
        &self,
        client: impl FnOnce() -> ClientKey,
    ) -> Result<InFlightGuard, Admission> {
        let slots_max = self.settings.requests_in_flight_max;
        if !self.slots.has_waiting_requests()
            && let Some(guard) = self.in_flight.try_enter(slots_max)
        {
            return Ok(guard);
        }
        let is_full = self.in_flight.count() >= slots_max;
        match self.slots.admit(client(), slots_max, is_full) {
            // Evicted requests still count as in flight until their tasks run, so the limit is raised by
            // their number.
            Admission::Enter => {
                let slots_max = slots_max.saturating_add(self.slots.evicted());
                self.in_flight.try_enter(slots_max).ok_or(Admission::Refuse)
            }
            refused => Err(refused),
        }
    }

    fn overloaded<B>(&self, request: &ClientRequest<B>) -> Response<ResponseBody> {
        self.refused(request.version, Reason::Overloaded);
        answer::refuse_unread(&self.settings, ErrorFormat::of(&request.headers), Reason::Overloaded)
    }

    /// Returns the client that a request is counted for: the one that a trusted proxy names, or the
    /// connected peer.
    fn client_key(&self, fields: &Headers, client: &Client) -> ClientKey {
        let address = headers::client_address(fields, client.address, &self.settings.client_address);
        ClientKey::of(address.unwrap_or(client.address))
    }
}
