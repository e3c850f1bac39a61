//! Answers the challenge of an order, and finds out who is to blame if it fails.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_node_acme_core::{Answer, Call, ChallengeKind, ErrorCode, Failure, Record};
use graticule_node_control::peers::Link;
use graticule_node_policy::policy::TenantId;
use instant_acme::{AuthorizationStatus, ChallengeStatus, ChallengeType, Order};
use tokio::time::{sleep, timeout};

use super::ca_error::{CaError, Recovery};
use super::session::{Orderer, Session};
use super::{calls, dns01, lookup};

/// An order for one name has one authorization, which may be valid already.
pub(super) struct Validation<'v> {
    session: &'v Session<'v>,
    record: &'v Record,
    is_answered: bool,
    uses_dns: bool,
    /// The TXT record in the fleet's zone.
    published: Option<(TenantId, String)>,
}

impl<'v> Validation<'v> {
    pub(super) fn new(session: &'v Session<'v>, record: &'v Record) -> Self {
        Self { session, record, is_answered: false, uses_dns: false, published: None }
    }

    /// Makes the fleet answer a challenge, and tells the CA unless it is validating already.
    pub(super) async fn answer(&mut self, order: &mut Order) -> Result<(), CaError> {
        if self.is_answered {
            return Ok(());
        }
        match self.respond(order).await {
            Ok(()) => {
                self.is_answered = true;
                Ok(())
            }
            Err(error) => Err(self.explained(error).await),
        }
    }

    pub(super) fn withdraw(&mut self) {
        if let Some((tenant, value)) = self.published.take() {
            self.session.orderer.zone.withdraw(tenant, value);
        }
    }

