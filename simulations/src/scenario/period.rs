//! When loads, faults and objectives begin and end.

use std::time::Duration;

use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers;

use super::Scenario;
use super::context::{Context, entry};
use super::form::Key;
use super::values::moment;

/// When a load or objective begins: the key `from`.
pub(super) fn begin() -> Key<Duration> {
    moment().optional().check(check_begin)
}

/// When a load or objective ends: the key `until`. It ends with the scenario at the latest.
pub(super) fn end() -> Key<Duration> {
    let end = moment().then(|context, _, end| Some(end.min(context.duration)));
    end.or("24h").check(|context, table, end| {
        let begin = time_at(table, "from").unwrap_or_default();
        if end.value <= begin && begin < context.duration {
            let message = format!("it ends at {:?}, and begins at {begin:?}", end.value);
            context.diagnostics.error_with(end.location, message, "let `until` be after `from`");
        }
    })
}

/// Reports something that would begin after the end of the scenario.
pub(super) fn check_begin(context: &Context<'_>, _table: &Node, begin: &Located<Duration>) {
    if begin.value >= context.duration {
        let message = format!("it never begins: the scenario ends at {:?}", context.duration);
        context.diagnostics.error_with(
            begin.location,
            message,
            "let it begin earlier, or lengthen `duration`",
        );
    }
}

/// Returns the time at another key of a table, if it is valid.
pub(super) fn time_at(table: &Node, key: &str) -> Option<Duration> {
    let read = value_readers::duration(Duration::ZERO..=Scenario::DURATION_MAX);
    read(&Diagnostics::new(""), &entry(table, key)?.node)
}
