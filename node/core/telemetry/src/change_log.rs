//! A map that records when each entry was changed, so that a reader gets all entries once and then only
//! changes.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::str::FromStr;
use std::sync::Arc;

/// A map from keys to values, both as text.
#[derive(Debug, Clone)]
pub struct ChangeLog {
    /// Distinguishes this log from others, such as those of earlier processes.
    id: u64,
    /// The version of the newest change.
    version: u64,
    /// A removed entry has no value. It stays until there are more than [`REMOVALS_MAX`] of them.
    entries: BTreeMap<Arc<str>, (u64, Option<Arc<str>>)>,
    /// The keys of all entries by the version of their last change.
    changed: BTreeMap<u64, Arc<str>>,
    /// The versions in which entries were removed, in ascending order. Some of these entries may have
    /// been added again.
    removals: VecDeque<u64>,
    /// The version of the last removal that is not recorded any more. Readers at earlier positions have
    /// missed it.
    forgotten: u64,
}

/// How far a reader has read a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display("{log:x}-{version}")]
pub struct LogPosition {
    log: u64,
    version: u64,
}

/// The changes since a reader's position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delta {
    /// Whether the delta starts from an empty log, so that the reader must first discard all entries
    /// that it has.
    pub is_complete: bool,
    /// Whether more changes can be read immediately.
    pub has_more: bool,
    /// The position to continue at.
    pub position: LogPosition,
    /// New and changed entries, in the order of their changes.
    pub entries: Vec<(Arc<str>, Arc<str>)>,
    /// The keys of removed entries.
    pub removed: Vec<Arc<str>>,
}

impl ChangeLog {
    /// Creates an empty log. `id` should be different for every log.
    pub fn new(id: u64) -> Self {
        Self {
            id,
            version: 0,
            entries: BTreeMap::new(),
            changed: BTreeMap::new(),
            removals: VecDeque::new(),
            forgotten: 0,
        }
    }

    /// Returns the number of entries, not counting removed ones.
    pub fn len(&self) -> usize {
        self.entries().count()
    }

    /// Returns whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.entries().next().is_none()
    }

    /// Returns all entries, by key.
    pub fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries.iter().filter_map(|(key, (_, value))| Some((&**key, &**value.as_ref()?)))
    }

    /// Sets the value of an entry. Nothing changes if it has this value already.
    pub fn set(&mut self, key: &str, value: &str) {
        let known = self.entries.get_key_value(key);
        if known.is_some_and(|(_, (_, known))| known.as_deref() == Some(value)) {
            return;
        }
        let key = known.map_or_else(|| Arc::from(key), |(key, _)| Arc::clone(key));
        self.change(key, Some(value.into()));
    }

    /// Removes an entry.
    pub fn remove(&mut self, key: &str) {
        let known = self.entries.get_key_value(key).filter(|(_, (_, value))| value.is_some());
        let Some(key) = known.map(|(key, _)| Arc::clone(key)) else { return };
        self.change(key, None);
        self.removals.push_back(self.version);
        while self.removals.len() > REMOVALS_MAX {
            let Some(version) = self.removals.pop_front() else { return };
            // An entry that was added again has a newer version.
            if let Some(key) = self.changed.remove(&version) {
                self.entries.remove(&key);
            }
            self.forgotten = version;
        }
    }

    /// Makes `entries` the only ones whose keys begin with `prefix`.
    pub fn replace(&mut self, prefix: &str, entries: &BTreeMap<String, String>) {
        let known = self.entries.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        let known = known.take_while(|(key, _)| key.starts_with(prefix));
        let gone = known.filter(|(key, _)| !entries.contains_key(&***key)).map(|(key, _)| Arc::clone(key));
        for key in gone.collect::<Vec<_>>() {
            self.remove(&key);
        }
        for (key, value) in entries {
            self.set(key, value);
        }
    }

    /// Drops the entries that were changed longest ago until there are at most `entries_max`. Readers
    /// are not notified, so this is only for records that remain valid.
    pub fn trim(&mut self, entries_max: usize) {
        while self.changed.len() > entries_max
            && let Some((_, key)) = self.changed.pop_first()
        {
            self.entries.remove(&key);
        }
    }

    /// Returns the changes since `position`, or all entries if the position is unknown or too old. A
    /// delta of more than `bytes_max` bytes ends with the entry that reaches the limit.
    pub fn since(&self, position: Option<LogPosition>, bytes_max: usize) -> Delta {
        let known = position.filter(|position| {
            position.log == self.id && (self.forgotten..=self.version).contains(&position.version)
        });
        let read = known.map_or(0, |position| position.version);
        let mut delta = Delta {
            is_complete: known.is_none(),
            has_more: false,
            position: LogPosition { log: self.id, version: self.version },
            entries: Vec::new(),
            removed: Vec::new(),
        };
        let mut bytes = 0;
        for (version, key) in self.changed.range((Bound::Excluded(read), Bound::Unbounded)) {
            if bytes >= bytes_max {
                delta.has_more = true;
                break;
            }
            bytes += key.len();
            match self.entries.get(key) {
                Some((_, Some(value))) => {
                    bytes += value.len();
                    delta.entries.push((Arc::clone(key), Arc::clone(value)));
                }
                // A reader that starts from an empty log does not have this entry.
                _ if delta.is_complete => {}
                _ => delta.removed.push(Arc::clone(key)),
            }
            delta.position.version = *version;
        }
        if !delta.has_more {
            delta.position.version = self.version;
        }
        delta
    }

    fn change(&mut self, key: Arc<str>, value: Option<Arc<str>>) {
        self.version += 1;
        if let Some((before, _)) = self.entries.insert(Arc::clone(&key), (self.version, value)) {
            self.changed.remove(&before);
        }
        self.changed.insert(self.version, key);
    }
}

impl FromStr for LogPosition {
    type Err = LogPositionError;

    fn from_str(text: &str) -> Result<Self, LogPositionError> {
        let numbers = text.split_once('-').and_then(|(log, version)| {
            Some(Self { log: u64::from_str_radix(log, 16).ok()?, version: version.parse().ok()? })
        });
        numbers.ok_or(LogPositionError)
    }
}

/// The error for text that is not a valid [`LogPosition`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a position returned by this API, such as `5f3a-17`")]
pub struct LogPositionError;

/// The maximum number of removed entries that are recorded. A reader that has missed more gets a
/// complete delta.
const REMOVALS_MAX: usize = 1_000;

#[cfg(test)]
mod tests;
