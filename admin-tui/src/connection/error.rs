//! The errors of the client of the admin API, and what the console keeps of them.

use std::error::Error;
use std::io;
use std::path::PathBuf;

use graticule_cli_common::Silent;
use graticule_node_api::{ClientError, ConnectionFault, Problem};
use tokio::time::error::Elapsed;

use crate::fleet::CallError;
use crate::lookups::LookupError;

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// Why the options give no access to a fleet.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// The context or the token is missing or invalid.
    #[error("{0}")]
    Target(String),
    #[error("cannot read {}: {error}", .path.display())]
    Unreadable { path: PathBuf, error: io::Error },
    #[error("cannot load the certificate authorities: {0}")]
    Authorities(String),
}

/// Why a call to a node, or its event stream, has failed.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The node has responded, but with an error or in another form than expected.
    #[error(transparent)]
    Api(#[from] ClientError),
    /// The connection has failed.
    #[error("{}", root_cause(.0.as_ref()))]
    Transport(BoxError),
    /// The node answers no call at all.
    #[error(transparent)]
    Silent(#[from] Silent),
    /// The node has not answered this call in time.
    #[error("timed out")]
    TimedOut(#[from] Elapsed),
    #[error("unexpected response")]
    UnexpectedResponse,
    #[error("the event stream has stalled")]
    Stalled,
    #[error("an event is too long")]
    EventTooLong,
    #[error(transparent)]
    InvalidEvent(#[from] serde_json::Error),
}

impl NodeError {
    pub(super) fn transport(error: impl Into<BoxError>) -> Self {
        Self::Transport(error.into())
    }

    /// Describes why `address` cannot be used, and what to do if that is known.
    pub(super) fn with_advice(&self, address: &str) -> String {
        let fault = match self {
            Self::Api(error) => return format!("{address} responds: {error}"),
            Self::Transport(error) if address.starts_with("https://") => {
                ConnectionFault::of_handshake(&**error)
            }
            Self::Transport(error) => {
                let cause = error.source().and_then(|cause| cause.downcast_ref());
                cause.is_some_and(hyper::Error::is_parse).then_some(ConnectionFault::NotHttp)
            }
            _ => None,
        };
        let advice = fault.map_or_default(|fault| format!("; {}", fault.advice()));
        format!("no connection to {address}: {self}{advice}")
    }
}

impl From<NodeError> for CallError {
    fn from(error: NodeError) -> Self {
        Self::Failed(error.to_string())
    }
}

impl From<NodeError> for LookupError {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Api(ClientError::Problem(problem)) => match problem.r#type.as_str() {
                Problem::UNKNOWN_PATH => Self::OlderRelease,
                NO_HISTORY => Self::NoHistory,
                _ => Self::Failed(problem.detail),
            },
            error => Self::Failed(error.to_string()),
        }
    }
}

/// Returns the innermost cause, because the client library's own errors only say that a request failed.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

const NO_HISTORY: &str = "urn:graticule:admin:no-history";
