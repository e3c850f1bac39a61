//! Clients that send requests continuously, and the outcomes of these requests.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use http::Method;
use tokio::task::JoinHandle;

use crate::{Connection, RequestError, TestRequest, TestResponse, now};

/// One kind of request in a mix.
#[derive(Debug, Clone)]
pub struct Step {
    /// The tenant's host.
    pub host: &'static str,
    pub method: Method,
    /// Path and query.
    pub path: &'static str,
    /// The length of the body.
    pub body_bytes: usize,
}

/// The outcome of one request.
#[derive(Debug, Clone)]
pub struct Outcome {
    pub id: String,
    /// The kind of request.
    pub step: Rc<Step>,
    /// When it was sent.
    pub started: Instant,
    /// When the response was complete, or the request had failed.
    pub ended: Instant,
    /// The response, or an error message.
    pub answer: Result<TestResponse, String>,
}

/// Running clients.
#[derive(Debug)]
pub struct Load {
    state: Rc<State>,
    clients: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct State {
    outcomes: RefCell<Vec<Outcome>>,
    ids: Cell<u64>,
    stopped: Cell<bool>,
}

impl Load {
    /// Starts `clients` clients, distributed over `edges`. Each sends the requests of `mix` in turn,
    /// starts at another position, and waits for `pause` after every response.
    pub fn start(
        edges: &[SocketAddr],
        clients: usize,
        mix: impl IntoIterator<Item = Step>,
        pause: Duration,
    ) -> Self {
        let mix: Rc<[Rc<Step>]> = mix.into_iter().map(Rc::new).collect();
        let state = Rc::new(State::default());
        let client = |at: usize| {
            let edge = edges[at % edges.len()];
            let mix = Rc::clone(&mix);
            let state = Rc::clone(&state);
            tokio::task::spawn_local(async move { state.ask_on(edge, &mix, at, pause).await })
        };
        let clients = (0..clients).map(client).collect();
        Self { state, clients }
    }

    /// Waits until more than `requests` have been served. A busy machine needs longer for the same number.
    pub async fn until_served(&self, requests: usize) {
        while self.state.outcomes.borrow().iter().filter(|outcome| outcome.is_served()).count() <= requests {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Stops the clients once their pending requests have ended. Returns all outcomes, ordered by the
    /// start of the requests.
    pub async fn stop(self) -> Vec<Outcome> {
        self.state.stopped.set(true);
        for client in self.clients {
            client.await.expect("a client that does not panic");
        }
        let mut outcomes = self.state.outcomes.take();
        outcomes.sort_by_key(|outcome| outcome.started);
        outcomes
    }
}

impl State {
    async fn ask_on(&self, edge: SocketAddr, mix: &[Rc<Step>], first: usize, pause: Duration) {
        let mut connection = None;
        for at in first.. {
            if self.stopped.get() {
                return;
            }
            let step = Rc::clone(&mix[at % mix.len()]);
            let id = format!("load-{}", self.ids.replace(self.ids.get() + 1));
            let started = now();
            let answer = once(edge, &mut connection, &step.ask(&id)).await;
            if answer.is_err() {
                connection = None;
            }
            let answer = answer.map_err(|RequestError(reason)| reason);
            self.outcomes.borrow_mut().push(Outcome { id, step, started, ended: now(), answer });
            tokio::time::sleep(pause).await;
        }
    }
}

async fn once(
    edge: SocketAddr,
    kept: &mut Option<Connection>,
    ask: &TestRequest,
) -> Result<TestResponse, RequestError> {
    if kept.is_none() {
        *kept = Some(Connection::open(edge).await?);
    }
    let connection = kept.as_mut().ok_or_else(|| RequestError("no connection".to_owned()))?;
    connection.ask(ask).await
}

impl Step {
    pub(crate) fn ask(&self, id: &str) -> TestRequest {
        TestRequest::with(self.method.clone(), self.host, self.path, vec![b'x'; self.body_bytes]).named(id)
    }
}

impl Outcome {
    /// Returns whether a backend has served it.
    pub fn is_served(&self) -> bool {
        self.answer.as_ref().is_ok_and(|answer| answer.status == 200)
    }

    /// Returns the region that has served it.
    pub fn region(&self) -> Option<&str> {
        self.answer.as_ref().ok()?.region()
    }

    /// Returns how long it took.
    pub fn took(&self) -> Duration {
        self.ended - self.started
    }

    /// Returns the status and the refusal reason, or the error, for messages.
    pub fn told(&self) -> String {
        match &self.answer {
            Ok(answer) => format!("{} {}", answer.status.as_u16(), answer.refusal().unwrap_or_default()),
            Err(broken) => broken.clone(),
        }
    }
}

/// Asserts that there were `at_least` this many requests, and that all of them were served.
pub fn expect_all_served(outcomes: &[Outcome], at_least: usize) {
    assert!(outcomes.len() >= at_least, "too little load: {}", outcomes.len());
    let failed: Vec<_> = outcomes.iter().filter(|outcome| !outcome.is_served()).collect();
    let told = |outcome: &&Outcome| {
        format!("{} {} {}: {}", outcome.id, outcome.step.method, outcome.step.path, outcome.told())
    };
    let some: Vec<_> = failed.iter().take(20).map(told).collect();
    assert!(failed.is_empty(), "{} of {} failed:\n{}", failed.len(), outcomes.len(), some.join("\n"));
}
