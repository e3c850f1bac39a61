//! Determines whether a node must have, may have or may lack the key of a token, from the responses that
//! the issuer has sent and from the faults of both.

use std::time::Duration;

use tokio::time::Instant;

use super::Case;
use super::model::{Doubts, ISSUER_UNAVAILABLE, UNKNOWN};
use crate::fleet::issuer::{Fetch, Issuer};
use crate::run::truth::Component;
use crate::run::wallet::{Credential, Token};

/// A token that a node verifies between the start of its request and now.
pub(super) struct TokenAtNode<'t> {
    case: &'t Case<'t>,
    token: &'t Token,
    node: &'t str,
    issuer: &'t Issuer,
    /// The key sets that the issuer has sent to the node.
    fetches: Vec<Fetch>,
}

impl<'t> TokenAtNode<'t> {
    pub(super) fn new(case: &'t Case<'t>, token: &'t Token, node: &'t str) -> Option<Self> {
        let issuer = case.context.driver.issuer(token.holder.issuer.as_ref()?)?;
        let address = case.context.scenario.fleet.address_of(node)?;
        Some(Self { case, token, node, issuer, fetches: issuer.fetches_by(address) })
    }

    pub(super) fn doubts(&self) -> Doubts {
        let key = self.token.key;
        let now = Instant::now();
        let without_key = if self.must_have(key, self.case.sent, now) {
            Vec::new()
        } else if self.issuer.withdrawal(key).is_some_and(|at| at <= now) {
            vec![UNKNOWN, ISSUER_UNAVAILABLE]
        } else if self.can_fetch() {
            Vec::new()
        } else {
            vec![ISSUER_UNAVAILABLE]
        };
        Doubts { may_have_key: !self.must_have_dropped(), without_key, expired: self.expired() }
    }

    /// Returns whether the node has certainly had a key from `from` to `until`: its process has received
    /// it less than a day ago, and no key set without it since.
    fn must_have(&self, key: usize, from: Duration, until: Instant) -> bool {
        let zero = self.case.context.zero;
        let restart = self.case.truth.gates.last_restart(self.node);
        let latest = self.fetches.iter().rev().filter(|fetch| fetch.at <= until);
        latest.take_while(|fetch| fetch.keys.contains(&key)).any(|fetch| {
            self.has_arrived(fetch, from)
                && until < fetch.at + KEY_RETENTION
                && restart.is_none_or(|restart| zero + restart < fetch.at)
                && self.needs_issuer_since(fetch.at.duration_since(zero))
        })
    }

    /// Returns whether the node must know that the token's key is withdrawn: it has been told, or should
    /// have asked.
    fn must_have_dropped(&self) -> bool {
        let key = self.token.key;
        let sent = self.case.sent;
        let mut latest = self.fetches.iter().rev().take_while(|fetch| !fetch.keys.contains(&key));
        let Some(withdrawn) = self.issuer.withdrawal(key) else { return false };
        let is_overdue = sent.checked_sub(REFRESHED_WITHIN).is_some_and(|since| {
            withdrawn < self.case.context.zero + since && self.is_undisturbed(Some(since))
        });
        is_overdue || latest.any(|fetch| fetch.at >= withdrawn && self.has_arrived(fetch, sent))
    }

    /// Returns whether the node has certainly processed a response by the given time.
    fn has_arrived(&self, fetch: &Fetch, by: Duration) -> bool {
        let zero = self.case.context.zero;
        let arrived = (fetch.at + ARRIVES_WITHIN).duration_since(zero);
        fetch.is_prompt
            && fetch.at + ARRIVES_WITHIN <= zero + by
            && self.has_run(arrived.saturating_sub(2 * ARRIVES_WITHIN), arrived)
    }

    /// Returns whether the node can get the key while the request waits: the issuer is healthy, and no
    /// other unknown key has used up the fetch that tokens may cause.
    fn can_fetch(&self) -> bool {
        let context = self.case.context;
        let sent = self.case.sent;
        if !self.is_undisturbed(sent.checked_sub(RECOVERS_WITHIN)) {
            return false;
        }
        let own_time = |from| {
            self.case
                .truth
                .life(self.node)
                .map_or(sent.saturating_sub(from), |life| life.own_time(from, sent))
        };
        let wallets = context.wallets.borrow();
        let times = context.sent.borrow();
        !wallets.iter().zip(&*times).any(|(wallet, times)| {
            let recent = times.iter().enumerate().rev().take_while(|(_, at)| own_time(**at) < FETCH_PAUSE);
            recent.into_iter().any(|(number, at)| match wallet.shown(number as u64) {
                Some(Credential::Token(other)) => self.may_cause_other_fetch(other, *at),
                _ => false,
            })
        })
    }

    fn may_cause_other_fetch(&self, other: &Token, sent: Duration) -> bool {
        other.holder.issuer == self.token.holder.issuer
            && other.key != self.token.key
            && !self.must_have(other.key, sent, self.case.context.zero + sent + ARRIVES_WITHIN)
    }

    /// Returns whether the issuer has been healthy since the given time, and the node has not stalled.
    fn is_undisturbed(&self, since: Option<Duration>) -> bool {
        self.case.truth.is_sound(&Component::Issuer(self.issuer.name().to_owned()), since)
            && self.has_run(since.unwrap_or_default(), self.case.context.now())
    }

    fn has_run(&self, from: Duration, until: Duration) -> bool {
        self.case.truth.had(self.node, until.saturating_sub(from), until) == from
    }

    /// Returns whether all documents of the node since the given time name the issuer. Otherwise, it may
    /// have discarded the keys.
    fn needs_issuer_since(&self, since: Duration) -> bool {
        let mut documents = self.case.truth.gates.since(self.node, &self.case.load.tenant, since).iter();
        documents.all(|document| {
            document.gate.consumers().any(|(_, consumer)| consumer.issuer == self.token.holder.issuer)
        })
    }

    /// Returns the possible answers to whether the token has expired by the node's clock.
    fn expired(&self) -> Vec<bool> {
        let life = self.case.truth.life(self.node);
        let clock = |at| life.map_or(at, |life| life.own_time(Duration::ZERO, at)).as_secs_f64();
        let end = self.token.expires_seconds + CLOCK_SKEW_SECONDS;
        let may_be_current = clock(self.case.sent) < end + ROUNDING_SECONDS;
        let may_be_expired = clock(self.case.context.now()) > end - ROUNDING_SECONDS;
        may_be_current.then_some(false).into_iter().chain(may_be_expired.then_some(true)).collect()
    }
}

/// How long nodes use keys that they cannot refresh.
const KEY_RETENTION: Duration = Duration::from_hours(24);
/// Nodes refresh keys every 10 min, and a fetch may take some seconds.
const REFRESHED_WITHIN: Duration = Duration::from_secs(630);
/// Maximum time from the response of an issuer until the node uses it.
const ARRIVES_WITHIN: Duration = Duration::from_secs(1);
/// How long a token with an unknown key can prevent fetches for other keys: its own fetch may be put off
/// for 30 s, and the next one follows 30 s later.
const FETCH_PAUSE: Duration = Duration::from_secs(63);
/// The time after a fault of an issuer until nodes have its keys: the backoff grows to 1 min, and a fetch
/// that began during the fault may have to time out first.
const RECOVERS_WITHIN: Duration = Duration::from_secs(75);
/// How long after its end nodes accept a token.
const CLOCK_SKEW_SECONDS: f64 = 60.0;
/// Tokens and nodes count whole seconds.
const ROUNDING_SECONDS: f64 = 2.0;
