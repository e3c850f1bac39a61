//! When faults occur, and how often.

use std::time::Duration;

use graticule_node_reader::diagnostics::{Located, Location};
use graticule_node_reader::toml_tree::Node;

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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{assert_error, ms, scenario};

    fn stall(times: &str) -> String {
        format!("fault = [{{ kind = 'stall', nodes = ['any'], at = '10s', {times} }}]")
    }

    #[test]
    fn every_and_until_require_each_other() {
        assert_error(&[&stall("for = '1s', every = '5s'")], "go together");
        assert_error(&[&stall("for = '1s', until = '50s'")], "go together");
    }

    #[test]
    fn repeated_fault_must_end_before_it_begins_again() {
        assert_error(&[&stall("every = '5s', until = '50s'")], "begins again before it has ended");
        assert_error(
            &[&stall("for = '5s', every = '5s', until = '50s'")],
            "begins again before it has ended",
        );
    }

    #[test]
    fn repetition_stops_at_the_end_of_the_scenario() {
        let scenario = scenario(&[&stall("for = '1s', every = '45s', until = '24h'")]);
        let starts: Vec<_> =
            scenario.occurrences().iter().map(|occurrence| occurrence.at.as_secs()).collect();
        assert_eq!(starts, [10, 55]);
    }

    proptest! {
        #[test]
        fn count_is_the_number_of_starts_before_the_end(at in 0..20_u64, every in 1..9_u64, until in 1..40_u64, end in 1..40_u64) {
            let again = Some((ms(every), ms(at + until)));
            let fault = Fault::Stall { nodes: Vec::new() };
            let timed = TimedFault { location: Location::Document, at: ms(at), lasts: None, again, fault };
            let starts = timed.times().filter(|(start, _)| *start < ms(at + end)).count();
            prop_assert_eq!(timed.count(ms(at + end)), starts as u64);
        }
    }
}
