//! Talks ACME (RFC 8555) with the configured CAs: accounts, orders, renewal information (RFC 9773) and revocation.

use std::cell::Cell;
use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::join_all;
use graticule_node_acme_core::{
    Account as StoredAccount, Answer, Call, Certificate, ChallengeKind, Failure, Record, Secret,
};
use graticule_node_base::text::Hex;
use graticule_node_control::issuers::Dialer;
use graticule_node_control::peers::{Link, Mesh};
use graticule_node_tls::certificates::{IssuedChain, new_key_and_request};
use http::StatusCode;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, Problem, RevocationRequest,
};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::{Mutex, Notify};
use tokio::time::{sleep, timeout};

use super::authority::Authority;
use super::calls;
use super::dns01::{self, ChallengeZone};
use super::handle::Acme;
use super::transport::Transport;

/// What the jobs of a node share.
pub(super) struct Orderer {
    pub(super) acme: Arc<Acme>,
    pub(super) mesh: Rc<Mesh>,
    pub(super) zone: Box<dyn ChallengeZone>,
    pub(super) reaches_authority: Cell<bool>,
    /// Whether an order has found no CA, so that another node may have to take over.
    pub(super) needs_probe: Cell<bool>,
    pub(super) leads: Cell<bool>,
    pub(super) job_ended: Notify,
    dialer: Arc<Dialer>,
    /// For each CA, held while its account is created.
    registering: Vec<Mutex<()>>,
}

pub(super) struct OrderError {
    pub(super) failure: Failure,
    /// One line of limited length.
    pub(super) message: String,
}

/// When the CA suggests to renew a certificate.
pub(super) struct RenewalAdvice {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) retry_after_s: Option<u64>,
}

/// The requests of one job to one CA.
struct Session<'o> {
    orderer: &'o Orderer,
    authority: &'o Authority,
    registering: &'o Mutex<()>,
    transport: Transport,
    /// What an error means at the current step.
    failure: Cell<Failure>,
    uses_dns: Cell<bool>,
}

impl Orderer {
    pub(super) fn new(acme: Arc<Acme>, mesh: Rc<Mesh>, dialer: Dialer, zone: Box<dyn ChallengeZone>) -> Self {
        Self {
            registering: acme.authorities.iter().map(|_| Mutex::default()).collect(),
            acme,
            mesh,
            zone,
            reaches_authority: Cell::new(false),
            needs_probe: Cell::new(true),
            leads: Cell::new(false),
            job_ended: Notify::new(),
            dialer: Arc::new(dialer),
        }
    }

    /// Fails with the errors of all CAs if none responds.
    pub(super) async fn probe(&self) -> Result<(), String> {
        let mut errors = Vec::new();
        for session in self.sessions() {
            match session.transport.directory().await {
                Ok(_) => return Ok(()),
                Err(error) => errors.push(session.error(error).message),
            }
        }
        Err(errors.join("; "))
    }

    /// Creates the accounts that this region lacks.
    pub(super) async fn register(&self) {
        for session in self.sessions() {
            if let Err(error) = session.stored_account(None).await {
                tracing::warn!(error = session.error(error).message, "cannot create an ACME account");
            }
        }
    }

    /// Obtains a certificate with a new key from the first CA that issues one.
    pub(super) async fn order(&self, record: &Record) -> Result<(Certificate, Secret), OrderError> {
        let mut failure = Failure::Unavailable;
        let mut messages = Vec::new();
        for session in self.sessions() {
            let error = match timeout(ORDER_TIMEOUT, Box::pin(session.order(record))).await {
                Ok(Ok(issued)) => return Ok(issued),
                Ok(Err(error)) => session.error(error),
                Err(_) => session.error("the order was not completed in time"),
            };
            failure = failure.max(error.failure);
            messages.push(error.message);
            // The other kind of challenge is tried before another CA.
            if failure == Failure::Challenge && record.progress.failures == 0 {
                break;
            }
        }
        self.needs_probe.set(failure == Failure::Unavailable);
        Err(OrderError { failure, message: messages.join("; ") })
    }

