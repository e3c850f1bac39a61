//! Sums up the rows of authentic records, and decides which are violations.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_base::StepLimit;
use graticule_node_base::utc;

use super::authenticity::{AuthenticChain, AuthenticRecord, Contents};
use super::borders::Borders;
use super::contacts::Contacts;
use super::lateness::{self, Judge, Lateness, Occurrence};
use super::timeline::Timeline;
use crate::activity::{Row, RowKind};
use crate::audit::{
    Finding, FindingKind, Forbidden, Recipient, Refusal, RegionSummary, RuleChange, RulesInForce,
};
use crate::event::{Event, Rule};
use crate::period::Period;
use crate::rules::{Effort, Judgement, Receive, Rules, STEPS_MAX, sum};
use crate::stamp::GRACE_S;

/// All rows of a report's period.
#[derive(Default)]
pub(super) struct Tally<'a> {
    totals: BTreeMap<Source<'a>, Total<'a>>,
    /// The records of the period by region.
    records: BTreeMap<&'a str, Vec<&'a AuthenticRecord<'a>>>,
    /// The versions of the document that nodes have used with each text of rules, in spans without another text between.
    spans: Vec<Span<'a>>,
    /// By node, the stated time of the rows that may have occurred under other rules.
    unconfirmed: BTreeMap<&'a str, Period>,
    pub(super) changes: Vec<RuleChange>,
    pub(super) refused: Vec<Refusal>,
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
    /// By its own rules, once they are evaluated.
    is_permitted: Option<bool>,
    breach: Option<Breach>,
    /// Whether the node has relayed or answered requests that it was not permitted to decrypt.
    needs_cleartext: bool,
}

