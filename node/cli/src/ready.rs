//! `graticule ready`: the health check of a container.

use graticule_node_api::client;

use super::client::{block_on, call_as};
use super::output::{print, print_json};
use super::{AdminOptions, Failure};

/// A cordon does not count, because a restart would not end it.
pub(super) fn run(admin: &AdminOptions) -> Result<(), Failure> {
    let node = admin.access.at_named_node("give its address with --admin")?;
    let mut state = block_on(call_as(node, &client::ready()))??;
    state.reasons.retain(|reason| reason != "cordoned");
    state.ready = state.reasons.is_empty();
    if admin.json {
        print_json(&state)?;
    } else if state.ready {
        print("ready");
    } else {
        print(format!("not ready: {}", state.reasons.join(", ")));
    }
    if state.ready { Ok(()) } else { Err(Failure::Found) }
}