    /// Returns why an order is invalid. The challenge says more than the order.
    pub(super) async fn failure(&mut self, order: &mut Order, was_validated: bool) -> CaError {
        let mut problem = order.state().error.clone();
        let fetching = self.session.repeat(async || {
            let mut authorizations = order.authorizations();
            let authorization = authorizations.next().await.transpose()?;
            Ok(authorization.and_then(|state| {
                state
                    .challenges
                    .iter()
                    .find_map(|challenge| Some((challenge.r#type.clone(), challenge.error.clone()?)))
            }))
        });
        if !was_validated && let Ok(Some((kind, of_challenge))) = fetching.await {
            self.uses_dns = kind == ChallengeType::Dns01;
            problem = Some(of_challenge);
        }
        let mut error = problem.as_ref().map_or_else(|| invalid("the CA gives no reason"), CaError::of_order);
        if was_validated && error.cause.code == ErrorCode::FleetUnreachable {
            error.cause.code = ErrorCode::CaError;
            error.failure = Failure::Other;
        }
        self.explained(error).await
    }

    /// Blames the customer for a failed challenge, unless the records of the name lead only to the fleet.
    pub(super) async fn explained(&self, mut error: CaError) -> CaError {
        if error.failure != Failure::Challenge {
            return error;
        }
        let Orderer { acme, zone, .. } = self.session.orderer;
        let host = &self.record.host;
        let (is_set, help) = if self.uses_dns {
            let is_delegated = dns01::delegate_of(acme, &**zone, host).await.is_some();
            if is_delegated && error.cause.code == ErrorCode::DnsBroken {
                error.cause.code = ErrorCode::FleetUnreachable;
            }
            (
                is_delegated,
                "; check the CNAME of `_acme-challenge`, the zone's delegation, and port 53 of its name servers",
            )
        } else {
            (
                lookup::leads_only_to_fleet(acme, host).await,
                "; the name must lead to port 443 or 80 of a node",
            )
        };
        if !is_set && error.cause.code != ErrorCode::DnsBroken {
            error.cause.code = ErrorCode::PointsElsewhere;
        }
        error.text.push_str(help);
        error
    }

    async fn respond(&mut self, order: &mut Order) -> Result<(), CaError> {
        let (session, record) = (self.session, self.record);
        let Orderer { acme, zone, .. } = session.orderer;
        // The order keeps the authorization that this fetches.
        session.ask(async || order.authorizations().next().await.transpose().map(drop)).await?;
        let mut authorizations = order.authorizations();
        let Some(Ok(mut authorization)) = authorizations.next().await else { return Ok(()) };
        let challenges = &authorization.challenges;
        match authorization.status {
            AuthorizationStatus::Pending => {}
            AuthorizationStatus::Valid => return Ok(()),
            _ => {
                let problem = challenges.iter().find_map(|challenge| challenge.error.as_ref());
                return Err(problem
                    .map_or_else(|| invalid("the authorization is no longer valid"), CaError::of_order));
            }
        }
        let kinds = [record.progress.challenge, record.progress.challenge.other()].map(|kind| match kind {
            ChallengeKind::TlsAlpn => ChallengeType::TlsAlpn01,
            ChallengeKind::Http => ChallengeType::Http01,
        });
        let delegate = dns01::choose(acme, &**zone, record).await;
        let begun = challenges.iter().find(|challenge| challenge.status != ChallengeStatus::Pending);
        let is_begun = begun.is_some();
        let kind = begun
            .map(|challenge| challenge.r#type.clone())
            .into_iter()
            .chain(delegate.iter().map(|_| ChallengeType::Dns01))
            .chain(kinds)
            .find(|kind| challenges.iter().any(|offered| offered.r#type == *kind));
        let none = "the CA offers no challenge that this host can pass";
        let unfit = || CaError::new(ErrorCode::OrderRefused, Failure::Other, Recovery::Impossible, none);
        let kind = kind.ok_or_else(unfit)?;
        self.uses_dns = kind == ChallengeType::Dns01;
        let mut challenge = authorization.challenge(kind).ok_or_else(unfit)?;
        if !self.uses_dns {
            push(session.orderer, &record.host, challenge.key_authorization().as_str()).await?;
        } else if let Some(tenant) = delegate {
            let value = challenge.key_authorization().dns_value();
            self.published = Some((tenant.clone(), value.clone()));
            if !zone.publish(tenant, value).await {
                let text = "no name server has accepted the challenge; start a node with `ingress.dns`";
                return Err(CaError::new(
                    ErrorCode::NoNameServer,
                    Failure::Other,
                    Recovery::Impossible,
                    text,
                ));
            }
        }
        if is_begun {
            return Ok(());
        }
        let result = session.ask(async || challenge.set_ready().await).await;
        // A CA refuses the request if it has had it before, which its replicas may not have shown.
        match result {
            Err(error) if error.cause.status == Some(409) => Ok(()),
            Err(error) if error.cause.code == ErrorCode::OrderRefused => {
                if Box::pin(has_begun(session, order)).await { Ok(()) } else { Err(error) }
            }
            result => result,
        }
    }
}

/// Asks whether the CA is validating the name, or has done so.
async fn has_begun(session: &Session<'_>, order: &mut Order) -> bool {
    let asking = session.repeat(async || {
        order.refresh().await?;
        let mut authorizations = order.authorizations();
        let authorization = authorizations.next().await.transpose()?;
        Ok(authorization.is_some_and(|state| {
            state.status != AuthorizationStatus::Pending
                || state.challenges.iter().any(|challenge| challenge.status != ChallengeStatus::Pending)
        }))
    });
    asking.await.unwrap_or(false)
}

/// Makes all nodes answer a challenge. Silent ones get 5 s, and those that lack the tenant's document longer.
async fn push(
    Orderer { acme, mesh, .. }: &Orderer,
    host: &str,
    key_authorization: &str,
) -> Result<(), CaError> {
    let call = Call::Challenge { host: host.to_owned(), key_authorization: key_authorization.to_owned() };
    let Some(Answer::Done) = calls::answer(acme, acme.region.clone(), call.clone()).await else {
        return Err(invalid("the token is malformed, or the tenant's rules have changed"));
    };
    let push = async |link: Rc<Link>| {
        while let Some(Answer::Refused) = calls::call_peer(&link, &call).await {
            sleep(Duration::from_secs(1)).await;
        }
    };
    let _ = timeout(DOCUMENT_WAIT_MAX, join_all(calls::peers(mesh).into_iter().map(push))).await;
    Ok(())
}

fn invalid(text: &str) -> CaError {
    CaError::new(ErrorCode::CaError, Failure::Other, Recovery::Impossible, text)
}

const DOCUMENT_WAIT_MAX: Duration = Duration::from_secs(30);
