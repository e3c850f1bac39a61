//! `graticule status`: lists the problems of the fleet, and shows it in tables.

use graticule_node_api::client;
use graticule_node_api::history::History;
use graticule_node_api::tenants::PlacementSummary;
use graticule_node_api::{Finding, Node, Pool, Region, Reload, Tunnel};
use serde::Serialize;

use super::client::{Caller, block_on, call_as};
use super::output::{print, print_json, table, udp_ports};
use super::{AdminOptions, Failure, snapshot};

mod history;
mod placements;
mod pools;
mod problems;

pub(super) use history::{history_notes, voter_warning};
pub(super) use placements::{advice_on_primaries, described_placement};

/// List what is wrong in the fleet, and show it as one node sees it.
#[derive(Debug, clap::Args)]
pub(super) struct StatusOptions {
    #[command(flatten)]
    admin: AdminOptions,
    /// Exit 1 if a problem has at least this severity, by default `warning`, and 2 if the problems are unknown
    #[arg(long, value_name = "SEVERITY", value_enum, num_args = 0..=1, default_missing_value = "warning")]
    fail_on_problems: Option<problems::Severity>,
}

#[derive(Debug, Serialize)]
struct Status {
    /// `None` if the node cannot tell.
    problems: Option<Vec<Finding>>,
    nodes: Vec<Node>,
    regions: Vec<Region>,
    tunnels: Vec<Tunnel>,
    reloads: Vec<Reload>,
    pools: Vec<Pool>,
    /// The history of documents with its unfinished changes, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<History>,
    #[serde(skip_serializing_if = "Option::is_none")]
    placements: Option<PlacementSummary>,
}

pub(super) fn run(options: &StatusOptions) -> Result<(), Failure> {
    let status = block_on(ask(options.admin.at()))??;
    show(&status, &options.admin)?;
    options
        .fail_on_problems
        .map_or(Ok(()), |severity| problems::fail_from(severity, status.problems.as_deref()))
}

fn show(status: &Status, options: &AdminOptions) -> Result<(), Failure> {
    if options.json {
        return print_json(status);
    }
    match &status.problems {
        Some(found) => print(format_args!("{}\n", problems::list(found))),
        None => print("problems are unknown: the node is too busy to list them\n"),
    }
    print(regions(&status.regions));
    print("");
    print(nodes(status));
    print("");
    print(listeners(&status.nodes));
    if let Some(pools) = pools::summary(&status.pools) {
        print(format_args!("\nin the region of this node:\n{pools}"));
    }
    if let Some(summary) = &status.placements {
        print(format_args!("\n{}", placements::summary(summary)));
    }
    status.tunnels.iter().filter_map(|tunnel| blocked_ports(&status.nodes, tunnel)).for_each(print);
    status.nodes.iter().filter_map(refused_by_peer).for_each(print);
    status.reloads.iter().filter_map(refused).for_each(print);
    if let Some(history) = &status.history {
        history::notes(history).iter().for_each(print);
    } else if let Ok(archives) = block_on(snapshot::archives(options.at()))?
        && let Some(advice) = snapshot::restore_advice(&archives)
    {
        print(format_args!("\n{advice}"));
    }
    Ok(())
}

async fn ask(admin: Caller<'_>) -> Result<Status, Failure> {
    Ok(Status {
        nodes: call_as(admin, &client::nodes()).await?,
        regions: call_as(admin, &client::regions()).await?,
        tunnels: call_as(admin, &client::tunnels()).await?,
        reloads: call_as(admin, &client::reloads()).await?,
        pools: call_as(admin, &client::pools()).await?,
        problems: call_as(admin, &client::problems()).await.ok(),
        history: call_as(admin, &client::history()).await.ok().and_then(history::unfinished),
        placements: Box::pin(placements::ask(admin)).await,
    })
}

fn regions(regions: &[Region]) -> String {
    let row = |region: &Region| {
        let here = if region.this { " *" } else { "" };
        vec![
            format!("{}{here}", region.name),
            region.country.clone(),
            format!("{:.0}", region.distance_km),
            format!("{:.1}", region.cost_ms),
            format!("{:.2}", region.load),
            format!("{}/{}", region.peers_usable, region.peers),
            region.tenants_down.to_string(),
        ]
    };
    let rows: Vec<_> = regions.iter().map(row).collect();
    table(&["REGION", "COUNTRY", "KM", "COST MS", "LOAD", "PEERS USABLE", "TENANTS DOWN"], &rows)
}

