//! Reconstructs from the rows of all nodes when the fleet published which rules, and when each node applied them.

use std::collections::BTreeMap;

use graticule_node_base::StepLimit;

use super::authenticity::{AuthenticChain, AuthenticRecord};
use crate::activity::Row;
use crate::audit::{Adoption, RuleChange};
use crate::event::Event;
use crate::period::Period;
use crate::record::Ending;
use crate::rules::Rules;
use crate::stamp::{Revision, millis};

pub(super) struct Timeline<'a> {
    /// The first use of each revision by any node, in the order of time. Most new versions keep the rules, so those that
    /// follow each other with the same rules form one series.
    pub(super) series: Vec<Vec<FirstUse<'a>>>,
    published_ms: FirstTimes<'a>,
    by_chain: Vec<ChainUses<'a>>,
    /// When the versions of any chain first went back, as they do if the configuration is founded anew or restored.
    pub(super) reset_ms: Option<u64>,
}

struct ChainUses<'a> {
    /// In the order of time.
    uses: Vec<FirstUse<'a>>,
    /// When it first applied a revision that is behind the one before.
    reset_ms: Option<u64>,
    since_ms: u64,
    end_ms: u64,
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
        let published_ms = first_times(chains, is_timely);
        let by_chain: Vec<_> = chains.iter().map(ChainUses::of).collect();
        let continues = |one: &FirstUse<'_>, next: &FirstUse<'_>| {
            one.rules == next.rules
                && one.revision.documents.is_some() == next.revision.documents.is_some()
                && !one.revision.is_ahead_of(&next.revision)
        };
        Self {
            series: in_order(&published_ms).chunk_by(continues).map(<[_]>::to_vec).collect(),
            published_ms,
            reset_ms: by_chain.iter().filter_map(|chain| chain.reset_ms).min(),
            by_chain,
        }
    }

    /// Returns the first time at which any node had the tenant.
    pub(super) fn start_ms(&self) -> Option<u64> {
        self.series.first().map(|series| series[0].time_ms)
    }

    pub(super) fn published_ms(&self, revision: &Revision, rules: &'a Rules) -> Option<u64> {
        self.published_ms.get(&(revision.clone(), rules)).copied()
    }

    /// Returns the chains that have shown a publication first or have changed to it, each with the time by its clock.
    pub(super) fn adopters(&self, publication: &FirstUse<'_>, steps: &StepLimit) -> Vec<(usize, u64)> {
        let adoption = |(index, chain): (usize, &ChainUses<'_>)| {
            let mut uses = chain.uses.iter().take_while(|_| steps.afford(1));
            let own =
                uses.find(|own| own.rules == publication.rules && own.revision == publication.revision)?;
            let is_adopter = own.time_ms == publication.time_ms || own.time_ms > chain.uses[0].time_ms;
            is_adopter.then_some((index, own.time_ms))
        };
        self.by_chain.iter().enumerate().filter_map(adoption).collect()
    }

    /// Returns whether the chain with this index shows any revision by a time.
    pub(super) fn has_rules_by(&self, chain: usize, time_ms: u64) -> bool {
        self.by_chain[chain].uses.first().is_some_and(|first| first.time_ms <= time_ms)
    }

    /// Returns whether a chain may number its documents anew since a publication: by `time_ms`, it has gone back or begun,
    /// and all chains with the publication have gone back or ended.
    pub(super) fn is_renumbered(
        &self,
        chain: usize,
        publication: &FirstUse<'_>,
        time_ms: u64,
        steps: &StepLimit,
    ) -> bool {
        let own = &self.by_chain[chain];
        let is_same =
            |one: &FirstUse<'_>| one.rules == publication.rules && one.revision == publication.revision;
        let is_between = |at_ms: u64| publication.time_ms < at_ms && at_ms <= time_ms;
        (own.reset_ms.is_some_and(is_between) || is_between(own.since_ms))
            && self.by_chain.iter().all(|other| {
                other.reset_ms.is_some_and(is_between)
                    || other.end_ms <= own.reset_ms.unwrap_or(own.since_ms)
                    || (steps.afford(other.uses.len() as u64) && !other.uses.iter().any(is_same))
            })
    }

    /// Returns when the chain with this index had the rules of a publication, or newer ones.
    pub(super) fn applied_ms(
        &self,
        chain: usize,
        publication: &FirstUse<'_>,
        steps: &StepLimit,
    ) -> Option<u64> {
        let uses = &self.by_chain[chain].uses;
        let current = uses.partition_point(|own| own.time_ms <= publication.time_ms).saturating_sub(1);
        let mut later = uses[current..].iter().take_while(|_| steps.afford(1));
        let applied = later
            .find(|own| own.rules == publication.rules || own.revision.supersedes(&publication.revision));
        applied.map(|own| own.time_ms.max(publication.time_ms))
    }

    /// Returns the changes of the rules, beginning with the first rules that are known.
    pub(super) fn changes(
        &self,
        chains: &[AuthenticChain<'_>],
        period: Period,
        steps: &StepLimit,
    ) -> Vec<RuleChange> {
        let doubted = in_order(&first_times(chains, |own| !is_timely(own)));
        let mut changes = Vec::new();
        let mut newest: Option<&FirstUse<'_>> = None;
        for publication in self.series.iter().flatten() {
            // A node that starts with outdated documents does not publish them.
            if newest.is_some_and(|newest| {
                newest.revision.supersedes(&publication.revision)
                    && !(0..chains.len())
                        .any(|chain| self.is_renumbered(chain, newest, publication.time_ms, steps))
            }) {
                continue;
            }
            let previous = newest.replace(publication);
            if previous.is_some_and(|previous| previous.rules == publication.rules) {
                continue;
            }
            if !steps.afford(publication.rules.effort().description) {
                break;
            }
            let nodes = if previous.is_some() {
                self.adoptions(chains, publication, period, steps)
            } else {
                Vec::new()
            };
            let last_ms = nodes
                .iter()
                .try_fold(publication.time_ms, |last_ms, node| Some(last_ms.max(node.applied_ms?)));
            let may_be_older = doubted.iter().take_while(|_| steps.afford(1)).any(|one| {
                one.time_ms < publication.time_ms
                    && one.rules == publication.rules
                    && previous.is_none_or(|previous| one.revision.supersedes(&previous.revision))
            });
            changes.push(RuleChange {
                published_ms: publication.time_ms,
                is_exact: publication.revision.documents.is_some() && !may_be_older,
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
        steps: &StepLimit,
    ) -> Vec<Adoption> {
        let time_s = (publication.time_ms / 1_000).max(period.from);
        let adoption = |(index, chain): (usize, &AuthenticChain<'_>)| {
            let next_starts = chain.records.iter().skip(1).map(|next| next.record.start).chain([0]);
            let mut records = chain.records.iter().zip(next_starts).take_while(|_| steps.afford(1));
            let (running, _) = records.find(|(own, next_s)| {
                // A node also runs in the time that its clock skips.
                (own.record.start..=own.record.end).contains(&time_s)
                    || (own.record.ending == Ending::Continued && (own.record.end..*next_s).contains(&time_s))
            })?;
            let applied_ms = self.applied_ms(index, publication, steps);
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

impl<'a> ChainUses<'a> {
    fn of(chain: &AuthenticChain<'a>) -> Self {
        let uses = in_order(&first_times(std::slice::from_ref(chain), is_timely));
        // Other rows can be of an old revision because a request has taken long.
        let dated = chain.records.iter().filter(|own| !own.dating.may_lag && own.dating.lead_s == 0);
        let steps_back = dated.flat_map(AuthenticRecord::rows).filter_map(|(row, _)| {
            let Event::Applied(applied) = row.event else { return None };
            let before = uses[..uses.partition_point(|own| own.time_ms < applied.since_ms)].last()?;
            before.revision.is_ahead_of(&row.revision()).then_some(applied.since_ms)
        });
        let reset_ms = steps_back.min();
        Self { uses, reset_ms, since_ms: millis(chain.last.since), end_ms: millis(chain.last.end) }
    }
}

/// By a clock that is behind, all other nodes would seem to be late.
fn is_timely(authentic: &AuthenticRecord<'_>) -> bool {
    !authentic.dating.may_lag
}

fn first_times<'a>(
    chains: &[AuthenticChain<'a>],
    includes: fn(&AuthenticRecord<'_>) -> bool,
) -> FirstTimes<'a> {
    let mut times = FirstTimes::new();
    for authentic in chains.iter().flat_map(|chain| &chain.records).filter(|own| includes(own)) {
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
