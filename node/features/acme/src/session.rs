//! What the jobs of a node share, and how one of them makes and repeats its requests to one CA.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_acme_core::{Agreement, ErrorCode, Failure, Throttle, Trouble};
use graticule_node_base::backoff::Backoff;
use graticule_node_control::peers::Mesh;
use graticule_node_tls::http_client::HttpClient;
use instant_acme::Error;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::sync::{Mutex, Notify};
use tokio::time::sleep;

use super::authority::Authority;
use super::ca_error::{CaError, Recovery};
use super::dns01::ChallengeZone;
use super::handle::Acme;
use super::transport::Transport;

/// What all ACME jobs of this node share, such as the HTTP client and the state of each CA.
pub(super) struct Orderer {
    pub(super) acme: Arc<Acme>,
    pub(super) mesh: Rc<Mesh>,
    pub(super) zone: Box<dyn ChallengeZone>,
    pub(super) reaches_authority: Cell<bool>,
    /// Whether an order has found no CA, so that another node may have to take over.
    pub(super) needs_probe: Cell<bool>,
    pub(super) leads: Cell<bool>,
    /// Whether it leaves its hosts to other regions, because it gets no account.
    pub(super) stands_aside: Cell<bool>,
    /// Whether it must hear all nodes, and not only the leaders and its region.
    pub(super) needs_whole_survey: Cell<bool>,
    pub(super) has_whole_survey: Cell<bool>,
    pub(super) agreement: RefCell<Agreement>,
    pub(super) job_ended: Notify,
    http_client: Arc<HttpClient>,
    /// In the order of the configured CAs.
    cas: Vec<CaState>,
}

#[derive(Default)]
pub(super) struct CaState {
    /// Held while an account is created.
    pub(super) registering: Mutex<()>,
    /// The key of an account that the CA may have created without saying so.
    pub(super) unconfirmed_key: RefCell<Option<PrivatePkcs8KeyDer<'static>>>,
    pub(super) throttle: RefCell<Throttle>,
}

/// The requests of one job to one CA.
pub(super) struct Session<'o> {
    pub(super) orderer: &'o Orderer,
    pub(super) authority: &'o Authority,
    pub(super) ca: &'o CaState,
    pub(super) transport: Transport,
    /// Whether another CA is asked if this one fails, so that repetitions must be brief.
    pub(super) has_fallback: Cell<bool>,
    /// Whether the requests are about an order. A replica of the CA may not know that yet.
    pub(super) has_order: Cell<bool>,
}

/// The pauses between the repetitions of a request.
pub(super) struct Retries {
    backoff: Backoff,
    left: Duration,
}

impl Orderer {
    pub(super) fn new(
        acme: Arc<Acme>,
        mesh: Rc<Mesh>,
        http_client: HttpClient,
        zone: Box<dyn ChallengeZone>,
    ) -> Self {
        Self {
            cas: acme.authorities.iter().map(|_| CaState::default()).collect(),
            acme,
            mesh,
            zone,
            reaches_authority: Cell::new(false),
            needs_probe: Cell::new(true),
            leads: Cell::new(false),
            stands_aside: Cell::new(false),
            needs_whole_survey: Cell::new(false),
            has_whole_survey: Cell::new(false),
            agreement: RefCell::default(),
            job_ended: Notify::new(),
            http_client: Arc::new(http_client),
        }
    }

    /// Fails with the errors of all CAs if none responds. One that asks for a pause has responded.
    pub(super) async fn probe(&self) -> Result<(), Trouble> {
        let mut troubles = Vec::new();
        for session in self.sessions() {
            if session.paused().is_some() {
                return Ok(());
            }
            let Err(error) = session.ask(async || session.transport.directory().await).await else {
                return Ok(());
            };
            session.note_outage(&error);
            if session.paused().is_some() {
                return Ok(());
            }
            troubles.push(error.trouble(session.directory()));
        }
        let cause = troubles.iter().map(|trouble| trouble.cause).max_by_key(|cause| cause.code.actor());
        let messages: Vec<_> = troubles.into_iter().map(|trouble| trouble.message).collect();
        Err(Trouble { message: messages.join("; "), cause: cause.unwrap_or(ErrorCode::NoOrderer.into()) })
    }

