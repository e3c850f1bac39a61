//! Simulated providers of models, which answer in both formats or fail as they are told.

use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use graticule_geo::Coordinates;
use graticule_node_base::model::Tokens;
use graticule_node_models_core::stand_in;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;

use super::http_server::{accept, serve};
use crate::plan::provider_address;
use crate::{Host, Process, Simulation};

/// A running provider. Dropping it stops it.
#[derive(Debug)]
pub struct Provider {
    pub host: Host,
    pub url: String,
    _process: Process,
}

/// A request as a provider has received it.
#[derive(Debug, Clone)]
pub struct ReceivedPrompt {
    pub from: IpAddr,
    pub body: Bytes,
    /// What an answer reports.
    pub tokens: Tokens,
}

/// What a provider does with a prompt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reaction {
    AnswerAfter(Duration),
    /// With `Retry-After: 1`.
    Status(StatusCode),
    ErrorEvent,
    /// Sends the first half of its answer.
    Truncate,
    Disconnect,
    Hang,
}

impl Provider {
    /// Starts the provider with this number, which asks `react` about each prompt.
    pub fn start(
        simulation: &Simulation,
        number: u8,
        place: Coordinates,
        react: impl Fn(ReceivedPrompt) -> Reaction + 'static,
    ) -> io::Result<Self> {
        let address = provider_address(number);
        let host = simulation.host(&format!("provider-{number}.example"), place, &[address.ip()])?;
        let listener =
            host.world().net.listen(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())), false)?;
        let react = Rc::new(react);
        let process = Process::spawn(host.name(), async move {
            accept("provider connection", &*listener, |connection| {
                let react = Rc::clone(&react);
                let from = connection.peer.ip();
                async move { serve(connection.stream, |request| respond(request, from, &*react)).await }
            })
            .await;
        });
        Ok(Self { host, url: format!("http://{address}/v1"), _process: process })
    }
}

async fn respond(
    request: Request<Incoming>,
    from: IpAddr,
    react: impl Fn(ReceivedPrompt) -> Reaction,
) -> io::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    let (mut response, mut answer) =
        stand_in::respond("a simulation", &head.method, head.uri.path(), &body).into_parts();
    let tokens = response.extensions.get().copied().unwrap_or_default();
    match react(ReceivedPrompt { from, body, tokens }) {
        Reaction::AnswerAfter(time) => tokio::time::sleep(time).await,
        Reaction::Status(status) => {
            response.status = status;
            response.headers.insert(header::RETRY_AFTER, HeaderValue::from(1));
            answer = ERROR.into();
        }
        Reaction::ErrorEvent => answer = format!(": wait\n\nevent: error\ndata: {ERROR}\n\n").into(),
        Reaction::Truncate => answer.truncate(answer.len() / 2),
        Reaction::Disconnect => return Err(io::ErrorKind::ConnectionAborted.into()),
        Reaction::Hang => pending().await,
    }
    Ok(Response::from_parts(response, answer.into()))
}

const ERROR: &str = r#"{"type":"error","error":{"type":"api_error","message":"A simulated fault."}}"#;
