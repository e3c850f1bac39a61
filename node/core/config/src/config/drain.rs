//! `[drain]`: the timing of a graceful shutdown.

use std::time::Duration;

use graticule_node_mesh::shutdown::ShutdownSettings;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::toml_tree::Node;

keys! {
    /// The table as it is written.
    pub(super) struct DrainTable {
        /// How long the node is not ready, but still serves.
        // The default is enough for two failed checks of a load balancer that checks every 2 s.
        pub delay: Duration = duration(Duration::ZERO..=hours(1)).or(seconds(5)).public();
        /// When the node ends in any case; more than `delay`.
        // The default is below the 30 s that Kubernetes grants a process.
        pub deadline: Duration = duration(millis(100)..=hours(1)).or(seconds(25)).public();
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
