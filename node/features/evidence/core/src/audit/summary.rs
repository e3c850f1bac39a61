//! What a verdict means and how far it reaches, in sentences that the text and the page share.

use std::collections::BTreeSet;

use graticule_node_base::utc;
use graticule_node_policy::policy::Life;

use super::words::{counted, duration, listed};
use super::{Audit, Coverage, Finding, FindingKind, Refusal, Verdict};

impl Audit {
    pub(crate) const LIMITS: &[&str] = &[
        "It does not prove where a machine stands. The region is what the operator has written into the node's certificate.",
        "It does not prove that the nodes ran an unmodified program, or that their clocks were right.",
        "It does not prove that no undisclosed node exists. A node is missed only if another node or a checkpoint names it.",
        "It does not show what applications, model providers, log collectors, or proxies in front of the nodes did with the data.",
        "It does not prove that a node was the first to decrypt a request. Nodes cannot notice every proxy in front of them.",
        "It does not prove that the rules are those that you agreed on. Compare them with your contract.",
        "It does not prove that your host names belonged to this tenant throughout. Requests that were counted for another are not in it.",
        "Without checkpoints, the operator can rewrite everything. Only records before a checkpoint that you keep are protected.",
    ];

    /// Returns the result with its extent, such as `no violation; 0.8 s on one node are not covered`.
    pub fn headline(&self) -> String {
        let result = match self.verdict {
            Verdict::Altered => return self.alteration().0,
            Verdict::Violated => {
                let regions = self.regions.iter().filter(|region| !region.violated.is_empty());
                let regions: Vec<&str> = regions.map(|region| region.region.as_str()).collect();
                format!("the rules were broken in {}", listed(&regions))
            }
            _ if self.has(FindingKind::OutdatedRules) => "no proven violation".to_owned(),
            Verdict::Consistent | Verdict::Incomplete => "no violation".to_owned(),
        };
        let doubts = [
            (self.has(FindingKind::OutdatedRules), "outdated rules may have been used"),
            (self.has(FindingKind::UnknownTenant), "the report may be about another tenant"),
            (self.lacks_ca, "a CA is missing"),
            (self.proxied > 0, "it is unknown where a proxy decrypted requests"),
        ];
        let mut clauses = vec![result, self.coverage.clause()];
        clauses.extend(doubts.iter().filter(|(applies, _)| *applies).map(|(_, doubt)| (*doubt).to_owned()));
        clauses.join("; ")
    }

    /// Names the tenant, and tells it from others that have had its id.
    pub(super) fn tenant_text(&self) -> String {
        if self.tenant.life == Life::UNNAMED.to_string() {
            self.tenant.id.clone()
        } else {
            format!("{} (registration {})", self.tenant.id, self.tenant.life)
        }
    }

    /// Returns the paragraphs below the headline.
    pub(super) fn explanations(&self) -> Vec<String> {
        let mut paragraphs = vec![self.meaning().to_owned()];
        if self.verdict != Verdict::Altered {
            paragraphs.extend(self.coverage.share());
        }
        if self.lacks_ca {
            let advice = "If the operator has replaced its certificate authority (CA), verify again with --ca for both the \
                          old and the new one.";
            paragraphs.push(advice.to_owned());
        }
        if self.proxied > 0 {
            paragraphs.push(format!(
                "A proxy in front of the nodes has read {} first. The evidence does not show where that happened.",
                counted(self.proxied, "request")
            ));
        }
        let cleartext = self.regions.iter().filter_map(|region| region.counts.get("cleartext").copied());
        if let Some(count) = cleartext.reduce(u64::saturating_add) {
            paragraphs.push(format!(
                "The nodes got {} without encryption. The evidence does not show whether a proxy had removed it, or where.",
                counted(count, "request")
            ));
        }
        paragraphs.push(self.protection());
        if !self.later_forks.is_empty() {
            paragraphs.push(format!(
                "After this period, {} signed two conflicting versions of later records. Verify the following months too.",
                listed(&nodes_of(&self.later_forks))
            ));
        }
        paragraphs
    }

