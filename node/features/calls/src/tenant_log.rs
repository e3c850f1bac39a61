//! The files of one tenant: checks them against its rules, repairs them after a crash, and answers queries from them.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_node_api::GapCause;
use graticule_node_atomics::Moment;
use graticule_node_calls_core::{
    Day, DayTotals, Days, FileName, FormatError, Found, Index, Owner, Part, ReportBuilder, Scope, Search,
    Searcher, SegmentWriter,
};
use graticule_node_data::Loaded;
use graticule_node_policy::policy::Portal;
use graticule_node_runtime::world::DiskFile;
use graticule_node_state::BatchedCall;

use crate::archive::Backlog;
use crate::context::{Context, Rules};
use crate::directory::{Directory, FILE_BYTES_MAX};
use crate::open_day::{Catalogue, Files, OpenDay, seal};

mod excerpts;
mod handover;

use handover::Handover;

#[derive(Debug)]
pub(crate) struct TenantLog {
    owner: Owner,
    /// `None` while the tenant is not in force.
    rules: Option<Rules>,
    /// Since when it has not been in force, or has had no portal.
    absent_since: Option<Moment>,
    /// Only while the tenant has moved to other regions.
    handover: Option<Handover>,
    /// `None` until the files have been checked against the rules.
    catalogue: Option<Catalogue>,
    /// Only with a catalogue.
    pub(crate) open: Option<Box<OpenDay>>,
}

impl TenantLog {
    pub(crate) fn new(owner: Owner, context: &Context) -> Self {
        let rules = context.rules_of_any(&owner);
        let absent_since = (!rules.as_ref().is_some_and(Rules::has_portal)).then_some(context.now);
        let handover = rules.as_ref().is_some_and(Rules::has_moved_away).then(|| Handover::new(context.now));
        Self { owner, rules, absent_since, handover, catalogue: None, open: None }
    }

    /// Takes over the current rules. If they forbid something that the files have, these must be loaded again.
    pub(crate) fn follow(&mut self, directory: &mut Directory, context: &Context) {
        let rules = context.rules_of_any(&self.owner);
        if rules.as_ref().zip(self.rules.as_ref()).is_some_and(|(new, old)| new.is_same(old)) {
            return;
        }
        let is_absent = !rules.as_ref().is_some_and(Rules::has_portal);
        self.absent_since = is_absent.then(|| self.absent_since.unwrap_or(context.now));
        if let Some(rules) = &rules {
            let earlier = self.handover.take();
            self.handover =
                rules.has_moved_away().then(|| earlier.unwrap_or_else(|| Handover::new(context.now)));
        }
        if let Some(open) = &mut self.open {
            open.forget_series();
        }
        if let Some((rules, catalogue)) = rules.as_ref().zip(self.catalogue.as_ref())
            && !rules.permit(&catalogue.scopes)
        {
            self.close(directory, context);
            self.catalogue = None;
        }
        self.rules = rules;
    }

    /// Returns whether the tenant or its portal is gone, so that no further call is recorded.
    pub(crate) fn is_absent(&self) -> bool {
        self.absent_since.is_some()
    }

    pub(crate) fn needs_loading(&self) -> bool {
        self.catalogue.is_none() && self.rules.is_some()
    }

    /// Reads all files if that is needed. Deletes those that the rules forbid, and completes the totals of the others.
    pub(crate) fn load(&mut self, directory: &mut Directory, context: &Context) -> io::Result<()> {
        let Some(rules) = self.rules.clone().filter(|_| self.catalogue.is_none()) else { return Ok(()) };
        let mut catalogue = Catalogue::default();
        let mut unsaved = None;
        let names = directory.disk_usage.files(&self.owner);
        for names in names.chunk_by(|a, b| a.day == b.day) {
            let files = &mut Files { directory, catalogue: &mut catalogue, context };
            let mut day = load_day(names, &rules, files)?;
            if !day.save(directory, context.now) {
                unsaved = Some(Box::new(day));
            }
        }
        self.catalogue = Some(catalogue);
        self.open = unsaved;
        Ok(())
    }

