//! Verifies a report, whose author is not trusted, in the order of the specification.

use crate::audit::{Audit, Finding, FindingKind, Verdict};
use crate::certificate::Authorities;
use crate::period::Period;
use crate::report::{Checkpoint, Report};
use crate::stamp::GRACE_S;

mod authenticity;
mod borders;
mod checkpoints;
mod clocks;
mod contacts;
mod coverage;
mod gaps;
mod lateness;
mod parallel;
mod sightings;
mod tally;
mod timeline;

use authenticity::Authenticator;
use tally::Tally;
use timeline::Timeline;

/// What the auditor has asked for. Whatever is left out is the choice of the report's author.
#[derive(Debug, Clone, Default)]
pub struct Demand {
    pub tenant: Option<String>,
    /// If only `tenant` is given, a later life than the first must have had the id since the period began.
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
    let is_authentic = findings.iter().all(|finding| finding.kind.verdict() != Verdict::Altered);
    let heads = checkpoints::relevant_heads(checkpoints, &mut authenticator, period, &mut findings);
    let omissions = chains.iter().flat_map(|chain| chain.omissions.clone());
    let (mut later_forks, unknown_cas): (Vec<_>, Vec<_>) =
        omissions.partition(|finding| finding.kind == FindingKind::Fork);
    for fork in chains.iter().filter_map(|chain| checkpoints::fork(chain, &heads, period)) {
        if fork.is_later {
            later_forks.push(fork.finding);
        } else {
            findings.push(fork.finding);
        }
    }
    let timeline = Timeline::of(&chains);
    if is_authentic {
        findings.extend(gaps::find(report, &chains, &heads, &timeline, demand));
        findings.extend(unknown_cas);
    }
    let tally = Tally::of(&chains, &timeline, period).unwrap_or_else(|| {
        let text = "The rules in the report are too large to be evaluated for all its counts.".to_owned();
        findings.push(Finding::new(FindingKind::Altered, None, period, text));
        Tally::default()
    });
    findings.extend(tally.findings(period));
    let audited = demand.period.filter(|_| is_authentic).unwrap_or(period);
    let coverage = coverage::of(&findings, audited);
    let findings = Finding::merged(findings);
    Audit {
        verdict: findings.iter().map(|finding| finding.kind.verdict()).max().unwrap_or(Verdict::Consistent),
        tenant: report.tenant.clone(),
        period: audited,
        mesh: authenticator.mesh().map(str::to_owned),
        findings,
        regions: tally.regions(),
        recipients: tally.recipients(),
        rules: tally.rules_in_force(),
        nodes: chains.iter().map(|chain| checkpoints::summary(chain, &heads, period)).collect(),
        coverage,
        grace_s: GRACE_S,
        proxied: tally.proxied(),
        timeline: tally.changes,
        refused: tally.refused,
        later_forks,
        lacks_ca: authenticator.lacks_ca,
        limits: Audit::LIMITS,
    }
}

/// Finds out whether the report is about something else than the auditor has asked for.
fn mismatches(report: &Report, demand: &Demand) -> Vec<Finding> {
    let Report { tenant, period, .. } = report;
    let mut texts = Vec::new();
    if let Some(id) = demand.tenant.as_ref().filter(|id| **id != tenant.id) {
        texts.push(format!("The report is about the tenant {}, and not about {id}.", tenant.id));
    } else if let Some(life) = demand.life.as_ref().filter(|life| **life != tenant.life) {
        texts.push(format!(
            "The report is about the registration {} of this id, and not about the registration {life}. Each customer \
             that has had the id has its own.",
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
