//! Gives the region an account at each CA: registers one, replaces one that the CA rejects, or borrows one.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::join_all;
use graticule_node_acme_core::{
    Account as StoredAccount, AccountRenewal, Answer, Call, ErrorCode, Failure, Secret,
};
use instant_acme::{Account, Error, NewAccount};
use tokio::time::{Instant, sleep, timeout};

use super::ca_error::{CaError, Recovery};
use super::calls;
use super::session::{Orderer, Session};

/// Renews accounts on request. A leader also registers and checks them before it needs them, so that CAA records can
/// name them.
pub(super) async fn maintain(orderer: &Orderer) {
    join_all(orderer.sessions().map(async |session| {
        let mut next_check = Instant::now();
        loop {
            Box::pin(session.renew_if_requested()).await;
            let is_needed = orderer.leads.get() || orderer.stands_aside.get();
            if is_needed && Instant::now() >= next_check && session.is_agreed() && session.paused().is_none()
            {
                next_check = Instant::now() + Box::pin(session.check()).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }))
    .await;
}

impl Session<'_> {
    /// Makes requests with the region's account, and once more with a new one if the CA has deactivated or lost it.
    pub(super) async fn with_account<T>(
        &self,
        requests: impl AsyncFn(&Account) -> Result<T, CaError>,
    ) -> Result<T, CaError> {
        let account = Box::pin(self.account()).await?;
        match requests(&account).await {
            Err(error) if is_about_account(&error) => {
                // A replica of the CA may not know a new account yet.
                sleep(REPLICA_LAG).await;
                if !Box::pin(self.is_rejected(&account)).await && !error.is("accountDoesNotExist") {
                    return Err(error);
                }
                requests(&Box::pin(self.account()).await?).await
            }
            result => result,
        }
    }

    /// Returns the time until the next check.
    async fn check(&self) -> Duration {
        match self.account().await {
            Ok(account) if self.is_rejected(&account).await => Duration::ZERO,
            Ok(_) => CHECK_INTERVAL,
            Err(error) if error.failure == Failure::NoAccount => {
                self.borrow().await;
                BORROW_INTERVAL
            }
            Err(_) => OUTAGE_INTERVAL,
        }
    }

    async fn account(&self) -> Result<Account, CaError> {
        let StoredAccount { url, key, directory, .. } = self.stored_account().await?;
        let loading = self.repeat(async || {
            let key =
                key.as_ref().and_then(|key| BASE64_STANDARD.decode(&key.0).ok()).ok_or(Error::KeyRejected)?;
            let builder = Account::builder_with_http(Box::new(self.transport.clone()));
            builder.from_parts(url.clone(), key.into(), directory.clone()).await
        });
        loading.await.inspect_err(|error| self.note_outage(error))
    }

    /// Returns the region's account. Registers one if there is none, unless the CA has just refused that.
    async fn stored_account(&self) -> Result<StoredAccount, CaError> {
        let acme = &self.orderer.acme;
        let late = |_| {
            CaError::new(
                ErrorCode::CaUnavailable,
                Failure::Unavailable,
                Recovery::Resume,
                "no account in time",
            )
        };
        let _turn = timeout(REGISTRATION_WAIT_MAX, self.ca.registering.lock()).await.map_err(late)?;
        let directory = self.directory().to_owned();
        let known = acme.with(move |state, now| {
            if let Some(account) = state.usable_account(&directory) {
                return Some(Ok(account.clone()));
            }
            let registration = state.registrations.get(&directory)?;
            if now < registration.next_attempt { registration.refusal.clone().map(Err) } else { None }
        });
        match known.await.flatten() {
            Some(Ok(account)) => return Ok(account),
            Some(Err(refusal)) => return Err(CaError::repeating(refusal, self.directory())),
            None => {}
        }
        let mut error = match Box::pin(self.register()).await {
            Ok(account) => return Ok(account),
            Err(error) => error,
        };
        self.note_outage(&error);
        let (directory, trouble) = (self.directory().to_owned(), error.trouble(self.directory()));
        tracing::warn!(error = trouble.message, "cannot create an ACME account");
        if trouble.cause.code == ErrorCode::AccountRefused {
            error.failure = Failure::NoAccount;
            acme.with(|state, now| {
                state.registrations.entry(directory).or_default().handle_refusal(trouble, now);
            })
            .await;
        }
        Err(error)
    }

    /// Creates an account, which replaces that of the region.
    async fn register(&self) -> Result<StoredAccount, CaError> {
        let acme = &self.orderer.acme;
        let binding = self.authority.binding.as_ref();
        let meta = self.repeat(async || self.transport.directory().await).await?.meta;
        let contact = format!("mailto:{}", acme.email);
        let new =
            NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };
        let creating = self.repeat(async || Box::pin(self.create_account(&new)).await);
        let (account, credentials) = creating.await.map_err(|mut error| {
            if error.cause.code == ErrorCode::OrderRefused {
                error.cause.code = ErrorCode::AccountRefused;
            } else if error.cause.code == ErrorCode::CaError {
                error.failure = Failure::Unavailable;
            }
            error
        })?;
        let account = StoredAccount {
            directory: self.directory().to_owned(),
            url: account.id().to_owned(),
            caa_identity: meta["caaIdentities"][0].as_str().map(str::to_owned),
            generation: 0,
            created: self.now(),
            key: Some(Secret(BASE64_STANDARD.encode(credentials.private_key().secret_pkcs8_der()))),
            binding: binding.map(|binding| binding.id.clone()),
        };
        tracing::info!(account = account.url, "created an ACME account");
        let stored = account.clone();
        acme.with(move |state, now| state.adopt_account(stored, now)).await;
        Ok(account)
    }

    /// Asks the CA about the account itself (RFC 8555, section 7.3.6), because `unauthorized` can also be about a name.
    async fn is_rejected(&self, account: &Account) -> bool {
        // The library has no such request, but fetches any URL as an order.
        let asked = self.ask(async || account.order(account.id().to_owned()).await.map(drop)).await;
        let Err(mut error) = asked else { return false };
        let body: serde_json::Value =
            serde_json::from_slice(&self.transport.last_response().body).unwrap_or_default();
        if let Some(status @ ("deactivated" | "revoked")) = body["status"].as_str() {
            error.text = format!("the account is {status}");
        } else if !is_about_account(&error) {
            return false;
        }
        error.cause.code = ErrorCode::AccountRefused;
        let (url, directory) = (account.id().to_owned(), self.directory().to_owned());
        let trouble = error.trouble(&directory);
        tracing::warn!(account = url, error = trouble.message, "CA rejects the ACME account; replacing it");
        let noting = self.orderer.acme.with(move |state, now| {
            if state.usable_account(&directory).is_some_and(|usable| usable.url == url) {
                state.registrations.entry(directory).or_default().handle_rejection(url, trouble, now);
            }
        });
        noting.await.is_some()
    }

    /// Asks the other leaders for the account that has used up the external account binding.
    async fn borrow(&self) {
        let Orderer { acme, mesh, .. } = self.orderer;
        let Some(binding) = &self.authority.binding else { return };
        let call = Call::BorrowAccount {
            directory: self.directory().to_owned(),
            proof: binding.proof(&acme.region),
        };
        let leaders = acme.with(|state, _| state.leaders.clone()).await.unwrap_or_default();
        for link in leaders.nodes().filter_map(|leader| mesh.links().to(leader)) {
            let Some(Answer::Account(account)) = calls::call_peer(&link, &call).await else { continue };
            let directory = self.directory().to_owned();
            let adopting = acme.with(move |state, now| {
                let rejected = state.registrations.get(&directory).and_then(|known| known.rejected.as_ref());
                let is_new =
                    account.directory == directory && account.key.is_some() && rejected != Some(&account.url);
                if is_new {
                    state.adopt_account(account, now);
                }
                is_new
            });
            if adopting.await == Some(true) {
                tracing::info!(region = %link.peer.region, "sharing the ACME account of another region");
                return;
            }
        }
    }

    async fn renew_if_requested(&self) {
        let acme = &self.orderer.acme;
        let directory = self.directory().to_owned();
        let asking = acme.with(move |state, _| {
            matches!(
                state.registrations.get(&directory).and_then(|known| known.renewal.as_ref()),
                Some(AccountRenewal::Requested)
            )
        });
        if asking.await != Some(true) {
            return;
        }
        let _turn = self.ca.registering.lock().await;
        let error = match self.paused() {
            Some(pause) => Some(pause),
            None => self.register().await.err(),
        };
        let directory = self.directory().to_owned();
        let failure = error.map(|error| AccountRenewal::Failed(error.trouble(&directory).message));
        acme.with(move |state, _| state.registrations.entry(directory).or_default().renewal = failure).await;
    }
}

fn is_about_account(error: &CaError) -> bool {
    error.is("accountDoesNotExist") || error.is("unauthorized")
}

const POLL_INTERVAL: Duration = Duration::from_millis(700);
const REGISTRATION_WAIT_MAX: Duration = Duration::from_secs(10);
const REPLICA_LAG: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_hours(1);
const BORROW_INTERVAL: Duration = Duration::from_secs(3);
const OUTAGE_INTERVAL: Duration = Duration::from_secs(30);
