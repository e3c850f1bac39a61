//! Streams updates of the wanted lists, and resumes the stream when it ends or other lists are wanted.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use graticule_node_api::{ClientError, List, WatchQuery, client};
use hyper::body::Incoming;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::{BoxError, Message, Messages, Node, PAUSE_MIN, root_cause};
use crate::fleet::Answer;
use crate::state::Event;
use crate::wanted::{RequestFilter, Subscriptions};

/// The subscription to the lists of one node. Its steps return `Break` when the console has ended.
pub(super) struct ListWatcher<'w> {
    node: &'w Node<'w>,
    wanted: watch::Receiver<Subscriptions>,
    events: &'w mpsc::Sender<Event>,
    cursor: Cursor,
}

/// What the current stream was opened for, and how far each list has been received.
#[derive(Default)]
struct Cursor {
    asked: Subscriptions,
    positions: BTreeMap<List, String>,
}

impl<'w> ListWatcher<'w> {
    pub(super) fn new(
        node: &'w Node<'w>,
        wanted: watch::Receiver<Subscriptions>,
        events: &'w mpsc::Sender<Event>,
    ) -> Self {
        Self { node, wanted, events, cursor: Cursor::default() }
    }

    /// Opens one stream after the other, until the node fails or the console ends.
    pub(super) async fn run(mut self) -> Result<(), BoxError> {
        while self.stream().await?.is_continue() {}
        Ok(())
    }

    async fn stream(&mut self) -> Result<ControlFlow<()>, BoxError> {
        let query = self.cursor.resume(self.wanted.borrow_and_update().clone());
        let has_filter = self.cursor.asked.requests != RequestFilter::default();
        match self.node.open(&client::watch_path(&query)).await {
            Err(error) if has_filter && error.is::<ClientError>() => {
                Ok(self.reject_filter(root_cause(&*error)).await)
            }
            response => self.forward(Messages::new(response?.into_body())).await,
        }
    }

    /// Reports that the operator's filter is invalid, and waits for another one.
    async fn reject_filter(&mut self, reason: String) -> ControlFlow<()> {
        let has_ended = self.events.send(Event::Unselected(reason)).await.is_err()
            || self.wanted.changed().await.is_err();
        if has_ended { Break(()) } else { Continue(()) }
    }

    /// Forwards the messages of a stream until another one is needed.
    async fn forward(&mut self, mut messages: Messages<Incoming>) -> Result<ControlFlow<()>, BoxError> {
        loop {
            let message = tokio::select! {
                message = timeout(SILENCE_MAX, messages.next()) => message.map_err(|_| "the event stream has stalled")??,
                changed = self.wanted.changed() => match changed {
                    Err(_) => return Ok(Break(())),
                    Ok(()) if self.cursor.serves(&self.wanted.borrow()) => continue,
                    Ok(()) => return Ok(Continue(())),
                },
            };
            let Some(event) = self.cursor.advance(message) else {
                // The stream can be resumed from the known positions.
                sleep(PAUSE_MIN).await;
                return Ok(Continue(()));
            };
            if self.events.send(event).await.is_err() {
                return Ok(Break(()));
            }
        }
    }
}

impl Cursor {
    /// Returns the query for a new stream. Requests are sent from the beginning if their filter has changed.
    fn resume(&mut self, wanted: Subscriptions) -> WatchQuery {
        if wanted.requests != self.asked.requests {
            self.positions.remove(&List::Requests);
        }
        self.asked = wanted;
        let position = |list: &List| Some(format!("{}:{}", list.name(), self.positions.get(list)?));
        let positions = self.asked.lists.iter().filter_map(position).collect::<Vec<_>>().join(",");
        self.asked.query((!positions.is_empty()).then_some(positions))
    }

    /// Returns whether the current stream provides the wanted lists.
    fn serves(&self, wanted: &Subscriptions) -> bool {
        wanted.lists == self.asked.lists && wanted.requests == self.asked.requests
    }

    /// Records the positions in a message, and returns its event; `None` at the end of the stream.
    fn advance(&mut self, message: Message) -> Option<Event> {
        match message {
            Message::Update { positions, update } => {
                self.positions.extend(positions);
                Some(Answer::List(*update).into())
            }
            Message::Nothing => Some(Event::Heard),
            Message::End => None,
        }
    }
}

/// The admin API sends at least a keep-alive every 10 s.
const SILENCE_MAX: Duration = Duration::from_secs(25);
