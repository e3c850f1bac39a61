//! `cache.status_ttl`: the lifetimes of responses by their status.

use std::time::Duration;

use graticule_node_reader::diagnostics::{Diagnostics, shortened};
use graticule_node_reader::table_reader::entries;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::duration;

/// A status stands for itself, and a single digit for the other statuses of its class.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StatusLifetimes(Vec<(u16, Duration)>);

impl StatusLifetimes {
    /// These describe one request. RFC 6585 forbids storing the last four.
    pub const NEVER_STORED: [u16; 7] = [304, 412, 416, 428, 429, 431, 511];

    /// A part of a body has the lifetime of the whole.
    pub fn get(&self, status: u16) -> Option<Duration> {
        let status = if status == 206 { 200 } else { status };
        let find = |key: u16| self.0.iter().find(|(listed, _)| *listed == key).map(|(_, lifetime)| *lifetime);
        find(status).or_else(|| find(status / 100))
    }

    pub(super) fn longest(&self) -> Duration {
        self.0.iter().map(|(_, lifetime)| *lifetime).max().unwrap_or_default()
    }

    pub(super) fn read(diagnostics: &Diagnostics, node: &Node, lifetime_max: Duration) -> Option<Self> {
        let mut lifetimes = Vec::new();
        for entry in entries(diagnostics, node)? {
            let key: u16 = match (entry.key.as_bytes(), entry.key.parse()) {
                ([class @ b'2'..=b'5', b'x', b'x'], _) => (class - b'0').into(),
                ([_, _, _], Ok(status @ 200..=599)) => status,
                _ => {
                    let expected = "expected a status from 200 to 599, or a class such as `5xx`";
                    diagnostics
                        .error(entry.location, format!("{expected}, found `{}`", shortened(&entry.key)));
                    continue;
                }
            };
            if key == 206 {
                diagnostics.error_with(entry.location, "ranges have no lifetime of their own", "write 200");
            } else if Self::NEVER_STORED.contains(&key) {
                diagnostics
                    .error(entry.location, format!("responses with the status {key} are never stored"));
            }
            let lifetime = duration(Duration::ZERO..=lifetime_max)(diagnostics, &entry.node);
            lifetimes.extend(lifetime.map(|lifetime| (key, lifetime)));
        }
        lifetimes.sort_unstable();
        Some(Self(lifetimes))
    }
}