    /// Returns `None` if the CA gives no advice.
    pub(super) async fn renewal_advice(&self, record: &Record) -> Option<RenewalAdvice> {
        let certificate = record.certificate.as_ref()?;
        let transport = self.issuer_of(certificate)?.transport;
        let base = transport.directory().await.ok()?.renewal_info?;
        let url = format!("{}/{}", base.trim_end_matches('/'), identifier(&record.host, certificate)?);
        let advice: serde_json::Value = transport.get(&url).await.ok()?;
        let time = |name: &str| {
            OffsetDateTime::parse(advice["suggestedWindow"][name].as_str()?, &Rfc3339)
                .ok()?
                .unix_timestamp()
                .try_into()
                .ok()
        };
        Some(RenewalAdvice {
            start: time("start")?,
            end: time("end")?,
            retry_after_s: transport.last_response().retry_after_s,
        })
    }

    pub(super) async fn revoke(&self, host: &str, certificate: &Certificate) -> Result<(), OrderError> {
        let unknown =
            || OrderError { failure: Failure::Other, message: "its CA is no longer configured".to_owned() };
        let session = self.issuer_of(certificate).ok_or_else(unknown)?;
        let revoking = async {
            let chain = IssuedChain::parse(host, &certificate.chain).map_err(unusable)?.chain;
            let account = session.account(None).await?;
            let request = RevocationRequest { certificate: &chain[0], reason: None };
            retry_bad_nonces(async || account.revoke(&request).await).await
        };
        match revoking.await {
            Err(Error::Api(problem)) if is(&problem, "alreadyRevoked") => Ok(()),
            result => result.map_err(|error| session.error(error)),
        }
    }

    /// Makes all nodes answer a challenge. Silent ones get 5 s, and those that lack the tenant's document longer.
    async fn push_challenge(&self, host: &str, key_authorization: &str) -> Result<(), Error> {
        let call = Call::Challenge { host: host.to_owned(), key_authorization: key_authorization.to_owned() };
        let Some(Answer::Done) = calls::answer(&self.acme, self.acme.region.clone(), call.clone()).await
        else {
            return Err(Error::Other("the token is malformed, or the tenant's rules have changed".into()));
        };
        let mut links = self.mesh.links().all();
        links.dedup_by(|one, other| one.peer.node == other.peer.node);
        let push = async |link: Rc<Link>| {
            while let Some(Answer::Refused) = calls::call_peer(&link, &call).await {
                sleep(Duration::from_secs(1)).await;
            }
        };
        let preferred = links.iter().filter_map(|link| self.mesh.links().to(&link.peer.node));
        let _ = timeout(DOCUMENT_WAIT_MAX, join_all(preferred.map(push))).await;
        Ok(())
    }

    fn issuer_of(&self, certificate: &Certificate) -> Option<Session<'_>> {
        self.sessions().find(|session| session.authority.directory == certificate.directory)
    }

    fn sessions(&self) -> impl Iterator<Item = Session<'_>> {
        self.acme.authorities.iter().zip(&self.registering).map(|(authority, registering)| Session {
            orderer: self,
            authority,
            registering,
            transport: Transport::new(
                Arc::clone(&self.dialer),
                Arc::clone(&self.acme.world.clock),
                authority,
            ),
            failure: Cell::new(Failure::Unavailable),
            uses_dns: Cell::new(false),
        })
    }
}

