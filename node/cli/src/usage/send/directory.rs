//! The sender's directory: the records of each day, their journals, and how far they are settled.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use graticule_node_api::UsageRecord;
use graticule_node_runtime::world::{Disk, DiskFile};
use serde::{Deserialize, Serialize};

use super::event::{Customer, Customers, Event, Meter};
use super::journal::{Journal, State};
use super::service::Service;
use crate::usage::days;
use crate::{Failure, display_path};

/// The locked directory of a run. The manual calls it the ledger.
pub(super) struct SenderDirectory<'a> {
    disk: &'a dyn Disk,
    directory: &'a Path,
    progress: Progress,
    _lock: Box<dyn DiskFile>,
}

/// The contents of [`PROGRESS_FILE`].
#[derive(Serialize, Deserialize)]
struct Progress {
    format: u32,
    service: Service,
    /// The keys of the amounts that runs have billed.
    meters: BTreeSet<String>,
    last_run_s: Option<u64>,
    /// When the operator last said that the directory was lost or restored, or 0.
    restored_s: u64,
    days: BTreeMap<String, DayProgress>,
}

#[derive(Default, Serialize, Deserialize)]
struct DayProgress {
    /// All events of the records before this position are sent or skipped.
    settled_bytes: u64,
    /// Whether records or the journal were deleted, so that a record which seems new may be billed already.
    is_pruned: bool,
}

/// The events of a day that are neither sent nor skipped.
pub(super) struct Backlog {
    pub(super) journal: Journal,
    /// Earlier records may have been sent without an entry in the journal.
    complete_since_s: u64,
    pub(super) events: Vec<Event>,
    /// The tenants whose events are not among `events`, because they lack a customer.
    pub(super) without_customer: BTreeSet<String>,
    /// The ids of the events of tenants that are not billed.
    free: Vec<String>,
    /// The ids of all these events.
    pub(super) ids: BTreeSet<String>,
    /// The length of the day's file; `None` if it has more than [`BACKLOG_EVENTS_MAX`] such events.
    length: Option<u64>,
}

impl<'a> SenderDirectory<'a> {
    /// Opens or creates the directory, and locks it.
    pub(super) fn open(disk: &'a dyn Disk, directory: &'a Path, service: Service) -> Result<Self, Failure> {
        let name = display_path(directory);
        disk.create_directory(directory)
            .map_err(|error| Failure::with_cause(format!("cannot create the directory {name}"), error))?;
        #[expect(clippy::disallowed_methods, reason = "an export is not a store")]
        let lock = disk.open(&directory.join(LOCK_FILE)).map_err(|error| match error.kind() {
            ErrorKind::ResourceBusy => {
                Failure::with_cause(&name, "another run is sending; wait until it has ended")
            }
            _ => Failure::with_cause(&name, error),
        })?;
        let progress = Progress::read(disk, &directory.join(PROGRESS_FILE), service)?;
        Ok(Self { disk, directory, progress, _lock: lock })
    }

    /// Fails if a meter of earlier runs is missing, because this run would settle records without billing that amount.
    pub(super) fn adopt_meters(&mut self, meters: &[Meter]) -> Result<(), Failure> {
        let keys: BTreeSet<_> = meters.iter().map(|meter| meter.key().to_owned()).collect();
        if let Some(key) = self.progress.meters.difference(&keys).next() {
            return Err(Failure::Failed(format!(
                "{}: earlier runs have billed `{key}`; pass it with --meter, or to stop billing it, remove it from \
                 `meters` in this file",
                display_path(&self.directory.join(PROGRESS_FILE))
            )));
        }
        self.progress.meters = keys;
        Ok(())
    }

    pub(super) fn last_run_s(&self) -> Option<u64> {
        self.progress.last_run_s
    }

    pub(super) fn note_restore(&mut self, now_s: u64) -> Result<(), Failure> {
        self.progress.restored_s = now_s;
        self.save()
    }

    pub(super) fn begin_run(&mut self, now_s: u64) -> Result<(), Failure> {
        self.progress.last_run_s = Some(now_s);
        self.save()
    }

    /// Returns the days that may have a backlog, and notes those whose files were deleted or shortened.
    pub(super) fn unsettled_days(&mut self) -> Result<Vec<String>, Failure> {
        let mut lengths = BTreeMap::new();
        for day in days::list(self.disk, self.directory)? {
            let length = days::open(self.disk, self.directory, &day)?.length()?;
            lengths.insert(day, length);
        }
        for (day, known) in &mut self.progress.days {
            if lengths.get(day).is_none_or(|length| *length < known.settled_bytes) {
                *known = DayProgress { settled_bytes: 0, is_pruned: true };
            }
            known.is_pruned |= self.disk.stamp(&journal_path(self.directory, day)).is_err();
        }
        lengths.retain(|day, length| {
            self.progress.days.get(day).is_none_or(|known| known.settled_bytes < *length)
        });
        self.save()?;
        Ok(lengths.into_keys().collect())
    }

