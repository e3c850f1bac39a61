//! Makes one attempt to get a certificate (RFC 8555): selects the CAs, and creates or resumes an order at each.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use graticule_node_acme_core::{
    Certificate, ErrorCode, Failure, KeptOrder, Record, Regions, Secret, Setback,
};
use graticule_node_policy::policy::TenantId;
use graticule_node_tls::certificates::new_key_and_request;
use instant_acme::{Account, Identifier, NewOrder, Order};
use tokio::time::timeout;

use super::ca_error::{CaError, Recovery};
use super::issued::identifier;
use super::session::{Orderer, Session};
use super::turn::Turn;

impl Orderer {
    /// Obtains a certificate with a new key from the first CA that issues one.
    pub(super) async fn order(
        &self,
        record: &Record,
        tenant: &TenantId,
    ) -> Result<(Certificate, Secret), Vec<Setback>> {
        let began = self.acme.world.clock.wall_s();
        let mut sessions: Vec<_> = self.sessions().filter(Session::is_agreed).collect();
        sessions.sort_by_key(|session| match record.kept_order(session.directory()) {
            Some(order) => u8::from(!order.is_finalized),
            None => 2 + u8::from(session.ca.throttle.borrow().is_avoided(tenant, began)),
        });
        let mut setbacks = Vec::new();
        for (at, session) in sessions.iter().enumerate() {
            session.has_fallback.set(at + 1 < sessions.len());
            let directory = session.directory();
            let (setback, resumes) = if let Some(hold) = record.hold(directory, session.now()) {
                let message = hold.message.clone();
                (
                    Setback {
                        directory: directory.to_owned(),
                        failure: Failure::Held,
                        cause: hold.cause,
                        message,
                    },
                    hold.until,
                )
            } else {
                let late = "the order was not completed in time";
                let error = match timeout(ORDER_TIMEOUT, Box::pin(session.order(record, tenant))).await {
                    Ok(Ok(issued)) => return Ok(issued),
                    Ok(Err(error)) => error,
                    Err(_) => CaError::new(ErrorCode::CaSlow, Failure::Unavailable, Recovery::Resume, late),
                };
                (error.setback(directory), session.now() + error.retry_after_s.unwrap_or(0))
            };
            let kept = session.kept_order(&record.host).await;
            let is_awaited =
                kept.is_some_and(|kept| kept.is_awaited(!setback.message.is_empty(), resumes, session.now()));
            // The other kind of challenge is tried before another CA.
            let is_repeated = setback.failure == Failure::Challenge && record.progress.failures == 0;
            setbacks.push(setback);
            if is_awaited || is_repeated {
                break;
            }
        }
        if Failure::overall(&setbacks) == Failure::Unavailable {
            self.needs_probe.set(true);
        }
        Err(setbacks)
    }
}

impl Session<'_> {
    async fn order(&self, record: &Record, tenant: &TenantId) -> Result<(Certificate, Secret), CaError> {
        if let Some(pause) = self.paused() {
            return Err(pause);
        }
        self.with_account(async |account| {
            let kept = self.kept_order(&record.host).await;
            let (kept, order) = if let Some(kept) = kept.filter(|kept| kept.account == account.id()) {
                (kept, None)
            } else {
                let order = self
                    .create_order(account, record)
                    .await
                    .inspect_err(|error| self.note_refusal(error, tenant))?;
                self.ca.throttle.borrow_mut().handle_accepted_order();
                (self.new_kept_order(account, &order, &record.host)?, Some(order))
            };
            Box::pin(Turn::new(self, record, kept).run(account, order)).await
        })
        .await
    }

    async fn create_order(&self, account: &Account, record: &Record) -> Result<Order, CaError> {
        let identifiers = [Identifier::Dns(record.host.clone())];
        let order = || {
            self.authority.profile.iter().fold(NewOrder::new(&identifiers), |order, name| order.profile(name))
        };
        let own = record.certificate.as_ref().filter(|certificate| certificate.account == account.id());
        if let Some(replaced) = own.and_then(|certificate| identifier(&record.host, certificate)) {
            let replacing = order().replaces(replaced);
            match self.repeat(async || account.new_order(&replacing).await).await {
                // The CA may lack ARI, or count the certificate as replaced by an order that was abandoned.
                Err(error)
                    if error.cause.status.is_some()
                        && !matches!(error.failure, Failure::RateLimited { .. }) => {}
                created => return created,
            }
        }
        self.repeat(async || account.new_order(&order()).await).await
    }

    fn note_refusal(&self, error: &CaError, tenant: &TenantId) {
        match (error.cause.code, error.failure) {
            (ErrorCode::CaRateLimited, Failure::RateLimited { retry_after_s }) => {
                self.ca.throttle.borrow_mut().handle_rate_limit(tenant, retry_after_s, self.now());
            }
            _ => self.note_outage(error),
        }
    }

    /// The key is made now, so that peers have it by the time that the CA issues the certificate.
    fn new_kept_order(&self, account: &Account, order: &Order, host: &str) -> Result<KeptOrder, CaError> {
        let failed = |code, text: String| CaError::new(code, Failure::Other, Recovery::Impossible, text);
        if order.url().len() > URL_BYTES_MAX {
            return Err(failed(
                ErrorCode::CaError,
                format!("the URL of the order has more than {URL_BYTES_MAX} bytes"),
            ));
        }
        let (key, request) = new_key_and_request(host, &*self.orderer.acme.world.random)
            .map_err(|error| failed(ErrorCode::NameRejected, error.to_string()))?;
        Ok(KeptOrder {
            directory: self.directory().to_owned(),
            account: account.id().to_owned(),
            url: order.url().to_owned(),
            created: self.now(),
            is_finalized: false,
            key: Secret(key),
            request: BASE64_STANDARD.encode(request),
            regions: Regions::new(),
            owner: None,
        })
    }

    /// Returns the host's order at this CA, if the region's account can continue it.
    async fn kept_order(&self, host: &str) -> Option<KeptOrder> {
        let (host, directory) = (host.to_owned(), self.directory().to_owned());
        let finding = self.orderer.acme.with(move |state, _| {
            let order = state.inventory.get(&host)?.kept_order(&directory)?;
            (state.usable_account(&directory)?.url == order.account).then(|| order.clone())
        });
        finding.await?
    }
}

const ORDER_TIMEOUT: Duration = Duration::from_mins(4);
const URL_BYTES_MAX: usize = 2_048;