impl Session<'_> {
    async fn order(&self, record: &Record) -> Result<(Certificate, Secret), Error> {
        let host = &record.host;
        let mut account = self.account(None).await?;
        let mut created = self.create_order(&account, record).await;
        if matches!(&created, Err(Error::Api(problem)) if is(problem, "accountDoesNotExist")) {
            account = self.account(Some(account.id())).await?;
            created = self.create_order(&account, record).await;
        }
        if self.transport.last_response().status.is_some_and(|status| !status.is_server_error()) {
            self.failure.set(Failure::Other);
        }
        let mut order = created?;
        self.authorize(&mut order, record).await?;
        let random = &*self.orderer.acme.world.random;
        let (key, request) = new_key_and_request(host, random).map_err(|error| Error::Other(error.into()))?;
        retry_bad_nonces(async || order.finalize_csr(&request).await).await?;
        self.wait_while(&mut order, OrderStatus::Processing).await?;
        let chain = retry_bad_nonces(async || order.certificate().await).await?;
        let chain = chain.ok_or("the order has no certificate")?;

        let issued = IssuedChain::parse(host, &chain).map_err(unusable)?;
        issued.with_key(&key).map_err(unusable)?;
        let now = self.orderer.acme.world.clock.wall_s();
        if issued.not_after < now + LIFETIME_MIN_S || issued.not_before > now + CLOCK_SKEW_MAX_S {
            return Err(unusable("is not valid now; check this machine's clock"));
        }
        let zeros = issued.serial.iter().take_while(|byte| **byte == 0).count();
        let serial = Hex(&issued.serial[zeros..]).to_string();
        let certificate = Certificate {
            chain,
            serial,
            obtained: now,
            expires: issued.not_after,
            directory: self.authority.directory.clone(),
            account: account.id().to_owned(),
            ..Certificate::default()
        };
        Ok((certificate, Secret(key)))
    }

    async fn create_order(&self, account: &Account, record: &Record) -> Result<Order, Error> {
        let identifiers = [Identifier::Dns(record.host.clone())];
        let order = || {
            self.authority.profile.iter().fold(NewOrder::new(&identifiers), |order, name| order.profile(name))
        };
        let own = record.certificate.as_ref().filter(|certificate| certificate.account == account.id());
        if let Some(replaced) = own.and_then(|certificate| identifier(&record.host, certificate)) {
            let replacing = order().replaces(replaced);
            let created = retry_bad_nonces(async || account.new_order(&replacing).await).await;
            // The CA may lack ARI, or count the certificate as replaced by an order that was abandoned.
            if created.is_ok()
                || matches!(self.transport.last_response().status, None | Some(StatusCode::TOO_MANY_REQUESTS))
            {
                return created;
            }
        }
        retry_bad_nonces(async || account.new_order(&order()).await).await
    }

    /// An order for one name has one authorization, which may be valid already.
    async fn authorize(&self, order: &mut Order, record: &Record) -> Result<(), Error> {
        let Orderer { acme, zone, .. } = self.orderer;
        let mut published = None;
        // The order keeps the authorization that this fetches.
        retry_bad_nonces(async || order.authorizations().next().await.transpose().map(drop)).await?;
        let mut authorizations = order.authorizations();
        let first = authorizations.next().await.transpose()?;
        if let Some(mut authorization) =
            first.filter(|authorization| authorization.status == AuthorizationStatus::Pending)
        {
            let kinds =
                [record.progress.challenge, record.progress.challenge.other()].map(|kind| match kind {
                    ChallengeKind::TlsAlpn => ChallengeType::TlsAlpn01,
                    ChallengeKind::Http => ChallengeType::Http01,
                });
            let delegate = dns01::choose(acme, &**zone, record).await;
            let kind = delegate
                .iter()
                .map(|_| ChallengeType::Dns01)
                .chain(kinds)
                .find(|kind| authorization.challenges.iter().any(|offered| offered.r#type == *kind));
            let kind = kind.ok_or("the CA offers no challenge that this host can pass")?;
            let delegate = if kind == ChallengeType::Dns01 { delegate } else { None };
            let mut challenge = authorization.challenge(kind).ok_or("the challenge is missing")?;
            if let Some(tenant) = delegate {
                self.uses_dns.set(true);
                let value = challenge.key_authorization().dns_value();
                published = Some((tenant.clone(), value.clone()));
                if !zone.publish(tenant, value).await {
                    return Err(Error::Other(
                        "no name server has accepted the challenge; start a node with `ingress.dns`".into(),
                    ));
                }
            } else {
                self.orderer.push_challenge(&record.host, challenge.key_authorization().as_str()).await?;
            }
            self.failure.set(Failure::Challenge);
            retry_bad_nonces(async || challenge.set_ready().await).await?;
        }
        let validated = self.wait_while(order, OrderStatus::Pending).await;
        if let Some((tenant, value)) = published {
            zone.withdraw(tenant, value);
        }
        validated?;
        if order.state().status != OrderStatus::Invalid {
            self.failure.set(Failure::Other);
            return Ok(());
        }
        // The challenge says more than the order.
        let of_order = order.state().error.clone();
        let mut authorizations = order.authorizations();
        let authorization = authorizations.next().await.transpose()?;
        let problem = authorization
            .and_then(|state| state.challenges.iter().find_map(|challenge| challenge.error.clone()));
        Err(problem.or(of_order).map_or(Error::Other("the CA gives no reason".into()), Error::Api))
    }

    /// The library's own loops read the machine's clock.
    async fn wait_while(&self, order: &mut Order, status: OrderStatus) -> Result<(), Error> {
        let mut pause = POLL_INTERVAL_MIN;
        while order.state().status == status {
            sleep(pause).await;
            retry_bad_nonces(async || order.refresh().await.map(drop)).await?;
            let requested = self.transport.last_response().retry_after_s.map(Duration::from_secs);
            pause = requested.unwrap_or(pause * 2).min(POLL_INTERVAL_MAX);
        }
        Ok(())
    }

    async fn account(&self, rejected: Option<&str>) -> Result<Account, Error> {
        let StoredAccount { url, key, directory, .. } = self.stored_account(rejected).await?;
        let key = key.and_then(|key| BASE64_STANDARD.decode(key.0).ok()).ok_or(Error::KeyRejected)?;
        Account::builder_with_http(Box::new(self.transport.clone()))
            .from_parts(url, key.into(), directory)
            .await
    }

    /// Returns the region's account, and creates one if there is none, or only the one with the URL `rejected`.
    async fn stored_account(&self, rejected: Option<&str>) -> Result<StoredAccount, Error> {
        let acme = &self.orderer.acme;
        let _turn = timeout(REGISTRATION_WAIT_MAX, self.registering.lock())
            .await
            .map_err(|error| Error::Other(error.into()))?;
        let directory = self.authority.directory.clone();
        let known = acme.with(move |state, _| {
            state.own_accounts().iter().find(|account| account.directory == directory).cloned()
        });
        let generation = match known.await.flatten() {
            Some(account) if rejected != Some(&account.url) => return Ok(account),
            known => known.map_or(0, |account| account.generation.saturating_add(1)),
        };
        let meta = self.transport.directory().await?.meta;
        let contact = format!("mailto:{}", acme.email);
        let new =
            NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };
        let create = async || {
            Account::builder_with_http(Box::new(self.transport.clone()))
                .create(&new, self.authority.directory.clone(), self.authority.external_account.as_ref())
                .await
        };
        let (account, credentials) = retry_bad_nonces(create).await?;
        let account = StoredAccount {
            directory: self.authority.directory.clone(),
            url: account.id().to_owned(),
            caa_identity: meta["caaIdentities"][0].as_str().map(str::to_owned),
            generation,
            created: acme.world.clock.wall_s(),
            key: Some(Secret(BASE64_STANDARD.encode(credentials.private_key().secret_pkcs8_der()))),
        };
        let stored = account.clone();
        let region = acme.region.clone();
        let saving = acme.with(move |state, _| {
            state.add_account(&region, stored);
            state.save();
        });
        saving.await;
        Ok(account)
    }

    fn error(&self, error: impl Display) -> OrderError {
        let last = self.transport.last_response();
        let failure = match last.status {
            Some(StatusCode::TOO_MANY_REQUESTS) => {
                Failure::RateLimited { retry_after_s: last.retry_after_s.unwrap_or(RETRY_AFTER_DEFAULT_S) }
            }
            _ => self.failure.get(),
        };
        let text: String =
            error.to_string().replace(char::is_control, " ").chars().take(ERROR_CHARS_MAX).collect();
        let help = match failure {
            Failure::Challenge if self.uses_dns.get() => {
                "; check the CNAME of `_acme-challenge`, the zone's delegation, and port 53 of its name servers"
            }
            Failure::Challenge => "; the name must lead to port 443 or 80 of a node",
            _ => "",
        };
        OrderError { failure, message: format!("{}: {text}{help}", self.authority.directory) }
    }
}

