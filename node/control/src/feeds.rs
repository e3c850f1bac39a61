//! Keeps the list of each feed of the fleet document up to date: in the snapshot for requests, and in a file for the
//! next start. A starting node waits for the lists that deny clients; see [`FeedStage`].

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use graticule_node_base::backoff::{Backoff, jitter};
use graticule_node_data::{DataDirectory, StoreKind};
use graticule_node_policy::policy::{Feed, FeedError, FeedName, FeedStage, NetworkList, parse_feed};
use graticule_node_runtime::task::{self, Background, Task, Threads};
use graticule_node_runtime::world::World;
use graticule_node_state::{FeedStatus, FeedStatuses, NodeState};
use graticule_node_tls::http_client::HttpClient;
use rand::Rng;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::peer_calls::{CallRouter, Peers};

mod confirmation;
mod copying;
mod fetch;
mod saved;

pub use confirmation::nodes_without;
use fetch::{Download, FetchError};
use saved::{Origin, SavedFeeds};

/// The feeds of one node.
pub struct Feeds {
    shared: Arc<NodeState>,
    world: World,
    saved: SavedFeeds,
    /// The directory of the documents, which has the files of authorities.
    documents: PathBuf,
    threads: Threads,
    /// Parses lists. Started by the first feed.
    thread: OnceLock<Background>,
    /// The origins of the lists in use.
    origins: Mutex<BTreeMap<FeedName, Origin>>,
}