#[derive(Clone, Copy)]
enum Breach {
    OwnRules,
    NewerRules(Lateness),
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
    pub(super) fn of(
        chains: &'a [AuthenticChain<'a>],
        timeline: &Timeline<'a>,
        period: Period,
    ) -> Option<Self> {
        let mut tally = Self::default();
        let mut versions = BTreeMap::<(u64, &Rules), Usage>::new();
        for authentic in chains.iter().flat_map(|chain| &chain.records).filter(|own| own.contents.is_some()) {
            tally.records.entry(&authentic.region).or_default().push(authentic);
            let period = period.clip(authentic.record.start, authentic.record.end);
            for &(row, rules) in authentic.rows() {
                let usage = Usage { period, first_version: row.version, last_version: row.version };
                versions.entry((row.version, rules)).or_insert(usage).add(usage);
                if !is_statement(row) {
                    tally.add(authentic, row, rules, usage);
                }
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
        let steps = StepLimit::new(STEPS_MAX);
        if steps.afford(tally.steps()) {
            let contacts = Contacts::of(chains, period, &steps);
            let occurrences =
                chains.iter().enumerate().flat_map(|(at, chain)| lateness::occurrences(at, chain));
            let occurrences: Vec<_> = occurrences.collect();
            tally.judge(&occurrences, Judge::new(timeline, &contacts, &steps), period);
            let borders = Borders { chains, contacts: &contacts, period, steps: &steps };
            for record in borders.strays(&occurrences) {
                tally.note_unconfirmed(&record.node, period.clip(record.start, record.end));
            }
            for record in borders.after_hidden(timeline) {
                tally.note_unconfirmed(&record.node, period.clip(period.from, record.end));
            }
            tally.excuse_refusals();
            tally.changes = timeline.changes(chains, period, &steps);
        }
        (steps.left() > 0).then_some(tally)
    }

    fn judge(&mut self, occurrences: &[Occurrence<'a>], mut judge: Judge<'a, '_>, period: Period) {
        for occurrence in occurrences {
            let source = Source::of(occurrence.authentic, occurrence.row);
            let Some(total) = self.totals.get_mut(&source) else { continue };
            if let Some(end_s) = occurrence.key_held_until_s() {
                total.usage.period = total.usage.period.hull(period.clip(end_s, end_s));
            }
            let RowKind { rule, event, .. } = &source.kind;
            if matches!(event, Event::Relayed | Event::Answered) && !total.needs_cleartext {
                let is_first = total.is_permitted.is_none();
                total.needs_cleartext = (is_first
                    && !total.rules.permit(*rule, &Event::Decrypted, source.region))
                    || judge.lateness(&occurrence.into_decrypted()).is_some();
            }
            let is_permitted =
                *total.is_permitted.get_or_insert_with(|| total.rules.permit(*rule, event, source.region));
            if !is_permitted && !judge.is_leftover(occurrence) {
                total.breach = Some(Breach::OwnRules);
            } else if let Some(lateness) = judge.lateness(occurrence) {
                total.breach = Some(match total.breach {
                    None => Breach::NewerRules(lateness),
                    Some(Breach::NewerRules(earlier)) => Breach::NewerRules(earlier.join(lateness)),
                    Some(Breach::OwnRules) => Breach::OwnRules,
                });
            } else if judge.is_unconfirmed(occurrence) {
                let record = occurrence.authentic.record;
                self.note_unconfirmed(&record.node, period.clip(record.start, record.end));
            }
        }
    }

    fn note_unconfirmed(&mut self, node: &'a str, stated: Period) {
        self.unconfirmed.entry(node).and_modify(|all| *all = all.hull(stated)).or_insert(stated);
    }

    /// Anybody can send a request to any node. Reading it there is no violation if nothing else became of it.
    fn excuse_refusals(&mut self) {
        let mut groups = BTreeMap::<_, Vec<(&Event, &mut Total<'a>)>>::new();
        for (Source { region, node, kind }, total) in &mut self.totals {
            if !matches!(kind.event, Event::Key(_)) {
                groups.entry((*region, *node, kind.rules, kind.rule)).or_default().push((&kind.event, total));
            }
        }
        for ((region, node, _, rule), group) in groups {
            let refusals = sum(group
                .iter()
                .filter(|(event, _)| **event == Event::Refused)
                .map(|(_, total)| total.count));
            let is_excused = refusals > 0 && has_only_refused(&group, rule);
            for (event, total) in group {
                if is_excused
                    && event.is_read()
                    && let Some(breach) = total.breach.take()
                {
                    let count = match breach {
                        Breach::OwnRules => total.count,
                        Breach::NewerRules(lateness) => lateness.count_max,
                    };
                    let (count, period) = (count.min(refusals), total.usage.period);
                    match self.refused.last_mut() {
                        Some(last) if last.region == region && last.node == node => {
                            last.count = last.count.saturating_add(count);
                            last.period = last.period.hull(period);
                        }
                        _ => self.refused.push(Refusal {
                            region: region.to_owned(),
                            node: node.to_owned(),
                            count,
                            period,
                        }),
                    }
                }
            }
        }
    }

    /// Estimates from above the steps to judge all rows by their own rules, and to summarise them.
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

    pub(super) fn findings(&self, period: Period) -> Vec<Finding> {
        let unconfirmed = self.unconfirmed.iter().map(|(node, stated)| {
            let text = "The node was cut off from others, so nothing but its own clock says when it handled any of the \
                        tenant's data. By the right time, other rules may have applied.";
            Finding::new(FindingKind::OutdatedRules, Some(*node), *stated, text.to_owned())
        });
        self.totals
            .iter()
            .filter_map(|(source, total)| total.finding(source, period))
            .chain(unconfirmed)
            .collect()
    }

    pub(super) fn proxied(&self) -> u64 {
        let proxied = self.totals.iter().filter(|(source, _)| source.kind.event == Event::Proxied);
        sum(proxied.map(|(_, total)| total.count))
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
                    forbidden: Forbidden::default(),
                });
                recipient.count = recipient.count.saturating_add(total.count);
                recipient.period = recipient.period.hull(total.usage.period);
                if let Some(forbidden) = total.forbidden() {
                    recipient.permitted = false;
                    recipient.forbidden.add(forbidden);
                }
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
        let total = self.totals.entry(Source::of(authentic, row)).or_insert(Total {
            rules,
            usage,
            count: 0,
            is_permitted: None,
            breach: None,
            needs_cleartext: false,
        });
        total.usage.add(usage);
        total.count = total.count.saturating_add(row.count);
    }

    fn region(&self, region: &str, country: &str) -> RegionSummary {
        let records = self.records.get(region).map_or_default(Vec::as_slice);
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
                && records.iter().all(|own| {
                    !matches!(own.contents, Some(Contents::Withheld))
                        && own.rows().iter().all(|(row, _)| is_statement(row))
                }),
            counts: BTreeMap::new(),
            violated: BTreeSet::new(),
            forbidden: BTreeMap::new(),
        };
        for (source, total) in
            self.totals.iter().filter(|(source, total)| source.region == region && total.count > 0)
        {
            let name = if source.is_portal_page() { "portal" } else { source.kind.event.into_str() };
            let count = summary.counts.entry(name).or_default();
            *count = count.saturating_add(total.count);
            if let Some(forbidden) = total.forbidden() {
                summary.violated.insert(name);
                summary.forbidden.entry(name).or_default().add(forbidden);
            }
        }
        summary
    }
}

