//! Warns of what new documents take away from their tenants without saying so.

use graticule_node_editing::{SideEffect, side_effects};
use graticule_node_policy::policy::Policy;

use crate::output::print_error;

pub(super) fn warn(before: &Policy, after: &Policy) {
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

/// A change of a plan can affect all tenants.
const LISTED_MAX: usize = 20;
