//! `[drain]`: the timing of a graceful shutdown.

use std::time::Duration;

use crate::document::diagnostics::Diagnostics;
use crate::document::settings::{default, settings};
use crate::document::toml_tree::Node;
use crate::document::value_readers::duration;
use crate::shutdown::ShutdownSettings;

settings! {
    ShutdownSettings {
        // Enough for two failed checks of a load balancer that checks every 2 s.
        delay = default(Duration::from_secs(5), duration(Duration::ZERO..=TIME_MAX));
        // Below the 30 s that Kubernetes grants a process by default.
        deadline = default(Duration::from_secs(25), duration(Duration::from_millis(100)..=TIME_MAX));
    }
}

/// Reads the table.
pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<ShutdownSettings> {
    let settings = ShutdownSettings::read(diagnostics, node)?;
    if settings.delay >= settings.deadline {
        diagnostics.error_with(
            node.location,
            "`delay` leaves no time until `deadline` to finish what is under way",
            "both count from the signal: make `delay` shorter, or `deadline` longer",
        );
    }
    Some(settings)
}

const TIME_MAX: Duration = Duration::from_hours(1);
