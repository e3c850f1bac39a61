//! Gives away the totals of a tenant that has left this region, and takes over those of other regions.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use graticule_node_calls_core::{Day, DayTotals, Part};

use super::{TenantLog, note_change};
use crate::context::Context;
use crate::directory::{Directory, FILE_BYTES_MAX};
use crate::open_day::OpenDay;

#[derive(Debug)]
pub(super) struct Handover {
    since: Moment,
    /// When the first attempt has ended since which no day was taken.
    stalled_since: Option<Moment>,
    /// The node that has fetched each day. No other gets it, because both might count it.
    recipients: BTreeMap<Day, NodeName>,
}

impl Handover {
    pub(super) fn new(since: Moment) -> Self {
        Self { since, stalled_since: None, recipients: BTreeMap::new() }
    }
}

impl TenantLog {
    pub(crate) fn has_moved_away(&self) -> bool {
        self.handover.is_some()
    }

    pub(super) fn is_handover_overdue(&self, now: Moment) -> bool {
        self.handover.as_ref().is_some_and(|handover| now.since(handover.since) >= HANDOVER_TIME_MAX)
    }

    /// Returns the days that have totals.
    pub(crate) fn days(&self, directory: &Directory) -> Vec<Day> {
        let files = directory.disk_usage.files(&self.owner).into_iter();
        files.filter(|name| name.part == Part::Totals).map(|name| name.day).collect()
    }

    /// Returns the file of a day's totals, if `recipient` may take them over.
    pub(crate) fn give(
        &mut self,
        day: Day,
        recipient: &NodeName,
        directory: &mut Directory,
    ) -> io::Result<Option<Vec<u8>>> {
        let Some(handover) = &mut self.handover else { return Ok(None) };
        let Some(file) = directory.read(&self.owner.file(day, Part::Totals), Ok)?.current() else {
            return Ok(None);
        };
        let first = handover.recipients.entry(day).or_insert_with(|| recipient.clone());
        Ok((*first == *recipient).then_some(file))
    }

    /// Deletes the totals that `recipient` has saved. If the tenant has returned meanwhile, they may have new calls.
    pub(crate) fn finish_giving(
        &mut self,
        day: Day,
        recipient: &NodeName,
        directory: &mut Directory,
    ) -> io::Result<()> {
        let handover =
            self.handover.as_mut().filter(|handover| handover.recipients.get(&day) == Some(recipient));
        let Some(handover) = handover else { return Ok(()) };
        handover.stalled_since = None;
        self.open.take_if(|open| open.day == day);
        self.delete(&self.owner.file(day, Part::Totals), directory)
    }

    /// Ends an attempt to hand over. The rules forbid the remaining totals here, so they do not wait for a region that is down.
    pub(crate) fn end_attempt(&mut self, directory: &mut Directory, context: &Context) -> io::Result<()> {
        let Some(handover) = &mut self.handover else { return Ok(()) };
        if context.now.since(*handover.stalled_since.get_or_insert(context.now)) < STALL_TIME_MAX {
            return Ok(());
        }
        tracing::warn!(tenant = %self.owner.id, "deleting daily totals that no node of the new regions accepts");
        self.erase(directory)
    }

    /// Adds the file of `node` to the totals of a day, and returns when the disk has them. It can be repeated.
    pub(crate) fn inherit(
        &mut self,
        day: Day,
        node: &NodeName,
        file: &[u8],
        directory: &mut Directory,
        context: &Context,
    ) -> io::Result<()> {
        let totals = DayTotals::decode(file).map_err(io::Error::other)?;
        if !self.rules.as_ref().is_some_and(|rules| rules.permit(&totals.scopes)) {
            return Err(io::Error::other("the tenant's rules forbid these totals here"));
        }
        let mut closed = None;
        let open = match self.open.as_deref_mut().filter(|open| open.day == day) {
            Some(open) => open,
            None => closed.insert(OpenDay::read(&self.owner, day, directory, context.now)?),
        };
        if open.is_read_only || open.totals.encode().len() + file.len() > FILE_BYTES_MAX / 2 {
            return Err(io::Error::other("the totals of that day are too large, or of a later release"));
        }
        note_change(open, directory);
        open.totals.inherit(node.as_str(), &totals);
        open.touch(context.now);
        if let Some(catalogue) = &mut self.catalogue {
            catalogue.scopes.extend(open.totals.scopes.iter().cloned());
        }
        if open.save(directory, context.now) {
            Ok(())
        } else {
            Err(io::Error::other("cannot save the totals"))
        }
    }
}

/// Enough for a recipient to restart.
const STALL_TIME_MAX: Duration = Duration::from_mins(1);
/// The limit for a handover that is still under way, as for the names of applications.
const HANDOVER_TIME_MAX: Duration = Duration::from_hours(1);
