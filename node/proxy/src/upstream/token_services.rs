//! Obtains the tokens of providers ahead of time on the control runtime, so that no request waits for a token service.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use graticule_node_base::BodyError;
use graticule_node_base::backoff::{Backoff, jitter};
use graticule_node_http::headers::gateway_mark;
use graticule_node_models::credentials::{Exchange, Recipe, Renewal, RenewalError, Secret, TokenRequest};
use graticule_node_policy::policy::{BackendAuthorities, BackendTls, Protocol};
use graticule_node_runtime::task::{self, Background, Task, Threads};
use graticule_node_runtime::world::{Net, Stream, World};
use graticule_node_state::NodeState;
use graticule_node_tls::http_client::{self, connect_to_any};
use http::{Request, StatusCode};
use rand::Rng;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Trust;

/// What the renewal of tokens needs.
#[derive(Debug)]
pub struct TokenServices {
    /// Its network refuses what documents must not reach.
    pub world: World,
    /// The network for a metadata service, which only the operator's own file can name.
    pub unguarded: Arc<dyn Net>,
    pub trust: Trust,
    pub threads: Threads,
}

struct Renewer {
    services: TokenServices,
    /// Reads files, and signs with RSA.
    background: Background,
    /// The platform's keys need no permit, so that they never wait for those of tenants.
    tenant_permits: Semaphore,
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
        request: TokenRequest,
        authorities: &BackendAuthorities,
    ) -> Result<(StatusCode, bytes::Bytes), BodyError> {
        let url = &exchange.url;
        let mut stream = self.connect(exchange).await?;
        if !url.is_cleartext {
            let name = url.server_name();
            let tls =
                BackendTls { name: name.into(), authorities: authorities.clone(), client_certificate: None };
            let config = match self.trust.config(&tls, Protocol::Http1) {
                Some(config) => config,
                None if *authorities == BackendAuthorities::Public => {
                    http_client::tls_config(&self.world, &[])?
                }
                None => return Err("the provider's `ca` is unusable".into()),
            };
            stream = http_client::secure(stream, config, name).await?;
        }
        let mut head = Request::builder()
            .method(request.method)
            .uri(request.target)
            .header("host", url.authority.as_str())
            .header("user-agent", "graticule")
            .header(gateway_mark::NAME, gateway_mark::VALUE);
        for (name, value) in request.headers {
            head = head.header(name, value);
        }
        let response = http_client::send(stream, head, request.body.into()).await?;
        let response = response.collect(RESPONSE_BYTES_MAX).await?;
        Ok((response.status(), response.into_body().to_bytes()))
    }

    async fn connect(&self, exchange: &Exchange) -> Result<Stream, BodyError> {
        let server = exchange.url.host_and_port();
        let is_cleartext = exchange.url.is_cleartext;
        if !exchange.is_local()
            && !is_cleartext
            && let Some(proxy) = self.trust.proxy_for(&server)
        {
            return proxy.connect(&server).await;
        }
        let mut addresses = self.world.names.resolve(&server).await?;
        if exchange.is_local() {
            return connect_to_any(&*self.unguarded, &addresses).await;
        }
        // DNS may answer for `localhost` too.
        addresses.retain(|address| !is_cleartext || address.ip().is_loopback());
        connect_to_any(&*self.world.net, &addresses).await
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
        loop {
            let permit = if renewal.is_of_tenant { self.tenant_permits.acquire().await.ok() } else { None };
            // Boxed, because most of the time a renewal only waits.
            let error = match Box::pin(self.obtain(&renewal.recipe)).await {
                Ok(issued) => return issued,
                Err(error) => error,
            };
            drop(permit);
            if renewal.fail(&error) {
                tracing::warn!(file = %renewal.file, %error, "cannot renew the token for a provider; retrying");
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
                let read = disk.read(&file.path, RESPONSE_BYTES_MAX);
                read.map_err(|error| RenewalError::TokenFile(format!("{}: {error}", file.path.display())))
            });
            recipe.begin(contents.transpose()?.as_deref())
        });
        let mut progress = beginning.await?;
        for (at, exchange) in recipe.exchanges.iter().enumerate() {
            let so_far = progress.clone();
            let request =
                self.compute(recipe, move |recipe| recipe.exchanges[at].request(&so_far, now)).await?;
            let sent =
                timeout(EXCHANGE_TIMEOUT, self.services.send(exchange, request, &recipe.authorities)).await;
            let (status, body) = sent
                .unwrap_or_else(|_| Err("it has timed out".into()))
                .map_err(|error| RenewalError::NoResponse(format!("{}: {error}", exchange.url.authority)))?;
            exchange.read(status, &body, &mut progress, now)?;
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

const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);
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
