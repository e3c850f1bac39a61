//! When the rules changed and how long that took, in sentences that the text and the page share.

use graticule_node_base::utc;

use super::words::{duration, listed};
use super::{Audit, RuleChange};

/// One set of rules in the timeline.
pub(super) struct Step<'a> {
    pub(super) title: String,
    /// How long the nodes took to apply it; `None` if it has replaced no other rules in the report.
    pub(super) rollout: Option<String>,
    pub(super) is_late: bool,
    pub(super) sentences: &'a [String],
}

impl Audit {
    pub(super) fn steps(&self) -> Vec<Step<'_>> {
        let steps = self.timeline.iter().enumerate().map(|(at, change)| Step {
            title: format!(
                "From {} UTC{} (version {} of the tenant's settings)",
                utc::second(change.published_ms / 1_000),
                // The report does not show what came before the first.
                if change.is_exact && at > 0 { "" } else { " or earlier" },
                change.version
            ),
            rollout: (at > 0).then(|| change.rollout(self.grace_ms())),
            is_late: change.is_exact && change.took_ms.is_none_or(|ms| ms > self.grace_ms()),
            sentences: &change.sentences,
        });
        steps.collect()
    }

    pub(super) fn timeline_note(&self) -> String {
        format!(
            "A change binds every node {} after the first node has it, even a node that is cut off.",
            duration(self.grace_ms())
        )
    }

    fn grace_ms(&self) -> u64 {
        self.grace_s.saturating_mul(1_000)
    }
}

impl RuleChange {
    fn rollout(&self, grace_ms: u64) -> String {
        let lacking_at = |time_ms: u64| {
            let lacking = self.nodes.iter().filter(|node| node.applied_ms.is_none_or(|ms| ms > time_ms));
            listed(&lacking.map(|node| node.node.as_str()).collect::<Vec<_>>())
        };
        match self.took_ms {
            _ if !self.is_exact || self.nodes.is_empty() => {
                "The records do not show how long this change took.".to_owned()
            }
            Some(ms) if ms <= grace_ms => {
                format!("This change took {} to apply on all running nodes.", duration(ms))
            }
            Some(ms) => format!(
                "This change took {} to apply on all running nodes. It was late on {}.",
                duration(ms),
                lacking_at(self.published_ms.saturating_add(grace_ms))
            ),
            None => format!(
                "The records of this period do not show that this change reached {}.",
                lacking_at(u64::MAX)
            ),
        }
    }
}
