//! The table by region, which the text and the page share.

use super::{Audit, FindingKind, RegionSummary};

/// A column of counts.
pub(super) struct Column {
    /// The name of its event.
    event: &'static str,
    pub(super) title: &'static str,
    pub(super) meaning: &'static str,
}

/// A count in a column.
pub(super) struct Cell {
    pub(super) text: String,
    pub(super) is_violation: bool,
}

impl Audit {
    /// Returns the columns that any region has counts in, and those that an auditor always looks for.
    pub(super) fn columns(&self) -> Vec<&'static Column> {
        let is_shown = |column: &&Column| {
            matches!(column.event, "decrypted" | "served" | "refused")
                || self.regions.iter().any(|region| region.counts.contains_key(column.event))
        };
        COLUMNS.iter().filter(is_shown).collect()
    }

    /// Sums up a region. It has provably seen nothing only if no gap can be one of its nodes.
    pub(super) fn result_of(&self, region: &RegionSummary) -> &'static str {
        let is_elsewhere = |node: &String| {
            !region.nodes.contains(node)
                && self.nodes.iter().any(|known| known.node == *node && known.records > 0)
        };
        let mut doubts = self.findings.iter().filter(|finding| finding.kind != FindingKind::Violation);
        let is_complete = doubts.all(|finding| finding.node.as_ref().is_some_and(is_elsewhere));
        match (region.saw_nothing, is_complete) {
            _ if !region.violated.is_empty() => "violated",
            _ if region.nodes.is_empty() => "no records",
            (true, true) => "saw nothing",
            (false, true) => "within the rules",
            (_, false) => "not proven",
        }
    }
}

impl RegionSummary {
    pub(super) fn cell(&self, column: &Column) -> Cell {
        let count = self.counts.get(column.event).copied().unwrap_or(0);
        let text = if self.nodes.is_empty() { "-".to_owned() } else { grouped(count) };
        Cell { text, is_violation: self.violated.contains(column.event) }
    }

    pub(super) fn may_serve(&self) -> &'static str {
        match self.permitted {
            Some(true) => "yes",
            Some(false) => "no",
            None => "-",
        }
    }
}

/// Writes a number with commas between groups of three digits.
pub(super) fn grouped(number: u64) -> String {
    if number < 1_000 {
        number.to_string()
    } else {
        format!("{},{:03}", grouped(number / 1_000), number % 1_000)
    }
}

const fn column(event: &'static str, title: &'static str, meaning: &'static str) -> Column {
    Column { event, title, meaning }
}

static COLUMNS: [Column; 11] = [
    column(
        "decrypted",
        "decrypted",
        "Requests of clients that a node decrypted, even if it then refused them.",
    ),
    column(
        "cleartext",
        "cleartext",
        "Requests that clients sent without encryption, which no node can prevent.",
    ),
    column("relayed", "relayed", "Requests that a node sent on to another, through an encrypted tunnel."),
    column("received", "received", "Requests that a node got from another."),
    column("served", "served", "Requests that a node gave to a backend, a model or its cache."),
    column("cache_hit", "cache hits", "Responses that came from a node's cache."),
    column("answered", "answered", "Redirects and fixed responses, which need no backend."),
    column("refused", "refused", "Requests that a node refused."),
    column(
        "connection_forwarded",
        "forwarded connections",
        "Connections that a node passed on without reading them.",
    ),
    column(
        "connection_served",
        "served connections",
        "Connections of a TCP or TLS service that a node gave to a backend.",
    ),
    column(
        "continued",
        "still open",
        "Requests and connections that lasted into a later record, once for each.",
    ),
];