/// Returns whether a row is about the node's rules, and not about the tenant's data.
fn is_statement(row: &Row) -> bool {
    matches!(row.event, Event::Applied(_))
}

/// Returns whether a node has refused all that it must not read, given its totals for one rule.
fn has_only_refused(group: &[(&Event, &mut Total<'_>)], rule: Rule) -> bool {
    let [mut reads, mut outcomes, mut cleartext, mut of_cleartext] = [0u64; 4];
    for (event, total) in group {
        let counter = match (event, total.breach) {
            (Event::Decrypted | Event::Received, _) => &mut reads,
            (Event::Relayed | Event::Answered, None) if total.needs_cleartext => &mut of_cleartext,
            (Event::Refused | Event::Served | Event::Relayed | Event::Answered, None) => &mut outcomes,
            (Event::Cleartext, None) => &mut cleartext,
            (Event::Continued, _) | (_, None) => continue,
            (_, Some(_)) => return false,
        };
        *counter = counter.saturating_add(total.count);
    }
    // A request that is to be relayed has no outcome if its client gives up first.
    let relays_cleartext =
        group.iter().any(|(_, total)| total.rules.receive(rule) == Some(Receive::Encrypted));
    reads <= outcomes
        && of_cleartext <= cleartext
        && (relays_cleartext || sum([reads, cleartext]) <= sum([outcomes, of_cleartext]))
}

impl<'a> Source<'a> {
    fn of(authentic: &'a AuthenticRecord<'a>, row: &Row) -> Self {
        Self { region: &authentic.region, node: &authentic.record.node, kind: row.kind() }
    }

    /// Every other request that is served has a rule for its path and client.
    fn is_portal_page(&self) -> bool {
        self.kind.event == Event::Served && self.kind.rule == Rule::CONNECTION
    }
}

impl Total<'_> {
    /// Returns `None` unless it has a violation.
    fn forbidden(&self) -> Option<Forbidden> {
        match self.breach? {
            Breach::OwnRules => Some(Forbidden { min: self.count, max: self.count }),
            Breach::NewerRules(Lateness { judgement, count_min, count_max, .. }) => {
                (judgement == Judgement::Forbidden).then_some(Forbidden { min: count_min, max: count_max })
            }
        }
    }

    fn finding(&self, source: &Source<'_>, reported: Period) -> Option<Finding> {
        let Source { region, node, kind: RowKind { rule, event, .. } } = source;
        let Usage { mut period, first_version, last_version } = self.usage;
        let count = self.count;
        let what = if source.is_portal_page() { "portal pages served".to_owned() } else { event.to_string() };
        let (kind, text) = match self.breach {
            Some(Breach::OwnRules) => {
                let requests = self.rules.name_of(*rule);
                let versions = RulesInForce::versions(first_version, last_version);
                let text = format!(
                    "In {region}: {what} ({count}), which the rules for {requests} do not permit there ({versions})."
                );
                (FindingKind::Violation, text)
            }
            Some(Breach::NewerRules(Lateness { published_ms, time, count_max, .. })) => {
                period = reported.clip(time.first_ms / 1_000, time.last_ms.div_ceil(1_000));
                let (kind, conclusion) = if self.forbidden().is_some() {
                    (FindingKind::Violation, "The new rules do not permit that there.")
                } else {
                    (FindingKind::OutdatedRules, "The records do not show whether that broke the new rules.")
                };
                let amount = match self.forbidden() {
                    _ if count_max <= 1 => String::new(),
                    Some(forbidden) => format!(" ({forbidden})"),
                    None => format!(" (up to {count_max})"),
                };
                let text = format!(
                    "In {region}: {what}{amount} under outdated rules for {}, more than {GRACE_S} s after they were \
                     replaced at {} UTC. {conclusion}",
                    self.rules.name_of(*rule),
                    utc::second(published_ms / 1_000),
                );
                (kind, text)
            }
            None if *event == Event::Proxied && self.rules.receive(*rule) == Some(Receive::Allowed) => {
                let text = format!(
                    "In {region}: {event} ({count}). The rules for {} limit where they may be decrypted, and the records \
                     do not show where the proxy is.",
                    self.rules.name_of(*rule),
                );
                (FindingKind::Proxy, text)
            }
            None => return None,
        };
        Some(Finding::new(kind, Some(node), period, text))
    }
}

impl Usage {
    fn add(&mut self, other: Self) {
        self.period = self.period.hull(other.period);
        self.first_version = self.first_version.min(other.first_version);
        self.last_version = self.last_version.max(other.last_version);
    }
}

/// Of all rules together. A fleet has far fewer.
const REGIONS_MAX: usize = 1_024;
