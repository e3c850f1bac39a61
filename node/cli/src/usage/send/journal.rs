//! The write-ahead log that says which events of a day a metering service has, or may have.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;

use graticule_node_runtime::world::{Disk, DiskFile};
use serde::{Deserialize, Serialize};

use crate::{Failure, display_path};

pub(super) struct Journal {
    name: String,
    /// `None` in a dry run.
    file: Option<Box<dyn DiskFile>>,
    /// The end of the last complete line.
    length: u64,
    states: BTreeMap<String, State>,
    /// The event of each part of a sum.
    sums: BTreeMap<String, String>,
    without_customer: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub(super) enum State {
    Unsent,
    /// The service may have had it since this time.
    Unconfirmed {
        since_s: u64,
    },
    /// It was unsent when the directory was last used, but that may be the time of a backup.
    Stale,
    /// A lost journal may have had it as a part of any sum, so the service would not notice a duplicate.
    Unknown,
    /// Its invoice may be final. Each run decides that anew.
    Late,
    Sent,
    /// The operator does not want it to be sent.
    Skipped,
}

/// A line of the file.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Entry {
    States {
        #[serde(flatten)]
        state: State,
        events: Vec<String>,
    },
    Sums {
        sums: BTreeMap<String, String>,
    },
    WithoutCustomer {
        without_customer: Vec<String>,
    },
}

impl Journal {
    /// Opens or creates the file, and removes a last line that a crash has cut off. A dry run only reads it.
    pub(super) fn open(disk: &dyn Disk, path: &Path, is_dry_run: bool) -> Result<Self, Failure> {
        let name = display_path(path);
        let failed = |error| Failure::with_cause(&name, error);
        #[expect(clippy::disallowed_methods, reason = "an export is not a store")]
        let file = (!is_dry_run).then(|| disk.open(path)).transpose().map_err(failed)?;
        let text = match disk.read(path, BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read.map_err(failed)?,
        };
        let mut journal = Self {
            name: name.clone(),
            file,
            length: 0,
            states: BTreeMap::new(),
            sums: BTreeMap::new(),
            without_customer: BTreeSet::new(),
        };
        for (line, number) in text.split_inclusive(|byte| *byte == b'\n').zip(1_u64..) {
            let end = journal.length + line.len() as u64;
            let entry = serde_json::from_slice(line);
            let is_ended = line.ends_with(b"\n");
            let is_unfinished = !is_ended && entry.as_ref().is_err_and(serde_json::Error::is_eof);
            // A power failure can leave zeros in place of any part of the last line.
            if end == text.len() as u64 && (is_unfinished || line.contains(&0)) {
                if let Some(file) = &journal.file {
                    file.set_length(journal.length).map_err(failed)?;
                }
                break;
            }
            let entry = entry.map_err(|_| {
                Failure::Failed(format!(
                    "{name}:{number}: expected the state of events; repair the line, or delete the file, which \
                     holds the day's events for your decision"
                ))
            })?;
            journal.apply(entry);
            journal.length = end;
            if !is_ended && let Some(file) = &journal.file {
                file.write_all_at(b"\n", end).map_err(failed)?;
                journal.length += 1;
            }
        }
        Ok(journal)
    }

    pub(super) fn state(&self, id: &str) -> State {
        self.states.get(id).copied().unwrap_or(State::Unsent)
    }

    /// Returns the event that has a part, unless the part is new. Without a sum, a part is an event of its own.
    pub(super) fn event_of(&self, part: &str) -> Option<&str> {
        let own = || self.states.get_key_value(part).map(|(id, _)| id);
        self.sums.get(part).or_else(own).map(String::as_str)
    }

    pub(super) fn has_lacked_customer(&self, id: &str) -> bool {
        self.without_customer.contains(id)
    }

    /// Gives an event a state until the journal is closed.
    pub(super) fn assume(&mut self, state: State, id: &str) {
        self.states.insert(id.to_owned(), state);
    }

    /// Changes the state of events durably.
    pub(super) fn record(&mut self, state: State, events: Vec<String>) -> Result<(), Failure> {
        if events.is_empty() { Ok(()) } else { self.append(Entry::States { state, events }) }
    }

    /// Gives parts their events for good, so that a repeated event has the same value.
    pub(super) fn record_sums(&mut self, sums: BTreeMap<String, String>) -> Result<(), Failure> {
        if sums.is_empty() { Ok(()) } else { self.append(Entry::Sums { sums }) }
    }

    pub(super) fn record_without_customer(&mut self, mut events: Vec<String>) -> Result<(), Failure> {
        events.retain(|id| !self.has_lacked_customer(id));
        if events.is_empty() {
            Ok(())
        } else {
            self.append(Entry::WithoutCustomer { without_customer: events })
        }
    }

    fn append(&mut self, entry: Entry) -> Result<(), Failure> {
        if let Some(file) = &self.file {
            let line =
                serde_json::to_string(&entry).map_err(|error| Failure::with_cause(&self.name, error))? + "\n";
            let written = file.write_all_at(line.as_bytes(), self.length).and_then(|()| file.sync());
            written.map_err(|error| Failure::with_cause(&self.name, error))?;
            self.length += line.len() as u64;
        }
        self.apply(entry);
        Ok(())
    }

    fn apply(&mut self, entry: Entry) {
        match entry {
            Entry::States { state, events } => self.states.extend(events.into_iter().map(|id| (id, state))),
            Entry::Sums { sums } => self.sums.extend(sums),
            Entry::WithoutCustomer { without_customer } => self.without_customer.extend(without_customer),
        }
    }
}

impl State {
    pub(super) fn is_final(self) -> bool {
        matches!(self, Self::Sent | Self::Skipped)
    }
}

const BYTES_MAX: usize = 1 << 30;

#[cfg(test)]
mod tests {
    use std::fs;

    use graticule_node_runtime::world::World;

    use super::*;

    #[test]
    fn event_stays_unconfirmed_if_its_receipt_was_cut_off_at_any_byte() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let open = || Journal::open(&*World::system().disk, &path, false).unwrap();
        let unconfirmed = State::Unconfirmed { since_s: 7 };
        open().record(unconfirmed, vec!["a".to_owned()]).unwrap();
        let first = fs::read(&path).unwrap().len();
        open().record(State::Sent, vec!["a".to_owned()]).unwrap();
        let whole = fs::read(&path).unwrap();
        for length in first..whole.len() - 1 {
            for rest in [&b""[..], b"\0\0", b"\0]}\n"] {
                fs::write(&path, [&whole[..length], rest].concat()).unwrap();
                open().record(State::Sent, vec!["b".to_owned()]).unwrap();
                assert_eq!(
                    ["a", "b", "c"].map(|id| open().state(id)),
                    [unconfirmed, State::Sent, State::Unsent]
                );
            }
        }
    }

    #[test]
    fn no_entry_is_lost_if_an_editor_has_changed_the_line_ends() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("journal");
        let open = || Journal::open(&*World::system().disk, &path, false);
        open().unwrap().record(State::Sent, vec!["a".to_owned()]).unwrap();
        fs::write(&path, fs::read_to_string(&path).unwrap().trim_end()).unwrap();
        open().unwrap().record(State::Sent, vec!["b".to_owned()]).unwrap();
        assert_eq!(["a", "b"].map(|id| open().unwrap().state(id)), [State::Sent; 2]);

        let edited = fs::read_to_string(&path).unwrap().replace('\n', "\r");
        fs::write(&path, &edited).unwrap();
        assert!(open().is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), edited);
    }
}
