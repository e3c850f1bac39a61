//! Applications as their teams see them, and the fixed list of changes that the portal makes to them.

use serde::{Deserialize, Serialize};

/// The applications that someone may see.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    /// Ordered by name.
    pub applications: Vec<Application>,
    /// The scopes that can be requested, in ascending order.
    pub offered: Vec<OfferedScope>,
    /// Whether the tenant is from a file, so that the portal cannot change it.
    pub is_read_only: bool,
    /// Whether requests are granted without an admin.
    pub is_automatic: bool,
    /// The nodes whose names and last uses of keys are not included.
    pub missing_nodes: Vec<String>,
}

/// A consumer that belongs to a team.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Application {
    /// The name of the consumer.
    pub id: String,
    /// The id, if no name is known.
    pub name: String,
    pub description: String,
    /// `None` if no node that has responded knows the name of the team.
    pub team: Option<String>,
    pub created: Option<Act>,
    /// Ordered by scope.
    pub access: Vec<Access>,
    /// The oldest first.
    pub keys: Vec<Key>,
}

/// Who did something, when and why.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct Act {
    /// The name of the person; empty for an automatic approval.
    pub by: String,
    /// In seconds since 1970.
    pub at_s: u64,
    pub reason: String,
}

/// What has become of an application's last request for a scope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    pub scope: String,
    pub state: AccessState,
    pub request: Option<Act>,
    /// The decision that has led to `state`, if it was made in the portal.
    pub decision: Option<Act>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessState {
    Requested,
    Granted,
    Rejected,
    Withdrawn,
}

/// An API key, without its secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Key {
    pub id: String,
    /// May be empty.
    pub label: String,
    pub issued: Option<Act>,
    /// In seconds since 1970.
    pub expires_s: Option<u64>,
    /// The start of the hour of its last use, in seconds since 1970.
    pub last_used_s: Option<u64>,
}

/// A scope that descriptions name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OfferedScope {
    pub scope: String,
    /// The names of the APIs that need it.
    pub apis: Vec<String>,
    /// Whether it is the scope that opens drafts, which only an admin grants.
    pub is_preview: bool,
}

/// A change that a form asks for. `application` and `key` are ids, and a blank `team` is the personal one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    Create { team: String, name: String, description: String },
    Rename { application: String, name: String, description: String },
    Delete { application: String },
    Request { application: String, scopes: Vec<String>, reason: String },
    Cancel { application: String, scope: String },
    Approve { application: String, scope: String, reason: String },
    Reject { application: String, scope: String, reason: String },
    Withdraw { application: String, scope: String, reason: String },
    IssueKey { application: String, label: String, expires_s: Option<u64> },
    ExpireKey { application: String, key: String, expires_s: u64 },
    RevokeKey { application: String, key: String },
}

impl Application {
    /// Returns its team or person, as pages name them.
    pub(crate) fn owner(&self) -> Option<String> {
        let team = self.team.as_deref()?;
        Some(match &self.created {
            _ if !crate::session::is_personal(team) => format!("Team {team}"),
            Some(created) => format!("{} (personal)", created.by),
            None => "Personal".to_owned(),
        })
    }
}

impl Command {
    /// Returns the id of its application, unless it creates one.
    pub fn application(&self) -> Option<&str> {
        match self {
            Self::Create { .. } => None,
            Self::Rename { application, .. }
            | Self::Delete { application }
            | Self::Request { application, .. }
            | Self::Cancel { application, .. }
            | Self::Approve { application, .. }
            | Self::Reject { application, .. }
            | Self::Withdraw { application, .. }
            | Self::IssueKey { application, .. }
            | Self::ExpireKey { application, .. }
            | Self::RevokeKey { application, .. } => Some(application),
        }
    }
}

/// The part of a [`Command`] that has a mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Field {
    Name,
    Description,
    Team,
    Scopes,
    Reason,
    Label,
    Expiry,
}

pub const APPLICATIONS_PER_TEAM_MAX: usize = 20;
pub const KEYS_PER_APPLICATION_MAX: usize = 10;
/// The limit for names and labels.
pub const NAME_CHARS_MAX: usize = 80;
/// The limit for descriptions and reasons.
pub const TEXT_CHARS_MAX: usize = 500;
