//! `graticule debug`: writes an archive for a bug report, without secrets or requests.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use graticule_gossip_core::NodeName;
use graticule_node_api::history::{History, HistoryChange};
use graticule_node_api::{ClientError, DebugQuery, DebugReport, Node, Problem, client};
use graticule_node_diagnosis::{RedactedMetrics, redacted_finding};
use graticule_node_runtime::world::World;
use serde_json::{Value, json};

use super::client::{Caller, block_on, call_as, download, try_call_as};
use super::new_files::replace_secret_file;
use super::output::{print, print_error, print_json};
use super::utc::utc;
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

/// What a node has contributed.
enum Contribution {
    Report(DebugReport),
    /// From an earlier release.
    OnlyMetrics(RedactedMetrics),
}

pub(super) fn run(DebugOptions { file, admin }: &DebugOptions) -> Result<(), Failure> {
    let now = World::system().clock.wall();
    let default_name = format!("graticule-debug-{}.tar.gz", utc(now).replace([' ', ':'], "-"));
    let path = file.clone().unwrap_or_else(|| default_name.into());
    let name = display_path(&path);
    let unwritable = |error: io::Error| Failure::with_cause(format!("cannot write {name}"), error);
    check_destination(&path).map_err(unwritable)?;

    let nodes = block_on(call_as(admin.at(), &client::nodes()))??;
    let callers = block_on(responding(admin.access.at_each()?))?;
    block_on(check_one_mesh(&callers))??;
    let direct: BTreeMap<_, _> = callers.into_iter().collect();
    let mut bundle = Bundle::new(now);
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
    let mut start = Vec::new();
    if path.is_file() {
        File::open(path)?.take(GZIP_MAGIC.len() as u64).read_to_end(&mut start)?;
    }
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

/// Adds what one node knows about all, including those that are down or run an earlier release.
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
    nodes: &[Node],
    direct: &BTreeMap<NodeName, Caller<'a>>,
) -> io::Result<()> {
    let names: BTreeSet<_> = nodes.iter().map(|node| &node.name).chain(direct.keys()).collect();
    let mut contributions = stream::iter(names)
        .map(|name| async move { (name, Box::pin(ask(name, any, direct.get(name).copied())).await) })
        .buffer_unordered(CONCURRENT_NODES_MAX);
    while let Some((name, contribution)) = contributions.next().await {
        match contribution {
            Ok(contribution) => add_node(bundle, name, contribution)?,
            Err(failure) => bundle.note_failure(&format!("nodes/{name}"), failure),
        }
    }
    Ok(())
}

async fn ask<'a>(
    name: &NodeName,
    any: Caller<'a>,
    direct: Option<Caller<'a>>,
) -> Result<Contribution, Failure> {
    let call = client::debug_report(&DebugQuery { node: Some(name.clone()) });
    match try_call_as(direct.unwrap_or(any), &call).await? {
        Ok(report) => Ok(Contribution::Report(report)),
        Err(ClientError::Problem(problem)) if problem.r#type == Problem::UNKNOWN_PATH => {
            let Some(caller) = direct else {
                let advice = format!("call an upgraded node, or add the address of `{name}` to --admin");
                return Err(Failure::with_cause("the called node runs an earlier release", advice));
            };
            let page = download(caller, &client::metrics()).await?;
            Ok(Contribution::OnlyMetrics(RedactedMetrics::of(&String::from_utf8_lossy(&page))))
        }
        Err(error) => Err(Failure::Failed(error.to_string())),
    }
}

fn add_node(bundle: &mut Bundle, name: &NodeName, contribution: Contribution) -> io::Result<()> {
    let node_path = format!("nodes/{name}/node.json");
    let metrics_path = format!("nodes/{name}/metrics.txt");
    let metrics = match contribution {
        Contribution::Report(DebugReport { software, platform, settings, metrics, omitted_metrics }) => {
            let node = json!({ "software": software, "platform": platform, "settings": settings });
            bundle.add_json(&node_path, Ok(node))?;
            RedactedMetrics { text: metrics, omitted: omitted_metrics }
        }
        Contribution::OnlyMetrics(metrics) => {
            bundle.note_missing(
                &node_path,
                "the node runs an earlier release, which does not report its settings",
            );
            metrics
        }
    };
    if !metrics.omitted.is_empty() {
        bundle.note_missing(&metrics_path, &format!("too large to include: {}", metrics.omitted.join(", ")));
    }
    bundle.add(&metrics_path, metrics.text.as_bytes())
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
        let archive = Bundle::new(std::time::UNIX_EPOCH).finish().unwrap();
        for (contents, is_replaced) in [(&archive[..], true), (b"", true), (b"region = 'eu'", false)] {
            std::fs::write(&path, contents).unwrap();
            assert_eq!(check_destination(&path).is_ok(), is_replaced);
        }
        assert!(check_destination(Path::new("-")).is_err());
    }
}
