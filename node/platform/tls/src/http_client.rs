//! The client for the requests that a node or a command makes itself, each on a connection of its own.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::network_set::NetworkSet;
use graticule_node_http::forward_proxy::ForwardProxy;
use graticule_node_http::headers::gateway_mark;
use graticule_node_http::url::HttpUrl;
use graticule_node_policy::destination::{DestinationCheck, DestinationRefusal};
use graticule_node_runtime::world::{Net, Stream, World};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header, request};
use http_body_util::Collected;
use rustls::ClientConfig;
use tokio::time::timeout;
use url::Url;

mod dial;
mod error;
mod exchange;

pub use dial::connect_through;
pub use error::{HttpError, ProxyError};
pub use exchange::{HttpResponse, retry_after, secure, send, tls_config};

/// Reaches servers through a [`World`]. It never repeats a request.
#[derive(Debug, Clone)]
pub struct HttpClient {
    world: World,
    destinations: Destinations,
    proxy: Option<ForwardProxy>,
}

/// Where a client may connect.
#[derive(Debug, Clone)]
pub enum Destinations {
    /// For URLs that only the machine's operator can name.
    Any,
    /// For URLs from documents: what the guard permits, and without TLS only this machine.
    Guarded(Arc<dyn Guard>),
}

/// A network that refuses some destinations, and can say so in advance.
pub trait Guard: Net + DestinationCheck {}

impl<T: Net + DestinationCheck> Guard for T {}

/// Whether a client uses a forward proxy.
#[derive(Debug, Clone, Copy)]
pub enum ProxyUse {
    Never,
    /// For `https` URLs, as `HTTPS_PROXY` and `NO_PROXY` say. If the proxy fails, the request fails.
    FromEnvironment,
}

/// The server of a request.
#[derive(Clone, Copy)]
pub struct Server<'a> {
    pub url: &'a HttpUrl,
    /// The settings for an `https` URL. `None` trusts the public authorities.
    pub tls: Option<&'a Arc<ClientConfig>>,
    /// The networks to which the signer of the document with the URL is limited.
    pub networks: Option<&'a NetworkSet>,
}

/// The limits of a request, from the lookup of the name to the end of the response's body.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub time_max: Duration,
    pub body_bytes_max: usize,
}

impl HttpClient {
    /// The network of `world` must have no guard, because it names and reaches the operator's proxy.
    pub fn new(world: World, destinations: Destinations, proxy_use: ProxyUse) -> Self {
        let proxy = match proxy_use {
            ProxyUse::Never => None,
            ProxyUse::FromEnvironment => world.net.forward_proxy().transpose().unwrap_or_else(|error| {
                tracing::warn!(%error, "ignoring HTTPS_PROXY; connecting directly");
                None
            }),
        };
        Self { world, destinations, proxy }
    }

    /// Sends a request whose `head` has the path and query, and returns the whole response. Follows no redirect.
    pub async fn fetch(
        &self,
        server: Server<'_>,
        head: request::Builder,
        body: Bytes,
        limits: Limits,
    ) -> Result<Response<Bytes>, HttpError> {
        let fetching =
            async { self.exchange(server, head, body).await?.collect(limits.body_bytes_max).await };
        Ok(server.within(limits.time_max, Box::pin(fetching)).await?.map(Collected::to_bytes))
    }

    /// Like [`fetch`](Self::fetch), but returns when the head of the response has arrived.
    pub async fn send(
        &self,
        server: Server<'_>,
        head: request::Builder,
        body: Bytes,
        time_max: Duration,
    ) -> Result<HttpResponse, HttpError> {
        server.within(time_max, Box::pin(self.exchange(server, head, body))).await
    }

    /// Gets the server's URL. Each server on the way has `time_max`, and gets `headers`, which must have no secret.
    pub async fn follow_redirects(
        &self,
        server: Server<'_>,
        headers: &HeaderMap,
        time_max: Duration,
    ) -> Result<HttpResponse, HttpError> {
        let mut url = server.url.clone();
        for _ in 0..=REDIRECTS_MAX {
            let head = Request::get(url.target.as_str());
            let head = headers.iter().fold(head, |head, (name, value)| head.header(name, value));
            let response = self.send(Server { url: &url, ..server }, head, Bytes::new(), time_max).await?;
            let status = response.status();
            match response.headers().get(header::LOCATION) {
                Some(location) if status.is_redirection() && status != StatusCode::NOT_MODIFIED => {
                    url = self.redirected(&url, location).ok_or(HttpError::Redirect)?;
                }
                _ => return Ok(response),
            }
        }
        Err(HttpError::TooManyRedirects(REDIRECTS_MAX))
    }

    /// Opens a connection, with TLS if the URL has it. The caller must set a deadline.
    pub async fn connect(&self, server: Server<'_>) -> Result<Stream, HttpError> {
        let Some(proxy) = self.proxy_for(server.url) else {
            return self
                .connect_directly(server, &mut self.resolve(server.url).await?, dial::ATTEMPT_TIMEOUT)
                .await;
        };
        let target = self.target_for_proxy(server).await?;
        self.secure(server, connect_through(&self.world, proxy, &target).await?).await
    }

