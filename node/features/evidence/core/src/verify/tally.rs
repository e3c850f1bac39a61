//! Sums up the rows of authentic records, and judges them by their rules.

use std::collections::{BTreeMap, BTreeSet};

use super::authenticity::{AuthenticChain, AuthenticRecord, Contents};
use crate::activity::{Row, RowKind};
use crate::audit::{Finding, FindingKind, Recipient, RegionSummary, RulesInForce};
use crate::event::Event;
use crate::period::Period;
use crate::rules::{Effort, Rules, sum};

/// All rows of a report's period.
#[derive(Default)]
pub(super) struct Tally<'a> {
    totals: BTreeMap<Source<'a>, Total<'a>>,
    /// The records of the period by region.
    records: BTreeMap<&'a str, Vec<&'a AuthenticRecord<'a>>>,
    /// The versions of the document that nodes have used with each text of rules, in spans without another text between.
    spans: Vec<Span<'a>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Source<'a> {
    region: &'a str,
    node: &'a str,
    kind: RowKind,
}

struct Total<'a> {
    rules: &'a Rules,
    usage: Usage,
    count: u64,
}

struct Span<'a> {
    rules: &'a Rules,
    usage: Usage,
}

/// When something was used, and with which versions of the document.
#[derive(Clone, Copy)]
struct Usage {
    period: Period,
    first_version: u64,
    last_version: u64,
}

