//! The accounts of one region, one for each CA. Their keys can obtain and revoke certificates, so they stay there,
//! unless a CA admits only one account for the fleet.

use std::cmp::Reverse;
use std::time::Duration;

use graticule_node_base::backoff::Backoff;
use serde::{Deserialize, Serialize};

use crate::cause::Trouble;
use crate::record::Secret;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    pub directory: String,
    pub url: String,
    /// The name of the CA in CAA records, if it has told one.
    pub caa_identity: Option<String>,
    /// Rises when an account replaces one that the CA no longer accepts.
    pub generation: u64,
    pub created: u64,
    /// PKCS #8 in Base64; `None` in what other regions are told.
    pub key: Option<Secret>,
    /// The id of the external account that it is bound to. Earlier releases have not noted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accounts(Vec<Account>);

impl Accounts {
    pub const MAX: usize = 32;

    pub fn all(&self) -> &[Account] {
        &self.0
    }

    pub fn get(&self, directory: &str) -> Option<&Account> {
        self.0.iter().find(|account| account.directory == directory)
    }

    /// Keeps the oldest account of the highest generation. Returns whether that is `other`, and it is new.
    pub fn merge(&mut self, other: Account) -> bool {
        let rank = |account: &Account| (Reverse(account.generation), account.created, account.url.clone());
        let wins =
            self.get(&other.directory).map_or(self.0.len() < Self::MAX, |own| rank(&other) < rank(own));
        if wins {
            self.0.retain(|account| account.directory != other.directory);
            self.0.push(other);
        }
        wins
    }
}

/// The attempts of one node to have an account at one CA.
#[derive(Debug, Default)]
pub struct Registration {
    /// The URL of an account that the CA no longer accepts.
    pub rejected: Option<String>,
    /// Why the CA has refused the last registration.
    pub refusal: Option<Trouble>,
    pub next_attempt: u64,
    pub renewal: Option<AccountRenewal>,
    refusals: u32,
    /// When the CA has rejected accounts within the last hour.
    rejections: Vec<u64>,
}

/// An operator's request to replace an account.
#[derive(Debug)]
pub enum AccountRenewal {
    Requested,
    Failed(String),
}

impl Registration {
    pub fn handle_refusal(&mut self, trouble: Trouble, now: u64) {
        self.refusal = Some(trouble);
        self.next_attempt = now + BACKOFF.delay(self.refusals).as_secs();
        self.refusals += 1;
    }

    /// Notes that the CA has deactivated or lost an account. One that does so to all gets only a few new ones.
    pub fn handle_rejection(&mut self, url: String, trouble: Trouble, now: u64) {
        if self.rejected.as_ref() != Some(&url) {
            self.rejected = Some(url);
            self.rejections.retain(|time| now.abs_diff(*time) < HOUR_S);
            self.rejections.push(now);
            if self.rejections.len() > REPLACEMENTS_PER_HOUR_MAX {
                self.refusal = Some(trouble);
                self.next_attempt = now + HOUR_S;
            }
        }
    }

    pub fn handle_account(&mut self) {
        self.refusal = None;
        self.refusals = 0;
        self.next_attempt = 0;
    }
}

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_hours(1));
const HOUR_S: u64 = 3_600;
const REPLACEMENTS_PER_HOUR_MAX: usize = 3;