    pub(super) fn session(&self, directory: &str) -> Option<Session<'_>> {
        self.sessions().find(|session| session.directory() == directory)
    }

    pub(super) fn sessions(&self) -> impl Iterator<Item = Session<'_>> {
        self.acme.authorities.iter().zip(&self.cas).map(|(authority, ca)| Session {
            orderer: self,
            authority,
            ca,
            transport: Transport::new(
                Arc::clone(&self.http_client),
                Arc::clone(&self.acme.world.clock),
                authority,
            ),
            has_fallback: Cell::new(false),
            has_order: Cell::new(false),
        })
    }
}

impl Session<'_> {
    pub(super) fn directory(&self) -> &str {
        &self.authority.directory
    }

    pub(super) fn now(&self) -> u64 {
        self.orderer.acme.world.clock.wall_s()
    }

    /// Returns whether the fleet orders from this CA.
    pub(super) fn is_agreed(&self) -> bool {
        self.orderer.agreement.borrow().uses(self.directory())
    }

    /// Makes a request once. A rejected nonce does not count, because the request had no effect (RFC 8555, section 6.5).
    pub(super) async fn ask<T>(
        &self,
        mut request: impl AsyncFnMut() -> Result<T, Error>,
    ) -> Result<T, CaError> {
        let mut rounds = 1;
        loop {
            let mut error = match request().await {
                Ok(value) => return Ok(value),
                Err(error) => CaError::of(&error, &self.transport.last_response()),
            };
            if self.has_order.get() && error.cause.status == Some(404) && error.recovery == Recovery::Unlikely
            {
                error.recovery = Recovery::Repeat;
            }
            if !error.is("badNonce") || rounds == NONCE_ROUNDS_MAX {
                return Err(error);
            }
            rounds += 1;
        }
    }

    /// Makes a request that does no harm twice, and repeats it for some seconds.
    pub(super) async fn repeat<T>(
        &self,
        mut request: impl AsyncFnMut() -> Result<T, Error>,
    ) -> Result<T, CaError> {
        let mut retries = self.retries();
        loop {
            match self.ask(&mut request).await {
                Ok(value) => return Ok(value),
                Err(error) => sleep(retries.after(error)?).await,
            }
        }
    }

    pub(super) fn retries(&self) -> Retries {
        let is_brief = self.has_fallback.get() && !self.has_order.get();
        Retries { backoff: BACKOFF, left: if is_brief { BRIEF_RETRIES_MAX } else { RETRIES_MAX } }
    }

    /// Returns the error of a CA that has asked for no requests at all.
    pub(super) fn paused(&self) -> Option<CaError> {
        let (retry_after_s, cause) = self.ca.throttle.borrow().pause(self.now())?;
        let failure = Failure::RateLimited { retry_after_s };
        let error = CaError::new(cause.code, failure, Recovery::Resume, "the CA has asked for a pause");
        Some(CaError { cause, retry_after_s: Some(retry_after_s), ..error })
    }

    /// Spares other hosts an error that does not depend on the name.
    pub(super) fn note_outage(&self, error: &CaError) {
        let mut throttle = self.ca.throttle.borrow_mut();
        match error.failure {
            Failure::RateLimited { retry_after_s } => {
                throttle.handle_pause(retry_after_s, error.cause, self.now());
            }
            Failure::Unavailable => throttle.handle_outage(self.now()),
            _ => {}
        }
    }
}

impl Retries {
    /// Returns the pause before the next request, or the error if there is to be none.
    pub(super) fn after(&mut self, error: CaError) -> Result<Duration, CaError> {
        let pause = self.backoff.next_delay().max(Duration::from_secs(error.retry_after_s.unwrap_or(0)));
        if error.recovery != Recovery::Repeat || pause > self.left {
            return Err(error);
        }
        self.left -= pause;
        Ok(pause)
    }
}

/// The library makes three requests in each.
const NONCE_ROUNDS_MAX: u32 = 5;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), RETRIES_MAX);
/// The sum of the pauses.
const RETRIES_MAX: Duration = Duration::from_secs(8);
const BRIEF_RETRIES_MAX: Duration = Duration::from_secs(2);
