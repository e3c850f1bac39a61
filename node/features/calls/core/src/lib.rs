//! The formats and queries of the call log and the daily totals.
//!
//! The calls of one tenant and day are appended to *segments*. A segment consists of *blocks* of about a thousand calls,
//! and its [`Index`] says which blocks a search has to read. Calls refer to their consumer, operation and way by *labels*.

mod codec;
mod day;
mod disk_usage;
mod excerpt;
mod file_name;
mod index;
mod label;
mod paging;
mod remark;
mod report;
mod scope;
mod search;
mod segment;
mod tally;
#[cfg(test)]
mod testing;
mod totals;

pub use codec::FormatError;
pub use day::{Day, Days};
pub use disk_usage::DiskUsage;
pub use file_name::{FileName, Owner, Part};
pub use index::Index;
pub use label::{Filter, Operation, Place, Series, Way};
pub use paging::{Cursor, CursorError, merge_pages};
pub use remark::Remark;
pub use report::{Grouping, Report, ReportBuilder, UsageQuery};
pub use scope::Scope;
pub use search::{Found, Search, Searcher};
pub use segment::{Call, SegmentWriter, SeriesKey};
pub use totals::{DayTotals, TotalsKey};
