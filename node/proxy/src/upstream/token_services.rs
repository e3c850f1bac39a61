//! Obtains the tokens of providers ahead of time on the control runtime, so that no request waits for a token service.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use graticule_node_base::backoff::{Backoff, jitter};
use graticule_node_base::logged_failures::LoggedFailures;
use graticule_node_models::credentials::{Exchange, Recipe, Renewal, RenewalError, Secret, TokenRequest};
use graticule_node_policy::policy::{BackendAuthorities, BackendTls, Protocol};
use graticule_node_runtime::task::{self, Background, Task, Threads};
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use graticule_node_tls::http_client::{HttpClient, HttpError, Limits, Server};
use http::{Request, Response};
use rand::Rng;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};

use super::Trust;

/// What the renewal of tokens needs.
#[derive(Debug)]
pub struct TokenServices {
    pub world: World,
    /// Refuses what documents must not reach.
    pub http_client: HttpClient,
    /// Connects directly to a metadata service, which only the operator's own file can name.
    pub metadata_client: HttpClient,
    pub trust: Trust,
    pub threads: Threads,
}

struct Renewer {
    services: TokenServices,
    /// Reads files, signs with RSA, and redacts errors.
    background: Background,
    /// The platform's keys need no permit, so that they never wait for those of tenants.
    tenant_permits: Semaphore,
}

#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error("the provider's `ca` is unusable")]
    Authorities,
    #[error(transparent)]
    Http(#[from] HttpError),
}

struct Issued {
    secret: Secret,
    requested_at: Instant,
    lifetime: Duration,
}

impl TokenServices {
    /// Renews the tokens of all keys of the node, each until its file changes or is no longer used. Never returns.
    pub async fn run(self, shared: Arc<NodeState>) {
        // A node without such keys has no thread for them.
        let mut renewals = shared.models.keys.new_renewals().await;
        let background = loop {
            match Background::start_urgent("tokens", self.threads) {
                Ok(background) => break background,
                Err(error) => tracing::error!(%error, "cannot start the thread for tokens; retrying"),
            }
            sleep(OUTAGE_PAUSE_MAX).await;
        };
        let tenant_permits = Semaphore::new(TENANT_RENEWALS_MAX);
        let renewer = Rc::new(Renewer { services: self, background, tenant_permits });
        let mut tasks: Vec<Task> = Vec::new();
        loop {
            tasks.retain(|task| !task.has_ended());
            for renewal in renewals {
                tasks.push(task::spawn("token", Rc::clone(&renewer).follow(renewal)));
                tokio::task::yield_now().await;
            }
            renewals = shared.models.keys.new_renewals().await;
        }
    }

    async fn send(
        &self,
        exchange: &Exchange,
        request: &TokenRequest,
        authorities: &BackendAuthorities,
    ) -> Result<Response<bytes::Bytes>, SendError> {
        let url = &exchange.url;
        let tls = BackendTls {
            name: url.server_name().into(),
            authorities: authorities.clone(),
            client_certificate: None,
        };
        let tls = self.trust.config(&tls, Protocol::Http1);
        if tls.is_none() && !url.is_cleartext && *authorities != BackendAuthorities::Public {
            return Err(SendError::Authorities);
        }
        let head =
            Request::builder().method(&request.method).uri(&request.target).header("user-agent", "graticule");
        let head = request.headers.iter().fold(head, |head, (name, value)| head.header(name, value));
        let http_client = if exchange.is_local() { &self.metadata_client } else { &self.http_client };
        let server = Server { url, tls: tls.as_ref(), networks: None };
        Ok(http_client.fetch(server, head, request.body.clone().into(), LIMITS).await?)
    }
}

impl Renewer {
    async fn follow(self: Rc<Self>, renewal: Renewal) {
        tokio::select! {
            biased;
            () = renewal.abandoned() => {}
            () = self.keep_fresh(&renewal) => {}
        }
    }

