//! Compares the chains of a report with the heads that the auditor was given earlier.

use std::collections::BTreeMap;

use super::FAULTS_MAX;
use super::authenticity::{AuthenticChain, AuthenticRecord, Authenticator};
use crate::audit::{Finding, FindingKind, NodeSummary};
use crate::bytes::{Bytes, Digest, digest};
use crate::period::Period;
use crate::record::Head;
use crate::report::Checkpoint;

/// Authentic heads by their chain.
pub(super) type Heads<'c> = BTreeMap<Bytes<32>, Vec<AuthenticRecord<'c>>>;

/// Returns the heads that can concern the period, and adds a finding for each that is not authentic. Earlier ones may be of
/// a CA that the auditor no longer has.
pub(super) fn relevant_heads<'c>(
    checkpoints: &'c [Checkpoint],
    authenticator: &mut Authenticator<'_>,
    period: Period,
    findings: &mut Vec<Finding>,
) -> Heads<'c> {
    let mut heads = Heads::new();
    let all = checkpoints.iter().flat_map(|checkpoint| &checkpoint.heads);
    for Head { record, signature, certificates } in all.filter(|head| head.record.end > period.from) {
        if findings.len() >= FAULTS_MAX {
            break;
        }
        let certificates = (digest(certificates) == record.certificates).then_some(certificates.as_slice());
        match authenticator.check_signature(record, signature, certificates) {
            Ok(head) => heads.entry(record.chain).or_default().push(head),
            Err(fault) => findings.push(fault.finding("In a checkpoint, record", record)),
        }
    }
    heads
}

/// Returns a finding for each chain that contradicts one of its heads.
pub(super) fn forks(chains: &[AuthenticChain<'_>], heads: &Heads<'_>) -> Vec<Finding> {
    let fork = |chain: &AuthenticChain<'_>| {
        let contradicted = heads.get(&chain.first.chain)?.iter().filter(|head| contradicts(chain, head));
        let head = contradicted.map(|head| head.record).min_by_key(|head| head.sequence)?;
        let text = format!(
            "The chain has forked: a checkpoint has a record {} that does not fit the records in the report. The node \
             was restored from a backup, or its records were rewritten.",
            head.sequence
        );
        Some(Finding::new(
            FindingKind::Fork,
            Some(&head.node),
            Period { from: head.start, to: head.end },
            text,
        ))
    };
    chains.iter().filter_map(fork).collect()
}

/// Times never decrease along a chain, so only the records next to the head need to be compared.
fn contradicts(chain: &AuthenticChain<'_>, head: &AuthenticRecord<'_>) -> bool {
    let sequence = head.record.sequence;
    let at = chain.records.partition_point(|own| own.record.sequence < sequence);
    chain.records.iter().skip(at.saturating_sub(1)).take(3).any(|own| {
        match own.record.sequence.checked_sub(sequence) {
            None if own.record.sequence + 1 == sequence && own.hash != head.record.previous => true,
            None => own.record.end > head.record.start,
            Some(0) => own.hash != head.hash,
            Some(1) if own.record.previous != head.hash => true,
            Some(_) => own.record.start < head.record.end,
        }
    })
}

/// Describes a chain, and until when checkpoints protect it from being rewritten.
pub(super) fn summary(chain: &AuthenticChain<'_>, heads: &Heads<'_>, period: Period) -> NodeSummary {
    let unbroken = chain.records.chunk_by(|one, next| one.record.sequence + 1 == next.record.sequence).next();
    let unbroken = unbroken.unwrap_or_default();
    let find = |sequence: u64, hash: Digest| {
        let at = unbroken.binary_search_by_key(&sequence, |own| own.record.sequence).ok()?;
        (unbroken[at].hash == hash).then_some(unbroken[at].record)
    };
    let confirmed = heads.get(&chain.first.chain).into_iter().flatten().filter_map(|head| {
        let sequence = head.record.sequence;
        find(sequence, head.hash).or_else(|| find(sequence.checked_sub(1)?, head.record.previous))
    });
    let in_period = || chain.records.iter().filter(|own| own.contents.is_some());
    let latest = in_period().next_back().or(chain.records.last());
    let mut releases: Vec<String> = in_period().map(|own| own.record.release.clone()).collect();
    releases.dedup();
    NodeSummary {
        node: chain.first.node.clone(),
        region: latest.map(|own| own.region.clone()).unwrap_or_default(),
        releases,
        records: in_period().count() as u64,
        period: period.clip(chain.first.start, chain.last.end),
        checkpointed_until: confirmed.map(|record| record.end.min(period.to)).max(),
    }
}
