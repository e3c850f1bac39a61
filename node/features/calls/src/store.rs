//! The state of the call log's thread: takes the calls of all workers in order, and keeps the files of all tenants.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use graticule_node_api::GapCause;
use graticule_node_atomics::Moment;
use graticule_node_calls_core::{Day, Found, Owner, ReportBuilder, Search};
use graticule_node_policy::policy::Policy;
use graticule_node_state::CallBatch;
use tokio::sync::mpsc::Receiver;

use crate::context::Context;
use crate::directory::Directory;
use crate::forwarded::ForwardQueue;
use crate::tenant_log::TenantLog;

mod changes;

#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) directory: Directory,
    pub(crate) forwarded: ForwardQueue,
    is_scanned: bool,
    tenants: BTreeMap<Owner, TenantLog>,
    /// The policy that `tenants` follow.
    policy: Weak<Policy>,
    batches: Receiver<CallBatch>,
    /// The batches whose last calls are too recent, each with the position of the first of these.
    pending: Vec<(CallBatch, usize)>,
    next_write: Moment,
    next_expiry: Moment,
}

impl Store {
    pub(crate) fn new(directory: Directory, batches: Receiver<CallBatch>) -> Self {
        Self {
            directory,
            forwarded: ForwardQueue::default(),
            is_scanned: false,
            tenants: BTreeMap::new(),
            policy: Weak::new(),
            batches,
            pending: Vec::new(),
            next_write: Moment::default(),
            next_expiry: Moment::default(),
        }
    }

    /// Does what is due. Returns whether there is more to do before the next call, policy or [`EXPIRY_INTERVAL`].
    pub(crate) fn maintain(&mut self, context: &Context) -> bool {
        if let Err(error) = self.advance(context, context.now - HOLD_TIME) {
            self.directory.report(&error);
            return true;
        }
        if context.now >= self.next_write {
            self.next_write = context.now + WRITE_INTERVAL;
            self.write(context);
        }
        let is_loading = self.load_some(context);
        if context.now >= self.next_expiry {
            self.next_expiry = context.now + EXPIRY_INTERVAL;
            self.expire(context);
        }
        self.evict();
        is_loading || !self.pending.is_empty() || self.tenants.values().any(|log| log.open.is_some())
    }

    /// Records all calls that have arrived, and writes everything.
    pub(crate) fn finish(&mut self, context: &Context) {
        if let Err(error) = self.advance(context, Moment::MAX) {
            self.directory.report(&error);
        }
        // If the time runs out, the next start completes totals and indexes from the calls.
        for log in self.tenants.values_mut() {
            log.write(&mut self.directory, context);
        }
        for log in self.tenants.values_mut() {
            log.close(&mut self.directory, context);
        }
    }

    pub(crate) fn erase(&mut self, is_erased: impl Fn(&Owner) -> bool, context: &Context) -> io::Result<()> {
        self.advance(context, context.now - HOLD_TIME)?;
        let erased: Vec<_> = self.tenants.keys().filter(|owner| is_erased(owner)).cloned().collect();
        for owner in erased {
            if let Some(log) = self.tenants.get_mut(&owner) {
                log.erase(&mut self.directory)?;
            }
            self.tenants.remove(&owner);
        }
        Ok(())
    }

    pub(crate) fn search(&mut self, owner: &Owner, search: &Search, context: &Context) -> io::Result<Found> {
        self.advance(context, context.now - HOLD_TIME)?;
        context.rules(owner).ok_or_else(gone)?;
        let Some(log) = self.tenants.get_mut(owner) else { return Ok(Found::default()) };
        log.search(search, &mut self.directory, context)
    }

    /// Adds the totals of the last of `days` to a report, as many as one job may read, and removes those days.
    pub(crate) fn report(
        &mut self,
        owner: &Owner,
        days: &mut Vec<Day>,
        builder: &mut ReportBuilder,
        context: &Context,
    ) -> io::Result<()> {
        self.advance(context, context.now - HOLD_TIME)?;
        context.rules(owner).ok_or_else(gone)?;
        let mut rows = 0;
        while rows < ROWS_PER_JOB_MAX
            && let Some(day) = days.pop()
        {
            if let Some(log) = self.tenants.get_mut(owner) {
                rows += log.report(day, builder, &mut self.directory, context)?;
            }
        }
        Ok(())
    }