    fn meaning(&self) -> &'static str {
        match self.verdict {
            Verdict::Consistent if self.regions.iter().all(|region| region.saw_nothing) => {
                "The records are authentic and complete, and no node has handled anything of this tenant. If that \
                 surprises you, check that the report is about the right tenant."
            }
            Verdict::Consistent => {
                "The records are authentic and complete, and show that the nodes kept to the rules."
            }
            Verdict::Incomplete => {
                "The records are authentic and show no violation. They prove nothing about the gaps below."
            }
            Verdict::Violated => "Nodes have recorded something that the tenant's rules do not permit.",
            Verdict::Altered => self.alteration().1,
        }
    }

    /// Returns the headline and the meaning of the gravest finding.
    fn alteration(&self) -> (String, &'static str) {
        let gravest = self.findings.first().map(|finding| finding.kind);
        let nodes = listed(&nodes_of(self.findings.iter().filter(|finding| Some(finding.kind) == gravest)));
        match gravest {
            Some(FindingKind::OtherSubject) => (
                "the report is about another tenant or period".to_owned(),
                "The report is not what you asked for. Ask the operator for the right one.",
            ),
            Some(FindingKind::Fork) => (
                format!("the records of {nodes} exist in two conflicting versions"),
                "A disk that was restored from a snapshot looks like this, and so do rewritten records. Do not rely on \
                 the report for this period.",
            ),
            _ if self.lacks_ca => (
                "a CA is missing, or the report is forged".to_owned(),
                "Some records cannot be shown to be authentic. Do not rely on the report until they are.",
            ),
            _ => (
                "the report is damaged or forged".to_owned(),
                "The report is not what the nodes have signed. Do not rely on it.",
            ),
        }
    }

    /// Returns a sentence that says how far checkpoints protect the records.
    fn protection(&self) -> String {
        let with_records = || self.nodes.iter().filter(|node| node.records > 0);
        let unprotected = with_records().filter(|node| node.checkpointed_until < Some(node.period.to));
        let since = unprotected.map(|node| node.checkpointed_until.unwrap_or(node.period.from)).min();
        match since {
            _ if self.verdict == Verdict::Altered => {
                "Nothing in it counts as confirmed by a checkpoint.".to_owned()
            }
            _ if with_records().all(|node| node.checkpointed_until.is_none()) => {
                "No checkpoint confirms these records, so the operator could have rewritten them.".to_owned()
            }
            Some(since) => format!(
                "Checkpoints confirm all records until {} UTC. The operator could have rewritten later ones.",
                utc::second(since)
            ),
            None if self.findings.iter().any(|finding| finding.kind != FindingKind::Violation) => {
                "Checkpoints confirm the records that the report has of the period.".to_owned()
            }
            None => "Checkpoints confirm all records of the period.".to_owned(),
        }
    }

    fn has(&self, kind: FindingKind) -> bool {
        self.findings.iter().any(|finding| finding.kind == kind)
    }
}

impl Coverage {
    fn clause(&self) -> String {
        let time = duration(self.uncovered_ms);
        let nodes = counted(self.nodes.len() as u64, "node");
        match self.fleet_uncovered_ms {
            0 if self.nodes.is_empty() => "the whole period is covered".to_owned(),
            0 if self.uncovered_ms == 0 => format!("{time} on {nodes} is not covered"),
            0 => format!("{time} on {nodes} are not covered"),
            ms if ms >= self.period_ms => "none of the period is covered".to_owned(),
            ms if duration(ms) == time => format!("{time} on all nodes are not covered"),
            ms => format!("{time} are not covered, {} of them on all nodes", duration(ms)),
        }
    }

    /// Rounds down, so that a period with a gap never has 100 %.
    fn share(&self) -> Option<String> {
        if self.uncovered_ms == 0 {
            return None;
        }
        let covered_ms = u128::from(self.period_ms.saturating_sub(self.uncovered_ms));
        let hundredths = (covered_ms * 10_000).checked_div(self.period_ms.into())?;
        Some(format!(
            "For {}.{:02} % of the period, no node's records are missing.",
            hundredths / 100,
            hundredths % 100
        ))
    }
}

impl Finding {
    /// Returns its period, and the length of a gap.
    pub(super) fn time_text(&self) -> String {
        let length = self.uncovered_ms.map(|ms| format!(" ({})", duration(ms)));
        format!("{}{}", self.period(), length.unwrap_or_default())
    }
}

impl FindingKind {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::OtherSubject => "wrong report",
            Self::Altered => "altered",
            Self::Fork => "fork: conflicting records",
            Self::Violation => "violation",
            Self::OutdatedRules => "gap: outdated rules",
            Self::Proxy => "gap: proxy",
            Self::MissingNode => "gap: missing node",
            Self::MissingRecords => "gap: missing records",
            Self::Crash => "gap: crash",
            Self::LostCounts => "gap: lost counts",
            Self::Clock => "gap: clock",
            Self::Certificate => "gap: certificate",
            Self::Withheld => "gap: withheld",
            Self::Uncovered => "gap: no records",
            Self::UnknownTenant => "gap: unknown tenant",
        }
    }
}

impl Refusal {
    pub(super) fn sentence(&self) -> String {
        format!(
            "In {}, node {} refused {}, {}.",
            self.region,
            self.node,
            counted(self.count, "request"),
            self.period
        )
    }
}

fn nodes_of<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<&'a str> {
    let nodes: BTreeSet<&str> = findings.into_iter().filter_map(|finding| finding.node.as_deref()).collect();
    nodes.into_iter().collect()
}

pub(super) const REFUSALS_NOTE: &str = "These requests arrived where the rules forbid reading them. The node had to \
    decrypt them to find that out, and then refused them. Any client can cause this, so it is not a violation.";

/// The terms that a reader needs, with their meanings.
pub(super) const TERMS: [(&str, &str); 5] = [
    ("tenant", "The customer whose requests this is about."),
    ("node", "A server of the operator's gateway. All nodes together are the fleet."),
    ("region", "The nodes at one location. Countries have their codes of ISO 3166."),
    ("record", "What a node has counted and signed, usually for one hour."),
    (
        "checkpoint",
        "A copy of each node's latest record, which you keep. It reveals any later change of earlier records.",
    ),
];
