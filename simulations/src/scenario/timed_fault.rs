//! When faults occur, and how often.

use std::time::Duration;

use graticule_node_core::document::reading::{Located, Location, Node};

use super::Fault;
use super::context::{Context, entry};
use super::form::{Flat, Kind};
use super::period::{check_begin, time_at};
use super::table::written;
use super::values::{moment, span};

written! {
    /// A fault with its times.
    #[derive(Debug, Clone, PartialEq)]
    pub struct TimedFault {
        /// The location of its kind in the scenario file.
        pub location: Location = Flat(|table| Some(entry(table.source?.1, "kind")?.node.location)),
        /// When it starts, counted from the start of load; before the scenario ends.
        pub at: Duration = moment().required("\"10s\"").check(check_begin),
        /// How long it lasts; until the end of the scenario if absent.
        pub lasts: Option<Duration> = span().optional().named("for"),
        /// The repetition interval, from start to start, and the time when repetition ends.
        pub again: Option<(Duration, Duration)> =
            Flat(|table| Repetition::visit(table).map(|repetition| repetition.every.zip(repetition.until))),
        /// The fault.
        pub fault: Fault = Kind("fault"),
    }
}

written! {
    /// The repetition of a fault.
    struct Repetition {
        /// Repetition interval, from start to start; longer than `for`, and requires `until`.
        every: Option<Duration> = span().optional().check(check_interval),
        /// When repetition ends; requires `every`.
        until: Option<Duration> = moment().optional().check(check_end),
    }
}

fn check_interval(context: &Context<'_>, fault: &Node, every: &Located<Option<Duration>>) {
    let Some(interval) = every.value else { return };
    if entry(fault, "until").is_none() {
        context.diagnostics.error_with(every.location, TOGETHER, "add the other");
    } else if entry(fault, "for").is_none() || time_at(fault, "for").is_some_and(|lasts| lasts >= interval) {
        let help = "make `for` shorter than `every`";
        context.diagnostics.error_with(every.location, "it begins again before it has ended", help);
    }
}

fn check_end(context: &Context<'_>, fault: &Node, until: &Located<Option<Duration>>) {
    let Some(end) = until.value else { return };
    if entry(fault, "every").is_none() {
        context.diagnostics.error_with(until.location, TOGETHER, "add the other");
    } else if let Some(begin) = time_at(fault, "at").filter(|begin| *begin >= end) {
        let message = format!("it ends at {end:?}, and begins at {begin:?}");
        context.diagnostics.error_with(until.location, message, "let `until` be after `at`");
    }
}

impl TimedFault {
    /// Returns the number of occurrences before `end`.
    pub fn count(&self, end: Duration) -> u64 {
        let Some((every, until)) = self.again else { return 1 };
        let span = until.min(end).saturating_sub(self.at).as_nanos();
        // The first one is at `at`, followed by one after every interval that ends before the end.
        span.div_ceil(every.as_nanos().max(1)).max(1).try_into().unwrap_or(u64::MAX)
    }

    /// Returns start and end of every occurrence.
    pub fn times(&self) -> impl Iterator<Item = (Duration, Option<Duration>)> {
        let (every, until) = self.again.unwrap_or((Duration::MAX, Duration::ZERO));
        let next = move |at: &Duration| at.checked_add(every).filter(|next| *next < until);
        let lasts = self.lasts;
        std::iter::successors(Some(self.at), next).map(move |at| (at, lasts.map(|lasts| at + lasts)))
    }
}

const TOGETHER: &str = "`every` and `until` go together";