    /// Returns the tenants whose totals other regions have yet to take over.
    pub(crate) fn moved_away(&self) -> impl Iterator<Item = &Owner> {
        let moved = self.tenants.iter().filter(|(_, log)| log.has_moved_away());
        moved.map(|(owner, _)| owner).filter(|owner| self.directory.disk_usage.has_files(owner))
    }

    /// Runs `job` with the log of a tenant that is in force, after checking its files against the rules.
    pub(crate) fn with_log<T>(
        &mut self,
        owner: &Owner,
        context: &Context,
        job: impl FnOnce(&mut TenantLog, &mut Directory, &Context) -> io::Result<T>,
    ) -> io::Result<T> {
        self.advance(context, context.now - HOLD_TIME)?;
        context.rules(owner).ok_or_else(gone)?;
        let log = self.tenants.entry(owner.clone()).or_insert_with(|| TenantLog::new(owner.clone(), context));
        log.load(&mut self.directory, context)?;
        let result = job(log, &mut self.directory, context);
        self.evict();
        result
    }

    /// Follows the documents, and records the calls that have ended by `until`.
    fn advance(&mut self, context: &Context, until: Moment) -> io::Result<()> {
        if !self.is_scanned {
            self.directory.scan()?;
            self.is_scanned = true;
            let owners = self.directory.disk_usage.owners();
            self.tenants =
                owners.map(|owner| (owner.clone(), TenantLog::new(owner.clone(), context))).collect();
        }
        if self.policy.as_ptr() != Arc::as_ptr(&context.policy) {
            self.policy = Arc::downgrade(&context.policy);
            for log in self.tenants.values_mut() {
                log.follow(&mut self.directory, context);
            }
        }
        let mut pending = std::mem::take(&mut self.pending);
        for _ in 0..self.batches.len() {
            let Ok(mut batch) = self.batches.try_recv() else { break };
            for ((id, life), calls) in std::mem::take(&mut batch.lost) {
                self.change(&Owner { id, life }, calls, context, |log, directory| {
                    log.lose(calls, directory, context)
                });
            }
            pending.push((batch, 0));
        }
        self.record(&mut pending, until, context);
        pending.retain(|(batch, next)| *next < batch.calls().len());
        self.pending = pending;
        Ok(())
    }

    fn record(&mut self, pending: &mut [(CallBatch, usize)], until: Moment, context: &Context) {
        let mut due = Vec::new();
        for (batch, next) in pending {
            let batch = &*batch;
            let calls = (*next..batch.calls().len()).map(|position| batch.call(position));
            for batched in calls.take_while(|batched| batched.call.ended <= until) {
                *next += 1;
                if batched.call.is_forwarded {
                    self.forwarded.push(&batched);
                } else {
                    due.push(batched);
                }
            }
        }
        due.sort_by_key(|batched| (batched.call.tenant, batched.call.ended));
        let by_tenant =
            due.chunk_by(|a, b| a.call.tenant == b.call.tenant && Arc::ptr_eq(a.policy, b.policy));
        for calls in by_tenant.flat_map(|calls| calls.chunks(CALLS_PER_EVICTION_MAX)) {
            let Some(tenant) = calls[0].policy.tenant(calls[0].call.tenant) else { continue };
            let record =
                |log: &mut TenantLog, directory: &mut Directory| log.record(calls, directory, context);
            self.change(&Owner::of(tenant), calls.len() as u64, context, record);
            self.evict();
        }
    }

    /// Changes the log of a tenant that is in force. If that fails, so many `calls` are lost.
    fn change(
        &mut self,
        owner: &Owner,
        calls: u64,
        context: &Context,
        change: impl FnOnce(&mut TenantLog, &mut Directory) -> io::Result<()>,
    ) {
        if context.rules(owner).is_none() {
            return;
        }
        let log = self.tenants.entry(owner.clone()).or_insert_with(|| TenantLog::new(owner.clone(), context));
        if let Err(error) = change(log, &mut self.directory) {
            self.directory.report(&error);
            self.directory.counts.lost.fetch_add(calls, Ordering::Relaxed);
        }
    }

