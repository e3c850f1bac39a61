//! Connections between nodes.

use std::time::Duration;

use graticule_node_api::{List, Reported, Tunnel};

use super::{Cell, Row, Screen, regions, titles, value};
use crate::fleet::Fleet;
use crate::links::LOSS_WARNING;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "tunnels",
    summary: "connections of every node to its peers",
    columns: |_| titles(&["FROM", "TO", "CONDITION", "RTT MS", "LOSS %", "MB/S", "LOAD", "LIMIT OR REASON"]),
    lists: &[List::Tunnels],
    rows,
    detail: |fleet, key| value(fleet.tunnels.items.get(key)),
    ..Screen::PLAIN
};

fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    fleet.tunnels.items.iter().map(|(key, tunnel)| row(key, tunnel)).collect()
}

fn row(key: &str, Reported { reporter, item: tunnel, .. }: &Reported<Tunnel>) -> Row {
    let level = match tunnel.condition.as_str() {
        "usable" => Level::Normal,
        "draining" => Level::Warning,
        _ => Level::Error,
    };
    // The last values of an unreachable peer are outdated.
    let rtt = tunnel.rtt_ms.filter(|_| tunnel.condition != "unreachable");
    let traffic = tunnel.traffic.as_ref();
    // Requests have far more packets than probes, and show the loss more exactly.
    let loss =
        traffic.map(|traffic| traffic.loss).or(tunnel.loss).filter(|_| tunnel.condition != "unreachable");
    let cause = tunnel.reason.as_deref().or(traffic.map(|traffic| traffic.limit.as_str()));
    let cells = vec![
        Cell::text(reporter.as_str()),
        Cell::text(tunnel.node.as_str()),
        Cell::text(&tunnel.condition).at(level),
        Cell::optional(rtt, |rtt| Cell::number(rtt, 1)),
        Cell::optional(loss, |loss| {
            Cell::number(loss * 100.0, 1).at_if(Level::Warning, loss >= LOSS_WARNING)
        }),
        Cell::optional(traffic, |traffic| Cell::number(traffic.bytes_per_second / 1e6, 2)),
        regions::load(tunnel.load),
        Cell::text(cause.unwrap_or_default()).at_if(Level::Warning, cause == Some("loss")),
    ];
    Row { key: key.to_owned(), cells }
}
