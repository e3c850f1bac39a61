//! The last good text of each feed, in `feeds/NAME` of the data directory, after a line that says where it is from.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_policy::policy::{Digest, Feed, FeedName, NetworkList, parse_feed};
use graticule_node_runtime::world::Disk;

#[derive(Debug, Clone)]
pub(super) struct SavedFeeds {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
}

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
        Self { url_tag: Digest::of(format!("{}{}", feed.url.authority, feed.url.target)).prefix(), fetched_s }
    }

    /// Returns the time until `feed` is due. It is due at once if its URL has changed, or the clock has been set back.
    pub(super) fn time_left(self, feed: &Feed, now_s: u64) -> Duration {
        match now_s.checked_sub(self.fetched_s) {
            Some(age_s) if self == Self::new(feed, self.fetched_s) => {
                feed.refresh.saturating_sub(Duration::from_secs(age_s))
            }
            _ => Duration::ZERO,
        }
    }

    fn parse(line: &[u8]) -> Option<Self> {
        let (url_tag, fetched_s) = std::str::from_utf8(line).ok()?.strip_prefix(HEADING)?.split_once(' ')?;
        Some(Self { url_tag: u64::from_str_radix(url_tag, 16).ok()?, fetched_s: fetched_s.parse().ok()? })
    }
}

impl SavedFeeds {
    pub(super) fn new(disk: Arc<dyn Disk>, data: &Path) -> Self {
        Self { disk, directory: data.join("feeds") }
    }

    pub(super) fn save(&self, name: &FeedName, origin: Origin, text: &[u8]) -> io::Result<()> {
        let heading = format!("{HEADING}{:016x} {}\n", origin.url_tag, origin.fetched_s);
        self.disk.create_directory(&self.directory)?;
        self.disk.replace(&self.directory.join(name.as_str()), &[heading.as_bytes(), text].concat())
    }

    pub(super) fn load(&self, name: &FeedName) -> io::Result<(Origin, NetworkList)> {
        let contents =
            self.disk.read(&self.directory.join(name.as_str()), Feed::BYTES_MAX + HEADING_BYTES_MAX)?;
        let mut parts = contents.splitn(2, |byte| *byte == b'\n');
        let origin = parts.next().and_then(Origin::parse);
        let origin = origin.ok_or_else(|| io::Error::other("its first line has an unknown format"))?;
        Ok((origin, parse_feed(parts.next().unwrap_or_default()).map_err(io::Error::other)?))
    }

    pub(super) fn remove(&self, name: &FeedName) -> io::Result<()> {
        match self.disk.remove(&self.directory.join(name.as_str())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

const HEADING: &str = "# graticule-feed 1 ";
const HEADING_BYTES_MAX: usize = 64;
