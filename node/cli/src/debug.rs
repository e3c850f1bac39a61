//! `graticule debug`: writes an archive for a bug report, without secrets or requests.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use graticule_cli_common::input;
use graticule_gossip_core::NodeName;
use graticule_node_api::history::{History, HistoryChange};
use graticule_node_api::{DebugQuery, DebugReport, Node, client};
use graticule_node_base::utc;
use graticule_node_diagnosis::redacted_finding;
use graticule_node_runtime::world::World;
use serde_json::{Value, json};

use super::client::{Caller, block_on, call_as};
use super::new_files::replace_secret_file;
use super::output::{print, print_error, print_json};
use super::{AdminOptions, Failure, display_path};

mod bundle;

use bundle::Bundle;

#[derive(Debug, clap::Args)]
pub(super) struct DebugOptions {
    /// The file to write; by default graticule-debug-TIME.tar.gz
    file: Option<PathBuf>,
    #[command(flatten)]
    admin: AdminOptions,
}

pub(super) fn run(DebugOptions { file, admin }: &DebugOptions) -> Result<(), Failure> {
    let now_s = World::system().clock.wall_s();
    let default_name = format!("graticule-debug-{}.tar.gz", utc::second(now_s).replace([' ', ':'], "-"));
    let path = file.clone().unwrap_or_else(|| default_name.into());
    let name = display_path(&path);
    let unwritable = |error: io::Error| Failure::with_cause(format!("cannot write {name}"), error);
    check_destination(&path).map_err(unwritable)?;

    let nodes = block_on(call_as(admin.at(), &client::nodes()))??;
    let callers = block_on(responding(admin.access.at_each()?))?;
    block_on(check_one_mesh(&callers))??;
    let direct: BTreeMap<_, _> = callers.into_iter().collect();
    let mut bundle = Bundle::new(now_s);
    block_on(Box::pin(add_fleet(&mut bundle, admin.at(), &nodes)))?.map_err(unwritable)?;
    block_on(Box::pin(add_nodes(&mut bundle, admin.at(), &nodes, &direct)))?.map_err(unwritable)?;
    let missing = bundle.missing.clone();
    bundle.finish().and_then(|contents| replace_secret_file(&path, &contents)).map_err(unwritable)?;

    if admin.json {
        print_json(&json!({ "file": name, "missing": missing }))?;
    } else {
        for (part, reason) in &missing {
            print_error(format_args!("missing: {part}: {reason}"));
        }
        print(format_args!(
            "wrote {name}; it names your nodes, tenants, hosts and addresses, so read it before you share it"
        ));
    }
    if missing.is_empty() { Ok(()) } else { Err(Failure::Found) }
}

/// Keeps a mistake such as `graticule debug node.toml` from destroying that file.
fn check_destination(path: &Path) -> io::Result<()> {
    if path == Path::new("-") {
        return Err(io::Error::other("standard output is not supported; name a file"));
    }
    let start = if path.is_file() { input::read_start(path, GZIP_MAGIC.len())? } else { Vec::new() };
    if start.is_empty() || start == GZIP_MAGIC {
        Ok(())
    } else {
        Err(io::Error::other("it exists and is not an archive; choose another name"))
    }
}

/// Finds out which node is at each address. One that does not respond there is asked through the mesh.
async fn responding(callers: Vec<Caller<'_>>) -> Vec<(NodeName, Caller<'_>)> {
    let call = client::health();
    let responses = join_all(callers.iter().map(|caller| call_as(*caller, &call))).await;
    responses
        .into_iter()
        .zip(callers)
        .filter_map(|(health, caller)| Some((health.ok()?.node, caller)))
        .collect()
}

