//! The client of the admin API. It tries the configured addresses in turn until one responds.

use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use graticule_cli_common::{node_token, unless_silent};
use graticule_node_api::{Call, DrainQuery, Method, Session, client, client_tls};
use http::{HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{HttpConnector, HttpInfo};
use hyper_util::rt::TokioExecutor;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::fleet::{Answer, CallError, DrainResult};
use crate::state::{Event, Link};
use crate::subscriptions::{Command, DrainAction, Subscriptions};

mod error;
mod orders;
mod polls;
mod updates;
mod watcher;

pub use error::{AccessError, NodeError};
use orders::DrainRequests;
use polls::Polls;
pub use updates::{Message, Messages};
use watcher::ListWatcher;

/// Addresses and credentials for the admin API.
#[derive(Clone)]
pub struct Access {
    /// The admin addresses of nodes, at least one.
    pub addresses: Vec<String>,
    /// The bearer token. Without one, a node on this machine gets the token that it has made.
    pub token: Option<String>,
    /// Certificates of the authorities to trust, as PEM or DER; the public web roots if `None`.
    pub authorities: Option<Vec<u8>>,
}

impl fmt::Debug for Access {
    /// Omits the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// The connection's ends of the channels to the console.
pub struct ConnectionChannels {
    /// The data that the console subscribes to.
    pub subscriptions: watch::Receiver<Subscriptions>,
    /// One-off requests of the operator.
    pub commands: mpsc::Receiver<Command>,
    /// Responses and connection changes.
    pub events: mpsc::Sender<Event>,
}

/// Forwards data from the admin API until the receiver of events is dropped. Fails if the authorities cannot be loaded.
pub async fn run(access: Access, mut channels: ConnectionChannels) -> Result<(), AccessError> {
    let tls = client_tls(access.authorities.as_deref()).map_err(AccessError::Authorities)?;
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
    let client = Client::builder(TokioExecutor::new()).build(connector);
    let mut pause = PAUSE_MIN;
    for (at, address) in access.addresses.iter().enumerate().cycle() {
        let node = Node {
            client: client.clone(),
            address,
            token: access.token.as_deref(),
            token_file: OnceLock::new(),
        };
        let Err(error) = node.follow(&mut channels, &mut pause).await else { return Ok(()) };
        let lost = Link::Lost(address.clone(), error.with_advice(address));
        if channels.events.send(Event::Link(lost)).await.is_err() {
            return Ok(());
        }
        if at + 1 == access.addresses.len() {
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }
    Ok(())
}

/// A client of one node's admin API.
struct Node<'a> {
    client: Client<HttpsConnector<HttpConnector>, Empty<Bytes>>,
    address: &'a str,
    token: Option<&'a str>,
    /// The file that the node has named for its own token, and the connection on which it did.
    token_file: OnceLock<(HeaderValue, HttpInfo)>,
}

impl Node<'_> {
    /// Sends requests until the node fails or the receiver of events is dropped. Resets `pause` if the
    /// node answers.
    async fn follow(&self, channels: &mut ConnectionChannels, pause: &mut Duration) -> Result<(), NodeError> {
        let (session, first) = unless_silent(self.first_events(), async || self.answers().await).await??;
        *pause = PAUSE_MIN;
        for event in first {
            if channels.events.send(event).await.is_err() {
                return Ok(());
            }
        }
        self.serve(&session, channels).await
    }

    /// Checks that the node can serve this console, and returns its session and the events that describe it.
    async fn first_events(&self) -> Result<(Session, [Event; 3]), NodeError> {
        let health = self.call(&client::health()).await?;
        let session = self.call(&client::session()).await?;
        let link = Event::Link(Link::Connected(self.address.to_owned()));
        Ok((session.clone(), [link, Answer::Health(health).into(), Answer::Session(session).into()]))
    }

    /// Serves the subscriptions and commands of the console.
    async fn serve(
        &self,
        session: &Session,
        ConnectionChannels { subscriptions, commands, events }: &mut ConnectionChannels,
    ) -> Result<(), NodeError> {
        let orders = DrainRequests::default();
        let watcher = ListWatcher::new(self, session, subscriptions.clone(), events);
        let polls = Polls { node: self, subscriptions: subscriptions.clone(), events };
        let ended = tokio::select! {
            ended = unless_silent(watcher.run(), async || self.answers().await) => ended.unwrap_or_else(|silent| Err(silent.into())),
            () = Box::pin(polls.run()) => Ok(()),
            () = self.run_commands(commands, &orders, events) => Ok(()),
        };
        // Pending commands are cancelled: carried out after a reconnect, they would surprise the
        // operator.
        let waiting = std::iter::from_fn(|| commands.try_recv().ok());
        for replies in orders.cancel_all(waiting) {
            let _ = events.send(Answer::DrainResults(replies).into()).await;
        }
        ended
    }

    /// Executes the operator's commands in order.
    async fn run_commands(
        &self,
        commands: &mut mpsc::Receiver<Command>,
        orders: &DrainRequests,
        events: &mpsc::Sender<Event>,
    ) {
        while let Some(command) = commands.recv().await {
            let answer = match command {
                Command::Forecast(query) => {
                    let forecast = self.call_api(&client::forecast(&query)).await;
                    Answer::Forecast(query, forecast)
                }
                Command::Drain(action, queries) => {
                    Answer::DrainResults(self.send_drain_action(action, &queries, orders).await)
                }
            };
            if events.send(answer.into()).await.is_err() {
                return;
            }
        }
    }

    /// Sends the action for the targets one after the other.
    async fn send_drain_action(
        &self,
        action: DrainAction,
        queries: &[DrainQuery],
        orders: &DrainRequests,
    ) -> Vec<DrainResult> {
        orders.begin(queries);
        for query in queries {
            let call = match action {
                DrainAction::Drain => client::drain(query),
                DrainAction::Undrain => client::undrain(query),
                DrainAction::Cordon => client::cordon(query),
                DrainAction::Uncordon => client::uncordon(query),
            };
            orders.answered(self.call_api(&call).await);
        }
        orders.take()
    }

    /// Returns whether the node answers a call that needs no work.
    async fn answers(&self) -> bool {
        matches!(self.call(&client::health()).await, Ok(_) | Err(NodeError::Api(_)))
    }

    /// Performs a call whose result the console shows, even if it fails.
    async fn call_api<T: DeserializeOwned>(&self, call: &Call<T>) -> Result<T, CallError> {
        self.call(call).await.map_err(CallError::from)
    }

    /// Sends a GET request, and returns a successful response whose body is still being received.
    async fn open(&self, path: &str) -> Result<Response<Incoming>, NodeError> {
        let response = timeout(ANSWER_TIMEOUT, self.send(Method::Get, path)).await??;
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status().as_u16();
        let body = timeout(ANSWER_TIMEOUT, whole(response.into_body())).await??;
        Err(client::health().read(status, &body).err().map_or(NodeError::UnexpectedResponse, NodeError::Api))
    }

    async fn call<T: DeserializeOwned>(&self, call: &Call<T>) -> Result<T, NodeError> {
        let (status, body) = self.fetch(call.method(), call.path()).await?;
        Ok(call.read(status, &body)?)
    }

    /// Returns the status and the whole body of a response.
    async fn fetch(&self, method: Method, path: &str) -> Result<(u16, Bytes), NodeError> {
        let answer = async {
            let answer = self.send(method, path).await?;
            let status = answer.status().as_u16();
            Ok::<_, NodeError>((status, whole(answer.into_body()).await?))
        };
        timeout(ANSWER_TIMEOUT, answer).await?
    }

    async fn send(&self, method: Method, path: &str) -> Result<Response<Incoming>, NodeError> {
        let (address, token) = self.address_and_token();
        let scheme = if address.contains("://") { "" } else { "http://" };
        let method = match method {
            Method::Get => http::Method::GET,
            Method::Post => http::Method::POST,
        };
        let mut request = Request::builder().method(method).uri(format!("{scheme}{address}{path}"));
        if let Some(token) = token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(Empty::new()).map_err(NodeError::transport)?;
        let response = self.client.request(request).await.map_err(NodeError::transport)?;
        if let Some(file) = response.headers().get(node_token::FILE_HEADER)
            && let Some(connection) = response.extensions().get::<HttpInfo>()
        {
            self.token_file.get_or_init(|| (file.clone(), connection.clone()));
        }
        Ok(response)
    }

    /// Returns where the next request goes, and its token. The node's own is read each time, because it ends with the node.
    fn address_and_token(&self) -> (String, Option<String>) {
        let address = self.address.trim_end_matches('/').to_owned();
        if let Some(token) = self.token.map(str::trim).filter(|token| !token.is_empty()) {
            return (address, Some(token.to_owned()));
        }
        let Some((file, connection)) = self.token_file.get() else { return (address, None) };
        let token = node_token::read(file.as_bytes(), connection.local_addr(), connection.remote_addr());
        // A name could lead to another server next time. With TLS, the certificate rules that out.
        let is_pinned = token.is_some() && !address.starts_with("https://");
        (if is_pinned { connection.remote_addr().to_string() } else { address }, token)
    }
}

/// Reads a body to its end.
async fn whole(body: Incoming) -> Result<Bytes, NodeError> {
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(NodeError::Transport)?;
    Ok(body.to_bytes())
}

/// The limit for one call to a node that answers others meanwhile.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The initial backoff after the last address has failed.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(8);
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

#[cfg(test)]
mod tests;
