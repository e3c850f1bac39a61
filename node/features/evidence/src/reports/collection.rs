//! Asks all nodes for their answers to one inquiry.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use graticule_gossip_core::NodeName;
use graticule_node_api::Problem;
use graticule_node_evidence_core::{Missing, Part, Report};
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};

use super::answers::{TRANSFER_TIME_MAX, here};
use super::inquiry::{Inquiry, MORE, PENDING, PageCall};
use crate::{AdminState, confirmation, remote};

/// For each known node, the pages of its answer, or why there is none.
pub(super) struct Collected(Vec<(NodeName, Result<Vec<Bytes>, String>)>);

struct Collection<'a> {
    state: &'a AdminState,
    inquiry: &'a Inquiry,
    token: Option<&'a str>,
    transfer: u64,
    /// The bytes of all answers so far.
    bytes: AtomicUsize,
}

pub(super) async fn collect(state: &AdminState, inquiry: &Inquiry, token: Option<&str>) -> Collected {
    let view = Arc::clone(&state.view.borrow());
    let live: BTreeSet<_> =
        view.live().map(|member| member.node.clone()).chain([state.node.clone()]).collect();
    let dead = confirmation::dead_nodes(state).into_iter().map(|dead| (dead.node, Err(DEAD.to_owned())));
    let left = confirmation::left_nodes(state).into_iter().map(|node| (node, Err(LEFT.to_owned())));
    let mut answers: Vec<_> = dead.chain(left).collect();

    let transfer = state.clock.now().as_micros();
    let collection = &Collection { state, inquiry, token, transfer, bytes: AtomicUsize::new(0) };
    let deadline = Instant::now() + TRANSFER_TIME_MAX;
    let ask = |node: NodeName| async move {
        let answer = timeout_at(deadline, collection.ask(&node)).await;
        (node, answer.unwrap_or_else(|_| Err("it has not answered in time".to_owned())))
    };
    answers
        .extend(stream::iter(live).map(ask).buffer_unordered(CONCURRENT_NODES_MAX).collect::<Vec<_>>().await);
    answers.sort_by(|(one, _), (other, _)| one.cmp(other));
    Collected(answers)
}

impl Collection<'_> {
    async fn ask(&self, node: &NodeName) -> Result<Vec<Bytes>, String> {
        if *node == self.state.node {
            let answer = here(self.state, self.inquiry).await.map_err(|problem| problem.detail)?;
            self.count(0, &answer)?;
            return Ok(vec![answer]);
        }
        let mut pages = Vec::new();
        let mut call = PageCall { transfer: self.transfer, offset: 0, inquiry: self.inquiry.clone() };
        loop {
            let asking = AdminCall { path: call.to_string(), token: self.token.map(str::to_owned) };
            let AdminAnswer { status, body } = remote::ask(self.state, node, asking).await?;
            match status {
                PENDING | BUSY => sleep(RETRY_PAUSE).await,
                200 | MORE => {
                    self.count(call.offset, &body)?;
                    call.offset += body.len();
                    let is_last = status != MORE || body.is_empty();
                    pages.push(body);
                    if is_last {
                        return Ok(pages);
                    }
                }
                _ => return Err(refusal(status, &body)),
            }
        }
    }

    /// Counts a page that follows `offset` bytes of the same answer.
    fn count(&self, offset: usize, page: &[u8]) -> Result<(), String> {
        let total = self.bytes.fetch_add(page.len(), Ordering::Relaxed) + page.len();
        if offset + page.len() > Part::BYTES_MAX || total > ANSWERS_BYTES_MAX {
            self.bytes.fetch_sub(offset + page.len(), Ordering::Relaxed);
            return Err("its records exceed the size of a report".to_owned());
        }
        Ok(())
    }
}

impl Collected {
    /// Returns the answers, and the nodes without one. This takes a while.
    pub(super) fn parse<T: DeserializeOwned>(self) -> (Vec<T>, Vec<Missing>) {
        let mut answers = Vec::new();
        let mut missing = Vec::new();
        for (node, pages) in self.0 {
            let parsed = pages.and_then(|pages| {
                let json = pages.concat();
                let parsed = (!json.is_empty()).then(|| serde_json::from_slice::<T>(&json)).transpose();
                parsed.map_err(|_| "its answer cannot be read".to_owned())
            });
            match parsed {
                Ok(answer) => answers.extend(answer),
                Err(reason) => missing.push(Missing { node: node.to_string(), reason }),
            }
        }
        (answers, missing)
    }
}

fn refusal(status: u16, body: &[u8]) -> String {
    match serde_json::from_slice::<Problem>(body) {
        // Earlier releases read every unknown path as a bad query of another call.
        Ok(problem) if status != 400 && problem.r#type != Problem::UNKNOWN_PATH => {
            problem.detail.chars().take(REASON_CHARS_MAX).collect()
        }
        _ => format!("it has answered with status {status}; releases before 0.4.0 record no evidence"),
    }
}

const DEAD: &str = "it is down or cut off";
const LEFT: &str = "it has left the mesh; `graticule evidence report --data` reads its directory";
const BUSY: u16 = 429;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const CONCURRENT_NODES_MAX: usize = 16;
/// Leaves room for the names of missing nodes.
const ANSWERS_BYTES_MAX: usize = Report::BYTES_MAX - (4 << 20);
const REASON_CHARS_MAX: usize = 200;
