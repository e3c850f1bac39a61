//! Serves what a rehearsal needs: this node's documents, and one sample of the fleet's traffic.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use graticule_node_api::{List, SourceFile, Survey};
use tokio::time::timeout;

use super::forecast::rates_are_known;
use super::lists::ListKey;
use super::problems::{in_background, problem};
use super::{AdminState, access};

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
    let _ = timeout(RATES_TIMEOUT, rates_are_known(&state, &status, &traffic)).await;
    in_background(state, move |_| {
        Json(Survey { status: status.items(), tunnels: tunnels.items(), traffic: traffic.items() })
            .into_response()
    })
    .await
}

const RATES_TIMEOUT: Duration = Duration::from_secs(3);
