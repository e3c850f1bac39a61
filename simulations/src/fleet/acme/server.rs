//! Serves the ACME API over HTTPS.

use std::io;
use std::net::IpAddr;
use std::rc::Rc;

use bytes::Bytes;
use graticule_node_runtime::task;
use graticule_node_runtime::world::{IncomingConnection, Listener};
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use serde_json::{Value as Json, json};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;

use super::accounts::{NEW_ACCOUNT_PATH, SignedRequest, account_url, decode};
use super::orders::{Authorization, Order};
use super::problem::Problem;
use super::validation::Challenge;
use super::{AcmeRequest, AcmeStep, CaFault, CaState, ChallengeKind, url};
use crate::fleet::http_server;

pub(super) async fn run(state: Rc<CaState>, listener: Box<dyn Listener>, acceptor: TlsAcceptor) {
    let handle = |connection| Box::pin(Rc::clone(&state).serve(connection, acceptor.clone()));
    http_server::accept("ACME connection", &*listener, handle).await;
}

/// The contents of a successful response.
enum Resource {
    Existing(Json),
    Created { location: String, body: Json },
    Chain(String),
}

impl CaState {
    async fn serve(self: Rc<Self>, connection: IncomingConnection, acceptor: TlsAcceptor) {
        let Ok(stream) = acceptor.accept(connection.stream).await else { return };
        http_server::serve(stream, |request| self.respond(request, connection.peer.ip())).await;
    }

    async fn respond(
        self: &Rc<Self>,
        request: Request<Incoming>,
        by: IpAddr,
    ) -> io::Result<Response<Full<Bytes>>> {
        if self.fault.get() == Some(CaFault::Down) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        let path = head.uri.path();
        let step = step_of(path);
        let result = match (step, path) {
            (Some(step), _) => self.process(step, path, &body),
            (None, "/directory") => Ok(Resource::Existing(json!({
                "newNonce": url("/new-nonce"),
                "newAccount": url(NEW_ACCOUNT_PATH),
                "newOrder": url("/new-order"),
            }))),
            (None, "/new-nonce") => Ok(Resource::Existing(Json::Null)),
            (None, _) => Err(Problem::malformed("no such resource")),
        };
        let response = response(result, self.accounts.borrow_mut().new_nonce()).map_err(io::Error::other)?;
        if let Some(step) = step {
            self.requests
                .send_modify(|requests| requests.push(AcmeRequest { by, step, status: response.status() }));
        }
        Ok(response)
    }

    fn process(self: &Rc<Self>, step: AcmeStep, path: &str, body: &[u8]) -> Result<Resource, Problem> {
        let SignedRequest { account, payload } = self.accounts.borrow_mut().verify(path, body)?;
        let number = path.rsplit_once('/').and_then(|(_, number)| number.parse().ok());
        let mut orders = self.orders.borrow_mut();
        Ok(match step {
            AcmeStep::NewAccount => {
                Resource::Created { location: account_url(account), body: json!({ "status": "valid" }) }
            }
            AcmeStep::NewOrder => {
                let identifiers = &payload["identifiers"];
                let host = identifiers[0]["value"].as_str().filter(|_| identifiers[1].is_null());
                let host = host.ok_or_else(|| Problem::malformed("expected one identifier"))?;
                self.accounts.borrow_mut().admit_order(account, Instant::now())?;
                let order = orders.create(account, host);
                Resource::Created { location: order.url("order"), body: order.json() }
            }
            AcmeStep::Authorization => Resource::Existing(orders.get(account, number)?.authorization_json()),
            AcmeStep::Challenge(kind) => {
                let order = orders.get(account, number)?;
                if payload.is_object() && matches!(order.authorization, Authorization::Pending) {
                    self.start_validation(order, kind);
                }
                Resource::Existing(order.challenge_json(kind))
            }
            AcmeStep::Order => self.shown(orders.get(account, number)?),
            AcmeStep::Finalize => self.finalize(orders.get(account, number)?, &payload)?,
            AcmeStep::Certificate => {
                let chain = orders.get(account, number)?.chain.clone();
                Resource::Chain(chain.ok_or_else(|| Problem::malformed("the order is not finalized"))?)
            }
        })
    }

    fn start_validation(self: &Rc<Self>, order: &mut Order, kind: ChallengeKind) {
        order.authorization = Authorization::Processing(kind);
        let token = order.token();
        let key_authorization = format!("{token}.{}", self.accounts.borrow().thumbprint(order.account));
        let challenge = Challenge { kind, host: order.host.clone(), token, key_authorization };
        let number = order.number;
        let state = Rc::clone(self);
        task::spawn_detached("ACME validation", async move {
            let result = if state.fault.get() == Some(CaFault::Blocked(kind)) {
                Err(Problem::new("connection", "the port is blocked"))
            } else {
                Box::pin(challenge.validate(&state.world)).await
            };
            state.orders.borrow_mut().validated(number, kind, result);
        });
    }

    fn finalize(&self, order: &mut Order, payload: &Json) -> Result<Resource, Problem> {
        if !order.is_authorized() || order.chain.is_some() {
            return Err(Problem::new("orderNotReady", "the order is not ready"));
        }
        let csr = decode(payload["csr"].as_str().unwrap_or_default())?;
        let now = self.world.clock.wall();
        let chain = self.signer.issue(order, &csr, now..now + self.lifetime.get(), self.fault.get());
        order.chain = Some(chain.map_err(|error| Problem::new("badCSR", error))?);
        Ok(self.shown(order))
    }

    fn shown(&self, order: &Order) -> Resource {
        let mut body = order.json();
        if order.chain.is_some() && self.fault.get() == Some(CaFault::Slow) {
            body["status"] = json!("processing");
            body["certificate"] = Json::Null;
        }
        Resource::Existing(body)
    }
}

fn step_of(path: &str) -> Option<AcmeStep> {
    Some(match path.split('/').nth(1)? {
        "new-account" => AcmeStep::NewAccount,
        "new-order" => AcmeStep::NewOrder,
        "authorization" => AcmeStep::Authorization,
        "dns-01" => AcmeStep::Challenge(ChallengeKind::Dns),
        "http-01" => AcmeStep::Challenge(ChallengeKind::Http),
        "tls-alpn-01" => AcmeStep::Challenge(ChallengeKind::TlsAlpn),
        "order" => AcmeStep::Order,
        "finalize" => AcmeStep::Finalize,
        "certificate" => AcmeStep::Certificate,
        _ => return None,
    })
}

fn response(result: Result<Resource, Problem>, nonce: String) -> http::Result<Response<Full<Bytes>>> {
    let mut head = Response::builder().header("replay-nonce", nonce);
    let (content_type, body) = match result {
        Ok(Resource::Existing(body)) => ("application/json", body.to_string()),
        Ok(Resource::Created { location, body }) => {
            head = head.status(StatusCode::CREATED).header(header::LOCATION, location);
            ("application/json", body.to_string())
        }
        Ok(Resource::Chain(chain)) => ("application/pem-certificate-chain", chain),
        Err(problem) => {
            head = head.status(problem.status);
            if let Some(wait) = problem.retry_after {
                head = head.header(header::RETRY_AFTER, wait.as_millis().div_ceil(1_000).to_string());
            }
            ("application/problem+json", problem.json().to_string())
        }
    };
    head.header(header::CONTENT_TYPE, content_type).body(body.into())
}