    /// Like [`connect`](Self::connect) without a proxy, for a caller that keeps the server's addresses. Each but the
    /// last gets `attempt_timeout`, and the one that accepts moves to the front.
    pub async fn connect_directly(
        &self,
        server: Server<'_>,
        addresses: &mut Vec<SocketAddr>,
        attempt_timeout: Duration,
    ) -> Result<Stream, HttpError> {
        self.confine(server, addresses)?;
        let net: &dyn Net = match &self.destinations {
            Destinations::Any => &*self.world.net,
            Destinations::Guarded(guard) => &**guard,
        };
        self.secure(server, dial::connect_to_any(net, addresses, attempt_timeout).await?).await
    }

    /// Returns the proxy through which `url` is reached, if any.
    pub fn proxy_for(&self, url: &HttpUrl) -> Option<&ForwardProxy> {
        self.proxy.as_ref().filter(|proxy| proxy.is_used_for(url))
    }

    async fn exchange(
        &self,
        server: Server<'_>,
        head: request::Builder,
        body: Bytes,
    ) -> Result<HttpResponse, HttpError> {
        server.send_on(self.connect(server).await?, head, body).await
    }

    async fn secure(&self, server: Server<'_>, stream: Stream) -> Result<Stream, HttpError> {
        if server.url.is_cleartext {
            return Ok(stream);
        }
        let config = server.tls.cloned().map_or_else(|| tls_config(&self.world, &[]), Ok)?;
        secure(stream, config, server.url.server_name()).await
    }

    async fn resolve(&self, url: &HttpUrl) -> Result<Vec<SocketAddr>, HttpError> {
        self.world.names.resolve(&url.host_and_port()).await.map_err(HttpError::Resolve)
    }

    /// Removes the addresses that the server must not have, and returns the first of the others.
    fn confine(&self, server: Server<'_>, addresses: &mut Vec<SocketAddr>) -> Result<SocketAddr, HttpError> {
        if self.is_guarded() && server.url.is_cleartext {
            // DNS may answer for `localhost` too.
            addresses.retain(|address| address.ip().is_loopback());
        }
        let first = *addresses.first().ok_or(HttpError::NoAddress)?;
        addresses.retain(|address| server.networks.is_none_or(|networks| networks.contains(address.ip())));
        addresses.first().copied().ok_or(HttpError::Refused(first, DestinationRefusal::OutsideSignerNetworks))
    }

    /// Returns the `HOST:PORT` that the proxy is asked for.
    async fn target_for_proxy(&self, server: Server<'_>) -> Result<String, HttpError> {
        if server.networks.is_some() || server.url.server_name().parse::<IpAddr>().is_ok() {
            // The proxy gets an address that was checked, because it might resolve the name to another one.
            let address = self.confine(server, &mut self.resolve(server.url).await?)?;
            self.check(address)?;
            return Ok(address.to_string());
        }
        // Proxies permit servers by name, and machines behind them often cannot resolve public names.
        if self.is_guarded()
            && let Ok(Ok(addresses)) = timeout(OPTIONAL_LOOKUP_TIMEOUT, self.resolve(server.url)).await
        {
            addresses.into_iter().try_for_each(|address| self.check(address))?;
        }
        Ok(server.url.host_and_port())
    }

    fn check(&self, address: SocketAddr) -> Result<(), HttpError> {
        let Destinations::Guarded(guard) = &self.destinations else { return Ok(()) };
        guard.refusal(address).map_or(Ok(()), |refusal| Err(HttpError::Refused(address, refusal)))
    }

    /// Returns the target of a redirect, if it is valid and permitted.
    fn redirected(&self, url: &HttpUrl, location: &HeaderValue) -> Option<HttpUrl> {
        let base = Url::parse(&format!("{}://{}{}", url.scheme(), url.authority, url.target)).ok()?;
        let mut next = base.join(location.to_str().ok()?).ok()?;
        next.set_fragment(None);
        let next = HttpUrl::parse(next.as_str())?;
        // A remote server must not direct requests to the cleartext services of this machine.
        let stays_local = url.is_cleartext && next.is_loopback();
        (!self.is_guarded() || !next.is_cleartext || stays_local).then_some(next)
    }

    fn is_guarded(&self) -> bool {
        matches!(self.destinations, Destinations::Guarded(_))
    }
}

impl Server<'_> {
    /// Sends a request on a connection from [`HttpClient::connect`]. The caller must set a deadline.
    pub async fn send_on(
        self,
        stream: Stream,
        head: request::Builder,
        body: Bytes,
    ) -> Result<HttpResponse, HttpError> {
        let mut head = head.header(header::HOST, self.url.authority.as_str());
        if let Some(headers) = head.headers_mut() {
            headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
            gateway_mark::add(headers);
        }
        send(stream, head, body).await
    }

    async fn within<T>(
        self,
        time_max: Duration,
        request: impl Future<Output = Result<T, HttpError>>,
    ) -> Result<T, HttpError> {
        let result = timeout(time_max, request).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        result.inspect_err(|error| tracing::debug!(server = %self.url.authority, %error, "request failed"))
    }
}

pub const USER_AGENT: &str = concat!("graticule/", env!("CARGO_PKG_VERSION"));
const REDIRECTS_MAX: usize = 5;
/// Short enough that a request which waits for an issuer's keys does not run out of time.
const OPTIONAL_LOOKUP_TIMEOUT: Duration = Duration::from_millis(300);

#[cfg(test)]
mod tests;
