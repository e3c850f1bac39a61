//! When the keys of an issuer are fetched, how long they are trusted, and what happens to a token whose key is
//! missing.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::backoff::{Backoff, jitter};
use graticule_node_http::url::IssuerUrl;
use serde::Deserialize;

use super::token::WantedKey;
use crate::policy::{IssuerName, KeyId, KeySet};

/// What a node knows about the keys of one source.
#[derive(Debug, Clone)]
pub struct IssuerState {
    keys: Option<Arc<KeySet>>,
    /// When `keys` were fetched, or else when the source became known.
    fetched: Moment,
    /// Keys that a successful fetch did not return, although the issuer or earlier tokens had named them; the latest last.
    absent: Arc<[KeyId]>,
    is_fetching: bool,
    /// When the next fetch is due if no token asks for one.
    due: Moment,
    backoff: Backoff,
    /// When a key that has not been asked for may cause the next fetch.
    new_key_from: Moment,
    /// When an absent key may cause the next fetch. It has its own limit, so that a client which repeats a
    /// retired key does not delay a rotation.
    absent_key_from: Moment,
    /// When a wrong signature may cause the next fetch. It has its own limit, so that forgeries do not delay a key
    /// with a new id.
    replacement_from: Moment,
}

/// What happens to a token whose key is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingKeyOutcome {
    /// A fetch is running or can start, so the request waits for at most [`IssuerState::WAIT_MAX`].
    Wait,
    /// The issuer does not have the key.
    Absent,
    /// The issuer cannot be asked now.
    Unavailable,
}

impl IssuerState {
    /// How long a request waits for keys.
    pub const WAIT_MAX: Duration = Duration::from_secs(2);

    /// Creates the state of a source whose first fetch is due.
    pub fn new(now: Moment) -> Self {
        Self {
            keys: None,
            fetched: now,
            absent: Arc::default(),
            is_fetching: true,
            due: now,
            backoff: BACKOFF,
            new_key_from: now,
            absent_key_from: now,
            replacement_from: now,
        }
    }

    pub fn keys(&self) -> Option<&Arc<KeySet>> {
        self.keys.as_ref()
    }

    /// Returns the time since the last successful fetch, or since the source became known.
    pub fn age(&self, now: Moment) -> Duration {
        now.since(self.fetched)
    }

    /// Returns what happens to a token that needs this key.
    pub fn missing_key(&self, key: WantedKey, now: Moment) -> MissingKeyOutcome {
        match key {
            WantedKey::Named(id) if self.absent.contains(&id) => MissingKeyOutcome::Absent,
            // Most of these tokens are invalid, so they do not wait for an issuer that is down.
            WantedKey::Replacement if self.is_failing() => MissingKeyOutcome::Unavailable,
            _ if self.is_fetching => MissingKeyOutcome::Wait,
            WantedKey::Named(_) if now >= self.new_key_from => MissingKeyOutcome::Wait,
            WantedKey::Replacement if self.may_fetch_replacement(now) => MissingKeyOutcome::Wait,
            _ => MissingKeyOutcome::Unavailable,
        }
    }

    /// Returns whether the last fetch has failed.
    pub fn is_failing(&self) -> bool {
        !self.backoff.is_reset()
    }

    /// Returns whether a wrong signature may cause a fetch now.
    pub fn may_fetch_replacement(&self, now: Moment) -> bool {
        now >= self.replacement_from
    }

    /// Makes a fetch due because of a wrong signature, unless another one has done so recently.
    pub fn want_replacement(&mut self, now: Moment) {
        if self.may_fetch_replacement(now) {
            self.due = self.due.min(now);
            self.replacement_from = now + NEW_KEY_INTERVAL_MIN;
        }
    }

    /// Returns whether the trusted keys include this one.
    pub fn has_key(&self, id: KeyId) -> bool {
        self.keys.as_ref().is_some_and(|keys| keys.has_key(id))
    }

