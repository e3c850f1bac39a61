//! Supervises chitchat: updates this node's announcement, publishes the view, and restarts chitchat when
//! it fails.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{Announcement, Generation, MeshName, View};
use graticule_node_base::backoff::Backoff;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use crate::config::{Timing, chitchat_config};
use crate::detection_pause::DetectionSuspension;
use crate::gossip_interval::GossipInterval;
use crate::heartbeats::LastHeartbeats;
use crate::message_counters::GossipCounters;
use crate::senders::VerifiedSenders;
use crate::session::{Failure, Session, SessionEvent};
use crate::transport::GossipTransport;
use crate::view_builder::{ViewContext, ViewUpdate, build_view};

/// The supervisor of chitchat. It runs until gossip is stopped.
pub(crate) struct Driver {
    pub(crate) mesh: MeshName,
    /// This node's announcement, with the generation of the current session.
    pub(crate) own: Announcement,
    pub(crate) seeds: Vec<SocketAddr>,
    pub(crate) timing: Timing,
    pub(crate) next_generation: Box<dyn FnMut() -> Generation + Send>,
    pub(crate) transport: GossipTransport,
    pub(crate) gossip_interval: GossipInterval,
    pub(crate) senders: Rc<RefCell<VerifiedSenders>>,
    pub(crate) announced: watch::Receiver<Announcement>,
    pub(crate) contacts: mpsc::Receiver<SocketAddr>,
    pub(crate) view: watch::Sender<Arc<View>>,
    pub(crate) counters: Arc<GossipCounters>,
    pub(crate) suspension: DetectionSuspension,
    pub(crate) last_heartbeats: LastHeartbeats,
    pub(crate) swept: Instant,
    pub(crate) example: Option<String>,
}

impl Driver {
    /// Starts chitchat once.
    ///
    /// It contacts the seeds, and up to [`KNOWN_NODES_CONTACTED_MAX`] live nodes of the last view in
    /// case the seeds are gone.
    pub(crate) async fn session(&self) -> anyhow::Result<Session> {
        let view = Arc::clone(&self.view.borrow());
        let known = view.live().map(|announcement| announcement.mesh.base).take(KNOWN_NODES_CONTACTED_MAX);
        let seeds: Vec<_> = self.seeds.iter().copied().chain(known).collect();
        let config = chitchat_config(&self.mesh, &self.own, &seeds, &self.timing);
        Session::start(config, &self.own, &self.transport).await
    }

    /// Runs until `stop` is sent or dropped.
    pub(crate) async fn run(mut self, mut session: Session, mut stop: oneshot::Receiver<()>) {
        let mut backoff = RESTART_BACKOFF;
        loop {
            let since = Instant::now();
            let failure = tokio::select! {
                biased;
                _ = &mut stop => return session.stop().await,
                failure = self.serve_session(&mut session) => failure,
            };
            drop(session);
            if since.elapsed() >= HEALTHY_AFTER {
                backoff.reset();
            }
            tracing::error!(?failure, "gossip stopped; restarting with the last known view");
            session = tokio::select! {
                biased;
                _ = &mut stop => return,
                session = self.restart(&mut backoff) => session,
            };
        }
    }

    /// Serves one session until it fails.
    async fn serve_session(&mut self, session: &mut Session) -> Failure {
        let mut ticks = interval_at(Instant::now() + self.timing.interval, self.timing.interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let served = tokio::select! {
                // Ticks have priority: they detect a lag of this task before chitchat reports nodes as
                // dead because of it.
                biased;
                due = ticks.tick() => self.turn(session, due).await,
                Ok(()) = self.announced.changed() => self.announce(session).await,
                Some(address) = self.contacts.recv() => session.contact(address),
                event = session.event() => match event {
                    SessionEvent::Ended(failure) => Err(failure),
                    SessionEvent::Changed => self.publish(session).await,
                },
            };
            if let Err(failure) = served {
                return failure;
            }
        }
    }

    /// Performs the work that is due every interval.
    async fn turn(&mut self, session: &Session, due: Instant) -> Result<(), Failure> {
        let now = Instant::now();
        self.suspension.turn(due, now);
        self.senders.borrow_mut().begin_interval(now);
        session.check().await?;
        if now.saturating_duration_since(self.swept) < SWEEP_INTERVAL {
            return Ok(());
        }
        self.swept = now;
        self.announce(session).await
    }

    /// Updates this node's values to the last announcement. Its identity and address stay those of the
    /// start.
    async fn announce(&mut self, session: &Session) -> Result<(), Failure> {
        self.take_announcement();
        session.announce(&self.own).await?;
        self.publish(session).await
    }

    fn take_announcement(&mut self) {
        let announced = self.announced.borrow_and_update().clone();
        let before = std::mem::replace(&mut self.own, announced);
        let Announcement { node, region, generation, mesh, .. } = before;
        self.own.node = node;
        self.own.region = region;
        self.own.generation = generation;
        self.own.mesh = mesh;
    }

    /// Publishes the view if it has changed.
    pub(crate) async fn publish(&mut self, session: &Session) -> Result<(), Failure> {
        let now = Instant::now();
        let held = Arc::clone(&self.view.borrow());
        let update = session
            .look(|chitchat| {
                self.last_heartbeats.note(chitchat, now);
                let senders = &self.senders.borrow();
                build_view(
                    chitchat,
                    &ViewContext {
                        own: &self.own,
                        senders,
                        held: &held,
                        doubts_itself: self.suspension.is_detection_suspended(now),
                        last_heartbeats: &self.last_heartbeats,
                        silence_max: self.gossip_interval.silence_max(),
                        now,
                    },
                )
            })
            .await?;
        self.report(&update);
        if let Some(timing) = self.gossip_interval.follow(update.view.live().count()) {
            self.suspension.set_silence_max(timing.silence_max());
        }
        if *held != update.view {
            self.view.send_replace(Arc::new(update.view));
        }
        Ok(())
    }

    fn report(&mut self, update: &ViewUpdate) {
        self.counters.members_rejected.set(update.rejected);
        if self.example != update.example {
            self.example.clone_from(&update.example);
            if let Some(example) = &self.example {
                let rejected = update.rejected;
                tracing::warn!(rejected, example, "announcements were rejected");
            }
        }
    }

    /// Restarts chitchat, with exponential backoff if it keeps failing.
    async fn restart(&mut self, backoff: &mut Backoff) -> Session {
        loop {
            sleep(backoff.next_delay()).await;
            self.counters.restarts.one();
            let generation = (self.next_generation)();
            // Peers ignore announcements of older generations, so it must increase even if
            // `next_generation` fails to.
            self.own.generation = generation.max(Generation(self.own.generation.0.saturating_add(1)));
            self.take_announcement();
            self.suspension.record_restart(Instant::now());
            match self.session().await {
                Ok(session) => return session,
                Err(error) => tracing::error!(%error, "cannot start gossip"),
            }
        }
    }
}

/// How often to check for changes without a notification: dead nodes that were removed, and forged
/// values of this node.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The number of known nodes to contact after a restart. One that responds is enough.
const KNOWN_NODES_CONTACTED_MAX: usize = 16;
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// After a session of this length, the backoff is reset.
const HEALTHY_AFTER: Duration = Duration::from_mins(1);