#[derive(Debug, thiserror::Error)]
enum RefreshError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("the list is refused: {0}")]
    Refused(#[from] FeedError),
    #[error("its `ca` cannot be read: {0}")]
    Authorities(io::Error),
    #[error("the thread for feeds has failed: {0}")]
    Thread(#[from] io::Error),
}

pub fn add_calls(router: &mut CallRouter, shared: &Arc<NodeState>) {
    confirmation::add_calls(router, shared);
    copying::add_calls(router, shared);
}

impl Feeds {
    /// Puts the saved lists of the active fleet document in force, so that they apply from the first request on.
    pub async fn open(
        world: &World,
        shared: &Arc<NodeState>,
        data: &DataDirectory,
        documents: &Path,
        threads: Threads,
    ) -> Self {
        let feeds = Self {
            shared: Arc::clone(shared),
            world: world.clone(),
            saved: SavedFeeds(data.store(StoreKind::Feeds)),
            documents: documents.to_owned(),
            threads,
            thread: OnceLock::new(),
            origins: Mutex::default(),
        };
        feeds.enter(FeedStage::Starting);
        let declared = shared.snapshot().policy.fleet.feeds.clone();
        for feed in &declared {
            feeds.restore(feed).await;
        }
        feeds
    }

    /// Runs until the future is dropped.
    pub async fn run(self, http_client: HttpClient, peers: Peers) {
        let feeds = Rc::new(self);
        tokio::join!(feeds.finish_start(), Rc::clone(&feeds).follow_all(Rc::new(http_client), peers));
    }

    async fn finish_start(&self) {
        // Until then, the node may not have the current documents.
        let _ = self.shared.readiness.joining.subscribe().wait_for(|is_joining| !is_joining).await;
        if timeout(UNREADY_TIME_MAX, self.until_none_is_awaited()).await.is_err() {
            tracing::warn!("ready without the list of a feed; refusing the requests that it might deny");
            self.enter(FeedStage::Overdue);
            self.until_none_is_awaited().await;
        }
        self.enter(FeedStage::Running);
    }

    /// A feed that the fleet serves without is not awaited: that would keep no client out, but cost a node at each restart.
    async fn until_none_is_awaited(&self) {
        let is_awaited = || {
            let snapshot = self.shared.snapshot();
            let statuses = self.shared.feeds.load_full();
            let policy = &snapshot.policy;
            let denying = policy.fleet.feeds.iter().filter(|feed| policy.deny_feeds.contains(&feed.name));
            let mut lacking = denying.filter(|feed| !snapshot.feeds.is_current(feed));
            lacking.any(|feed| statuses.get(&feed.name).is_none_or(|status| !status.is_lacked_by_fleet))
        };
        let mut published = self.shared.published();
        while is_awaited() {
            // Cannot fail, because `shared` holds the sender.
            let _ = published.changed().await;
        }
    }

    fn enter(&self, stage: FeedStage) {
        self.shared.update(|snapshot| Arc::make_mut(&mut snapshot.feeds).stage = stage);
    }

    /// Runs one task for each feed of the active fleet document.
    async fn follow_all(self: Rc<Self>, http_client: Rc<HttpClient>, peers: Peers) {
        let mut published = self.shared.published();
        let mut tasks = BTreeMap::<FeedName, (Feed, Task)>::new();
        loop {
            let policy = Arc::clone(&self.shared.snapshot().policy);
            let declared = &policy.fleet.feeds;
            let is_declared = |name: &FeedName| declared.iter().any(|feed| feed.name == *name);
            let removed: Vec<_> = tasks.keys().filter(|name| !is_declared(name)).cloned().collect();
            tasks.retain(|_, (feed, _)| declared.contains(feed));
            for name in removed {
                self.forget(name).await;
            }
            for feed in declared {
                tasks.entry(feed.name.clone()).or_insert_with(|| {
                    let following =
                        Rc::clone(&self).follow(feed.clone(), Rc::clone(&http_client), peers.clone());
                    (feed.clone(), task::spawn("feed", Box::pin(following)))
                });
            }
            self.shared.another_policy(&policy, &mut published).await;
        }
    }

    async fn follow(self: Rc<Self>, feed: Feed, http_client: Rc<HttpClient>, peers: Peers) {
        // Its `except` may be new. The list of an earlier URL stays until this one has sent a good one.
        let known = self.shared.snapshot().feeds.get(&feed.name).cloned();
        let origin = self.origins.lock().await.get(&feed.name).copied();
        self.change_status(&feed.name, |status| status.error = None);
        match known.zip(origin) {
            Some((list, origin)) => self.publish(&feed, list, origin).await,
            None => self.restore(&feed).await,
        }
        tokio::join!(self.fetch_when_due(&feed, &http_client), self.copy_while_missing(&feed, &peers));
    }

    async fn fetch_when_due(&self, feed: &Feed, http_client: &HttpClient) {
        let origin = self.origins.lock().await.get(&feed.name).copied();
        // Providers ban addresses that fetch too often, so a restart causes no early fetch.
        let mut pause =
            origin.map_or(Duration::ZERO, |origin| origin.time_left(feed, self.world.clock.wall_s()));
        // Jitter can halve a delay, and a lasting failure must not cause more fetches than success.
        let mut backoff = Backoff::new(RETRY_PAUSE_MIN, feed.refresh.saturating_mul(2));
        let mut entity_tag = None;
        loop {
            sleep(pause).await;
            let error =
                self.refresh(feed, http_client, &mut entity_tag).await.err().map(|error| error.to_string());
            if let Some(error) = &error {
                tracing::warn!(feed = %feed.name, url = %feed.url, %error, "cannot refresh a feed");
                let random = self.world.random.generator().next_u32();
                pause = jitter(backoff.next_delay(), random).min(feed.refresh);
            } else {
                pause = feed.refresh;
                backoff.reset();
            }
            self.change_status(&feed.name, |status| status.error = error);
        }
    }

    async fn refresh(
        &self,
        feed: &Feed,
        http_client: &HttpClient,
        entity_tag: &mut Option<http::HeaderValue>,
    ) -> Result<(), RefreshError> {
        let authorities = self.authorities(feed).await?;
        let download =
            fetch::get(&self.world, http_client, &feed.url, &authorities, entity_tag.as_ref()).await?;
        let origin = Origin::new(feed, self.world.clock.wall_s());
        let Some(Download { chunks, entity_tag: new_tag }) = download else {
            self.record(feed, origin).await;
            return Ok(());
        };
        let saved = self.saved.clone();
        let name = feed.name.clone();
        let parsing = self.in_background(move || {
            let text = chunks.concat();
            parse_feed(&text).inspect(|_| saved.save(&name, origin, &text))
        });
        let list = parsing.await??;
        tracing::info!(feed = %feed.name, networks = list.count(), "feed refreshed");
        self.publish(feed, Arc::new(list), origin).await;
        *entity_tag = new_tag;
        Ok(())
    }

    /// Returns the contents of the feed's `ca`, which are empty without one.
    async fn authorities(&self, feed: &Feed) -> Result<Vec<Vec<u8>>, RefreshError> {
        let Some(file) = &feed.ca else { return Ok(Vec::new()) };
        let path = self.documents.join(&**file);
        let disk = Arc::clone(&self.world.disk);
        let reading = self.in_background(move || fetch::read_authorities(&*disk, &path));
        reading.await?.map_err(RefreshError::Authorities)
    }

    async fn restore(&self, feed: &Feed) {
        let saved = self.saved.clone();
        let name = feed.name.clone();
        match self.in_background(move || saved.load(&name)).await {
            Ok(Some((origin, list))) => self.publish(feed, Arc::new(list), origin).await,
            Ok(None) => {}
            Err(error) => tracing::warn!(feed = %feed.name, %error, "ignoring the saved list of a feed"),
        }
    }

    async fn forget(&self, name: FeedName) {
        self.shared.update(|snapshot| Arc::make_mut(&mut snapshot.feeds).remove(&name));
        self.origins.lock().await.remove(&name);
        let mut statuses = FeedStatuses::clone(&self.shared.feeds.load());
        statuses.remove(&name);
        self.shared.feeds.store(Arc::new(statuses));
        self.saved.remove(&name);
    }

    async fn publish(&self, feed: &Feed, list: Arc<NetworkList>, origin: Origin) {
        self.record(feed, origin).await;
        self.change_status(&feed.name, |status| status.networks = list.count());
        let is_outdated = !origin.is_of(feed);
        self.shared.update(|snapshot| Arc::make_mut(&mut snapshot.feeds).insert(feed, list, is_outdated));
    }

    async fn record(&self, feed: &Feed, origin: Origin) {
        self.origins.lock().await.insert(feed.name.clone(), origin);
        self.change_status(&feed.name, |status| status.fetched_s = Some(origin.fetched_s));
    }

    fn change_status(&self, name: &FeedName, change: impl FnOnce(&mut FeedStatus)) {
        let mut statuses = FeedStatuses::clone(&self.shared.feeds.load());
        change(statuses.entry(name.clone()).or_default());
        self.shared.feeds.store(Arc::new(statuses));
    }

    async fn in_background<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let thread = if let Some(thread) = self.thread.get() {
            thread
        } else {
            let started = Background::start("feeds", self.threads)?;
            self.thread.get_or_init(|| started)
        };
        thread.run(job).await.map_err(|_| io::Error::other("it panicked"))
    }
}

/// The longest pause after a first failure. It doubles with each further one, up to the feed's `refresh`.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(5);
/// How long a starting node that lacks a list keeps the tenants waiting that do not need it.
const UNREADY_TIME_MAX: Duration = Duration::from_mins(2);
