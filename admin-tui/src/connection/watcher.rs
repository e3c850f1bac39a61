//! Streams updates of the wanted lists, and resumes the stream when it ends or other lists are wanted.

use std::collections::BTreeMap;
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use graticule_node_api::{List, Session, WatchQuery, client};
use hyper::body::Incoming;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::{Message, Messages, Node, NodeError, PAUSE_MIN};
use crate::fleet::Answer;
use crate::state::Event;
use crate::subscriptions::{RequestFilter, Subscriptions};

/// The subscription to the lists of one node. Its steps return `Break` when the console has ended.
pub(super) struct ListWatcher<'w> {
    node: &'w Node<'w>,
    session: &'w Session,
    subscriptions: watch::Receiver<Subscriptions>,
    events: &'w mpsc::Sender<Event>,
    cursor: Cursor,
}

/// What the current stream was opened for, and how far each list has been received.
#[derive(Default)]
struct Cursor {
    subscribed: Subscriptions,
    positions: BTreeMap<List, String>,
}

impl<'w> ListWatcher<'w> {
    pub(super) fn new(
        node: &'w Node<'w>,
        session: &'w Session,
        subscriptions: watch::Receiver<Subscriptions>,
        events: &'w mpsc::Sender<Event>,
    ) -> Self {
        Self { node, session, subscriptions, events, cursor: Cursor::default() }
    }

    /// Opens one stream after the other, until the node fails or the console ends.
    pub(super) async fn run(mut self) -> Result<(), NodeError> {
        while self.stream().await?.is_continue() {}
        Ok(())
    }

    async fn stream(&mut self) -> Result<ControlFlow<()>, NodeError> {
        let subscriptions = self.supported();
        let query = self.cursor.resume(subscriptions);
        let has_filter = self.cursor.subscribed.requests != RequestFilter::default();
        match self.node.open(&client::watch_path(&query)).await {
            Err(NodeError::Api(error)) if has_filter => Ok(self.reject_filter(error.to_string()).await),
            response => self.forward(Messages::new(response?.into_body())).await,
        }
    }

    /// Returns the subscriptions without the lists that the node lacks.
    fn supported(&mut self) -> Subscriptions {
        let mut subscriptions = self.subscriptions.borrow_and_update().clone();
        subscriptions.lists.retain(|list| self.session.has_list(*list));
        subscriptions
    }

    /// Reports that the operator's filter is invalid, and waits for another one.
    async fn reject_filter(&mut self, reason: String) -> ControlFlow<()> {
        let has_ended = self.events.send(Event::Unselected(reason)).await.is_err()
            || self.subscriptions.changed().await.is_err();
        if has_ended { Break(()) } else { Continue(()) }
    }

    /// Forwards the messages of a stream until another one is needed.
    async fn forward(&mut self, mut messages: Messages<Incoming>) -> Result<ControlFlow<()>, NodeError> {
        loop {
            let message = tokio::select! {
                message = timeout(SILENCE_MAX, messages.next()) => message.map_err(|_| NodeError::Stalled)??,
                changed = self.subscriptions.changed() => match changed {
                    Err(_) => return Ok(Break(())),
                    Ok(()) if let wanted = self.supported() && self.cursor.serves(&wanted) => continue,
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
    fn resume(&mut self, subscriptions: Subscriptions) -> WatchQuery {
        if subscriptions.requests != self.subscribed.requests {
            self.positions.remove(&List::Requests);
        }
        self.subscribed = subscriptions;
        let position = |list: &List| Some(format!("{}:{}", list.name(), self.positions.get(list)?));
        let positions = self.subscribed.lists.iter().filter_map(position).collect::<Vec<_>>().join(",");
        self.subscribed.query((!positions.is_empty()).then_some(positions))
    }

    /// Returns whether the current stream provides the wanted lists.
    fn serves(&self, subscriptions: &Subscriptions) -> bool {
        subscriptions.lists == self.subscribed.lists && subscriptions.requests == self.subscribed.requests
    }

    /// Records the positions in a message, and returns its event; `None` at the end of the stream.
    fn advance(&mut self, message: Message) -> Option<Event> {
        match message {
            Message::Update { positions, update } => {
                self.positions.extend(positions);
                Some(Answer::List(*update).into())
            }
            Message::Nothing => Some(Event::KeepAlive),
            Message::End => None,
        }
    }
}

/// The admin API sends at least a keep-alive every 10 s.
const SILENCE_MAX: Duration = Duration::from_secs(25);

#[cfg(test)]
mod tests {
    use graticule_node_api::ListUpdate;

    use super::*;

    fn lists(lists: &[List]) -> Subscriptions {
        Subscriptions { lists: lists.to_vec(), ..Subscriptions::default() }
    }

    /// Returns a cursor that has received nodes and requests.
    fn cursor() -> Cursor {
        let mut cursor = Cursor::default();
        assert_eq!(cursor.resume(lists(&[List::Nodes, List::Requests])).after, None);
        let update = ListUpdate::read(List::Nodes, br#"{"complete":true,"items":{},"removed":[]}"#).unwrap();
        let positions = vec![(List::Nodes, "1-2".to_owned()), (List::Requests, "3-4".to_owned())];
        cursor.advance(Message::Update { positions, update: Box::new(update) });
        cursor
    }

    #[test]
    fn stream_is_resumed_with_the_positions_of_the_wanted_lists_only() {
        let mut cursor = cursor();
        assert_eq!(cursor.resume(lists(&[List::Nodes, List::Pools])).after.unwrap(), "nodes:1-2");
        assert_eq!(
            cursor.resume(lists(&[List::Nodes, List::Requests])).after.unwrap(),
            "nodes:1-2,requests:3-4"
        );
    }

    #[test]
    fn other_filter_needs_a_new_stream_in_which_requests_start_again() {
        let mut cursor = cursor();
        let mut subscriptions = lists(&[List::Nodes, List::Requests]);
        subscriptions.requests.tenant = Some("acme".to_owned());
        assert!(!cursor.serves(&subscriptions));
        assert_eq!(cursor.resume(subscriptions).after.unwrap(), "nodes:1-2");
    }

    #[test]
    fn other_routing_question_needs_no_new_stream() {
        let why = Some(graticule_node_api::WhyQuery::default());
        assert!(cursor().serves(&Subscriptions { why, ..lists(&[List::Nodes, List::Requests]) }));
        assert!(!cursor().serves(&lists(&[List::Nodes])));
    }
}
