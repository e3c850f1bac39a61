//! Reads `unconfirmed_max`: how long a node may serve a tenant without confirming that its rules are current.

use std::time::Duration;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::forms::{Form, duration};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Entry;

use crate::policy::Tenant;

/// Returns the shorter of the limits of a tenant and of its plan, so that no token of the tenant API can lift the latter.
pub(super) fn read(table: &Table<'_>, plan: &[Entry]) -> Option<Duration> {
    let own = table.optional(KEY, |diagnostics, node| form().read(diagnostics, node)).map(|at| at.value);
    // Its errors are reported with the plan.
    let inherited = plan
        .iter()
        .find(|entry| entry.key == KEY)
        .and_then(|entry| form().read(&Diagnostics::new(""), &entry.node));
    own.into_iter().chain(inherited).min()
}

pub(super) fn form() -> impl Form<Duration> {
    duration(Tenant::UNCONFIRMED_MIN..=Tenant::UNCONFIRMED_MAX)
}

pub(super) const KEY: &str = "unconfirmed_max";
