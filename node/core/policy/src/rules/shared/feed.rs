//! Feeds: the lists of networks that the fleet document declares by URL, and those that a node has fetched.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::network_set::NetworkSet;
use graticule_node_http::url::IssuerUrl;

use super::network_list::NetworkList;
use crate::names::PoolName;

pub type FeedName = PoolName;

/// The table `[feeds.NAME]` of the fleet document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Feed {
    pub name: FeedName,
    pub url: IssuerUrl,
    /// The time between two fetches.
    pub refresh: Duration,
    /// The file with the authorities of its server, among the documents; `None` for the public ones.
    pub ca: Option<Box<str>>,
    /// The clients that count as unlisted, whatever the list says.
    pub except: NetworkSet,
}

impl Feed {
    /// The greatest size of its text.
    pub const BYTES_MAX: usize = 80 << 20;
}

/// The last good list of each feed that a node has.
#[derive(Debug, Clone, Default)]
pub struct FeedLists {
    lists: BTreeMap<FeedName, HeldList>,
    pub stage: FeedStage,
}

#[derive(Debug, Clone)]
struct HeldList {
    list: Arc<NetworkList>,
    feed: Feed,
    /// Whether the list is from an earlier URL of the feed.
    is_outdated: bool,
}

/// What it means for a node that it has no list from the URL of a feed in some `deny`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FeedStage {
    /// It is not ready, and refuses the requests to which the feed applies.
    Starting,
    /// It still refuses those, but is ready, so that one feed does not keep all other tenants out of service.
    Overdue,
    /// The feed or its URL is new. The node serves as it did before, and does not confirm that change.
    #[default]
    Running,
}

impl FeedLists {
    /// The lists of a node that has fetched none.
    pub const NONE: &'static Self = &Self { lists: BTreeMap::new(), stage: FeedStage::Running };

    pub fn get(&self, name: &FeedName) -> Option<&Arc<NetworkList>> {
        self.lists.get(name).map(|held| &held.list)
    }

    /// Returns whether `feed` is in force as it is declared, with a list from its URL.
    pub fn is_current(&self, feed: &Feed) -> bool {
        self.lists.get(&feed.name).is_some_and(|held| held.feed == *feed && !held.is_outdated)
    }

    /// Returns whether requests that this feed might deny must be refused for lack of its list.
    pub fn awaits(&self, name: &FeedName) -> bool {
        self.stage != FeedStage::Running && self.lists.get(name).is_none_or(|held| held.is_outdated)
    }

    /// Puts a list in force. It `is_outdated` if it is from an earlier URL of the feed.
    pub fn insert(&mut self, feed: &Feed, list: Arc<NetworkList>, is_outdated: bool) {
        self.lists.insert(feed.name.clone(), HeldList { list, feed: feed.clone(), is_outdated });
    }

    pub fn remove(&mut self, name: &FeedName) {
        self.lists.remove(name);
    }

    /// Returns the line of the entry that contains a client. A feed that was never fetched contains nobody.
    pub fn line_of(&self, name: &FeedName, client: IpAddr) -> Option<u32> {
        let HeldList { list, feed, .. } = self.lists.get(name)?;
        let line = list.line_of(client.to_canonical())?;
        (!feed.except.contains(client)).then_some(line)
    }
}
