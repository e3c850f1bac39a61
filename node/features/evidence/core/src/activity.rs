//! Counts what a node has done with one tenant's data in one period. The counts become the rows of the tenant's leaf in a record.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::bytes::{Digest, present};
use crate::event::{Clients, Event, Rule};
use crate::rules::{Judgement, Rules};
use crate::stamp::{Documents, Interval, Revision, Stamp, deadline_ms};

/// The counts of one tenant in one period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Listed", into = "Listed")]
pub struct Activity {
    pub(crate) rules: BTreeMap<Digest, Rules>,
    pub(crate) counts: BTreeMap<Revision, BTreeMap<RowKind, Counter>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Counter {
    pub(crate) count: u64,
    /// From the first to the last event; `None` in version 1.
    pub(crate) time: Option<Interval>,
}

/// What a row counts, apart from the revision, which changes more often.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RowKind {
    pub(crate) rules: Digest,
    pub(crate) rule: Rule,
    pub(crate) event: Event,
}

/// One count, as a leaf commits to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Row {
    pub(crate) clients: Clients,
    pub(crate) count: u64,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub(crate) documents: Option<Documents>,
    pub(crate) event: Event,
    pub(crate) rules: Digest,
    pub(crate) table: u16,
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<Interval>,
    pub(crate) version: u64,
}

/// The contents of a leaf. The salt keeps whoever sees only the commitment from guessing the rows.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Opening {
    pub(crate) rows: Vec<Row>,
    pub(crate) salt: Digest,
}

/// An activity in JSON, whose keys can only be strings.
#[derive(Serialize, Deserialize)]
struct Listed {
    rules: Vec<Rules>,
    rows: Vec<Row>,
}

impl Activity {
    /// Counts events under these rules. [`Event::Continued`] with a count of 0 says that something is still open.
    pub fn add(&mut self, rules: &Rules, stamp: &Stamp, rule: Rule, mut event: Event, count: u64) {
        // Other labels have no effect, and can be named after other tenants.
        if let Event::Provider(provider) = &mut event {
            provider.labels.retain(|label| rules.names_label(label));
        }
        if count > 0 || event == Event::Continued {
            self.rules.entry(rules.digest()).or_insert_with(|| rules.clone());
            let kind = RowKind { rules: rules.digest(), rule, event };
            self.add_count(stamp.revision.clone(), kind, Counter { count, time: Some(stamp.time) });
        }
    }

    pub fn merge(&mut self, other: Self) {
        self.rules.extend(other.rules);
        for (revision, counts) in other.counts {
            for (kind, counter) in counts {
                self.add_count(revision.clone(), kind, counter);
            }
        }
    }

    /// Drops what version 1 of the format cannot express.
    pub(crate) fn into_version_1(self) -> Self {
        let rows = self.rows().into_iter().filter(|row| row.count > 0 && !row.event.is_version_2());
        let rows: Vec<Row> = rows.map(|row| Row { documents: None, time: None, ..row }).collect();
        let mut rules = self.rules;
        rules.retain(|digest, _| rows.iter().any(|row| row.rules == *digest));
        Self::from_rows(rules.into_values(), rows)
    }

    /// Returns the counts that their own rules forbid in the region `here`, except for requests that were only read.
    pub fn violations(&self, here: &str) -> impl Iterator<Item = (&Event, u64)> {
        self.handled(move |rules, kind, _| !rules.permit(kind.rule, &kind.event, here))
    }

    /// Returns the counts that later rules certainly forbid in the region `here`, and that have gone on beyond their grace
    /// period, except for requests that were only read.
    pub fn forbidden_by(
        &self,
        later: &Rules,
        here: &str,
        published_ms: u64,
    ) -> impl Iterator<Item = (&Event, u64)> {
        self.handled(move |rules, kind, counter| {
            counter.time.is_some_and(|time| time.last_ms >= deadline_ms(published_ms))
                && later.judge(rules, kind.rule, &kind.event, here) == Judgement::Forbidden
        })
    }

    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    pub(crate) fn from_rows(rules: impl IntoIterator<Item = Rules>, rows: Vec<Row>) -> Self {
        let rules = rules.into_iter().map(|rules| (rules.digest(), rules)).collect();
        let mut activity = Self { rules, counts: BTreeMap::new() };
        for row in rows {
            activity.add_count(row.revision(), row.kind(), Counter { count: row.count, time: row.time });
        }
        activity
    }

    /// Returns the rows in the order in which they are packed.
    pub(crate) fn rows(&self) -> Vec<Row> {
        self.counts
            .iter()
            .flat_map(|(revision, counts)| counts.iter().map(|(kind, counter)| kind.row(revision, *counter)))
            .collect()
    }

    fn handled(
        &self,
        is_wanted: impl Fn(&Rules, &RowKind, &Counter) -> bool,
    ) -> impl Iterator<Item = (&Event, u64)> {
        self.counts.values().flatten().filter_map(move |(kind, counter)| {
            let rules = self.rules.get(&kind.rules)?;
            (!kind.event.is_read() && is_wanted(rules, kind, counter)).then_some((&kind.event, counter.count))
        })
    }

    fn add_count(&mut self, revision: Revision, kind: RowKind, counter: Counter) {
        let total =
            self.counts.entry(revision).or_default().entry(kind).or_insert(Counter { count: 0, ..counter });
        total.count = total.count.saturating_add(counter.count);
        total.time = total.time.zip(counter.time).map(|(own, other)| own.hull(other));
    }
}

impl From<Listed> for Activity {
    fn from(listed: Listed) -> Self {
        Self::from_rows(listed.rules, listed.rows)
    }
}

impl From<Activity> for Listed {
    fn from(activity: Activity) -> Self {
        let rows = activity.rows();
        Self { rules: activity.rules.into_values().collect(), rows }
    }
}

impl RowKind {
    pub(crate) fn row(&self, revision: &Revision, counter: Counter) -> Row {
        let Revision { version, documents } = revision.clone();
        let Counter { count, time } = counter;
        let Rule { table, clients } = self.rule;
        Row { clients, count, documents, event: self.event.clone(), rules: self.rules, table, time, version }
    }
}

impl Row {
    pub(crate) fn revision(&self) -> Revision {
        Revision { version: self.version, documents: self.documents.clone() }
    }

    pub(crate) fn kind(&self) -> RowKind {
        let rule = Rule { table: self.table, clients: self.clients };
        RowKind { rules: self.rules, rule, event: self.event.clone() }
    }
}