    pub(super) fn backlog(
        &mut self,
        day: &str,
        meters: &[Meter],
        customers: &Customers,
    ) -> Result<Backlog, Failure> {
        let DayProgress { settled_bytes, is_pruned } = *self.progress.days.entry(day.to_owned()).or_default();
        let mut backlog = Backlog {
            journal: Journal::open(self.disk, &journal_path(self.directory, day))?,
            complete_since_s: if is_pruned { u64::MAX } else { self.progress.restored_s },
            events: Vec::new(),
            without_customer: BTreeSet::new(),
            free: Vec::new(),
            ids: BTreeSet::new(),
            length: None,
        };
        let mut file = days::open(self.disk, self.directory, day)?;
        let name = file.name().to_owned();
        let mut position = 0;
        let mut added = Ok(());
        file.scan(|id, line| {
            position += line.len() as u64;
            if position > settled_bytes && added.is_ok() && backlog.ids.len() < BACKLOG_EVENTS_MAX {
                added = serde_json::from_slice(line)
                    .map_err(|error| Failure::with_cause(format!("{name}: record {id} is damaged"), error))
                    .and_then(|record| backlog.add(&record, meters, customers));
            }
        })?;
        added?;
        // What an interrupted export has written must be durable before it is billed.
        file.append(std::iter::empty())?;
        if backlog.ids.len() < BACKLOG_EVENTS_MAX {
            backlog.length = Some(file.length()?);
        }
        backlog.journal.record(State::Skipped, std::mem::take(&mut backlog.free))?;
        self.save()?;
        Ok(backlog)
    }

    /// Notes that a day has nothing left to send, if that is so. Returns whether it is.
    pub(super) fn settle(&mut self, day: &str, backlog: &Backlog) -> Result<bool, Failure> {
        let (Some(length), 0) = (backlog.length, backlog.count(|state| !state.is_final())) else {
            return Ok(false);
        };
        self.progress.days.entry(day.to_owned()).or_default().settled_bytes = length;
        self.save().map(|()| true)
    }

    #[expect(clippy::disallowed_methods, reason = "an export is not a store")]
    fn save(&self) -> Result<(), Failure> {
        let path = self.directory.join(PROGRESS_FILE);
        let write = || self.disk.replace(&path, &serde_json::to_vec(&self.progress)?);
        write().map_err(|error| Failure::with_cause(display_path(&path), error))
    }
}

impl Progress {
    fn read(disk: &dyn Disk, path: &Path, service: Service) -> Result<Self, Failure> {
        let name = display_path(path);
        let progress = match disk.read(path, PROGRESS_BYTES_MAX) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| Failure::with_cause(&name, error))?,
            Err(error) if error.kind() == ErrorKind::NotFound => Self {
                format: FORMAT,
                service,
                meters: BTreeSet::new(),
                last_run_s: None,
                restored_s: 0,
                days: BTreeMap::new(),
            },
            Err(error) => return Err(Failure::with_cause(name, error)),
        };
        if progress.format != FORMAT {
            return Err(Failure::with_cause(name, "a later release has written it; send with that release"));
        }
        if progress.service != service {
            return Err(Failure::Failed(format!(
                "{name}: the directory is for {:?}, and each event goes to one service; to send all further events to \
                 {service:?}, change `service` in this file",
                progress.service
            )));
        }
        Ok(progress)
    }
}

impl Backlog {
    pub(super) fn count(&self, is_counted: impl Fn(State) -> bool) -> usize {
        self.ids.iter().filter(|id| is_counted(self.journal.state(id))).count()
    }

    /// Gives the selected events a new state.
    pub(super) fn change(
        &mut self,
        new: State,
        is_selected: impl Fn(&str, State) -> bool,
    ) -> Result<(), Failure> {
        let selected =
            self.ids.iter().filter(|id| is_selected(id, self.journal.state(id))).cloned().collect();
        self.journal.record(new, selected)
    }

    fn add(&mut self, record: &UsageRecord, meters: &[Meter], customers: &Customers) -> Result<(), Failure> {
        let start_s = days::start_s(record)?;
        for meter in meters.iter().filter(|meter| meter.value(record) > 0) {
            let id = meter.event_id(record);
            if self.journal.state(&id).is_final() || !self.ids.insert(id.clone()) {
                continue;
            }
            if start_s < self.complete_since_s {
                self.journal.assume(State::Unconfirmed { since_s: start_s }, &id);
            }
            match customers.of(record) {
                Customer::Billed(customer) => self.events.push(meter.event(record, start_s, customer)),
                Customer::Free => self.free.push(id),
                Customer::Unknown(tenant) => {
                    self.without_customer.insert(tenant);
                }
            }
        }
        Ok(())
    }
}

fn journal_path(directory: &Path, day: &str) -> PathBuf {
    days::path(directory, day).with_extension("journal")
}

const PROGRESS_FILE: &str = "sender.json";
const LOCK_FILE: &str = "sender.lock";
const FORMAT: u32 = 1;
const PROGRESS_BYTES_MAX: usize = 16 << 20;
/// Further events of a day wait for the next run.
const BACKLOG_EVENTS_MAX: usize = 1_000_000;
