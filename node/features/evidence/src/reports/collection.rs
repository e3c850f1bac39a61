//! Asks all nodes for their answers to one inquiry.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use graticule_gossip_core::NodeName;
use graticule_node_control::peer_calls::{
    Absent, Answers, Audience, CallError, CallRefusal, Deadline, LargeJson, Pace,
};
use graticule_node_evidence_core::{Missing, Part, Report};
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::Evidence;
use super::answers::{TRANSFER_TIME_MAX, here};
use super::inquiry::{Inquiry, Page, PageCall};

/// For each known node, the pages of its answer, or why there is none.
pub(super) struct Collected(Answers<Vec<Bytes>>);

struct Collection<'a> {
    evidence: &'a Evidence,
    inquiry: &'a Inquiry,
    token: Option<&'a str>,
    transfer: u64,
    /// The bytes of all answers so far.
    bytes: AtomicUsize,
}

pub(super) async fn collect(evidence: &Evidence, inquiry: &Inquiry, token: Option<&str>) -> Collected {
    let transfer = evidence.clock.now().as_micros();
    let collection = &Collection { evidence, inquiry, token, transfer, bytes: AtomicUsize::new(0) };
    let audience = Audience::Fleet(Absent::NameDeadAndLeft);
    let ask = |node: NodeName| async move { collection.ask(&node).await };
    Collected(evidence.peers.ask_all(audience, Pace::Limited, Deadline::Total(TRANSFER_TIME_MAX), ask).await)
}

impl Collection<'_> {
    async fn ask(&self, node: &NodeName) -> Result<Vec<Bytes>, CallError> {
        if *node == self.evidence.peers.node {
            let answer = here(self.evidence, self.inquiry).await?;
            self.count(0, &answer)?;
            return Ok(vec![answer]);
        }
        let mut pages = Vec::new();
        let mut call = PageCall { transfer: self.transfer, offset: 0, inquiry: self.inquiry.clone() };
        loop {
            let (is_last, body) = match self.evidence.peers.ask(node, &call, self.token).await {
                Ok(Page::More(body)) => (body.is_empty(), body),
                Ok(Page::Last(body)) => (true, body),
                Err(error) if error.status() != Some(BUSY) => return Err(error),
                Ok(Page::Pending) | Err(_) => {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
            };
            self.count(call.offset, &body)?;
            call.offset += body.len();
            pages.push(body);
            if is_last {
                return Ok(pages);
            }
        }
    }

    /// Counts a page that follows `offset` bytes of the same answer.
    fn count(&self, offset: usize, page: &[u8]) -> Result<(), CallError> {
        let total = self.bytes.fetch_add(page.len(), Ordering::Relaxed) + page.len();
        if offset + page.len() > Part::BYTES_MAX || total > ANSWERS_BYTES_MAX {
            self.bytes.fetch_sub(offset + page.len(), Ordering::Relaxed);
            return Err(CallError::Unable("its records exceed the size of a report".to_owned()));
        }
        Ok(())
    }
}

impl Collected {
    /// Returns the answers, and the nodes without one. This takes a while.
    pub(super) fn parse<T: DeserializeOwned>(self) -> (Vec<T>, Vec<Missing>) {
        let Answers { replies, missing } = self.0.and_then(|pages| {
            let json = pages.concat();
            (!json.is_empty()).then(|| LargeJson::<T>::from_encoded(json).parse()).transpose()
        });
        let missing =
            missing.iter().map(|(node, error)| Missing { node: node.to_string(), reason: reason(error) });
        (replies.into_iter().filter_map(|(_, reply)| reply).collect(), missing.collect())
    }
}

fn reason(error: &CallError) -> String {
    match (error, error.status()) {
        (CallError::Refused(CallRefusal::Problem(problem)), _) if !error.is_unsupported() => {
            problem.detail.chars().take(REASON_CHARS_MAX).collect()
        }
        (_, Some(status)) => {
            format!("it has answered with status {status}; releases before 0.4.0 record no evidence")
        }
        (CallError::Dead, _) => DEAD.to_owned(),
        (CallError::Left, _) => LEFT.to_owned(),
        (CallError::Late(_), _) => "it has not answered in time".to_owned(),
        (CallError::Malformed(_), _) => "its answer cannot be read".to_owned(),
        _ => error.to_string(),
    }
}

const DEAD: &str = "it is down or cut off";
const LEFT: &str = "it has left the mesh; `graticule evidence report --data` reads its directory";
const BUSY: u16 = 429;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Leaves room for the names of missing nodes.
const ANSWERS_BYTES_MAX: usize = Report::BYTES_MAX - (4 << 20);
const REASON_CHARS_MAX: usize = 200;
