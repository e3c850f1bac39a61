//! Serves the discovery document and the key set of an issuer over HTTPS.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_runtime::world::{IncomingConnection, Listener, World};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;

use super::token::{self, Signer};
use super::{Fetch, IssuerState};
use crate::fleet::http_server;
use crate::plan::{self, HTTPS_PORT};
use crate::scenario::IssuerFault;

/// Listens whenever the issuer is not down.
pub(super) async fn run(state: Rc<IssuerState>, world: World, acceptor: TlsAcceptor) {
    loop {
        let Ok(listener) = world.net.listen((Ipv4Addr::UNSPECIFIED, HTTPS_PORT).into(), false) else {
            return tracing::error!("issuer cannot open its listener");
        };
        state.unless_down(accept(&state, &*listener, &acceptor)).await;
        drop(listener);
        state.until_down_is(false).await;
    }
}

async fn accept(state: &Rc<IssuerState>, listener: &dyn Listener, acceptor: &TlsAcceptor) {
    let handle = |connection: IncomingConnection| {
        let (state, acceptor) = (Rc::clone(state), acceptor.clone());
        async move { state.unless_down(Box::pin(state.serve(connection, acceptor))).await }
    };
    http_server::accept("issuer connection", listener, handle).await;
}

impl IssuerState {
    /// Runs `work` until it ends or the issuer goes down.
    async fn unless_down(&self, work: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = self.until_down_is(true) => {}
            () = work => {}
        }
    }

    async fn until_down_is(&self, down: bool) {
        loop {
            let changed = self.changed.notified();
            if self.faults.borrow().values().any(|fault| *fault == IssuerFault::Down) == down {
                return;
            }
            changed.await;
        }
    }

    async fn serve(&self, connection: IncomingConnection, acceptor: TlsAcceptor) {
        let Ok(stream) = acceptor.accept(connection.stream).await else { return };
        http_server::serve(stream, |request| self.respond(request, connection.peer.ip())).await;
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
        peer: IpAddr,
    ) -> Result<Response<Full<Bytes>>, Infallible> {
        let latency = self.latency();
        if !latency.is_zero() {
            sleep(latency).await;
        }
        let url = plan::issuer_url(&self.plan.name);
        let (status, body) = match request.uri().path() {
            DISCOVERY_PATH => {
                (StatusCode::OK, json!({ "issuer": url, "jwks_uri": format!("{url}{KEYS_PATH}") }))
            }
            KEYS_PATH => (StatusCode::OK, self.key_set(peer, latency.is_zero())),
            _ => (StatusCode::NOT_FOUND, json!({ "error": "not_found" })),
        };
        let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
        *response.status_mut() = status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(response)
    }

    fn latency(&self) -> Duration {
        let latency = |fault: &IssuerFault| match fault {
            IssuerFault::Slow { latency } => *latency,
            IssuerFault::Down | IssuerFault::Rotated { .. } => Duration::ZERO,
        };
        self.faults.borrow().values().map(latency).sum()
    }

    /// Returns the published keys, and records that they are sent to `peer`.
    fn key_set(&self, peer: IpAddr, is_prompt: bool) -> Json {
        let now = Instant::now();
        let keys = self.keys.borrow();
        let published = keys.iter().enumerate().filter(|(_, key)| key.withdrawn.is_none_or(|at| now < at));
        let (numbers, entries): (Vec<_>, Vec<_>) = published
            .map(|(number, key)| (number, token::public_key(Signer { number, pair: &key.pair })))
            .unzip();
        self.fetches.borrow_mut().push(Fetch { by: peer, at: now, keys: numbers, is_prompt });
        json!({ "keys": entries })
    }
}

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
const KEYS_PATH: &str = "/keys";
