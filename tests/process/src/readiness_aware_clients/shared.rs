//! An HTTP/2 connection that clients share until its edge sends `GOAWAY`.

use std::rc::Rc;

use tokio::sync::Mutex;

use super::State;
use crate::{Multiplexed, RequestError, TestRequest, TestResponse, UnansweredRequest};

/// The current connection of several clients. Pending requests keep an earlier connection open.
#[derive(Debug, Default)]
pub(super) struct Shared {
    current: Mutex<Option<Rc<Multiplexed>>>,
}

impl Shared {
    /// Sends a request, and retries it only if the edge has certainly not processed it.
    pub(super) async fn ask(
        &self,
        state: &State,
        at: usize,
        ask: &TestRequest,
    ) -> Result<TestResponse, RequestError> {
        let mut unanswered = None;
        for _ in 0..=REPEATS_MAX {
            let connection = self.connection(state, at).await?;
            match connection.ask(ask).await {
                Ok(answer) => return Ok(answer),
                Err(UnansweredRequest { broken, is_unprocessed: true }) => unanswered = Some(broken),
                Err(UnansweredRequest { broken, .. }) => return Err(broken),
            }
            state.repeated.set(state.repeated.get() + 1);
        }
        Err(unanswered.unwrap_or_else(|| RequestError("not sent".to_owned())))
    }

    /// Returns the current connection, or a new one to a ready edge if the current one accepts no more
    /// requests.
    async fn connection(&self, state: &State, at: usize) -> Result<Rc<Multiplexed>, RequestError> {
        let mut current = self.current.lock().await;
        match &*current {
            Some(open) if open.is_open() => Ok(Rc::clone(open)),
            _ => {
                let opened = Rc::new(Multiplexed::open(state.edges[state.ready(at)?].http).await?);
                Ok(Rc::clone(current.insert(opened)))
            }
        }
    }
}

/// The maximum number of retries. A draining edge sends `GOAWAY` once, and the next edge is ready.
const REPEATS_MAX: usize = 3;
