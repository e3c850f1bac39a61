//! Reconstructs from the rows of all nodes when the fleet published which rules, and when each node applied them.

use std::collections::BTreeMap;

use super::authenticity::{AuthenticChain, AuthenticRecord};
use crate::activity::Row;
use crate::audit::{Adoption, RuleChange};
use crate::event::Event;
use crate::period::Period;
use crate::record::Ending;
use crate::rules::{Budget, Rules};
use crate::stamp::{Revision, millis};

pub(super) struct Timeline<'a> {
    /// The first use of each revision by any node, in the order of time. Most new versions keep the rules, so those that
    /// follow each other with the same rules form one series.
    pub(super) series: Vec<Vec<FirstUse<'a>>>,
    published_ms: FirstTimes<'a>,
    /// The first uses by each chain, in the order of time.
    by_chain: Vec<Vec<FirstUse<'a>>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FirstUse<'a> {
    pub(super) time_ms: u64,
    pub(super) revision: Revision,
    pub(super) rules: &'a Rules,
}

type FirstTimes<'a> = BTreeMap<(Revision, &'a Rules), u64>;

impl<'a> Timeline<'a> {
    pub(super) fn of(chains: &[AuthenticChain<'a>]) -> Self {
        let published_ms = first_times(chains);
        let continues = |one: &FirstUse<'_>, next: &FirstUse<'_>| {
            one.rules == next.rules
                && one.revision.documents.is_some() == next.revision.documents.is_some()
                && !one.revision.is_ahead_of(&next.revision)
        };
        Self {
            series: in_order(&published_ms).chunk_by(continues).map(<[_]>::to_vec).collect(),
            published_ms,
            by_chain: chains.chunks(1).map(|chain| in_order(&first_times(chain))).collect(),
        }
    }

    /// Returns the first time at which any node had the tenant.
    pub(super) fn start_ms(&self) -> Option<u64> {
        self.series.first().map(|series| series[0].time_ms)
    }

    pub(super) fn published_ms(&self, revision: &Revision, rules: &'a Rules) -> Option<u64> {
        self.published_ms.get(&(revision.clone(), rules)).copied()
    }

    /// Returns when the chain with this index had the rules of a publication, or newer ones.
    pub(super) fn applied_ms(
        &self,
        chain: usize,
        publication: &FirstUse<'_>,
        budget: &mut Budget,
    ) -> Option<u64> {
        let uses = &self.by_chain[chain];
        let current = uses.partition_point(|own| own.time_ms <= publication.time_ms).saturating_sub(1);
        let mut later = uses[current..].iter().take_while(|_| budget.spend(1));
        let applied = later
            .find(|own| own.rules == publication.rules || own.revision.supersedes(&publication.revision));
        applied.map(|own| own.time_ms.max(publication.time_ms))
    }

    /// Returns the changes of the rules, beginning with the first rules that are known.
    pub(super) fn changes(
        &self,
        chains: &[AuthenticChain<'_>],
        period: Period,
        budget: &mut Budget,
    ) -> Vec<RuleChange> {
        let mut changes = Vec::new();
        let mut newest: Option<&FirstUse<'_>> = None;
        for publication in self.series.iter().flatten() {
            // A node that starts with outdated documents does not publish them.
            if newest.is_some_and(|newest| newest.revision.supersedes(&publication.revision)) {
                continue;
            }
            let previous = newest.replace(publication);
            if previous.is_some_and(|previous| previous.rules == publication.rules) {
                continue;
            }
            if !budget.spend(publication.rules.effort().description) {
                break;
            }
            let nodes = if previous.is_some() {
                self.adoptions(chains, publication, period, budget)
            } else {
                Vec::new()
            };
            let last_ms = nodes
                .iter()
                .try_fold(publication.time_ms, |last_ms, node| Some(last_ms.max(node.applied_ms?)));
            changes.push(RuleChange {
                published_ms: publication.time_ms,
                is_exact: publication.revision.documents.is_some(),
                version: publication.revision.version,
                sentences: publication.rules.describe(),
                took_ms: last_ms.map(|last_ms| last_ms - publication.time_ms),
                nodes,
            });
        }
        changes
    }

    fn adoptions(
        &self,
        chains: &[AuthenticChain<'_>],
        publication: &FirstUse<'_>,
        period: Period,
        budget: &mut Budget,
    ) -> Vec<Adoption> {
        let time_s = (publication.time_ms / 1_000).max(period.from);
        let adoption = |(index, chain): (usize, &AuthenticChain<'_>)| {
            let mut records = chain.records.iter().take_while(|_| budget.spend(1));
            let running = records.find(|own| (own.record.start..=own.record.end).contains(&time_s))?;
            let applied_ms = self.applied_ms(index, publication, budget);
            // In version 1, an idle node says nothing about its rules.
            if applied_ms.is_none() && !running.record.is_version_2() {
                return None;
            }
            let stopped_ms = (chain.last.ending == Ending::Stop).then(|| chain.last.interval().last_ms);
            let node = chain.first.node.clone();
            Some(Adoption { node, region: running.region.clone(), applied_ms: applied_ms.or(stopped_ms) })
        };
        chains.iter().enumerate().filter_map(adoption).collect()
    }
}

fn first_times<'a>(chains: &[AuthenticChain<'a>]) -> FirstTimes<'a> {
    let mut times = FirstTimes::new();
    // By a clock that is behind, all other nodes would seem to be late.
    for authentic in chains.iter().flat_map(|chain| &chain.records).filter(|own| !own.dating.may_lag) {
        for &(row, rules) in authentic.rows() {
            let first_ms = times.entry((row.revision(), rules)).or_insert(u64::MAX);
            *first_ms = used_ms(authentic, row).min(*first_ms);
        }
    }
    times
}

/// Returns the time by which a node had the revision of a row.
fn used_ms(authentic: &AuthenticRecord<'_>, row: &Row) -> u64 {
    let stated_ms = match (&row.event, row.time) {
        (Event::Applied(applied), _) => applied.since_ms,
        (_, Some(time)) => time.first_ms,
        (_, None) => millis(authentic.record.end),
    };
    stated_ms.min(millis(authentic.dating.ceiling_s))
}

fn in_order<'a>(times: &FirstTimes<'a>) -> Vec<FirstUse<'a>> {
    let mut uses = Vec::new();
    for ((revision, rules), time_ms) in times {
        uses.push(FirstUse { time_ms: *time_ms, revision: revision.clone(), rules });
    }
    uses.sort();
    uses
}
