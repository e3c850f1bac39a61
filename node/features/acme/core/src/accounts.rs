//! The accounts of one region, one for each CA. Their keys can obtain and revoke certificates, so they stay there.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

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