    /// Renews a token after half of its lifetime, so that the other half bridges an outage of the service.
    async fn keep_fresh(&self, renewal: &Renewal) {
        let mut expiry = Instant::now();
        loop {
            let mut obtaining = pin!(self.obtain_eventually(renewal));
            let Issued { secret, requested_at, lifetime } =
                if let Ok(issued) = timeout_at(expiry, &mut obtaining).await {
                    issued
                } else {
                    renewal.expire();
                    obtaining.await
                };
            renewal.publish(secret);
            expiry = requested_at + lifetime.saturating_sub((lifetime / 10).min(EXPIRY_MARGIN_MAX));
            let refused = async {
                sleep(REFUSED_PAUSE).await;
                renewal.refused().await;
            };
            let _ = timeout_at((requested_at + lifetime / 2).max(Instant::now() + PAUSE_MIN), refused).await;
        }
    }

    async fn obtain_eventually(&self, renewal: &Renewal) -> Issued {
        let mut pause = PAUSE_MIN;
        let mut logged = LoggedFailures::default();
        loop {
            let permit = if renewal.is_of_tenant { self.tenant_permits.acquire().await.ok() } else { None };
            // Boxed, because most of the time a renewal only waits.
            let error = match Box::pin(self.obtain(&renewal.recipe)).await {
                Ok(issued) => return issued,
                Err(error) => error,
            };
            drop(permit);
            renewal.fail(&error);
            let (service, reason) = match &error {
                RenewalError::Refused { service, reason, .. } => {
                    (Some(service.as_str()), Some(reason.as_str()))
                }
                _ => (None, None),
            };
            if logged.admit(&error.to_string(), reason.unwrap_or_default()) {
                tracing::warn!(file = %renewal.file, %error, service, reason, "cannot renew the token for a provider; retrying");
            }
            sleep(jitter(pause, self.services.world.random.generator().next_u32())).await;
            let pause_max = if error.is_rejection() { REJECTED_PAUSE_MAX } else { OUTAGE_PAUSE_MAX };
            pause = Backoff::new(PAUSE_MIN, pause_max).after(Some(pause));
        }
    }

    async fn obtain(&self, recipe: &Arc<Recipe>) -> Result<Issued, RenewalError> {
        let world = &self.services.world;
        let requested_at = Instant::now();
        let now = world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
        let disk = Arc::clone(&world.disk);
        let beginning = self.compute(recipe, move |recipe| {
            let contents = recipe.token_file.as_ref().map(|file| {
                let read = disk.read_text(&file.path, RESPONSE_BYTES_MAX);
                read.map_err(|error| RenewalError::TokenFile(format!("{}: {error}", file.path.display())))
            });
            recipe.begin(contents.transpose()?.as_deref().map(str::as_bytes))
        });
        let mut progress = beginning.await?;
        for (at, exchange) in recipe.exchanges.iter().enumerate() {
            let so_far = progress.clone();
            let request =
                self.compute(recipe, move |recipe| recipe.exchanges[at].request(&so_far, now)).await?;
            let sent = self.services.send(exchange, &request, &recipe.authorities).await;
            let response = sent
                .map_err(|error| RenewalError::NoResponse(format!("{}: {error}", exchange.url.authority)))?;
            let reading = self.compute(recipe, move |recipe| {
                recipe.exchanges[at].read(
                    &request,
                    response.status(),
                    response.body(),
                    &mut progress,
                    now,
                )?;
                Ok(progress)
            });
            progress = reading.await?;
        }
        let (secret, lifetime) = progress.finish()?;
        Ok(Issued { secret, requested_at, lifetime })
    }

    async fn compute<T: Send + 'static>(
        &self,
        recipe: &Arc<Recipe>,
        job: impl FnOnce(&Recipe) -> Result<T, RenewalError> + Send + 'static,
    ) -> Result<T, RenewalError> {
        let recipe = Arc::clone(recipe);
        self.background.run(move || job(&recipe)).await.unwrap_or(Err(RenewalError::Signature))
    }
}

const LIMITS: Limits = Limits { time_max: Duration::from_secs(10), body_bytes_max: RESPONSE_BYTES_MAX };
const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// How many renewals for tenants' own keys run at once.
const TENANT_RENEWALS_MAX: usize = 32;
/// A token is not used for the last tenth of its lifetime, in which it could expire on the way.
const EXPIRY_MARGIN_MAX: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_millis(250);
const OUTAGE_PAUSE_MAX: Duration = Duration::from_secs(5);
const REJECTED_PAUSE_MAX: Duration = Duration::from_mins(1);
/// Providers also refuse valid tokens that lack a permission, so refusals cause at most one renewal in this time.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);
