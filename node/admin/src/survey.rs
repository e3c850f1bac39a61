//! Serves what a rehearsal needs: this node's documents, and one sample of the fleet's traffic.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use futures_util::future::join_all;
use graticule_gossip_core::RegionName;
use graticule_node_api::{List, PoolSurvey, Reported, SourceFile, Survey};
use graticule_node_mesh::framing::AdminCall;
use tokio::time::timeout;

use super::forecast::rates_are_known;
use super::lists::ListKey;
use super::problems::{in_background, problem};
use super::{AdminState, access, backend_probes, remote};

/// Reads the paths and contents of the documents in use and of their files, or says why that is impossible.
pub struct SourceReader(pub Box<dyn Fn() -> Result<Files, String> + Send + Sync>);

type Files = Vec<(String, Vec<u8>)>;

impl fmt::Debug for SourceReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SourceReader")
    }
}

pub(super) async fn sources(State(state): State<Arc<AdminState>>) -> Response {
    in_background(state, |state| match state.source_reader.0() {
        Ok(files) => {
            let encode = |(path, contents)| SourceFile { path, base64: BASE64_STANDARD.encode(contents) };
            Json(files.into_iter().map(encode).collect::<Vec<_>>()).into_response()
        }
        Err(detail) => problem(super::problem(409, "documents-not-in-use", "Documents not in use", detail)),
    })
    .await
}

pub(super) async fn get(State(state): State<Arc<AdminState>>, headers: HeaderMap) -> Response {
    let [status, tunnels, traffic] = [List::Status, List::Tunnels, List::Traffic]
        .map(|list| state.fleet_lists.open(&state, ListKey::whole(list), access::bearer(&headers)));
    // The status of a node shows whether its rates are still unknown by then.
    let rates = timeout(RATES_TIMEOUT, rates_are_known(&state, &status, &traffic));
    let (_, pools) = tokio::join!(rates, pools(&state, access::bearer(&headers)));
    in_background(state, move |_| {
        Json(Survey { status: status.items(), tunnels: tunnels.items(), traffic: traffic.items(), pools })
            .into_response()
    })
    .await
}

/// Asks one serving node of each region about its pools.
async fn pools(state: &Arc<AdminState>, token: Option<&str>) -> Vec<Reported<PoolSurvey>> {
    let mut nodes = BTreeMap::<RegionName, _>::from([(state.region.clone(), state.node.clone())]);
    for node in state.view.borrow().live().filter(|node| !node.draining) {
        nodes.entry(node.region.clone()).or_insert_with(|| node.node.clone());
    }
    let surveys = nodes.into_iter().map(|(reporter_region, reporter)| async move {
        let item = if reporter == state.node {
            backend_probes::survey(state).await?
        } else {
            let call = AdminCall { path: POOLS_PATH.to_owned(), token: token.map(str::to_owned) };
            let answer =
                remote::ask(state, &reporter, call).await.ok().filter(|answer| answer.status == 200)?;
            state.background.run(move || serde_json::from_slice(&answer.body).ok()).await??
        };
        Some(Reported { reporter, reporter_region, item })
    });
    join_all(surveys).await.into_iter().flatten().collect()
}

/// The path of calls between nodes. It is not for other clients.
pub(super) const POOLS_PATH: &str = "/v1/pool-survey";
const RATES_TIMEOUT: Duration = Duration::from_secs(3);
