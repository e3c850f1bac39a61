//! Filters access log entries by tenant, region and outcome.

use graticule_node_base::Reason;
use graticule_node_base::outcome::Class;

use super::Entry;

/// A filter for access log entries. Fields that are `None` match every entry.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct EntryFilter {
    /// The id of a tenant.
    pub tenant: Option<String>,
    /// The name of the region that received or served the request.
    pub region: Option<String>,
    /// A class of statuses such as `5xx`, a decision such as `relay`, a refusal reason,
    /// [`EntryFilter::REFUSED`] or [`EntryFilter::FAILED`].
    pub outcome: Option<String>,
}

impl EntryFilter {
    /// The outcome of every refused request.
    pub const REFUSED: &str = "refused";
    /// The outcome of every request whose result is a failure.
    pub const FAILED: &str = "failed";

    /// Returns whether any request can have this outcome.
    #[inline]
    pub fn is_outcome(text: &str) -> bool {
        [Self::REFUSED, Self::FAILED].contains(&text)
            || DECISIONS.contains(&text)
            || Class::ALL.iter().any(|class| class.label() == text)
            || Reason::ALL.iter().any(|reason| reason.row().label == text)
    }

    /// Returns whether `entry` is selected.
    pub fn admits(&self, entry: &Entry<'_>) -> bool {
        let status = entry.outcome.status;
        let reason = entry.outcome.reason;
        let is_outcome = |criterion: &str| {
            criterion == Class::of(status).label()
                || criterion == entry.decision
                || criterion == Self::FAILED && entry.outcome.result().is_failure()
                || reason.is_some_and(|reason| criterion == Self::REFUSED || criterion == reason.row().label)
        };
        let is_region = |criterion: &str| entry.regions.iter().flatten().any(|region| *region == criterion);
        self.tenant.as_deref().is_none_or(|criterion| entry.tenant == Some(criterion))
            && self.region.as_deref().is_none_or(is_region)
            && self.outcome.as_deref().is_none_or(is_outcome)
    }
}

/// The values of [`Entry::decision`].
const DECISIONS: [&str; 5] = ["local", "relay", "serve", "redirect", "refuse"];

#[cfg(test)]
mod tests {
    use graticule_node_base::outcome::{Outcome, Protocol, Role};

    use super::*;

    #[test]
    fn entries_are_selected_by_tenant_region_and_outcome() {
        let refused = Outcome::refused(Role::Edge, Reason::NoCompliantRegion);
        let answered = Outcome { status: Some(404), reason: None, ..refused };
        let entry = |outcome| Entry {
            ended_us: 0,
            node: "eu-1",
            outcome,
            protocol: Protocol::Http11,
            tenant: Some("acme"),
            regions: [Some("eu"), Some("us")],
            decision: "relay",
            backend: None,
            accepted: None,
            first_byte: None,
            waf: None,
            purpose: None,
            personal: None,
        };
        let admits = |[tenant, region, outcome]: [&str; 3], entry: Entry<'_>| {
            let criterion = |text: &str| (!text.is_empty()).then(|| text.to_owned());
            EntryFilter { tenant: criterion(tenant), region: criterion(region), outcome: criterion(outcome) }
                .admits(&entry)
        };
        for selecting in [["", "", ""], ["acme", "us", "4xx"], ["", "eu", "relay"]] {
            assert!(admits(selecting, entry(&answered)), "{selecting:?}");
        }
        for other in
            [["other", "", ""], ["", "ap", ""], ["", "", "5xx"], ["", "", "failed"], ["", "", "refused"]]
        {
            assert!(!admits(other, entry(&answered)), "{other:?}");
        }
        for outcome in ["refused", "failed", "5xx", "no-compliant-region"] {
            assert!(
                EntryFilter::is_outcome(outcome) && admits(["", "", outcome], entry(&refused)),
                "{outcome}"
            );
        }
        assert!(!EntryFilter::is_outcome("500"));
    }
}