impl<'a> Tally<'a> {
    /// Returns `None` if the rules would take too long to evaluate.
    pub(super) fn of(chains: &'a [AuthenticChain<'a>], period: Period) -> Option<Self> {
        let mut tally = Self::default();
        let mut versions = BTreeMap::<(u64, &Rules), Usage>::new();
        for authentic in chains.iter().flat_map(|chain| &chain.records) {
            let Some(contents) = &authentic.contents else { continue };
            tally.records.entry(&authentic.region).or_default().push(authentic);
            let Contents::Rows(rows) = contents else { continue };
            let period = period.clip(authentic.record.start, authentic.record.end);
            for &(row, rules) in rows {
                let usage = Usage { period, first_version: row.version, last_version: row.version };
                versions.entry((row.version, rules)).or_insert(usage).add(usage);
                tally.add(authentic, row, rules, usage);
            }
        }
        let mut versions: Vec<_> = versions.into_iter().collect();
        versions.sort_by_key(|(_, usage)| (usage.first_version, usage.period.from));
        for ((_, rules), usage) in versions {
            match tally.spans.last_mut() {
                Some(span) if span.rules == rules => span.usage.add(usage),
                _ => tally.spans.push(Span { rules, usage }),
            }
        }
        (tally.steps() <= STEPS_MAX).then_some(tally)
    }

    /// Estimates from above the steps of all other methods.
    fn steps(&self) -> u64 {
        let mut efforts = BTreeMap::<&Rules, Effort>::new();
        let mut regions: BTreeSet<&str> = self.records.keys().copied().collect();
        for span in &self.spans {
            efforts.entry(span.rules).or_insert_with(|| {
                regions.extend(span.rules.regions().map(|(name, _)| name.as_str()));
                span.rules.effort()
            });
        }
        if regions.len() > REGIONS_MAX {
            return u64::MAX;
        }
        let regions = regions.len() as u64;
        let of_rows = self.totals.iter().map(|(source, total)| {
            let RowKind { rule, event, .. } = &source.kind;
            efforts.get(total.rules).map_or(0, |effort| sum([effort.of_row(*rule, event), regions]))
        });
        let of_spans = self.spans.iter().filter_map(|span| efforts.get(span.rules));
        let of_spans =
            of_spans.map(|effort| sum([effort.description, effort.location.saturating_mul(regions)]));
        sum(of_rows.chain(of_spans))
    }

    pub(super) fn violations(&self) -> Vec<Finding> {
        let broken = self.totals.iter().filter(|(source, total)| !total.is_permitted(source));
        let finding = |(source, total): (&Source<'_>, &Total<'_>)| {
            let Usage { period, first_version, last_version } = total.usage;
            let text = format!(
                "In {}: {} ({}), which the rules for {} do not permit there ({}).",
                source.region,
                source.kind.event,
                total.count,
                total.rules.name_of(source.kind.rule),
                RulesInForce::versions(first_version, last_version),
            );
            Finding::new(FindingKind::Violation, Some(source.node), period, text)
        };
        broken.map(finding).collect()
    }

    /// Returns the regions with records, and those without that the rules know.
    pub(super) fn regions(&self) -> Vec<RegionSummary> {
        let mut countries: BTreeMap<&str, &String> = BTreeMap::new();
        for (region, records) in &self.records {
            countries.extend(records.last().map(|authentic| (*region, &authentic.record.country)));
        }
        for span in &self.spans {
            countries.extend(span.rules.regions().map(|(region, country)| (region.as_str(), country)));
        }
        countries.into_iter().map(|(region, country)| self.region(region, country)).collect()
    }

    pub(super) fn recipients(&self) -> Vec<Recipient> {
        let mut recipients = BTreeMap::<(&str, &Event), Recipient>::new();
        for (source, total) in &self.totals {
            let event = &source.kind.event;
            if matches!(event, Event::Provider(_) | Event::Logged(_) | Event::Traced(_) | Event::Key(_)) {
                let recipient = recipients.entry((source.region, event)).or_insert_with(|| Recipient {
                    region: source.region.to_owned(),
                    event: event.clone(),
                    count: 0,
                    period: total.usage.period,
                    permitted: true,
                });
                recipient.count = recipient.count.saturating_add(total.count);
                recipient.period = recipient.period.hull(total.usage.period);
                recipient.permitted &= total.is_permitted(source);
            }
        }
        recipients.into_values().collect()
    }

    pub(super) fn rules_in_force(&self) -> Vec<RulesInForce> {
        let described = |span: &Span<'_>| {
            let Usage { period, first_version, last_version } = span.usage;
            RulesInForce { period, first_version, last_version, sentences: span.rules.describe() }
        };
        self.spans.iter().map(described).collect()
    }

    fn add(&mut self, authentic: &'a AuthenticRecord<'a>, row: &Row, rules: &'a Rules, usage: Usage) {
        let source = Source { region: &authentic.region, node: &authentic.record.node, kind: row.kind() };
        let total = self.totals.entry(source).or_insert(Total { rules, usage, count: 0 });
        total.usage.add(usage);
        total.count = total.count.saturating_add(row.count);
    }

    fn region(&self, region: &str, country: &str) -> RegionSummary {
        let records = self.records.get(region).map(Vec::as_slice).unwrap_or_default();
        let nodes: BTreeSet<&String> = records.iter().map(|authentic| &authentic.record.node).collect();
        let mut summary = RegionSummary {
            region: region.to_owned(),
            country: country.to_owned(),
            nodes: nodes.into_iter().cloned().collect(),
            permitted: self
                .spans
                .iter()
                .map(|span| span.rules.reach(region))
                .reduce(|one, other| one || other),
            saw_nothing: !records.is_empty()
                && records.iter().all(|own| matches!(own.contents, Some(Contents::Absent))),
            counts: BTreeMap::new(),
            violated: BTreeSet::new(),
        };
        for (source, total) in self.totals.iter().filter(|(source, _)| source.region == region) {
            let name = source.kind.event.name();
            let count = summary.counts.entry(name).or_default();
            *count = count.saturating_add(total.count);
            if !total.is_permitted(source) {
                summary.violated.insert(name);
            }
        }
        summary
    }
}

impl Total<'_> {
    fn is_permitted(&self, source: &Source<'_>) -> bool {
        self.rules.permit(source.kind.rule, &source.kind.event, source.region)
    }
}

impl Usage {
    fn add(&mut self, other: Self) {
        self.period = self.period.hull(other.period);
        self.first_version = self.first_version.min(other.first_version);
        self.last_version = self.last_version.max(other.last_version);
    }
}

/// A few seconds. A tenant with 100 routes at 50 nodes in 20 regions needs a few percent of it.
const STEPS_MAX: u64 = 1 << 30;
/// Of all rules together. A fleet has far fewer.
const REGIONS_MAX: usize = 1_024;
