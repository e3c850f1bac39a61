//! Merges what several nodes have found into one page.
//!
//! Calls are ordered by time, newest first, and then by the name of their node, which has at most one at each time.

use std::cmp::Reverse;
use std::fmt;
use std::str::FromStr;

use graticule_gossip_core::NodeName;
use graticule_node_api::tenants::LoggedCall;

use crate::Found;

/// The end of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    time_us: u64,
    /// The node of the last call; `None` if the page has all calls of that time.
    node: Option<NodeName>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the cursor is invalid; use the `next` of the previous page, or begin with the first page")]
pub struct CursorError;

/// Returns the newest calls, at most `limit`, and the cursor for older ones if there may be any.
pub fn merge_pages(parts: Vec<(NodeName, Found)>, limit: usize) -> (Vec<LoggedCall>, Option<Cursor>) {
    // Beyond the horizon of one node, the calls of others would be shown without its calls between them.
    let horizon_us = parts.iter().filter_map(|(_, found)| found.horizon_us).max();
    let mut calls = Vec::new();
    for (node, found) in parts {
        let certain = found.calls.into_iter().filter(|call| call.time_us >= horizon_us.unwrap_or(0));
        calls.extend(certain.map(|call| (node.clone(), call)));
    }
    calls.sort_by_cached_key(|(node, call)| (Reverse(call.time_us), node.clone()));
    let next = if calls.len() > limit {
        calls.truncate(limit);
        calls.last().map(|(node, call)| Cursor { time_us: call.time_us, node: Some(node.clone()) })
    } else {
        horizon_us.map(|time_us| Cursor { time_us, node: None })
    };
    (calls.into_iter().map(|(_, call)| call).collect(), next)
}

impl Cursor {
    /// Returns the time before which the calls of `node` belong to later pages.
    pub fn before_us(&self, node: &NodeName) -> u64 {
        self.time_us.saturating_add(self.node.as_ref().is_some_and(|last| node > last).into())
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.node {
            Some(node) => write!(f, "{}-{node}", self.time_us),
            None => write!(f, "{}", self.time_us),
        }
    }
}

impl FromStr for Cursor {
    type Err = CursorError;

    fn from_str(text: &str) -> Result<Self, CursorError> {
        let (time, node) = text.split_once('-').map_or((text, None), |(time, node)| (time, Some(node)));
        Ok(Self {
            time_us: time.parse().map_err(|_| CursorError)?,
            node: node.map(str::parse).transpose().map_err(|_| CursorError)?,
        })
    }
}
