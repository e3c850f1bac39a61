//! Drives one ACME order through validation, finalization and the download of its certificate, for a *turn* of about 25 s.
//!
//! If the CA needs longer, the order stays in the host's record, and a later turn resumes it.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use graticule_node_acme_core::{Certificate, ErrorCode, Failure, KeptOrder, Record, Secret};
use graticule_node_base::backoff::Backoff;
use graticule_node_base::text::Hex;
use graticule_node_tls::certificates::IssuedChain;
use instant_acme::{Account, Order, OrderStatus};
use tokio::time::{Instant, sleep};

use super::ca_error::{CaError, Recovery};
use super::session::Session;
use super::validation::Validation;

pub(super) struct Turn<'t> {
    session: &'t Session<'t>,
    record: &'t Record,
    kept: KeptOrder,
    validation: Validation<'t>,
}

impl<'t> Turn<'t> {
    pub(super) fn new(session: &'t Session<'t>, record: &'t Record, kept: KeptOrder) -> Self {
        Self { session, record, kept, validation: Validation::new(session, record) }
    }

    /// `created` is the order if it is new.
    pub(super) async fn run(
        mut self,
        account: &Account,
        created: Option<Order>,
    ) -> Result<(Certificate, Secret), CaError> {
        self.session.has_order.set(true);
        let result = self.advance(account, created).await;
        self.session.has_order.set(false);
        let mut error = match result {
            Ok(certificate) => return Ok((certificate, self.kept.key)),
            Err(error) => error,
        };
        let age_s = self.age_s();
        let age_max_s = match error.recovery {
            Recovery::Impossible => 0,
            _ if error.cause.status == Some(404) && !self.kept.is_finalized => UNKNOWN_AGE_MAX_S,
            Recovery::Unlikely if self.kept.is_finalized => REFUSED_AGE_MAX_S,
            Recovery::Unlikely => 0,
            _ if error.cause.status == Some(404) => REFUSED_AGE_MAX_S,
            Recovery::Repeat | Recovery::Resume => AGE_MAX_S,
        };
        if age_s >= age_max_s {
            self.validation.withdraw();
            self.store(None).await;
            if matches!(error.failure, Failure::Pending { .. } | Failure::Unavailable) {
                error.failure = Failure::Other;
            }
        } else if !matches!(error.failure, Failure::RateLimited { .. }) {
            let pause_s = error.retry_after_s.unwrap_or((age_s / 10).clamp(PAUSE_MIN_S, PAUSE_MAX_S));
            error.failure = Failure::Pending { pause_s };
        }
        Err(error)
    }

    /// The library's own loops read the machine's clock.
    async fn advance(&mut self, account: &Account, created: Option<Order>) -> Result<Certificate, CaError> {
        let session = self.session;
        let end = Instant::now() + TURN;
        let mut order = if let Some(order) = created {
            self.keep().await?;
            order
        } else {
            session.repeat(async || account.order(self.kept.url.clone()).await).await?
        };
        let mut retries = session.retries();
        let mut backoff = POLL_BACKOFF;
        loop {
            let before = order.state().status;
            let pause = match Box::pin(self.step(&mut order)).await {
                Ok(Some(certificate)) => return Ok(certificate),
                Ok(None) => {
                    if order.state().status != before {
                        backoff.reset();
                    }
                    // Some CAs ask for a day, and are done in seconds.
                    let requested =
                        session.transport.last_response().retry_after_s.filter(|s| *s <= PAUSE_MAX_S);
                    let interval = backoff.next_delay();
                    let pause = requested.map_or(interval, Duration::from_secs);
                    if Instant::now() + pause > end {
                        let error = self.unfinished(order.state().status).await;
                        return Err(CaError { retry_after_s: requested, ..error });
                    }
                    pause
                }
                Err(error) => retries.after(error)?,
            };
            sleep(pause).await;
            session.repeat(async || order.refresh().await.map(drop)).await?;
        }
    }

    /// Does what the state of the order calls for. Returns `None` if it is the CA's turn.
    async fn step(&mut self, order: &mut Order) -> Result<Option<Certificate>, CaError> {
        if order.state().status == OrderStatus::Pending {
            return self.validation.answer(order).await.map(|()| None);
        }
        self.validation.withdraw();
        if order.state().status == OrderStatus::Ready {
            self.finalize(order).await?;
        }
        match order.state().status {
            OrderStatus::Pending | OrderStatus::Ready => Ok(None),
            OrderStatus::Processing => self.set_finalized(true).await.map(|()| None),
            OrderStatus::Invalid => Err(self.validation.failure(order, self.kept.is_finalized).await),
            OrderStatus::Valid => {
                self.set_finalized(true).await?;
                let chain = self.session.ask(async || order.certificate().await).await?;
                self.checked(chain.unwrap_or_default()).map(Some)
            }
        }
    }

