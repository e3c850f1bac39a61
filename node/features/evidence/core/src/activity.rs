//! What a node has done with one tenant's data: the contents of a leaf.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::bytes::Digest;
use crate::event::{Clients, Event, Rule};
use crate::rules::Rules;

/// The counts of one tenant in one period.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Listed", into = "Listed")]
pub struct Activity {
    pub(crate) rules: BTreeMap<Digest, Rules>,
    /// By the version of the tenant's document.
    pub(crate) counts: BTreeMap<u64, BTreeMap<RowKind, u64>>,
}

/// What a row counts, apart from the version of the document, which changes more often.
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
    pub(crate) event: Event,
    pub(crate) rules: Digest,
    pub(crate) table: u16,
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
    /// Counts events under these rules and this version of the tenant's document.
    pub fn add(&mut self, rules: &Rules, version: u64, rule: Rule, mut event: Event, count: u64) {
        // Other labels have no effect, and can be named after other tenants.
        if let Event::Provider(provider) = &mut event {
            provider.labels.retain(|label| rules.names_label(label));
        }
        if count > 0 {
            self.rules.entry(rules.digest()).or_insert_with(|| rules.clone());
            self.add_count(version, RowKind { rules: rules.digest(), rule, event }, count);
        }
    }

    pub fn merge(&mut self, other: Self) {
        self.rules.extend(other.rules);
        for (version, counts) in other.counts {
            for (kind, count) in counts {
                self.add_count(version, kind, count);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    pub(crate) fn from_rows(rules: impl IntoIterator<Item = Rules>, rows: Vec<Row>) -> Self {
        let rules = rules.into_iter().map(|rules| (rules.digest(), rules)).collect();
        let mut activity = Self { rules, counts: BTreeMap::new() };
        for row in rows {
            activity.add_count(row.version, row.kind(), row.count);
        }
        activity
    }

    /// Returns the rows in the order in which they are packed.
    pub(crate) fn rows(&self) -> Vec<Row> {
        let versions = self.counts.iter();
        versions
            .flat_map(|(version, counts)| counts.iter().map(|(kind, count)| kind.row(*version, *count)))
            .collect()
    }

    fn add_count(&mut self, version: u64, kind: RowKind, count: u64) {
        let total = self.counts.entry(version).or_default().entry(kind).or_default();
        *total = total.saturating_add(count);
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
    pub(crate) fn row(&self, version: u64, count: u64) -> Row {
        let Rule { table, clients } = self.rule;
        Row { clients, count, event: self.event.clone(), rules: self.rules, table, version }
    }
}

impl Row {
    pub(crate) fn kind(&self) -> RowKind {
        let rule = Rule { table: self.table, clients: self.clients };
        RowKind { rules: self.rules, rule, event: self.event.clone() }
    }
}
