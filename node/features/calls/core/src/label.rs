//! The *labels* of logged calls, which are their consumer, operation and way, and the filter that selects calls by them.
//!
//! Many calls share a label, so a file contains each label once, and calls refer to it by number.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_api::tenants::CallPlace;
use graticule_node_policy::policy::ConsumerName;
use serde::{Deserialize, Serialize};

use crate::codec::{Reader, put_bytes};

/// The labels of a call. An empty text stands for a missing one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Series {
    pub consumer: String,
    pub operation: Operation,
    pub way: Way,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Operation {
    pub api: String,
    pub name: String,
}

/// The way of a call through the fleet: where it was received, and where it was served.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Way {
    pub receiving: Place,
    pub serving: Place,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub region: String,
    pub country: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Label {
    Consumer(String),
    Operation(Operation),
    Way(Way),
}

/// Numbers labels in the order in which they appear.
#[derive(Debug, Default)]
pub(crate) struct Labels {
    all: Vec<Label>,
    numbers: BTreeMap<Label, u32>,
}

/// Selects calls and totals. What is missing selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    pub consumers: Option<Vec<String>>,
    pub api: Option<String>,
    pub operation: Option<String>,
}

impl Series {
    /// Returns the series that has these positions in `labels`.
    pub(crate) fn of(labels: &[Label], numbers: [u16; 3]) -> Option<Self> {
        match numbers.map(|number| labels.get(usize::from(number))) {
            [Some(Label::Consumer(consumer)), Some(Label::Operation(operation)), Some(Label::Way(way))] => {
                Some(Self { consumer: consumer.clone(), operation: operation.clone(), way: way.clone() })
            }
            _ => None,
        }
    }

    pub(crate) fn labels(&self) -> [Label; 3] {
        let Self { consumer, operation, way } = self.clone();
        [Label::Consumer(consumer), Label::Operation(operation), Label::Way(way)]
    }
}

impl Place {
    pub(crate) fn for_api(self) -> Option<CallPlace> {
        Some(CallPlace { region: present(self.region)?, country: self.country })
    }
}

pub(crate) fn present(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

impl Label {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (kind, texts) = match self {
            Self::Consumer(name) => (CONSUMER, vec![name]),
            Self::Operation(Operation { api, name }) => (OPERATION, vec![api, name]),
            Self::Way(Way { receiving, serving }) => {
                (WAY, vec![&receiving.region, &receiving.country, &serving.region, &serving.country])
            }
        };
        out.push(kind);
        for text in texts {
            put_bytes(text.as_bytes(), out);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        let place = |reader: &mut Reader<'_>| Some(Place { region: reader.text()?, country: reader.text()? });
        match reader.byte()? {
            CONSUMER => Some(Self::Consumer(reader.text()?)),
            OPERATION => Some(Self::Operation(Operation { api: reader.text()?, name: reader.text()? })),
            WAY => Some(Self::Way(Way { receiving: place(reader)?, serving: place(reader)? })),
            _ => None,
        }
    }
}

impl Labels {
    pub(crate) fn all(&self) -> &[Label] {
        &self.all
    }

    pub(crate) fn find(&self, label: &Label) -> Option<u32> {
        self.numbers.get(label).copied()
    }

    /// Returns the number of a label, which is added if it is new.
    pub(crate) fn number(&mut self, label: &Label) -> u32 {
        self.find(label).unwrap_or_else(|| self.push(label.clone()))
    }

    pub(crate) fn push(&mut self, label: Label) -> u32 {
        let number = self.all.len() as u32;
        self.numbers.insert(label.clone(), number);
        self.all.push(label);
        number
    }
}

impl Filter {
    /// Among `consumers`, this selects the calls without a consumer. In a search, the id of a key can follow, to select
    /// only those with that key.
    pub const ANONYMOUS: &str = "?";
    /// After the name of a lineage among `consumers`, this selects all of its applications.
    pub const LINEAGE_SUFFIX: char = '*';

    /// Returns whether it selects a call without a consumer that has the key with this id, which may be empty.
    pub(crate) fn selects_anonymous(&self, key: &str) -> bool {
        let selects = |name: &String| {
            name.strip_prefix(Self::ANONYMOUS).is_some_and(|wanted| wanted.is_empty() || wanted == key)
        };
        self.consumers.as_ref().is_none_or(|names| names.iter().any(selects))
    }

    /// Returns for each label whether calls with it can be selected.
    pub(crate) fn selection(&self, labels: &[Label]) -> Vec<bool> {
        let consumers: Option<BTreeSet<_>> =
            self.consumers.as_ref().map(|names| names.iter().map(String::as_str).collect());
        let lineages: BTreeSet<_> =
            consumers.iter().flatten().filter_map(|name| name.strip_suffix(Self::LINEAGE_SUFFIX)).collect();
        let is = |wanted: Option<&String>, found: &String| wanted.is_none_or(|wanted| wanted == found);
        let is_selected = |label: &Label| match label {
            // Anonymous calls belong to nobody.
            Label::Consumer(name) if name.is_empty() => consumers
                .as_ref()
                .is_none_or(|names| names.iter().any(|name| name.starts_with(Self::ANONYMOUS))),
            Label::Consumer(name) => {
                consumers.as_ref().is_none_or(|names| names.contains(name.as_str()))
                    || lineages.contains(ConsumerName::lineage_of(name))
            }
            Label::Operation(Operation { api, name }) => {
                is(self.api.as_ref(), api) && is(self.operation.as_ref(), name)
            }
            Label::Way(_) => true,
        };
        labels.iter().map(is_selected).collect()
    }
}

const CONSUMER: u8 = 1;
const OPERATION: u8 = 2;
const WAY: u8 = 3;
