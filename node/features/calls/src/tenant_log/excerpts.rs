//! Copies a tenant's totals and new calls of one day for the archive.

use std::io;

use graticule_node_calls_core::Part;
use graticule_node_data::Loaded;

use super::{Segment, TenantLog, read_range, read_segment};
use crate::archive::{Backlog, Changes, tenant_life};
use crate::context::Context;
use crate::directory::Directory;

impl TenantLog {
    /// Returns `false` if there was no room for all calls.
    pub(crate) fn collect(
        &mut self,
        mut backlog: Backlog,
        changes: &mut Changes,
        directory: &mut Directory,
        context: &Context,
    ) -> io::Result<bool> {
        self.load(directory, context)?;
        self.write(directory, context);
        // The archive would refuse a tenant that is not in force, so its backlog waits.
        let (Some(_), Some(catalogue)) = (&self.rules, &self.catalogue) else { return Ok(true) };
        let day = changes.day;
        for (&(_, number), times_us) in catalogue.segments.range((day, 0)..=(day, u32::MAX)) {
            if *times_us.end() <= backlog.saved_us {
                continue;
            }
            if !changes.has_room() {
                changes.receipts.push((self.owner.clone(), Backlog { version: 0, ..backlog }));
                return Ok(false);
            }
            self.copy_calls(number, backlog.saved_us, changes, directory)?;
            backlog.saved_us = *times_us.end();
        }
        let totals = match self.open.as_ref().filter(|open| open.day == day) {
            Some(open) => Some(open.totals.encode()),
            None => directory.read(&self.owner.file(day, Part::Totals), Ok)?.current(),
        };
        if let Some(totals) = totals {
            changes.bytes += totals.len();
            changes.totals.insert(tenant_life(&self.owner), String::new(), totals);
        }
        changes.receipts.push((self.owner.clone(), backlog));
        Ok(true)
    }

    fn copy_calls(
        &self,
        number: u32,
        after_us: u64,
        changes: &mut Changes,
        directory: &mut Directory,
    ) -> io::Result<()> {
        let name = self.owner.file(changes.day, Part::Calls(number));
        let segment = match self.open.as_ref().and_then(|open| open.index_of(name.day, number)) {
            Some(index) => Loaded::Current(Segment { index, file: None }),
            None => read_segment(&self.owner, name.day, number, directory)?,
        };
        let Loaded::Current(Segment { index, mut file }) = segment else { return Ok(()) };
        let range = index.bytes_after(after_us);
        if file.is_none() && range.start < super::OPENING_COST_BYTES {
            file = Some(directory.read(&name, Ok)?.current().unwrap_or_default());
        }
        let frames = match file {
            Some(file) => file.get(range.start as usize..).unwrap_or_default().to_vec(),
            None => read_range(&*directory.open(&name)?, range)?,
        };
        let mut excerpt = index.excerpt(&frames, after_us);
        if let Some(times_us) = excerpt.times_us() {
            let (first_us, last_us) = times_us.into_inner();
            let (bytes, _) = excerpt.take_unwritten();
            changes.bytes += bytes.len();
            changes.oldest_us = Some(changes.oldest_us.unwrap_or(first_us).min(first_us));
            changes.calls.insert(tenant_life(&self.owner), format!("{last_us:016x}{first_us:016x}"), bytes);
        }
        Ok(())
    }
}
