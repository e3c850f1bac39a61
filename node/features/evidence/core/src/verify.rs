//! Verifies a report, whose author is not trusted, in the order of the specification.

use graticule_node_policy::policy::Life;

use crate::audit::{Audit, Finding, FindingKind, Verdict};
use crate::certificate::Authorities;
use crate::period::Period;
use crate::report::{Checkpoint, Report};

mod authenticity;
mod checkpoints;
mod gaps;
mod parallel;
mod tally;

use authenticity::Authenticator;
use tally::Tally;

/// What the auditor has asked for. Whatever is left out is the choice of the report's author.
#[derive(Debug, Clone, Default)]
pub struct Demand {
    pub tenant: Option<String>,
    /// By default the first, if `tenant` is given.
    pub life: Option<String>,
    pub period: Option<Period>,
}

/// Checks a report against the trusted CAs and the checkpoints that the auditor has kept.
pub fn verify(
    report: &Report,
    authorities: &Authorities,
    checkpoints: &[Checkpoint],
    demand: &Demand,
) -> Audit {
    let period = report.period;
    let mut findings = mismatches(report, demand);
    let mut authenticator = Authenticator::new(authorities, &report.tenant, period);
    let mut chains = Vec::new();
    for checked in report.parts.chunks(FAULTS_MAX).flat_map(|parts| authenticator.check_parts(parts)) {
        match checked {
            Ok(chain) => chains.push(chain),
            Err(finding) => findings.push(finding),
        }
        if findings.len() >= FAULTS_MAX {
            break;
        }
    }
    // What is left of an altered report has gaps that would only distract from that.
    let is_authentic = findings.is_empty();
    let heads = checkpoints::relevant_heads(checkpoints, &mut authenticator, period, &mut findings);
    findings.extend(checkpoints::forks(&chains, &heads));
    if is_authentic {
        findings.extend(gaps::find(report, &chains, &heads, demand));
    }
    let tally = Tally::of(&chains, period).unwrap_or_else(|| {
        let text = "The rules in the report are too large to be evaluated for all its counts.".to_owned();
        findings.push(Finding::new(FindingKind::Altered, None, period, text));
        Tally::default()
    });
    findings.extend(tally.violations());
    let findings = Finding::merged(findings);
    Audit {
        verdict: findings.iter().map(|finding| finding.kind.verdict()).max().unwrap_or(Verdict::Consistent),
        tenant: report.tenant.clone(),
        period: demand.period.filter(|_| is_authentic).unwrap_or(period),
        mesh: authenticator.mesh().map(str::to_owned),
        findings,
        regions: tally.regions(),
        recipients: tally.recipients(),
        rules: tally.rules_in_force(),
        nodes: chains.iter().map(|chain| checkpoints::summary(chain, &heads, period)).collect(),
        limits: Audit::LIMITS,
    }
}

/// Finds out whether the report is about something else than the auditor has asked for.
fn mismatches(report: &Report, demand: &Demand) -> Vec<Finding> {
    let Report { tenant, period, .. } = report;
    let life = demand.life.clone().or_else(|| demand.tenant.as_ref().map(|_| Life::UNNAMED.to_string()));
    let mut texts = Vec::new();
    if let Some(id) = demand.tenant.as_ref().filter(|id| **id != tenant.id) {
        texts.push(format!("The report is about the tenant {}, and not about {id}.", tenant.id));
    } else if let Some(life) = life.filter(|life| *life != tenant.life) {
        texts.push(format!(
            "The report is about the life {} of this id, and not about the life {life}. If several tenants have had \
             the id, name the life that you mean.",
            tenant.life
        ));
    }
    if let Some(demanded) = demand.period.filter(|demanded| demanded.hull(*period) != *demanded) {
        texts.push(format!("The report is not about {demanded}."));
    }
    texts.into_iter().map(|text| Finding::new(FindingKind::OtherSubject, None, *period, text)).collect()
}

/// Checking ends after this many parts or heads that are not authentic, because a hostile certificate can take long.
const FAULTS_MAX: usize = 32;

#[cfg(test)]
mod tests;
