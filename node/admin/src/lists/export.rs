//! Keeps the metric of problems up to date while it is read. In a large fleet, one node collects the reports and the others
//! copy its result, so that the cost grows with the number of nodes and not with its square.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use graticule_gossip_core::{NodeName, View};
use graticule_node_api::{Finding, List};
use graticule_node_control::peer_calls::{Access, CallRefusal, LargeJson, PeerCall};
use graticule_node_control::problems::ProblemKind;
use graticule_node_diagnosis::ProblemSeries;
use tokio::time::{Instant, sleep};

use super::super::AdminState;
use super::ListKey;
use super::fleet::{FleetKey, FleetList, Reader};

/// Updates the metric of problems whenever a scraper reads it, until the future is dropped.
pub(crate) async fn export_problems(state: &Arc<AdminState>) {
    loop {
        state.problem_metrics.until_read().await;
        // Until then, all other nodes look dead.
        let _ = state.shared.readiness.joining.subscribe().wait_for(|joining| !joining).await;
        export_while_read(state).await;
        state.problem_metrics.publish(None);
    }
}

async fn export_while_read(state: &Arc<AdminState>) {
    let metrics = &state.problem_metrics;
    let mut read = Instant::now();
    let mut copied = read;
    let mut own = None;
    while read.elapsed() < UNREAD_TIME_MAX {
        let view = Arc::clone(&state.peers.view.borrow());
        let sources = sources(&view, &state.peers.node);
        if let Some(series) = copy(state, &sources).await {
            copied = Instant::now();
            own = None;
            metrics.publish(Some(series));
        } else if sources.is_empty() || copied.elapsed() >= COPY_AGE_MAX {
            let key = FleetKey { list: ListKey::whole(List::Problems), reader: Reader::Metrics };
            let list = own.get_or_insert_with(|| state.fleet_lists.open_key(state, key));
            metrics.publish(series_of(state, Arc::clone(list)).await);
        }
        let nodes = if sources.is_empty() { 0 } else { view.members.len() as u32 };
        sleep(INTERVAL_MIN.max(COPY_INTERVAL_PER_NODE * nodes)).await;
        if metrics.until_read().now_or_never().is_some() {
            read = Instant::now();
        }
    }
}

/// Returns the nodes whose series `own` may copy. They have smaller names, so that no copy goes in a circle.
fn sources(view: &View, own: &NodeName) -> Vec<NodeName> {
    if view.live().count() <= INDEPENDENT_NODES_MAX {
        return Vec::new();
    }
    let able = view.live().filter(|node| node.node < *own && !node.draining);
    able.take(SOURCES_MAX).map(|node| node.node.clone()).collect()
}

async fn copy(state: &AdminState, sources: &[NodeName]) -> Option<ProblemSeries> {
    for source in sources {
        if let Ok(json) = state.peers.ask(source, &CopySeries, None).await {
            let parse = move || json.parse().ok().map(ProblemSeries::from_iter);
            return state.background.run(parse).await.ok()?;
        }
    }
    None
}

async fn series_of(state: &AdminState, list: Arc<FleetList>) -> Option<ProblemSeries> {
    let _ = list.rounds().wait_for(|rounds| *rounds > 0).await;
    state.background.run(move || ProblemSeries::of(&list.items::<Finding>())).await.ok()
}

/// Asks for the series of the metric of problems.
pub(super) struct CopySeries;

/// The values of the labels of each series, and its count.
type Counts = Vec<([String; ProblemSeries::LABELS.len()], u32)>;

impl PeerCall for CopySeries {
    type Reply = LargeJson<Counts>;
    const PREFIX: &'static str = "/v1/problem-series";

    /// A scraper of metrics may have no token.
    fn access(&self) -> Access {
        Access::Member
    }

    graticule_node_control::no_arguments!();
}

pub(super) async fn answer_peer(
    state: &Arc<AdminState>,
    _: CopySeries,
) -> Result<LargeJson<Counts>, CallRefusal> {
    let series = state.problem_metrics.read(ANSWER_PATIENCE).await;
    let series = series.ok_or_else(|| ProblemKind::NotKnown.with("the node is collecting reports"))?;
    Ok(LargeJson::encode(&series.counts().map(|(labels, count)| (labels.clone(), count)).collect()))
}

/// Up to this size of the fleet, each node collects the reports by itself.
const INDEPENDENT_NODES_MAX: usize = 16;
const SOURCES_MAX: usize = 2;
/// After this time without a copy, a node collects the reports by itself.
const COPY_AGE_MAX: Duration = Duration::from_secs(20);
/// Limits the calls to a source to 50 per second.
const COPY_INTERVAL_PER_NODE: Duration = Duration::from_millis(20);
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const UNREAD_TIME_MAX: Duration = Duration::from_mins(6);
/// Shorter than the time for which another node waits for a response.
const ANSWER_PATIENCE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::member;

    fn fleet(nodes: usize) -> View {
        let members = (0..nodes).map(|number| member(&format!("n{number:03}"), "eu", true));
        View { members: members.map(|member| (member.announcement.node.clone(), member)).collect() }
    }

    fn collectors(view: &View) -> Vec<&str> {
        let nodes = view.live().map(|node| &node.node);
        nodes.filter(|node| sources(view, node).is_empty()).map(NodeName::as_str).collect()
    }

    #[test]
    fn only_one_node_of_a_large_fleet_collects_reports() {
        assert_eq!(collectors(&fleet(16)).len(), 16);
        let mut view = fleet(500);
        assert_eq!(collectors(&view), ["n000"]);
        view.members.values_mut().take(3).for_each(|member| member.alive = false);
        assert_eq!(collectors(&view), ["n003"]);
    }
}
