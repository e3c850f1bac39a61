//! `[drain]`: the timing of a graceful shutdown.

use std::time::Duration;

use graticule_node_mesh::shutdown::ShutdownSettings;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{default, settings};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::duration;

struct DrainTable {
    delay: Duration,
    deadline: Duration,
}

settings! {
    DrainTable {
        // Enough for two failed checks of a load balancer that checks every 2 s.
        delay = default(Duration::from_secs(5), duration(Duration::ZERO..=TIME_MAX));
        // Below the 30 s that Kubernetes grants a process by default.
        deadline = default(Duration::from_secs(25), duration(Duration::from_millis(100)..=TIME_MAX));
    }
}

pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<ShutdownSettings> {
    let DrainTable { delay, deadline } = DrainTable::read(diagnostics, node)?;
    if delay >= deadline {
        diagnostics.error_with(
            node.location,
            "`delay` leaves no time until `deadline` to finish what is under way",
            "both count from the signal: make `delay` shorter, or `deadline` longer",
        );
    }
    Some(ShutdownSettings { delay, deadline })
}

const TIME_MAX: Duration = Duration::from_hours(1);
