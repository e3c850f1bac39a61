//! Prints warnings about the side effects of a change, and about tenants that would move to regions that are not ready.
//!
//! A side effect is something that a tenant loses although the document does not say so, such as the access of its consumers.

use graticule_node_api::client;
use graticule_node_editing::{SideEffect, side_effects};
use graticule_node_policy::document::changes::Move;
use graticule_node_policy::policy::Policy;

use crate::Failure;
use crate::client::{Caller, call_as};
use crate::output::print_error;

pub(crate) fn warn(before: &Policy, after: &Policy) {
    let mut found = after.tenants.iter().flat_map(|new| {
        let old = before.tenant_by_id(&new.id).and_then(|index| before.tenant(index));
        let effects = old.map(|old| side_effects((&before.fleet, old), (&after.fleet, new)));
        effects.into_iter().flatten().map(|effect| (&new.id, effect))
    });
    for (id, SideEffect { detail, help }) in found.by_ref().take(LISTED_MAX) {
        print_error(format_args!("warning: tenant {id}: {detail}; {help}"));
    }
    match found.count() {
        0 => {}
        more => print_error(format_args!("warning: and {more} more of these")),
    }
}

pub(crate) async fn warn_of_destinations(
    admin: Caller<'_>,
    before: &Policy,
    after: &Policy,
) -> Result<(), Failure> {
    if Move::between(before, after).next().is_none() {
        return Ok(());
    }
    let nodes = call_as(admin, &client::nodes()).await?;
    let live =
        nodes.into_iter().filter(|node| node.alive && !node.draining).map(|node| node.region).collect();
    for obstacle in Move::between(before, after).filter_map(|found| found.obstacle(&live)).take(LISTED_MAX) {
        print_error(format_args!("warning: {obstacle}; repair that first, or publish with --force"));
    }
    Ok(())
}

/// A change of a plan can affect all tenants.
const LISTED_MAX: usize = 20;
