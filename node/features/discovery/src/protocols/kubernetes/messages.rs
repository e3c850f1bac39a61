//! The requests to the API server, and the parts of its responses that discovery reads.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

use crate::protocols::ResponseError;

/// Returns the path and query for a page of the slices of a namespace, or of all. `next` is empty for the first.
pub(crate) fn list_target(namespace: Option<&str>, next: &str) -> String {
    let token = utf8_percent_encode(next, NON_ALPHANUMERIC);
    let next = if next.is_empty() { String::new() } else { format!("&continue={token}") };
    format!("{}?limit={PAGE_SLICES_MAX}{next}", collection(namespace))
}

/// Returns the path and query of a watch that the server ends after `duration`.
pub(crate) fn watch_target(namespace: Option<&str>, version: &str, duration: Duration) -> String {
    format!(
        "{}?watch=true&allowWatchBookmarks=true&resourceVersion={}&timeoutSeconds={}",
        collection(namespace),
        utf8_percent_encode(version, NON_ALPHANUMERIC),
        duration.as_secs()
    )
}

fn collection(namespace: Option<&str>) -> String {
    let scope = namespace.map_or_else(String::new, |namespace| format!("/namespaces/{namespace}"));
    format!("/apis/discovery.k8s.io/v1{scope}/endpointslices")
}

/// Collects the body of a watch, in which each event is a line.
#[derive(Debug, Default)]
pub(crate) struct EventLines(Vec<u8>);

impl EventLines {
    /// Adds a part of the body, and returns the lines that it completes.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> Result<Vec<u8>, ResponseError> {
        if self.0.len() + chunk.len() > EVENT_BYTES_MAX {
            return Err(ResponseError::Invalid("has an event of more than 4 MiB"));
        }
        let complete = chunk.iter().rposition(|byte| *byte == b'\n').map(|end| self.0.len() + end + 1);
        self.0.extend_from_slice(chunk);
        let Some(complete) = complete else { return Ok(Vec::new()) };
        let rest = self.0.split_off(complete);
        Ok(std::mem::replace(&mut self.0, rest))
    }

    /// Checks that the body has not ended within an event.
    pub(crate) fn finish(self) -> Result<(), ResponseError> {
        if self.0.trim_ascii().is_empty() {
            Ok(())
        } else {
            Err(ResponseError::Invalid("ends within an event"))
        }
    }
}

/// An event of a watch.
#[derive(Debug, Deserialize)]
pub(crate) struct Event(pub(super) Change);

impl Event {
    /// Reads complete lines.
    pub(crate) fn parse_all(lines: &[u8]) -> Result<Vec<Self>, ResponseError> {
        Ok(serde_json::Deserializer::from_slice(lines).into_iter().collect::<Result<_, _>>()?)
    }
}

#[derive(Debug, Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
pub(super) enum Change {
    #[serde(alias = "ADDED")]
    Modified(EndpointSlice),
    Deleted {
        metadata: Metadata,
    },
    Bookmark {
        metadata: Position,
    },
    Error {
        code: u16,
        message: Option<String>,
    },
}

#[derive(Debug, Deserialize)]
pub(super) struct Page {
    pub(super) metadata: Position,
    /// It may be null, but other JSON must not pass for an empty list.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(super) items: Option<Vec<EndpointSlice>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Position {
    pub(super) resource_version: String,
    #[serde(rename = "continue")]
    pub(super) next: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct EndpointSlice {
    pub(super) metadata: Metadata,
    pub(super) ports: Option<Vec<Port>>,
    pub(super) endpoints: Option<Vec<Pod>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Metadata {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) resource_version: String,
    pub(super) labels: Option<Labels>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Labels {
    #[serde(rename = "kubernetes.io/service-name")]
    pub(super) service: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Port {
    /// The name of the Service's port.
    pub(super) name: Option<String>,
    /// The pod's port. The API server does not check its range, and one slice must not invalidate a whole list.
    #[serde(rename = "port")]
    pub(super) number: Option<i64>,
    pub(super) protocol: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Pod {
    pub(super) addresses: Option<Vec<String>>,
    pub(super) conditions: Option<Conditions>,
}

#[derive(Debug, Default, Deserialize)]
pub(super) struct Conditions {
    pub(super) ready: Option<bool>,
    pub(super) serving: Option<bool>,
    pub(super) terminating: Option<bool>,
}

const PAGE_SLICES_MAX: usize = 250;
/// An object in etcd has at most 1.5 MiB.
const EVENT_BYTES_MAX: usize = 4 << 20;