/// Repeats a request whose nonce the CA has rejected, and which therefore had no effect (RFC 8555, section 6.5). The library
/// gives up after three attempts, which would abandon the order.
async fn retry_bad_nonces<T>(mut request: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
    let mut rounds = 1;
    loop {
        match request().await {
            Err(Error::Api(problem)) if is(&problem, "badNonce") && rounds < NONCE_ROUNDS_MAX => rounds += 1,
            result => return result,
        }
    }
}

fn identifier(host: &str, certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    let chain = IssuedChain::parse(host, &certificate.chain).ok()?;
    Some(CertificateIdentifier::new(chain.authority_key_id?.into(), chain.serial.into()))
}

fn is(problem: &Problem, kind: &str) -> bool {
    problem.r#type.as_deref().and_then(|urn| urn.strip_prefix("urn:ietf:params:acme:error:")) == Some(kind)
}

fn unusable(problem: &str) -> Error {
    Error::Other(format!("the certificate {problem}").into())
}

const ORDER_TIMEOUT: Duration = Duration::from_mins(4);
const DOCUMENT_WAIT_MAX: Duration = Duration::from_secs(30);
const REGISTRATION_WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(250);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(15);
const NONCE_ROUNDS_MAX: u32 = 5;
const RETRY_AFTER_DEFAULT_S: u64 = 600;
const LIFETIME_MIN_S: u64 = 10;
const CLOCK_SKEW_MAX_S: u64 = 60;
const ERROR_CHARS_MAX: usize = 400;