fn nodes(status: &Status) -> String {
    let row = |node: &Node| {
        let tunnel = status.tunnels.iter().find(|tunnel| tunnel.node == node.name);
        let state = if node.cordoned && node.state == "alive" {
            "cordoned"
        } else if node.this && !node.draining {
            "this node"
        } else {
            &node.state
        };
        vec![
            node.name.to_string(),
            node.region.to_string(),
            state.to_owned(),
            tunnel.map_or_else(|| "-".to_owned(), |tunnel| tunnel.condition.clone()),
            tunnel.and_then(|tunnel| tunnel.rtt_ms).map_or_else(|| "-".to_owned(), |rtt| format!("{rtt:.1}")),
            node.fleet_version.to_string(),
            node.policy_digest.chars().take(DIGEST_CHARS).collect(),
            tunnel
                .and_then(|tunnel| tunnel.reason.clone().or_else(|| tunnel.detour_shown()))
                .or_else(|| node.dial_only.then(|| "dials out only".to_owned()))
                .unwrap_or_default(),
        ]
    };
    let rows: Vec<_> = status.nodes.iter().map(row).collect();
    table(&["NODE", "REGION", "STATE", "TUNNEL", "ROUND TRIP MS", "FLEET VERSION", "DIGEST", "REASON"], &rows)
}

/// Names the ports at which a peer does not answer this node, although it is alive.
fn blocked_ports(nodes: &[Node], tunnel: &Tunnel) -> Option<String> {
    let own = &nodes.iter().find(|node| node.this)?.name;
    let peer = &nodes.iter().find(|node| node.name == tunnel.node && node.alive && !node.draining)?.name;
    if tunnel.dial_only {
        return None;
    }
    let ports = if tunnel.is_silent() { &[tunnel.address.port()] } else { &tunnel.unreachable_ports[..] };
    let relief =
        if tunnel.workers_without_tunnel == Some(0) { "; workers use other ports meanwhile" } else { "" };
    (!ports.is_empty()).then(|| format!(
            "\nno answer on {} from {own} to {peer} ({}); if this lasts, allow it in the firewalls, or correct \
             `mesh.advertise` of {peer}{relief}", udp_ports(ports), tunnel.address.ip()))
}

