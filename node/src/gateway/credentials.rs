//! Verifies the credentials of a request with this node's keys, and waits for a key that is being fetched.

use std::rc::Rc;
use std::sync::Arc;

use graticule_node_core::gate::issuer::{IssuerState, MissingKeyOutcome};
use graticule_node_core::gate::{
    Caller, Credentials, Denial, Fingerprint, MissingKey, TokenError, VerifiedToken, authorize, verify_token,
};
use graticule_node_core::policy::{CertificateAuthorities, Consumer, Gate, KeySource, MatchedRoutes};
use tokio::time::{Instant, timeout_at};

use super::Gateway;
use crate::ingress::ClientCertificate;
use crate::message::UpstreamRequest;
use crate::node_state::Issuer;

/// What is known about a client apart from the headers of its request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Evidence<'a> {
    /// This node is the edge, and the client has presented this certificate, if any.
    Connection(Option<&'a ClientCertificate>),
    /// The edge has verified the client's credential.
    Attested {
        /// The keys or authorities that it has used.
        verifier: Fingerprint,
        /// The subject that it has found.
        subject: &'a str,
    },
}

/// Why a request cannot pass now.
#[derive(Debug)]
pub(super) enum NotAuthorized {
    /// It is refused.
    Denied(Denial),
    /// A key is being fetched. The request is authorized again afterwards.
    AwaitsKey(Box<KeyWait>),
}

/// A missing key, with the state in which its issuer was found.
#[derive(Debug)]
pub(super) struct KeyWait {
    key: MissingKey,
    seen: Option<(Arc<Issuer>, Arc<IssuerState>)>,
}

struct Verifier<'a> {
    gateway: &'a Gateway,
    evidence: Evidence<'a>,
    /// The states of the issuers whose keys were used.
    seen: Vec<(Arc<KeySource>, Arc<Issuer>, Arc<IssuerState>)>,
}

impl Gateway {
    /// Identifies the caller of a request and checks the access rules.
    pub(super) fn authorize(
        &self,
        gate: &Gate,
        routes: &MatchedRoutes,
        request: &UpstreamRequest,
        evidence: Evidence<'_>,
    ) -> Result<Option<Caller>, NotAuthorized> {
        let mut verifier = Verifier { gateway: self, evidence, seen: Vec::new() };
        authorize(gate, routes, &request.method, &request.headers, &mut verifier).map_err(|denial| {
            match denial {
                Denial::MissingKey(key) => verifier.missing(key),
                denial => NotAuthorized::Denied(denial),
            }
        })
    }

    /// Waits until there is news about a missing key. `deadline` is set by the first wait of a request.
    pub(super) async fn await_key(
        &self,
        wait: Box<KeyWait>,
        deadline: &mut Option<Instant>,
    ) -> Result<(), Denial> {
        let news = async {
            match &wait.seen {
                Some((issuer, state)) => issuer.changed_from(state).await,
                None => self.shared.issuers.added(&wait.key.source).await,
            }
        };
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + IssuerState::WAIT_MAX);
        let has_news = Instant::now() < deadline && timeout_at(deadline, news).await.is_ok();
        if has_news { Ok(()) } else { Err(Denial::MissingKey(wait.key.clone())) }
    }
}

impl Verifier<'_> {
    /// Decides about a token whose key is missing, by the state in which it was found missing.
    fn missing(self, key: MissingKey) -> NotAuthorized {
        let seen = self.seen.into_iter().find(|(source, ..)| *source == key.source);
        let outcome = seen.as_ref().map_or(MissingKeyOutcome::Wait, |(_, _, state)| {
            state.missing_key(key.id, self.gateway.world.clock.now())
        });
        match outcome {
            MissingKeyOutcome::Wait => NotAuthorized::AwaitsKey(Box::new(KeyWait {
                key,
                seen: seen.map(|(_, issuer, state)| (issuer, state)),
            })),
            MissingKeyOutcome::Absent => NotAuthorized::Denied(Denial::Unauthenticated("unknown-key")),
            MissingKeyOutcome::Unavailable => NotAuthorized::Denied(Denial::MissingKey(key)),
        }
    }
}

impl Credentials for Verifier<'_> {
    fn certificate(&mut self, consumer: &Consumer, authorities: &CertificateAuthorities) -> Option<Rc<str>> {
        match self.evidence {
            Evidence::Connection(certificate) => {
                certificate?.subject(consumer.verifier, authorities, self.gateway.world.clock.wall())
            }
            Evidence::Attested { verifier, subject } => (verifier == Fingerprint::of(consumer.verifier)
                && authorities.accepts(subject))
            .then(|| subject.into()),
        }
    }

    fn api_key(&mut self, gate: &Gate, key: &[u8]) -> Option<usize> {
        let verify = || gate.consumers.with_key(key).ok_or(());
        self.gateway.api_keys.borrow_mut().get_or_verify(gate, 0, key, verify).ok()
    }

    fn token(&mut self, gate: &Gate, token: &[u8]) -> Result<Rc<VerifiedToken>, TokenError> {
        let issuers = &self.gateway.shared.issuers;
        let keys = |source: &Arc<KeySource>| {
            let issuer = issuers.get(source)?;
            let state = issuer.state();
            let keys = state.keys().cloned();
            self.seen.push((Arc::clone(source), issuer, state));
            keys
        };
        let verified = match self.evidence {
            // The edge's word counts for this request only, so the result is not cached.
            Evidence::Attested { verifier, .. } => {
                verify_token(gate, token, Some(verifier), keys).map(Rc::new)
            }
            Evidence::Connection(_) => {
                let verify = || verify_token(gate, token, None, keys).map(Rc::new);
                self.gateway.tokens.borrow_mut().get_or_verify(gate, issuers.version(), token, verify)
            }
        };
        if let Err(TokenError::MissingKey(MissingKey { source, id: Some(id) })) = &verified
            && let Some(issuer) = issuers.get(source)
        {
            issuer.want(*id);
        }
        verified
    }

    fn unix_time(&self) -> u64 {
        self.gateway.world.clock.wall().duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_secs()
    }
}