    async fn finalize(&mut self, order: &mut Order) -> Result<(), CaError> {
        let session = self.session;
        let request = BASE64_STANDARD.decode(&self.kept.request).unwrap_or_default();
        self.set_finalized(true).await?;
        let Err(error) = session.ask(async || order.finalize_csr(&request).await).await else {
            return Ok(());
        };
        // The response may have been lost, or be that of a proxy that has stopped waiting.
        if error.cause.code != ErrorCode::CaRateLimited && error.retry_after_s.is_none() {
            if session.ask(async || order.refresh().await.map(drop)).await.is_err() {
                return Err(error);
            }
            if matches!(order.state().status, OrderStatus::Processing | OrderStatus::Valid) {
                return Ok(());
            }
        }
        self.set_finalized(false).await?;
        Err(error)
    }

    fn checked(&self, chain: String) -> Result<Certificate, CaError> {
        let unusable = |code, recovery, problem: &str| {
            CaError::new(code, Failure::Other, recovery, format!("the certificate {problem}"))
        };
        if !chain.contains("-----END CERTIFICATE-----") {
            return Err(unusable(ErrorCode::CaError, Recovery::Repeat, "is missing from the response"));
        }
        let wrong = |problem| unusable(ErrorCode::CaError, Recovery::Impossible, problem);
        let issued = IssuedChain::parse(&self.record.host, &chain).map_err(wrong)?;
        issued.with_key(&self.kept.key.0).map_err(wrong)?;
        let now = self.session.now();
        if issued.not_after < now + LIFETIME_MIN_S || issued.not_before > now + CLOCK_SKEW_MAX_S {
            let recovery = if issued.not_before > now { Recovery::Resume } else { Recovery::Impossible };
            return Err(unusable(
                ErrorCode::ClockWrong,
                recovery,
                "is not valid now; check this machine's clock",
            ));
        }
        let zeros = issued.serial.iter().take_while(|byte| **byte == 0).count();
        Ok(Certificate {
            chain,
            serial: Hex(&issued.serial[zeros..]).to_string(),
            obtained: now,
            expires: issued.not_after,
            directory: self.kept.directory.clone(),
            account: self.kept.account.clone(),
            regions: self.kept.regions.clone(),
            issuer: Some(issued.issuer).filter(|name| !name.is_empty()),
            ..Certificate::default()
        })
    }

    /// Describes an order that the CA is still working on. In its first minutes, that is no error.
    async fn unfinished(&self, status: OrderStatus) -> CaError {
        let age_s = self.age_s();
        let slow = |text: &str| CaError::new(ErrorCode::CaSlow, Failure::Other, Recovery::Resume, text);
        if age_s < USUAL_AGE_MAX_S {
            return slow("");
        }
        if status != OrderStatus::Pending {
            return slow(&format!("the CA has not issued the certificate in {} minutes", age_s / 60));
        }
        let mut error = slow(&format!("the CA has not validated the name in {} minutes", age_s / 60));
        error.failure = Failure::Challenge;
        if age_s >= PENDING_AGE_MAX_S {
            error.recovery = Recovery::Impossible;
        }
        self.validation.explained(error).await
    }

    async fn set_finalized(&mut self, is_finalized: bool) -> Result<(), CaError> {
        if std::mem::replace(&mut self.kept.is_finalized, is_finalized) == is_finalized {
            return Ok(());
        }
        self.keep().await
    }

    /// Fails if the tenant's rules no longer permit the order's key.
    async fn keep(&mut self) -> Result<(), CaError> {
        let changed = || CaError::new(ErrorCode::NoOrderer, Failure::Held, Recovery::Impossible, "");
        self.kept = self.store(Some(self.kept.clone())).await.ok_or_else(changed)?;
        Ok(())
    }

    /// Saves or removes the order, and returns what the inventory has made of it.
    async fn store(&self, order: Option<KeptOrder>) -> Option<KeptOrder> {
        let (host, directory) = (self.record.host.clone(), self.kept.directory.clone());
        let storing = self.session.orderer.acme.with(move |state, _| {
            state.inventory.update(&host, |record| record.keep_order(&directory, order));
            state.save();
            state.inventory.get(&host)?.kept_order(&directory).cloned()
        });
        storing.await?
    }

    fn age_s(&self) -> u64 {
        self.session.now().saturating_sub(self.kept.created)
    }
}

/// After this time, the other hosts of the tenant get the permit.
const TURN: Duration = Duration::from_secs(25);
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// The pause between turns.
const PAUSE_MIN_S: u64 = 4;
const PAUSE_MAX_S: u64 = 600;
const USUAL_AGE_MAX_S: u64 = 300;
/// The ages at which an order is given up: if the CA does not know it, does not validate it, refuses requests about it
/// after it was finalized, and in any case.
const UNKNOWN_AGE_MAX_S: u64 = 60;
const PENDING_AGE_MAX_S: u64 = 900;
const REFUSED_AGE_MAX_S: u64 = 3_600;
const AGE_MAX_S: u64 = 86_400;
const LIFETIME_MIN_S: u64 = 10;
const CLOCK_SKEW_MAX_S: u64 = 60;
