//! A tenant's *names*: what people have entered in its portal, such as the names of teams and applications, and the labels of
//! keys. They are kept out of the tenant's document, because documents reach every region.
//!
//! Each record is replaced as a whole, and the later one wins. So copies can be merged in any order, and only two writes of the
//! same record compete. Records never permit anything: they describe what the tenant's document has, or say that a link or a
//! session is no longer valid.

use std::collections::{BTreeMap, BTreeSet};

use aws_lc_rs::hmac;
use serde::{Deserialize, Serialize};

use crate::applications::{Access, AccessState, Act};

mod sign_ins;

pub use sign_ins::{LinkUse, Standing};

/// The records of one life of a tenant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names(BTreeMap<Topic, Stamped>);

/// What a record is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Topic {
    /// The name of the team with this hash.
    Team(String),
    /// The name and description of the application with this id.
    Application(String),
    /// Who has created the application with this id.
    Creation(String),
    /// Without a scope, see [`Topic::lineage`].
    Request {
        application: String,
        scope: String,
    },
    Decision {
        application: String,
        scope: String,
    },
    /// The label of the key with this id, who has issued it, and as `description` the id of its application. Used links and
    /// ended sessions have this form too.
    Key(String),
}

/// What is known about a topic. The parts that it does not have are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub act: Option<Act>,
    /// The subject of the person in `act`, whose name need not be unique.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subject: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
}

/// What has ended a request or a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Decision {
    Cancelled,
    Granted,
    Rejected,
    Withdrawn,
}

/// Why bytes are not the records of a tenant.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NamesError {
    /// It says no more, because the messages of the parser can quote names.
    #[error("it is damaged")]
    Damaged,
    #[error("it has format {0}, which a later release has written")]
    LaterFormat(u32),
}

/// Of two, the greater one wins.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Stamped {
    /// The time of writing in milliseconds since 1970, or later if the record that it has replaced was not earlier.
    stamp_ms: u64,
    record: Record,
}

#[derive(Serialize, Deserialize)]
struct File<R> {
    format: u32,
    records: R,
}

#[derive(Deserialize)]
struct Head {
    format: u32,
}

impl Topic {
    /// Returns the topic whose record has the hash of the team that owns a lineage of applications, as its `name`.
    ///
    /// It has the form of a request without a scope, because release 0.4.0 discards a file with any other variant.
    pub fn lineage(name: &str) -> Self {
        Self::Request { application: name.to_owned(), scope: String::new() }
    }

    fn as_lineage(&self) -> Option<&str> {
        match self {
            Self::Request { application, scope } if scope.is_empty() => Some(application),
            _ => None,
        }
    }
}

impl Names {
    /// Above this size of the encoding, nothing new can be named.
    pub const FULL_BYTES: usize = 2 << 20;
    /// The limit for the encoding. It leaves room for decisions, and for what other nodes have added meanwhile.
    pub const BYTES_MAX: usize = 4 << 20;

    pub fn decode(bytes: &[u8]) -> Result<Self, NamesError> {
        let Head { format } = serde_json::from_slice(bytes).map_err(|_| NamesError::Damaged)?;
        if format > FORMAT {
            return Err(NamesError::LaterFormat(format));
        }
        let file: File<Vec<(Topic, Stamped)>> =
            serde_json::from_slice(bytes).map_err(|_| NamesError::Damaged)?;
        Ok(Self(file.records.into_iter().collect()))
    }

