//! Answers queries about a departed disk from the archive, under the tenant's present rules.

use std::cmp::Reverse;
use std::io;
use std::ops::Range;

use futures_util::{StreamExt, stream};
use graticule_node_api::GapCause;
use graticule_node_archive::{ArchiveError, TenantLife};
use graticule_node_calls_core::{
    Day, DayTotals, Found, Owner, Report, ReportBuilder, Search, Searcher, SegmentWriter, UsageQuery,
};
use graticule_node_control::disks::{Checkpoint, DiskArchive, Figures, Object, Rows};
use graticule_node_data::DiskId;

use super::{CALLS, TOTALS, span_of_day, tenant_life};
use crate::context::{Context, Rules};

/// What the archive has of one tenant and disk.
#[derive(Debug, Clone)]
pub(crate) struct Departed {
    archive: DiskArchive,
    disk: DiskId,
    tenant: TenantLife,
    rules: Rules,
    /// Older calls have expired.
    expiry_us: u64,
}

impl Departed {
    /// Returns `None` if the tenant or its portal is gone.
    pub(crate) fn new(archive: DiskArchive, disk: DiskId, owner: &Owner, context: &Context) -> Option<Self> {
        let rules = context.rules(owner)?;
        Some(Self {
            archive,
            disk,
            tenant: tenant_life(owner),
            expiry_us: context.expiry_us(rules.retention()),
            rules,
        })
    }

    pub(crate) async fn checkpoint(&self) -> Result<Option<Checkpoint>, ArchiveError> {
        self.archive.checkpoint(CALLS, self.disk).await
    }

    pub(crate) async fn report(&self, query: UsageQuery) -> Result<Report, ArchiveError> {
        let objects = self.archive.list(TOTALS, &self.disk.to_string()).await?;
        let mut readings = Vec::new();
        for objects in objects.chunk_by(Object::is_beside) {
            if let Some(day) = Day::parse(&objects[0].partition).filter(|day| query.days.contains(*day)) {
                readings.push(async move { (day, self.archive.rows(TOTALS, objects, &self.tenant).await) });
            }
        }
        let mut readings = stream::iter(readings).buffered(CONCURRENT_READS_MAX);
        let mut builder = ReportBuilder::new(query);
        while let Some((day, rows)) = readings.next().await {
            let Some((_, file)) = rows?.pop_first() else { continue };
            let this = self.clone();
            let adding = self.archive.compute_briefly(move || {
                let totals = DayTotals::decode(&file).map_err(io::Error::other)?;
                if this.rules.permit(&totals.scopes) {
                    builder.add(day, &totals);
                } else {
                    this.note_forbidden(Figures::DailyTotals, day);
                }
                Ok(builder)
            });
            builder = adding.await?;
        }
        self.archive.compute_briefly(move || Ok(builder.finish())).await
    }

    /// Reads the newest bundles first, until the page is full or the search has cost enough.
    pub(crate) async fn search(&self, search: Search) -> Result<Found, ArchiveError> {
        let mut objects = self.archive.list(CALLS, &self.disk.to_string()).await?;
        objects.retain(|object| {
            object.oldest < search.before_us && Day::parse(&object.partition) >= Some(Day::of(self.expiry_us))
        });
        let mut readings = Vec::new();
        for object in objects.chunks(1).rev() {
            readings.push(self.archive.rows(CALLS, object, &self.tenant));
        }
        let mut readings = stream::iter(readings).buffered(CONCURRENT_SEARCHES_MAX);
        let mut found = Found::default();
        let mut bytes = 0;
        while found.horizon_us.is_none()
            && let Some(rows) = readings.next().await
        {
            let rows = rows?;
            bytes += rows.values().map(Vec::len).sum::<usize>();
            let is_last = bytes >= SEARCH_BYTES_MAX;
            let this = self.clone();
            let search = search.clone();
            found = self.archive.compute_briefly(move || this.scan(&rows, &search, found, is_last)).await?;
        }
        Ok(found)
    }

    fn scan(&self, segments: &Rows, search: &Search, mut found: Found, is_last: bool) -> io::Result<Found> {
        let limit = search.limit.min(Search::LIMIT_MAX);
        let mut searched_us = search.before_us;
        for file in segments.values().rev() {
            let index = SegmentWriter::resume(file).map_err(io::Error::other)?.index();
            let Some(times_us) = index.times_us() else { continue };
            searched_us = searched_us.min(*times_us.start());
            if !self.rules.permit(index.scopes()) {
                self.note_forbidden(Figures::Calls, Day::of(*times_us.end()));
                continue;
            }
            let mut searcher = Searcher::new(search, self.expiry_us, u64::MAX);
            searcher.scan(&index, |range: Range<u64>| {
                io::Result::Ok(
                    file.get(range.start as usize..range.end as usize).unwrap_or_default().to_vec(),
                )
            })?;
            // Segments overlap if a save was repeated. A tenant has at most one call at each time.
            found.calls.extend(searcher.finish().calls);
            found.calls.sort_by_key(|call| Reverse(call.time_us));
            found.calls.dedup_by_key(|call| call.time_us);
            found.calls.truncate(limit + 1);
            if let Some(beyond) = found.calls.get(limit) {
                found.horizon_us = Some(beyond.time_us);
                return Ok(found);
            }
        }
        found.horizon_us = (is_last && searched_us < search.before_us).then_some(searched_us);
        Ok(found)
    }

    fn note_forbidden(&self, figures: Figures, day: Day) {
        self.archive.disks.note_loss(figures, GapCause::Moved, Some(&self.tenant), span_of_day(day));
    }
}

const CONCURRENT_READS_MAX: usize = 16;
/// A tenant's part of a bundle of calls can be large.
const CONCURRENT_SEARCHES_MAX: usize = 4;
const SEARCH_BYTES_MAX: usize = 16 << 20;
