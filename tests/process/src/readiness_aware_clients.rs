//! Clients that behave like a good load balancer: they use only ready edges, and leave an edge that
//! drains.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_api::client;
use tokio::task::JoinHandle;

use crate::{Connection, Node, Outcome, RequestError, Step, TestRequest, TestResponse, now};

mod shared;

use shared::Shared;

/// Running clients.
#[derive(Debug)]
pub struct ReadinessAwareClients {
    state: Rc<State>,
    tasks: Vec<JoinHandle<()>>,
    watchers: Vec<JoinHandle<()>>,
}

#[derive(Debug)]
struct State {
    edges: Vec<Edge>,
    outcomes: RefCell<Vec<Outcome>>,
    ids: Cell<u64>,
    /// HTTP/2 requests that were retried because their edge had not processed them.
    repeated: Cell<usize>,
    stopped: Cell<bool>,
}

/// How a client connects.
#[derive(Debug)]
enum Client {
    /// With HTTP/1.1, over its own connection as long as the edge is ready.
    Alone(Option<(usize, Connection)>),
    /// With HTTP/2, over a shared connection.
    Together(Rc<Shared>),
}

#[derive(Debug)]
struct Edge {
    http: SocketAddr,
    admin: SocketAddr,
    ready: Cell<bool>,
}

impl ReadinessAwareClients {
    /// Starts `clients` clients of all `nodes`. Each sends the requests of `mix` in turn, keeps its
    /// connection as long as the edge is ready, and waits for `pause` after every response. Half of them
    /// share HTTP/2 connections.
    pub fn start(
        nodes: &[Node],
        clients: usize,
        mix: impl IntoIterator<Item = Step>,
        pause: Duration,
    ) -> Self {
        let edge = |node: &Node| Edge { http: node.http, admin: node.admin, ready: Cell::new(true) };
        let state = Rc::new(State {
            edges: nodes.iter().map(edge).collect(),
            outcomes: RefCell::default(),
            ids: Cell::new(0),
            repeated: Cell::new(0),
            stopped: Cell::new(false),
        });
        let watcher = |at: usize| {
            let state = Rc::clone(&state);
            tokio::task::spawn_local(async move { state.edges[at].watch().await })
        };
        let watchers = (0..nodes.len()).map(watcher).collect();
        let mix: Rc<[Rc<Step>]> = mix.into_iter().map(Rc::new).collect();
        let shared: Vec<Rc<Shared>> = (0..clients).step_by(2 * SHARED_BY).map(|_| Rc::default()).collect();
        let client = |first: usize| {
            let state = Rc::clone(&state);
            let mix = Rc::clone(&mix);
            let client = match first % 2 {
                0 => Client::Together(Rc::clone(&shared[first / (2 * SHARED_BY)])),
                _ => Client::Alone(None),
            };
            tokio::task::spawn_local(async move { state.ask_on(client, (&mix, first), pause).await })
        };
        let tasks = (0..clients).map(client).collect();
        Self { state, tasks, watchers }
    }

    /// Returns the number of completed or failed requests.
    pub fn asked(&self) -> usize {
        self.state.outcomes.borrow().len()
    }

    /// Returns the number of retries.
    pub fn repeated(&self) -> usize {
        self.state.repeated.get()
    }

    /// Stops the clients once their pending requests have ended. Returns all outcomes.
    pub async fn stop(self) -> Vec<Outcome> {
        self.state.stopped.set(true);
        for task in self.tasks {
            task.await.expect("a client that does not panic");
        }
        self.watchers.iter().for_each(JoinHandle::abort);
        self.state.outcomes.take()
    }
}

impl Edge {
    /// Polls its readiness, like a load balancer with a short interval.
    async fn watch(&self) {
        loop {
            let ask = TestRequest::get(&self.admin.to_string(), client::ready().path());
            let asked = async { Connection::open(self.admin).await?.ask(&ask).await };
            let answer = tokio::time::timeout(READY_LIMIT, asked).await;
            self.ready.set(answer.is_ok_and(|answer| answer.is_ok_and(|answer| answer.status == 200)));
            tokio::time::sleep(READY_INTERVAL).await;
        }
    }
}

impl State {
    async fn ask_on(&self, mut client: Client, (mix, first): (&[Rc<Step>], usize), pause: Duration) {
        for at in first.. {
            if self.stopped.get() {
                return;
            }
            let step = Rc::clone(&mix[at % mix.len()]);
            let id = format!("courteous-{}", self.ids.replace(self.ids.get() + 1));
            let started = now();
            let ask = step.ask(&id);
            let answer = match &mut client {
                Client::Alone(kept) => self.ask_alone(kept, at, &ask).await,
                Client::Together(shared) => shared.ask(self, at, &ask).await,
            };
            let answer = answer.map(without_body).map_err(|RequestError(reason)| reason);
            self.outcomes.borrow_mut().push(Outcome { id, step, started, ended: now(), answer });
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends a request over the kept connection if its edge is still ready, or else over a new one to a
    /// ready edge.
    async fn ask_alone(
        &self,
        kept: &mut Option<(usize, Connection)>,
        at: usize,
        ask: &TestRequest,
    ) -> Result<TestResponse, RequestError> {
        if kept.as_ref().is_none_or(|(edge, _)| !self.edges[*edge].ready.get()) {
            let edge = self.ready(at)?;
            *kept = Some((edge, Connection::open(self.edges[edge].http).await?));
        }
        let (_, connection) = kept.as_mut().ok_or_else(|| RequestError("no connection".to_owned()))?;
        let answer = connection.ask(ask).await;
        if answer.as_ref().map_or(true, |answer| answer.header("connection") == Some("close")) {
            *kept = None;
        }
        answer
    }

    /// Returns the index of a ready edge.
    fn ready(&self, at: usize) -> Result<usize, RequestError> {
        let ready: Vec<_> = (0..self.edges.len()).filter(|edge| self.edges[*edge].ready.get()).collect();
        ready.get(at % ready.len().max(1)).copied().ok_or_else(|| RequestError("no edge is ready".to_owned()))
    }
}

/// Removes the body of a successful response to save memory.
fn without_body(answer: TestResponse) -> TestResponse {
    if answer.status == 200 { TestResponse { body: Bytes::new(), ..answer } } else { answer }
}

/// The number of HTTP/2 clients that share a connection.
const SHARED_BY: usize = 4;
const READY_INTERVAL: Duration = Duration::from_millis(50);
const READY_LIMIT: Duration = Duration::from_secs(1);
