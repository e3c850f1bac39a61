//! Connections between nodes.

use graticule_node_api::links::LOSS_WARNING;
use graticule_node_api::{List, Reported, Tunnel};

use super::{Cell, Row, Screen, regions, titles};
use crate::description::{Description, joined};
use crate::fleet::Fleet;
use crate::subscriptions::RequestFilter;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "tunnels",
    summary: "connections of every node to its peers",
    columns: |_| {
        titles(&["FROM", "TO", "CONDITION", "ROUND TRIP MS", "LOSS %", "MB/S", "LOAD", "LIMIT OR REASON"])
    },
    aliases: &["links"],
    prose: &["LIMIT OR REASON"],
    optional: &["LOAD", "MB/S"],
    lists: &[List::Tunnels],
    rows,
    detail,
    ..Screen::PLAIN
};

fn detail(fleet: &Fleet, key: &str) -> Option<Description> {
    let Reported { reporter, reporter_region, item: tunnel } = fleet.tunnels.items.get(key)?;
    let traffic = tunnel.traffic.as_ref().map(|traffic| {
        let megabytes = traffic.bytes_per_second / 1e6;
        format!("{megabytes:.2} MB/s, {:.1} % lost, limited by {}", traffic.loss * 100.0, traffic.limit)
    });
    let (path_label, path_level) =
        if tunnel.avoids_fault() { ("Detour", Level::Warning) } else { ("Path", Level::Normal) };
    let ports_level = if tunnel.workers_without_tunnel == Some(0) { Level::Warning } else { Level::Error };
    Some(
        Description::default()
            .field("From", format!("{reporter} in {reporter_region}"))
            .field("To", format!("{} in {}, at {}", tunnel.node, tunnel.region, tunnel.address))
            .field("Condition", &tunnel.condition)
            .optional("Reason", tunnel.reason.as_ref())
            .marked(path_label, tunnel.detour_shown().unwrap_or_default(), path_level)
            .marked("Blocked ports", joined(&tunnel.unreachable_ports), ports_level)
            .optional("Round trip", tunnel.rtt_ms.map(|rtt_ms| format!("{rtt_ms:.1} ms")))
            .optional("Probes lost", tunnel.loss.map(|loss| format!("{:.0} %", loss * 100.0)))
            .optional("Requests", traffic)
            .optional("Packets", tunnel.packet_bytes.map(|bytes| format!("up to {bytes} bytes")))
            .field("Load of peer", format!("{:.2}", tunnel.load)),
    )
}

fn rows(fleet: &Fleet, _: &RequestFilter) -> Vec<Row> {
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
    let path = tunnel.detour_shown();
    let cause =
        tunnel.reason.as_deref().or(path.as_deref()).or(traffic.map(|traffic| traffic.limit.as_str()));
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
        Cell::text(cause.unwrap_or_default())
            .at_if(Level::Warning, tunnel.avoids_fault() || cause == Some("loss")),
    ];
    Row::new(key, cells)
}