    /// Appends new calls to their files, saves some totals, and closes the days that have been unused the longest.
    fn write(&mut self, context: &Context) {
        let mut open = Vec::new();
        for log in self.tenants.values_mut().filter(|log| log.open.is_some()) {
            log.write(&mut self.directory, context);
            open.push(log);
        }
        open.sort_by_key(|log| log.open.as_ref().and_then(|day| day.unsaved_since));
        let is_due = |since: Moment| context.now.since(since) >= SAVE_INTERVAL;
        let due = open
            .iter_mut()
            .filter_map(|log| log.open.as_mut())
            .filter(|day| day.unsaved_since.is_some_and(is_due));
        for day in due.take(SAVES_PER_WRITE_MAX) {
            day.save(&mut self.directory, context.now);
        }
        open.sort_by_key(|log| std::cmp::Reverse(log.open.as_ref().map(|day| day.used_at)));
        let mut rows = 0;
        let mut closed = 0;
        for log in open {
            let Some(day) = &log.open else { continue };
            rows += day.totals.row_count() + OPEN_DAY_COST_ROWS;
            let is_idle = context.now.since(day.used_at) >= IDLE_TIME && day.unsaved_since.is_none();
            if rows > OPEN_ROWS_MAX || (is_idle || log.is_absent()) && closed < SAVES_PER_WRITE_MAX {
                log.close(&mut self.directory, context);
                closed += 1;
            }
        }
    }

    /// Checks the files of some tenants, and returns whether others are left.
    fn load_some(&mut self, context: &Context) -> bool {
        let mut loaded = 0;
        for log in self.tenants.values_mut().filter(|log| log.needs_loading()) {
            if loaded == LOADS_PER_JOB_MAX {
                return true;
            }
            match log
                .load(&mut self.directory, context)
                .and_then(|()| log.expire(&mut self.directory, context))
            {
                Ok(()) => loaded += 1,
                Err(error) => self.directory.report(&error),
            }
        }
        false
    }

    fn expire(&mut self, context: &Context) {
        let directory = &mut self.directory;
        self.tenants.retain(|owner, log| {
            if let Err(error) = log.expire(directory, context) {
                directory.report(&error);
            }
            log.open.is_some() || directory.disk_usage.has_files(owner)
        });
    }

    fn evict(&mut self) {
        while let Some(victim) = self.directory.disk_usage.victim(self.directory.bytes_max) {
            let last_us = self.tenants.get(&victim.owner).and_then(|log| log.last_us(&victim));
            self.directory.note_loss(&victim, GapCause::Evicted, last_us);
            let deleted = match self.tenants.get_mut(&victim.owner) {
                Some(log) => log.delete(&victim, &mut self.directory),
                None => self.directory.remove(&victim),
            };
            if let Err(error) = deleted {
                self.directory.report(&error);
                break;
            }
            self.directory.counts.evicted_files.fetch_add(1, Ordering::Relaxed);
        }
        self.directory.counts.bytes.store(self.directory.disk_usage.bytes(), Ordering::Relaxed);
    }
}

fn gone() -> io::Error {
    io::Error::other("the tenant or its portal was removed")
}

/// How long a call waits for earlier ones of other workers, which hand theirs over every 250 ms.
const HOLD_TIME: Duration = Duration::from_millis(350);
/// A crash of the process loses the calls of about this time.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_INTERVAL: Duration = Duration::from_secs(30);
/// Each takes two syncs.
const SAVES_PER_WRITE_MAX: usize = 16;
pub(crate) const EXPIRY_INTERVAL: Duration = Duration::from_mins(1);
const IDLE_TIME: Duration = Duration::from_mins(10);
/// The rows of all open days, which take about 300 bytes each.
const OPEN_ROWS_MAX: usize = 500_000;
/// What an open day takes beside its rows.
const OPEN_DAY_COST_ROWS: usize = 30;
const LOADS_PER_JOB_MAX: usize = 64;
const ROWS_PER_JOB_MAX: usize = 50_000;
const CALLS_PER_EVICTION_MAX: usize = 1_024;

#[cfg(test)]
mod tests;