    /// Returns when the next fetch begins, if tokens have asked for the keys `key_ids`.
    pub fn next_fetch(&self, key_ids: &[KeyId]) -> Moment {
        let permitted = |id| if self.absent.contains(id) { self.absent_key_from } else { self.new_key_from };
        key_ids.iter().map(permitted).fold(self.due, Moment::min)
    }

    /// Records that a fetch begins.
    pub fn begin_fetch(&mut self, key_ids: &[KeyId], now: Moment) {
        self.is_fetching = true;
        if key_ids.iter().any(|id| !self.absent.contains(id)) {
            self.new_key_from = now + NEW_KEY_INTERVAL_MIN;
        }
        self.absent_key_from = now + ABSENT_KEY_INTERVAL_MIN;
    }

    /// Records that a fetch has failed. `random` keeps the nodes from retrying all at once.
    pub fn fail_fetch(&mut self, random: u32, now: Moment) {
        self.is_fetching = false;
        self.due = now + jitter(self.backoff.next_delay(), random);
        self.keys.take_if(|_| now.since(self.fetched) >= KEYS_AGE_MAX);
    }

    /// Records the result of a fetch, before whose beginning tokens had asked for the keys `key_ids`.
    pub fn end_fetch(&mut self, key_ids: &[KeyId], keys: KeySet, now: Moment) {
        self.is_fetching = false;
        let earlier = self.absent.iter().filter(|id| !key_ids.contains(id)).chain(key_ids).copied();
        let withdrawn = self.keys.iter().flat_map(|before| before.ids());
        let absent: Vec<_> = earlier.chain(withdrawn).filter(|id| !keys.has_key(*id)).collect();
        self.absent = absent[absent.len().saturating_sub(ABSENT_KEYS_MAX)..].into();
        (self.keys, self.fetched) = (Some(Arc::new(keys)), now);
        (self.due, self.backoff) = (now + REFRESH_INTERVAL, BACKOFF);
    }
}

/// Returns the URL of an issuer's discovery document (OIDC Discovery, section 4).
pub fn discovery_url(issuer: &str) -> Option<IssuerUrl> {
    IssuerUrl::parse(&format!("{}/.well-known/openid-configuration", IssuerName::discovery_base(issuer)))
}

/// What is wrong with a discovery document.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    #[error("the discovery document is not JSON with `issuer` and `jwks_uri`")]
    Malformed(#[from] serde_json::Error),
    #[error("the discovery document names the issuer {0:?}; `issuer` must be exactly that")]
    OtherIssuer(String),
    #[error("`jwks_uri` of the discovery document is not an https URL")]
    KeySetUrl,
}

/// Returns the URL of the key set in the discovery document of `issuer`.
pub fn key_set_url(issuer: &str, discovery: &[u8]) -> Result<IssuerUrl, DiscoveryError> {
    #[derive(Deserialize)]
    struct Discovery {
        issuer: String,
        jwks_uri: String,
    }
    let found: Discovery =
        serde_json::from_slice(discovery.strip_prefix("\u{feff}".as_bytes()).unwrap_or(discovery))?;
    if !IssuerName::is_discovered_as(issuer, &found.issuer) {
        return Err(DiscoveryError::OtherIssuer(found.issuer.chars().take(200).collect()));
    }
    // A remote issuer must not direct requests to the cleartext services of this machine.
    let is_cleartext = discovery_url(issuer).is_some_and(|url| url.is_cleartext);
    IssuerUrl::parse(&found.jwks_uri)
        .filter(|url| is_cleartext || !url.is_cleartext)
        .ok_or(DiscoveryError::KeySetUrl)
}

const REFRESH_INTERVAL: Duration = Duration::from_mins(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));
const NEW_KEY_INTERVAL_MIN: Duration = Duration::from_secs(30);
const ABSENT_KEY_INTERVAL_MIN: Duration = Duration::from_mins(1);
/// How long keys are trusted while they cannot be fetched.
const KEYS_AGE_MAX: Duration = Duration::from_hours(24);
const ABSENT_KEYS_MAX: usize = 256;
