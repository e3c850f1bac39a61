//! ACME accounts: the signatures and nonces of their requests, and their rate limit.

use std::collections::BTreeSet;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::Value as Json;
use tokio::time::Instant;

use super::problem::Problem;
use super::url;

#[derive(Debug, Default)]
pub(super) struct Accounts {
    by_number: Vec<Account>,
    unused_nonces: BTreeSet<String>,
    nonces_issued: u64,
}

#[derive(Debug)]
struct Account {
    key: Jwk,
    /// When the account has its whole burst of orders again.
    refilled: Instant,
}

/// A request with a valid signature.
pub(super) struct SignedRequest {
    pub(super) account: usize,
    /// `null` in a POST-as-GET request.
    pub(super) payload: Json,
}

#[derive(Deserialize)]
struct Jws {
    protected: String,
    payload: String,
    signature: String,
}

#[derive(Deserialize)]
struct Header {
    nonce: String,
    url: String,
    jwk: Option<Jwk>,
    kid: Option<String>,
}

/// A public P-256 key.
#[derive(Debug, PartialEq, Deserialize)]
struct Jwk {
    x: String,
    y: String,
}

impl Accounts {
    pub(super) fn new_nonce(&mut self) -> String {
        self.nonces_issued += 1;
        let nonce = format!("{:016x}", self.nonces_issued);
        self.unused_nonces.insert(nonce.clone());
        nonce
    }

    /// Verifies the body of a request to `path`. A request for a new account also creates it.
    pub(super) fn verify(&mut self, path: &str, body: &[u8]) -> Result<SignedRequest, Problem> {
        let jws: Jws = serde_json::from_slice(body).map_err(Problem::malformed)?;
        let header: Header = serde_json::from_slice(&decode(&jws.protected)?).map_err(Problem::malformed)?;
        if !self.unused_nonces.remove(&header.nonce) {
            return Err(Problem::new("badNonce", "the nonce is unknown or was used before"));
        }
        if header.url != url(path) {
            return Err(Problem::unauthorized("the request was signed for another URL"));
        }
        let account = match header.jwk {
            Some(key) if path == NEW_ACCOUNT_PATH => self.register(key),
            _ => (0..self.by_number.len())
                .find(|number| header.kid == Some(account_url(*number)))
                .ok_or_else(|| Problem::new("accountDoesNotExist", "no such account"))?,
        };
        let Jwk { x, y } = &self.by_number[account].key;
        let point = [vec![UNCOMPRESSED_POINT], decode(x)?, decode(y)?].concat();
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point)
            .verify(format!("{}.{}", jws.protected, jws.payload).as_bytes(), &decode(&jws.signature)?)
            .map_err(|_| Problem::malformed("invalid signature"))?;
        let payload = match jws.payload.as_str() {
            "" => Json::Null,
            payload => serde_json::from_slice(&decode(payload)?).map_err(Problem::malformed)?,
        };
        Ok(SignedRequest { account, payload })
    }

    fn register(&mut self, key: Jwk) -> usize {
        self.by_number.iter().position(|account| account.key == key).unwrap_or_else(|| {
            self.by_number.push(Account { key, refilled: Instant::now() });
            self.by_number.len() - 1
        })
    }

    /// Counts a new order, unless it exceeds the account's rate limit.
    pub(super) fn admit_order(&mut self, account: usize, now: Instant) -> Result<(), Problem> {
        let account = &mut self.by_number[account];
        let refilled = account.refilled.max(now) + ORDER_INTERVAL;
        let wait = refilled.saturating_duration_since(now + ORDER_INTERVAL * ORDERS_BURST);
        if !wait.is_zero() {
            return Err(Problem::rate_limited(wait));
        }
        account.refilled = refilled;
        Ok(())
    }

    pub(super) fn exhaust(&mut self, now: Instant) {
        for account in &mut self.by_number {
            account.refilled = now + ORDER_INTERVAL * ORDERS_BURST;
        }
    }

    /// Returns the thumbprint of an account's key (RFC 7638).
    pub(super) fn thumbprint(&self, account: usize) -> String {
        let Jwk { x, y } = &self.by_number[account].key;
        let canonical = format!(r#"{{"crv":"P-256","kty":"EC","x":"{x}","y":"{y}"}}"#);
        URL_SAFE_NO_PAD.encode(digest(&SHA256, canonical.as_bytes()))
    }
}

pub(super) fn account_url(account: usize) -> String {
    url(&format!("/account/{account}"))
}

pub(super) fn decode(text: &str) -> Result<Vec<u8>, Problem> {
    URL_SAFE_NO_PAD.decode(text).map_err(Problem::malformed)
}

pub(super) const NEW_ACCOUNT_PATH: &str = "/new-account";
const UNCOMPRESSED_POINT: u8 = 4;
/// Let's Encrypt accepts this many orders of an account at once, and then one per [`ORDER_INTERVAL`].
const ORDERS_BURST: u32 = 300;
const ORDER_INTERVAL: Duration = Duration::from_secs(36);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_account_gets_300_orders_and_then_one_per_36_seconds() {
        let mut accounts = Accounts::default();
        let [busy, other] = ["a", "b"].map(|x| accounts.register(Jwk { x: x.to_owned(), y: String::new() }));
        let start = Instant::now();
        let mut wait = |account, seconds| {
            let problem = accounts.admit_order(account, start + Duration::from_secs(seconds)).err();
            problem.map(|problem| problem.retry_after.unwrap().as_secs())
        };
        assert!((0..300).all(|_| wait(busy, 0).is_none()));
        assert_eq!([0, 30, 36, 36].map(|seconds| wait(busy, seconds)), [Some(36), Some(6), None, Some(36)]);
        assert_eq!(wait(other, 36), None);
    }
}