/// Nodes of two fleets often have the same names, so that one's report would pass for the other's.
async fn check_one_mesh(callers: &[(NodeName, Caller<'_>)]) -> Result<(), Failure> {
    let call = client::history();
    let histories = join_all(callers.iter().map(|(_, caller)| call_as(*caller, &call))).await;
    let mut meshes: BTreeSet<_> = histories.into_iter().flatten().map(|history| history.mesh).collect();
    // A node that cannot keep a history does not name it.
    meshes.remove("");
    match &Vec::from_iter(meshes)[..] {
        [first, second, ..] => Err(Failure::Failed(format!(
            "the addresses belong to the meshes `{first}` and `{second}`; write one archive for each"
        ))),
        _ => Ok(()),
    }
}

/// Adds what one node knows about all, including those that are down.
async fn add_fleet(bundle: &mut Bundle, caller: Caller<'_>, nodes: &[Node]) -> io::Result<()> {
    bundle.add_json("nodes.json", Ok(nodes))?;
    bundle.add_json("regions.json", call_as(caller, &client::regions()).await)?;
    let problems = call_as(caller, &client::problems()).await;
    let problems = problems.map(|findings| findings.into_iter().map(redacted_finding).collect::<Vec<_>>());
    bundle.add_json("problems.json", problems)?;
    let history = call_as(caller, &client::history()).await;
    bundle.add_json("history.json", history.map(|history| redacted_history(&history)))?;
    bundle.add_json("survey.json", call_as(caller, &client::survey()).await)
}

/// Leaves out notes, summaries and reasons, which can quote documents.
fn redacted_history(history: &History) -> Value {
    let change = |change: &HistoryChange| json!({ "index": change.index, "accepted_ms": change.accepted_ms, "state": change.state, "nodes": change.nodes });
    let changes: Vec<_> = history.changes.iter().map(change).collect();
    json!({
        "index": history.index,
        "recoveries": history.recoveries,
        "leader": history.leader,
        "voters": history.voters,
        "silent_voters": history.silent_voters,
        "differing_nodes": history.differing_nodes,
        "changes": changes,
    })
}

/// Also asks the nodes that count as dead, because the called node may be wrong about them.
async fn add_nodes<'a>(
    bundle: &mut Bundle,
    any: Caller<'a>,
    nodes: &'a [Node],
    direct: &'a BTreeMap<NodeName, Caller<'a>>,
) -> io::Result<()> {
    let names: BTreeSet<_> = nodes.iter().map(|node| &node.name).chain(direct.keys()).collect();
    let ask = |name: &'a NodeName| async move {
        let caller = direct.get(name).copied().unwrap_or(any);
        let call = client::debug_report(&DebugQuery { node: Some(name.clone()) });
        (name, Box::pin(call_as(caller, &call)).await)
    };
    let mut reports = stream::iter(names).map(ask).buffer_unordered(CONCURRENT_NODES_MAX);
    while let Some((name, report)) = reports.next().await {
        match report {
            Ok(report) => add_node(bundle, name, report)?,
            Err(failure) => bundle.note_failure(&format!("nodes/{name}"), failure),
        }
    }
    Ok(())
}

fn add_node(bundle: &mut Bundle, name: &NodeName, report: DebugReport) -> io::Result<()> {
    let DebugReport { software, platform, settings, metrics, omitted_metrics } = report;
    let node = json!({ "software": software, "platform": platform, "settings": settings });
    bundle.add_json(&format!("nodes/{name}/node.json"), Ok(node))?;
    let metrics_path = format!("nodes/{name}/metrics.txt");
    if !omitted_metrics.is_empty() {
        bundle.note_missing(&metrics_path, &format!("too large to include: {}", omitted_metrics.join(", ")));
    }
    bundle.add(&metrics_path, metrics.as_bytes())
}

/// Each report can have megabytes, and must cross the called node's tunnels within 3 s.
const CONCURRENT_NODES_MAX: usize = 4;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_archive_or_an_empty_file_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("report");
        check_destination(&path).unwrap();
        let archive = Bundle::new(0).finish().unwrap();
        for (contents, is_replaced) in [(&archive[..], true), (b"", true), (b"region = 'eu'", false)] {
            std::fs::write(&path, contents).unwrap();
            assert_eq!(check_destination(&path).is_ok(), is_replaced);
        }
        assert!(check_destination(Path::new("-")).is_err());
    }
}