    /// Records calls that are ordered by time.
    pub(crate) fn record(
        &mut self,
        mut calls: &[BatchedCall<'_>],
        directory: &mut Directory,
        context: &Context,
    ) -> io::Result<()> {
        let Some(rules) = self.rules.clone().filter(Rules::has_portal) else { return Ok(()) };
        let time_us = |batched: &BatchedCall<'_>| context.wall_us_at(batched.call.ended);
        while let Some(first) = calls.first() {
            let day = self.open_at(time_us(first), directory, context)?;
            let (of_day, later) =
                calls.split_at(calls.partition_point(|batched| Day::of(time_us(batched)) <= day));
            self.with_open(directory, context, |open, files| {
                note_change(open, files.directory);
                for batched in of_day {
                    open.record(batched, time_us(batched), &rules, files);
                }
            });
            directory.counts.calls.fetch_add(of_day.len() as u64, Ordering::Relaxed);
            calls = later;
        }
        Ok(())
    }

    /// Counts calls that have never reached this thread.
    pub(crate) fn lose(
        &mut self,
        calls: u64,
        directory: &mut Directory,
        context: &Context,
    ) -> io::Result<()> {
        if !self.rules.as_ref().is_some_and(|rules| rules.permit(std::iter::empty())) {
            return Ok(());
        }
        self.open_at(context.wall_us, directory, context)?;
        self.with_open(directory, context, |open, files| {
            note_change(open, files.directory);
            open.lose(calls, files);
        });
        Ok(())
    }

    pub(crate) fn write(&mut self, directory: &mut Directory, context: &Context) {
        self.with_open(directory, context, OpenDay::write);
    }

    /// Writes everything, and frees the memory of the open day.
    pub(crate) fn close(&mut self, directory: &mut Directory, context: &Context) {
        if let Some((open, catalogue)) = self.open.take().zip(self.catalogue.as_mut())
            && !open.close(&mut Files { directory, catalogue, context })
        {
            // Loading counts the calls again, as after a crash.
            self.catalogue = None;
        }
    }

    /// Deletes the files that are older than their retention, or all if the tenant has been absent for long.
    pub(crate) fn expire(&mut self, directory: &mut Directory, context: &Context) -> io::Result<()> {
        if self.absent_since.is_some_and(|since| context.now.since(since) >= ABSENCE_MAX) {
            return self.erase(directory);
        }
        if self.is_handover_overdue(context.now) && directory.disk_usage.has_files(&self.owner) {
            tracing::warn!(tenant = %self.owner.id, "deleting daily totals that the new regions have not taken over");
            return self.erase(directory);
        }
        // A clock that is wrong must not delete anything.
        let context = Context { wall_us: context.wall_us.min(context.passed_us), ..context.clone() };
        let expiry_us =
            context.expiry_us(self.rules.as_ref().map_or(Some(Portal::CALLS_MAX), Rules::retention));
        let oldest_totals = Days::last(Days::COUNT_MAX, context.wall_us / 1_000_000).oldest();
        for name in directory.disk_usage.files(&self.owner) {
            let is_expired = match name.part {
                Part::Totals => name.day < oldest_totals,
                Part::Calls(number) | Part::Index(number) => {
                    let times_us =
                        self.catalogue.as_ref().and_then(|known| known.segments.get(&(name.day, number)));
                    times_us.map_or(name.day < Day::of(expiry_us), |times_us| *times_us.end() < expiry_us)
                }
            };
            if is_expired {
                self.delete(&name, directory)?;
            }
        }
        Ok(())
    }

    pub(crate) fn erase(&mut self, directory: &mut Directory) -> io::Result<()> {
        self.open = None;
        self.catalogue = None;
        directory.disk_usage.files(&self.owner).iter().try_for_each(|name| directory.remove(name))
    }

    /// Returns the time of the last call in a segment.
    pub(crate) fn last_us(&self, name: &FileName) -> Option<u64> {
        let (Part::Calls(number) | Part::Index(number)) = name.part else { return None };
        Some(*self.catalogue.as_ref()?.segments.get(&(name.day, number))?.end())
    }

    /// Deletes a file of totals, or a segment with its index.
    pub(crate) fn delete(&mut self, name: &FileName, directory: &mut Directory) -> io::Result<()> {
        let (Part::Calls(number) | Part::Index(number)) = name.part else {
            if let Some(catalogue) = &mut self.catalogue {
                catalogue.lost_calls.remove(&name.day);
            }
            return directory.remove(name);
        };
        if let Some(open) = &mut self.open {
            open.abandon(name.day, number);
        }
        if let Some(catalogue) = &mut self.catalogue {
            catalogue.segments.remove(&(name.day, number));
        }
        remove_segment(&self.owner, name.day, number, directory)
    }

    pub(crate) fn search(
        &mut self,
        search: &Search,
        directory: &mut Directory,
        context: &Context,
    ) -> io::Result<Found> {
        self.load(directory, context)?;
        self.write(directory, context);
        let Some((rules, catalogue)) = self.rules.as_ref().zip(self.catalogue.as_ref()) else {
            return Ok(Found::default());
        };
        let expiry_us = context.expiry_us(rules.retention());
        let mut searcher = Searcher::new(search, expiry_us, SEARCH_BYTES_MAX);
        for (&(day, number), times_us) in catalogue.segments.iter().rev() {
            if searcher.enters(times_us) {
                let index = self.open.as_ref().and_then(|open| open.index_of(day, number));
                search_segment(&mut searcher, &self.owner, (day, number), index, directory)?;
            }
        }
        let found = searcher.finish();
        let lost = catalogue.lost_calls.range(Day::of(expiry_us)..).map(|(_, calls)| *calls);
        Ok(Found { lost_calls: lost.fold(found.lost_calls, u64::saturating_add), ..found })
    }

    /// Adds the totals of one day to a report, and returns the number of their rows.
    pub(crate) fn report(
        &mut self,
        day: Day,
        builder: &mut ReportBuilder,
        directory: &mut Directory,
        context: &Context,
    ) -> io::Result<usize> {
        self.load(directory, context)?;
        let mut add = |totals: &DayTotals| {
            builder.add(day, totals);
            totals.row_count()
        };
        if let Some(open) = self.open.as_ref().filter(|open| open.day == day) {
            return Ok(add(&open.totals));
        }
        match directory.read(&self.owner.file(day, Part::Totals), |file| DayTotals::decode(&file))? {
            Loaded::Current(totals) => Ok(add(&totals)),
            Loaded::Absent | Loaded::Discarded => Ok(0),
            Loaded::Newer => Err(io::Error::other(FormatError::Later)),
        }
    }

    /// Opens the day for a call at `time_us`. One that arrives just after the first call of the next day joins that.
    fn open_at(&mut self, time_us: u64, directory: &mut Directory, context: &Context) -> io::Result<Day> {
        self.load(directory, context)?;
        let day = Day::of(time_us);
        if let Some(open) =
            self.open.as_ref().filter(|open| (day..=Day::of(time_us + LATENESS_US_MAX)).contains(&open.day))
        {
            return Ok(open.day);
        }
        self.close(directory, context);
        self.load(directory, context)?;
        let mut open = OpenDay::read(&self.owner, day, directory, context.now)?;
        // The totals may have been evicted.
        let segments =
            self.catalogue.iter().flat_map(|known| known.segments.range((day, 0)..=(day, u32::MAX)));
        open.totals.until_us =
            segments.map(|(_, times_us)| *times_us.end()).fold(open.totals.until_us, u64::max);
        self.open = Some(Box::new(open));
        Ok(day)
    }

    fn with_open(
        &mut self,
        directory: &mut Directory,
        context: &Context,
        change: impl FnOnce(&mut OpenDay, &mut Files<'_>),
    ) {
        if let (Some(open), Some(catalogue)) = (&mut self.open, &mut self.catalogue) {
            change(open, &mut Files { directory, catalogue, context });
        }
    }
}

/// Notes for the archive that a day is about to change.
fn note_change(open: &OpenDay, directory: &mut Directory) {
    if let Some(unarchived) = &mut directory.unarchived {
        let backlog = Backlog { saved_us: open.totals.until_us, version: 0 };
        unarchived.entry((open.day, open.owner.clone())).or_insert(backlog).version += 1;
    }
}

/// Checks the files of one day, which has at least one, and returns its totals with the calls that they have lacked.
fn load_day(names: &[FileName], rules: &Rules, files: &mut Files<'_>) -> io::Result<OpenDay> {
    let Files { directory, catalogue, context } = files;
    let FileName { owner, day, .. } = &names[0];
    let may_keep_unread = rules.permit([&Scope::default()]);
    let totals_name = owner.file(*day, Part::Totals);
    let mut open = OpenDay::read(owner, *day, directory, context.now)?;
    let may_keep_totals = rules.permit(&open.totals.scopes) || rules.has_moved_away();
    if !may_keep_totals || open.is_read_only && !may_keep_unread {
        directory.note_loss(&totals_name, GapCause::Moved, None);
        directory.remove(&totals_name)?;
        open = OpenDay::read(owner, *day, directory, context.now)?;
    }
    for name in names {
        let number = match name.part {
            Part::Calls(number) => number,
            Part::Index(number)
                if directory.disk_usage.length(&owner.file(*day, Part::Calls(number))).is_none() =>
            {
                directory.remove(name)?;
                continue;
            }
            Part::Index(_) | Part::Totals => continue,
        };
        let Segment { index, file } = match read_segment(owner, *day, number, directory)? {
            Loaded::Current(segment) if rules.permit(segment.index.scopes()) => segment,
            Loaded::Newer if may_keep_unread => {
                catalogue.scopes.insert(Scope::default());
                continue;
            }
            loaded => {
                if let Loaded::Current(Segment { index, .. }) = &loaded
                    && rules.has_moved_away()
                    && index.times_us().is_some_and(|times_us| *times_us.end() > open.totals.until_us)
                    && let Loaded::Current(file) = directory.read(name, Ok)?
                {
                    open.totals.catch_up(index, &file);
                    open.touch(context.now);
                }
                if matches!(loaded, Loaded::Current(_) | Loaded::Newer) {
                    directory.note_loss(name, GapCause::Moved, None);
                }
                remove_segment(owner, *day, number, directory)?;
                continue;
            }
        };
        catalogue.scopes.extend(index.scopes().iter().cloned());
        let Some(times_us) = index.times_us() else { continue };
        if file.is_none() {
            directory.disk_usage.set(name, index.bytes());
        } else if index.is_worth_saving() {
            seal(owner, (*day, number), &index, directory);
        }
        if *times_us.end() > open.totals.until_us
            && let Loaded::Current(file) =
                file.map_or_else(|| directory.read(name, Ok), |file| Ok(Loaded::Current(file)))?
        {
            open.totals.catch_up(&index, &file);
            open.touch(context.now);
        }
        catalogue.segments.insert((*day, number), times_us);
    }
    catalogue.scopes.extend(open.totals.scopes.iter().cloned().chain(open.is_read_only.then(Scope::default)));
    if open.totals.lost_calls > 0 {
        catalogue.lost_calls.insert(*day, open.totals.lost_calls);
    }
    Ok(open)
}

struct Segment {
    index: Index,
    /// The contents, if the index was not saved.
    file: Option<Vec<u8>>,
}

fn read_segment(
    owner: &Owner,
    day: Day,
    number: u32,
    directory: &mut Directory,
) -> io::Result<Loaded<Segment>> {
    let saved = directory.read(&owner.file(day, Part::Index(number)), |file| {
        let index = Index::decode(&file)?;
        if index.bytes() > FILE_BYTES_MAX as u64 {
            Err(FormatError::Damaged)
        } else {
            Ok(Segment { index, file: None })
        }
    })?;
    if !matches!(saved, Loaded::Absent | Loaded::Discarded) {
        return Ok(saved);
    }
    directory.read(&owner.file(day, Part::Calls(number)), |file| {
        Ok(Segment { index: SegmentWriter::resume(&file)?.index(), file: Some(file) })
    })
}

fn remove_segment(owner: &Owner, day: Day, number: u32, directory: &mut Directory) -> io::Result<()> {
    directory.remove(&owner.file(day, Part::Index(number)))?;
    directory.remove(&owner.file(day, Part::Calls(number)))
}

/// `index` is that of the open segment.
fn search_segment(
    searcher: &mut Searcher<'_>,
    owner: &Owner,
    (day, number): (Day, u32),
    index: Option<Index>,
    directory: &mut Directory,
) -> io::Result<()> {
    let segment = match index {
        Some(index) => Loaded::Current(Segment { index, file: None }),
        None => read_segment(owner, day, number, directory)?,
    };
    let Loaded::Current(Segment { index, file }) = segment else { return Ok(()) };
    if let Some(file) = file {
        searcher.charge(FILE_COST_BYTES + file.len() as u64);
        let part = |range: Range<u64>| {
            file.get(range.start as usize..range.end as usize).unwrap_or_default().to_vec()
        };
        return searcher.scan(&index, |range| Ok(part(range)));
    }
    let mut opened = None;
    searcher.charge(
        FILE_COST_BYTES + directory.disk_usage.length(&owner.file(day, Part::Index(number))).unwrap_or(0),
    );
    searcher.scan(&index, |range| {
        let file = match opened.take() {
            Some(file) => file,
            None => directory.open(&owner.file(day, Part::Calls(number)))?,
        };
        read_range(&**opened.insert(file), range)
    })?;
    searcher.charge(if opened.is_some() { OPENING_COST_BYTES } else { 0 });
    Ok(())
}

/// Returns nothing of a range that the file lacks, so that its calls count as lost.
fn read_range(file: &dyn DiskFile, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    match file.read_exact_at(&mut bytes, range.start) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(Vec::new()),
        result => result.map(|()| bytes),
    }
}

/// How long the files of a tenant outlast it or its portal. Its document may only be missing, or have a mistake.
const ABSENCE_MAX: Duration = Duration::from_hours(24);
const LATENESS_US_MAX: u64 = 10_000_000;
/// What one search reads at most. It covers the indexes of more than ten million calls.
const SEARCH_BYTES_MAX: u64 = 64 << 20;
/// The number of bytes that take as long to read as finding a file, and as opening one for its blocks.
const FILE_COST_BYTES: u64 = 16 << 10;
const OPENING_COST_BYTES: u64 = 256 << 10;
