//! Describes what would change if a directory of documents were published.

use graticule_node_core::document::LoadedDocuments;
use graticule_node_core::document::changes::{Change, Changed, Effect, changes};
use serde::Serialize;

/// What would change if a directory of documents were published.
#[derive(Debug, Serialize)]
pub(super) struct Plan {
    /// The number of documents that differ.
    pub(super) documents: usize,
    /// Whether the new documents permit something that the published ones do not.
    pub(super) widens: bool,
    /// The differences by meaning.
    pub(super) changes: Vec<PlannedChange>,
}

/// A difference by meaning.
#[derive(Debug, Serialize)]
pub(super) struct PlannedChange {
    /// `fleet`, or the id of a tenant.
    subject: String,
    text: String,
    /// `widens`, `narrows` or `neutral`.
    effect: &'static str,
}

impl Plan {
    /// Compares two sets of documents, of which this many differ in their text.
    pub(super) fn of(before: &LoadedDocuments, after: &LoadedDocuments, documents: usize) -> Self {
        let changes = changes(before, after);
        let widens = changes.iter().any(|change| change.effect == Effect::Widens);
        Self { documents, widens, changes: changes.into_iter().map(PlannedChange::of).collect() }
    }

    /// Returns the changes as lines of text.
    pub(super) fn text(&self) -> String {
        let line = |change: &PlannedChange| {
            let subject =
                if change.subject == FLEET { FLEET.to_owned() } else { format!("tenant {}", change.subject) };
            format!("{subject}: {}", change.text)
        };
        let mut lines: Vec<_> = self.changes.iter().map(line).collect();
        let documents = self.documents;
        lines.push(match (documents, lines.is_empty()) {
            (0, _) => "nothing changes: the fleet has these documents".to_owned(),
            (_, true) => format!("documents that differ only in comments and layout, or on the nodes of a halted change: {documents}"),
            (1, false) => "1 document changes".to_owned(),
            (_, false) => format!("{documents} documents change"),
        });
        lines.join("\n")
    }
}

impl PlannedChange {
    fn of(change: Change) -> Self {
        let subject = match change.subject {
            Changed::Fleet => FLEET.to_owned(),
            Changed::Tenant(id) => id.to_string(),
        };
        let effect = match change.effect {
            Effect::Widens => "widens",
            Effect::Narrows => "narrows",
            Effect::Neutral => "neutral",
        };
        Self { subject, text: change.text, effect }
    }
}

const FLEET: &str = "fleet";
