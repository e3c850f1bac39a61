//! Delivers the waiting events to one webhook destination, and sends test events.
//!
//! Tenants take turns. In a turn, the node asks its peers what they have delivered, and then sends the tenant's remaining events
//! until one fails.

use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use graticule_node_api::{TestEvent, WebhookTest};
use graticule_node_config::config::{WebhookDestination, WebhooksConfig};
use graticule_node_control::history::HistoryHandle;
use rand::Rng;
use serde_json::json;
use tokio::time::sleep;

use crate::Webhooks;
use crate::fact::{Documents, Now, Owner, Standing, Subject};
use crate::handle::TestOrder;
use crate::outbox::{Event, Failure, Outbox};
use crate::peers::OtherSenders;
use crate::secrets::Credentials;
use crate::sender::{Message, Sender};

/// The delivery to one destination.
#[derive(Clone, Copy)]
struct Delivery<'d> {
    webhooks: &'d Webhooks,
    sender: &'d Sender,
    /// The position of the destination.
    at: usize,
    destination: &'d WebhookDestination,
}

/// Delivers the events of one destination until the future is dropped.
pub(super) async fn run(webhooks: &Webhooks, sender: &Sender, at: usize, destination: &WebhookDestination) {
    let delivery = Delivery { webhooks, sender, at, destination };
    let peers = OtherSenders::default();
    join_all((0..CONCURRENT_TURNS_MAX).map(|_| delivery.take_turns(&peers))).await;
}

/// Sends the test events that operators ask for, until the future is dropped.
pub(super) async fn answer_tests(webhooks: &Webhooks, sender: &Sender, config: &WebhooksConfig) {
    let mut orders = webhooks.test_orders.lock().await;
    let answer = |TestOrder { destination: at, reply }: TestOrder| async move {
        let delivery = Delivery { webhooks, sender, at, destination: &config.destinations[at] };
        // The operator may have stopped waiting.
        drop(reply.send(delivery.test().await.map_err(|failure| failure.reason)));
    };
    stream::poll_fn(|context| orders.poll_recv(context))
        .for_each_concurrent(CONCURRENT_TURNS_MAX, answer)
        .await;
}

impl Delivery<'_> {
    async fn take_turns(self, peers: &OtherSenders) {
        let mut has_pending = self.webhooks.has_pending.subscribe();
        loop {
            drop(has_pending.wait_for(|has_pending| *has_pending).await);
            let Ok(Some((owner, subjects))) = self.with(Outbox::take).await else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let has_delivered = Box::pin(self.turn(peers, &owner, subjects)).await.unwrap_or(false);
            let pause = if has_delivered { Duration::ZERO } else { TENANT_PAUSE };
            drop(self.with(move |outbox, now| outbox.release(&owner, pause, now)).await);
            if !has_delivered {
                sleep(TURN_PAUSE).await;
            }
        }
    }

    /// Sends the events of these subjects until one fails. Returns whether there were any, and all have arrived.
    async fn turn(self, peers: &OtherSenders, owner: &Owner, subjects: Vec<Subject>) -> io::Result<bool> {
        let answers = peers.ask(self.webhooks, &self.destination.name, owner, &subjects).await;
        let own = owner.clone();
        let events = self.with(move |outbox, now| outbox.settle(&own, &subjects, &answers, now)).await?;
        if events.is_empty() {
            return Ok(false);
        }
        let credentials = self.credentials().await;
        for event in events {
            let subject = event.subject;
            let Some(message) = self.message(owner, event) else { return Ok(false) };
            let id = message.id.clone();
            let sent = match &credentials {
                Ok(credentials) => {
                    self.sender.send(self.destination, credentials, message, self.sender.timeout).await
                }
                Err(failure) => Err(failure.clone()),
            };
            let own = owner.clone();
            let name = self.destination.name.clone();
            let noting = self.with(move |outbox, now| {
                let Err(failure) = sent else {
                    outbox.handle_delivered(&own, subject);
                    return outbox.is_open(now);
                };
                if outbox.handle_failure(&own, subject, failure, now) {
                    tracing::error!(
                        destination = name,
                        id,
                        tenant = own.tenant,
                        "gave up an event after a week"
                    );
                }
                false
            });
            if !noting.await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Applies the present documents to an event. Returns `None` if its tenant has been erased.
    fn message(self, owner: &Owner, event: Event) -> Option<Message> {
        let snapshot = self.webhooks.shared.snapshot();
        let history = self.webhooks.history.as_ref().map(HistoryHandle::state);
        let catalogue = history.as_ref().map(|history| &*history.catalogue);
        let standing = Documents { policy: &snapshot.policy, catalogue }.standing(owner);
        if matches!(standing, Standing::Gone) {
            return None;
        }
        Some(Message {
            id: event.id_in(owner, catalogue),
            timestamp_s: self.now_s(),
            body: event.body(standing.may_name_consumers()),
        })
    }

    async fn test(self) -> Result<WebhookTest, Failure> {
        let id = Event::id_from(&self.sender.world.random.generator().next_u64().to_string());
        let data = json!(TestEvent { node: self.webhooks.peers.node.to_string() });
        let timestamp_s = self.now_s();
        let message = Message {
            id: id.clone(),
            timestamp_s,
            body: Event::body_from(TestEvent::TYPE, timestamp_s, &data),
        };
        let credentials = self.credentials().await?;
        self.sender
            .send(self.destination, &credentials, message, self.sender.timeout.min(TEST_TIME_MAX))
            .await?;
        drop(self.with(|outbox, _| outbox.resume()).await);
        Ok(WebhookTest { destination: self.destination.name.clone(), id })
    }

    /// Reads the files anew, so that secrets can be rotated without a restart.
    async fn credentials(self) -> Result<Credentials, Failure> {
        let world = self.sender.world.clone();
        let destination = self.destination.clone();
        let read = self.with(move |_, _| Credentials::read(&world, &destination)).await;
        read.and_then(|read| read.map_err(io::Error::other))
            .map_err(|error| Failure { reason: error.to_string(), pause: None })
    }

    async fn with<T: Send + 'static>(
        self,
        job: impl FnOnce(&mut Outbox, Now) -> T + Send + 'static,
    ) -> io::Result<T> {
        let at = self.at;
        self.webhooks.with(move |outboxes, now| job(&mut outboxes.all[at], now)).await
    }

    fn now_s(self) -> u64 {
        self.webhooks.shared.time.now_s(&*self.webhooks.world.clock)
    }
}

/// The number of tenants whose events are sent to one destination at a time.
const CONCURRENT_TURNS_MAX: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// After a turn without success, the time until the tenant's next turn, and until that of any other.
const TENANT_PAUSE: Duration = Duration::from_secs(1);
const TURN_PAUSE: Duration = Duration::from_millis(20);
/// Shorter than the time for which commands wait.
const TEST_TIME_MAX: Duration = Duration::from_secs(20);
