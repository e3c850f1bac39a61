//! The last good text of each feed, in `feeds/NAME` of the data directory, after a line that says where it is from.

use std::time::Duration;

use graticule_node_data::{Change, Invalid, Store};
use graticule_node_policy::policy::{Digest, Feed, FeedName, NetworkList, parse_feed};

#[derive(Debug, Clone)]
pub(super) struct SavedFeeds(pub(super) Store);

/// From where and when a list was fetched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin {
    /// A digest, because a URL can contain a key.
    url_tag: u64,
    /// In seconds since 1970.
    pub(super) fetched_s: u64,
}

impl Origin {
    pub(super) fn new(feed: &Feed, fetched_s: u64) -> Self {
        Self { url_tag: url_tag(feed), fetched_s }
    }

    /// Returns whether the list is from the URL that `feed` has now.
    pub(super) fn is_of(self, feed: &Feed) -> bool {
        self.url_tag == url_tag(feed)
    }

    /// Returns the time until `feed` is due. It is due at once if its URL has changed, or the clock has been set back.
    pub(super) fn time_left(self, feed: &Feed, now_s: u64) -> Duration {
        match now_s.checked_sub(self.fetched_s) {
            Some(age_s) if self.is_of(feed) => feed.refresh.saturating_sub(Duration::from_secs(age_s)),
            _ => Duration::ZERO,
        }
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let (url_tag, fetched_s) = std::str::from_utf8(line).ok()?.strip_prefix(HEADING)?.split_once(' ')?;
        Some(Self { url_tag: u64::from_str_radix(url_tag, 16).ok()?, fetched_s: fetched_s.parse().ok()? })
    }
}

pub(super) fn url_tag(feed: &Feed) -> u64 {
    Digest::of(format!("{}{}", feed.url.authority, feed.url.target)).prefix()
}

impl SavedFeeds {
    /// Does not wait for the disk, so that a new list applies at once.
    pub(super) fn save(&self, name: &FeedName, origin: Origin, text: &[u8]) {
        let heading = format!("{HEADING}{:016x} {}\n", origin.url_tag, origin.fetched_s);
        self.0.queue(name.as_str(), Change::Replace([heading.as_bytes(), text].concat()));
    }

    pub(super) fn load(&self, name: &FeedName) -> Option<(Origin, NetworkList)> {
        self.0.load_usable(name.as_str(), Feed::BYTES_MAX + HEADING_BYTES_MAX, |contents| {
            let mut parts = contents.splitn(2, |byte| *byte == b'\n');
            let origin = parts.next().and_then(Origin::parse).ok_or(Invalid::Damaged)?;
            Ok((origin, parse_feed(parts.next().unwrap_or_default()).map_err(|_| Invalid::Damaged)?))
        })
    }

    pub(super) fn remove(&self, name: &FeedName) {
        self.0.queue(name.as_str(), Change::Remove);
    }
}

const HEADING: &str = "# graticule-feed 1 ";
const HEADING_BYTES_MAX: usize = 64;