/// Lists the documents that another node refuses. For this node, [`refused`] also gives the reasons.
fn refused_by_peer(node: &Node) -> Option<String> {
    if node.this || node.documents_refused == 0 || !node.alive {
        return None;
    }
    let more = match node.documents_refused as usize - node.refused.len().min(node.documents_refused as usize)
    {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let files = node.refused.join(", ");
    Some(format!(
        "\n{}: refuses {files}{more}; run graticule status --admin ADDRESS of that node for the reasons",
        node.name
    ))
}

/// Describes files that this node has refused, and what a restart would do with them.
fn refused(reload: &Reload) -> Option<String> {
    let seconds = reload.refused_for_ms? / 1_000;
    let what = &reload.what;
    let errors = reload.errors.join("\n");
    let consequence = if what == "documents" {
        "Correct this before a restart, which may fail, or stop serving these tenants"
    } else if what == Reload::PROVIDER_KEYS {
        "Correct these files; without an earlier key, the node skips the provider"
    } else {
        "The last good version stays in force. Correct this before a restart, which would fail"
    };
    Some(format!("\n{what}: refused for {seconds} s. {consequence}:\n{errors}"))
}

/// Returns the table of the addresses for clients. A node knows only its own, and a peer's empty row would say that it has none.
fn listeners(nodes: &[Node]) -> String {
    let row = |node: &Node| {
        let [http, https, quic] = [node.http, node.https, node.http3]
            .map(|address| address.map_or_else(|| "-".to_owned(), |address| address.to_string()));
        vec![node.name.to_string(), http, https, quic]
    };
    table(
        &["NODE", "HTTP", "HTTPS", "HTTP/3"],
        &nodes.iter().filter(|node| node.http.is_some()).map(row).collect::<Vec<_>>(),
    )
}

/// Enough to tell two digests apart, and as many as the console shows.
const DIGEST_CHARS: usize = 8;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(name: &str) -> Node {
        serde_json::from_value(json!({
            "name": name, "region": "eu", "state": "alive", "alive": true, "this": false, "draining": false,
            "generation": 1, "http": null, "https": null, "mesh": "192.0.2.1:7400", "workers": 1,
            "software": "0.2.0", "fleet_version": 3, "policy_digest": "0123456789abcdef",
        }))
        .unwrap()
    }

    /// Returns the cells of each row of the table of nodes, separated by `|`.
    fn rows(nodes: Vec<Node>, tunnels: Vec<Tunnel>) -> Vec<String> {
        let status = Status {
            placements: None,
            problems: None,
            nodes,
            tunnels,
            regions: Vec::new(),
            reloads: Vec::new(),
            pools: Vec::new(),
            history: None,
        };
        let cells = |line: &str| {
            line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect::<Vec<_>>().join("|")
        };
        super::nodes(&status).lines().skip(1).map(cells).collect()
    }

    #[test]
    fn each_node_is_shown_with_its_own_tunnel() {
        let tunnel = json!({
            "node": "eu-2", "region": "eu", "address": "192.0.2.1:7400", "condition": "suspect",
            "reason": "no answer", "rtt_ms": 1.26, "load": 0.0,
        });
        let expected = ["eu-1|eu|alive|-|-|3|01234567", "eu-2|eu|alive|suspect|1.3|3|01234567|no answer"];
        assert_eq!(
            rows(vec![node("eu-1"), node("eu-2")], vec![serde_json::from_value(tunnel).unwrap()]),
            expected
        );
    }

    #[test]
    fn detour_is_shown_with_its_cause() {
        let tunnel = json!({
            "node": "eu-2", "region": "eu", "address": "192.0.2.1:7400", "condition": "usable", "load": 0.0,
            "via": "ap-1", "detour_cause": "lossy",
        });
        let rows = rows(vec![node("eu-2")], vec![serde_json::from_value(tunnel).unwrap()]);
        assert!(rows[0].ends_with("|via ap-1; the direct path is lossy"), "{rows:?}");
    }

    #[test]
    fn responding_node_is_marked_unless_it_is_draining() {
        let this = Node { this: true, ..node("eu-1") };
        let draining = Node { draining: true, state: "draining".to_owned(), ..this.clone() };
        let rows = rows(vec![this, draining], Vec::new());
        assert!(rows[0].starts_with("eu-1|eu|this node|-|-|"), "{rows:?}");
        assert!(rows[1].starts_with("eu-1|eu|draining|"), "{rows:?}");
    }

    #[test]
    fn only_known_listeners_are_shown_by_protocol() {
        let address = "127.0.0.1:443".parse().ok();
        let this = Node { http: "127.0.0.1:80".parse().ok(), https: address, http3: address, ..node("eu-1") };
        let expected = "\
NODE  HTTP          HTTPS          HTTP/3
eu-1  127.0.0.1:80  127.0.0.1:443  127.0.0.1:443";
        assert_eq!(listeners(&[this, node("eu-2")]), expected);
    }

    #[test]
    fn documents_that_a_live_peer_refuses_are_named_or_counted() {
        let refusing = |documents_refused| Node {
            documents_refused,
            refused: vec!["a.toml".to_owned(), "b.toml".to_owned()],
            ..node("eu-2")
        };
        assert!(refused_by_peer(&refusing(5)).unwrap().contains("eu-2: refuses a.toml, b.toml and 3 more;"));
        for count in [1, 2] {
            assert!(refused_by_peer(&refusing(count)).unwrap().contains("b.toml;"), "{count}");
        }
        for silent in [node("eu-2"), Node { alive: false, ..refusing(2) }, Node { this: true, ..refusing(2) }]
        {
            assert_eq!(refused_by_peer(&silent), None);
        }
    }

    #[test]
    fn refused_files_are_shown_with_their_age_and_errors() {
        let reload = |refused_for_ms: Option<u64>| Reload {
            what: "geo".to_owned(),
            successful: refused_for_ms.is_none(),
            refused_for_ms,
            errors: vec!["first".to_owned(), "second".to_owned()],
            kept: Vec::new(),
            absent: Vec::new(),
        };
        assert_eq!(refused(&reload(None)), None);
        let text = refused(&reload(Some(61_999))).unwrap();
        assert!(text.contains("geo: refused for 61 s") && text.ends_with("\nfirst\nsecond"), "{text}");
        assert!(text.contains("a restart, which would fail:"), "{text}");
        let text = refused(&Reload { what: "documents".to_owned(), ..reload(Some(0)) }).unwrap();
        assert!(text.contains("a restart, which may fail, or stop serving these tenants:"), "{text}");
        let text = refused(&Reload { what: Reload::PROVIDER_KEYS.to_owned(), ..reload(Some(0)) }).unwrap();
        assert!(text.contains("skips the provider:") && !text.contains("restart"), "{text}");
    }
}
