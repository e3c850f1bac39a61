//! Why a call to another node has no reply.

use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_api::Problem;
use graticule_node_mesh::framing::AdminAnswer;
use graticule_node_runtime::task::Panicked;

use crate::problems::{bad_query, panicked};

/// Why a node has not replied. Each message continues a sentence about that node.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error(transparent)]
    Unreachable(#[from] TransportError),
    #[error(transparent)]
    Refused(#[from] CallRefusal),
    #[error("its answer cannot be read: {0}")]
    Malformed(#[source] Cause),
    #[error("it is slow or cannot be reached, and was awaited for {} s", .0.as_secs())]
    Late(Duration),
    #[error("it is down or cut off, and may still serve clients as before")]
    Dead,
    #[error("it has been stopped")]
    Left,
    /// The caller knows that the node cannot do what is asked, for this reason.
    #[error("{0}")]
    Unable(String),
}

/// Why a call or its answer has not arrived.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    #[error("too many calls to other nodes are under way; try again")]
    QueueFull,
    #[error("the call to `{0}` was dropped")]
    Dropped(NodeName),
    #[error("there is no tunnel to `{0}`")]
    NoTunnel(NodeName),
    #[error("`{node}` did not answer within {} s", time.as_secs())]
    TimedOut { node: NodeName, time: Duration },
    #[error("the call to `{node}` failed: {source}")]
    Failed { node: NodeName, source: Cause },
    #[error("`{0}` takes no part in the history; add `[history]` to its configuration")]
    NoHistory(NodeName),
    #[error("encoding the request has panicked")]
    Panicked,
}

/// What a node answers in place of a reply.
#[derive(Debug, thiserror::Error)]
pub enum CallRefusal {
    #[error("{}", .0.detail)]
    Problem(Problem),
    /// A status with an empty body.
    #[error("it answered with status {0}")]
    Status(u16),
}

const UNKNOWN_CALL: &str = "not a call that nodes forward";

type Cause = Box<dyn std::error::Error + Send + Sync>;

impl CallError {
    pub fn malformed(cause: impl Into<Cause>) -> Self {
        Self::Malformed(cause.into())
    }

    /// Returns the status with which the node has refused the call.
    pub fn status(&self) -> Option<u16> {
        if let Self::Refused(refusal) = self { Some(refusal.status()) } else { None }
    }
}

impl CallRefusal {
    /// The answer to an unknown call. Every release words it as a bad query of `/v1/why`.
    pub fn unknown_call() -> Self {
        let expected = "expected tenant=ID and optionally ip=ADDRESS, edge=NODE, path=/PATH";
        bad_query(format!("{UNKNOWN_CALL}; {expected}")).into()
    }

    pub(super) fn status(&self) -> u16 {
        match self {
            Self::Problem(problem) => problem.status,
            Self::Status(status) => *status,
        }
    }

    pub(super) fn from_answer(answer: &AdminAnswer) -> Self {
        let status = answer.status;
        let Ok(mut problem) = serde_json::from_slice::<Problem>(&answer.body) else {
            return Self::Status(status);
        };
        if problem.detail.starts_with(UNKNOWN_CALL) {
            "its release does not know this call; upgrade it".clone_into(&mut problem.detail);
        }
        Self::Problem(Problem { status, ..problem })
    }

    pub fn into_answer(self) -> AdminAnswer {
        let body = match &self {
            Self::Problem(problem) => serde_json::to_vec(problem).unwrap_or_default(),
            Self::Status(_) => Vec::new(),
        };
        AdminAnswer { status: self.status(), body: body.into() }
    }
}

impl From<Problem> for CallRefusal {
    fn from(problem: Problem) -> Self {
        Self::Problem(problem)
    }
}

impl From<Panicked> for CallRefusal {
    fn from(_: Panicked) -> Self {
        panicked().into()
    }
}

impl From<Problem> for CallError {
    fn from(problem: Problem) -> Self {
        Self::Refused(problem.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_of_an_unknown_call_advises_an_upgrade() {
        let refusal = CallRefusal::from_answer(&CallRefusal::unknown_call().into_answer());
        assert_eq!(refusal.status(), 400);
        assert_eq!(refusal.to_string(), "its release does not know this call; upgrade it");
    }
}