    /// Equal records have equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        let records: Vec<_> = self.0.iter().collect();
        serde_json::to_vec(&File { format: FORMAT, records }).unwrap_or_default()
    }

    pub fn get(&self, topic: &Topic) -> Option<&Record> {
        self.0.get(topic).map(|stamped| &stamped.record)
    }

    /// Returns these records with stamps by which they replace those in `self`, even if clocks differ.
    pub fn update(&self, records: impl IntoIterator<Item = (Topic, Record)>, now_ms: u64) -> Self {
        let stamped = records.into_iter().map(|(topic, record)| {
            let after = self.0.get(&topic).map_or(0, |old| old.stamp_ms.saturating_add(1));
            (topic, Stamped { stamp_ms: now_ms.max(after), record })
        });
        Self(stamped.collect())
    }

    pub fn merge(&mut self, other: Self) {
        for (topic, new) in other.0 {
            if self.0.get(&topic).is_none_or(|old| *old < new) {
                self.0.insert(topic, new);
            }
        }
    }

    /// Drops the oldest records about what no longer exists, as far as they exceed their share. Recent ones stay, because
    /// a name is saved before its application is published.
    pub fn prune(&mut self, exists: impl Fn(&Topic) -> bool, now_ms: u64) {
        // Ownership has a share of its own, so that a team cannot get a fresh quota by writing other records.
        let is_ownership = |topic: &Topic| matches!(topic, Topic::Team(_)) || topic.as_lineage().is_some();
        let has_own_share = |topic: &Topic| is_ownership(topic) || topic.is_about_sign_in();
        self.prune_share(|topic| has_own_share(topic) || exists(topic), OBSOLETE_BYTES_MAX, now_ms);
        self.prune_share(|topic| !is_ownership(topic) || exists(topic), OWNERSHIP_BYTES_MAX, now_ms);
    }

    fn prune_share(&mut self, is_exempt: impl Fn(&Topic) -> bool, bytes_max: usize, now_ms: u64) {
        let is_settled = |stamped: &Stamped| now_ms.saturating_sub(stamped.stamp_ms) >= RECENT_MS;
        let mut obsolete: Vec<_> =
            self.0.iter().filter(|(topic, stamped)| is_settled(stamped) && !is_exempt(topic)).collect();
        obsolete.sort_by_key(|(_, stamped)| std::cmp::Reverse(stamped.stamp_ms));
        let mut bytes = 0;
        let excess = obsolete.into_iter().skip_while(|record| {
            bytes += serde_json::to_vec(record).map_or(0, |encoded| encoded.len());
            bytes <= bytes_max
        });
        let excess: BTreeSet<_> = excess.map(|(topic, _)| topic.clone()).collect();
        self.0.retain(|topic, _| !excess.contains(topic));
    }

    /// Returns the hashes under which a team has created applications. It has several after a change of the portal's secret.
    pub fn hashes_of<'n>(&'n self, team: &'n str) -> impl Iterator<Item = &'n str> {
        self.0
            .iter()
            .map_while(move |(topic, stamped)| match topic {
                Topic::Team(hash) => Some((stamped.record.name == team).then_some(hash.as_str())),
                _ => None,
            })
            .flatten()
    }

    /// Returns the lineages of the teams with these hashes, or of all. The last to get or lose an application is first.
    pub fn lineages(&self, teams: Option<&BTreeSet<String>>) -> Vec<String> {
        let owned = self
            .0
            .iter()
            .filter(|(_, stamped)| teams.is_none_or(|teams| teams.contains(&stamped.record.name)));
        let mut lineages: Vec<_> =
            owned.filter_map(|(topic, stamped)| Some((stamped.stamp_ms, topic.as_lineage()?))).collect();
        lineages.sort_unstable();
        lineages.into_iter().rev().map(|(_, lineage)| lineage.to_owned()).collect()
    }

    /// Returns the id and the name of each application, including deleted ones.
    pub fn applications(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|(topic, stamped)| match topic {
            Topic::Application(id) => Some((id.as_str(), stamped.record.name.as_str())),
            _ => None,
        })
    }

    /// Returns the id and the record of each key, including revoked ones. The last to be issued or revoked is first.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &Record)> {
        let keys = self.0.iter().filter_map(|(topic, stamped)| match topic {
            Topic::Key(id) if !topic.is_about_sign_in() => Some((id.as_str(), stamped)),
            _ => None,
        });
        let mut keys: Vec<_> = keys.collect();
        keys.sort_by_key(|(_, stamped)| std::cmp::Reverse(stamped.stamp_ms));
        keys.into_iter().map(|(id, stamped)| (id, &stamped.record))
    }

    /// Describes the scopes that an application has and requests by its document, and those that it was denied.
    pub fn access(&self, application: &str, granted: &[Box<str>], requested: &[Box<str>]) -> Vec<Access> {
        let decision =
            |scope: &str| Topic::Decision { application: application.to_owned(), scope: scope.to_owned() };
        let mut states = BTreeMap::new();
        for (topic, stamped) in self.0.range(decision("")..) {
            let Topic::Decision { application: other, scope } = topic else { break };
            match stamped.record.decision {
                _ if other != application => break,
                Some(Decision::Rejected) => states.insert(scope.as_str(), AccessState::Rejected),
                Some(Decision::Withdrawn) => states.insert(scope.as_str(), AccessState::Withdrawn),
                _ => None,
            };
        }
        states.extend(requested.iter().map(|scope| (&**scope, AccessState::Requested)));
        states.extend(granted.iter().map(|scope| (&**scope, AccessState::Granted)));
        let describe = |(scope, state): (&str, AccessState)| {
            let request = Topic::Request { application: application.to_owned(), scope: scope.to_owned() };
            let decided = self.get(&decision(scope)).filter(|record| match state {
                AccessState::Requested => false,
                AccessState::Granted => record.decision == Some(Decision::Granted),
                AccessState::Rejected | AccessState::Withdrawn => true,
            });
            Access {
                scope: scope.to_owned(),
                state,
                request: self.get(&request).and_then(|record| record.act.clone()),
                decision: decided.and_then(|record| record.act.clone()),
            }
        };
        states.into_iter().map(describe).collect()
    }
}

/// Returns what stands for a team in documents. Without the tenant's key, a guess of the name cannot be checked.
pub fn team_hash(key: &[u8; 32], team: &str) -> String {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), team.as_bytes());
    format!("{:032x}", tag.as_ref().first_chunk().copied().map_or(0, u128::from_be_bytes))
}

const FORMAT: u32 = 1;
/// The share of the records about deleted applications and revoked keys.
const OBSOLETE_BYTES_MAX: usize = 256 << 10;
/// The share of the records that say whose the deleted applications were.
const OWNERSHIP_BYTES_MAX: usize = 512 << 10;
const RECENT_MS: u64 = 600_000;

#[cfg(test)]
mod tests;
