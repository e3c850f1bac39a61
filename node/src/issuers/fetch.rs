//! Fetches an issuer's discovery document and key set over HTTPS.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_core::destination::DestinationRefusal;
use graticule_node_core::gate::issuer::{discovery_url, key_set_url};
use graticule_node_core::headers::gateway_mark;
use graticule_node_core::policy::{HttpsUrl, KeyLocation, KeySet, KeySource, NetworkSet};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::identity::{Roots, WallClock};
use crate::message::BodyError;
use crate::task;
use crate::world::{Stream, World};

/// Returns the keys of a source, or why they cannot be had.
pub(super) async fn keys(world: &World, source: &KeySource) -> Result<KeySet, String> {
    let tls = connector(world, &source.authorities).map_err(|error| error.to_string())?;
    let networks = source.networks.as_ref();
    let invalid = || "its URL is invalid".to_owned();
    let url = match &source.location {
        KeyLocation::KeySet(url) => HttpsUrl::parse(url).ok_or_else(invalid)?,
        KeyLocation::Discovery(issuer) => key_set_url(
            issuer,
            &get(world, &tls, networks, &discovery_url(issuer).ok_or_else(invalid)?).await?,
        )?,
    };
    KeySet::parse(&get(world, &tls, networks, &url).await?).map_err(|error| error.to_string())
}

fn connector(world: &World, authorities: &[Vec<u8>]) -> Result<TlsConnector, rustls::Error> {
    let roots = if authorities.is_empty() { Roots::public() } else { Roots::of_authorities(authorities) };
    let (provider, clock) = (aws_lc_rs::default_provider(), WallClock(Arc::clone(&world.clock)));
    let config = ClientConfig::builder_with_details(Arc::new(provider), Arc::new(clock))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots.authorities)
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Returns the body of a response with status 200. Redirects are not followed.
async fn get(
    world: &World,
    tls: &TlsConnector,
    networks: Option<&NetworkSet>,
    url: &HttpsUrl,
) -> Result<Bytes, String> {
    let exchanged = timeout(REQUEST_TIMEOUT, exchange(world, tls, networks, url)).await;
    let exchanged = exchanged.unwrap_or_else(|_| Err("no response in time".into()));
    exchanged.map_err(|error| format!("https://{}{}: {error}", url.authority, url.target.path()))
}

async fn exchange(
    world: &World,
    tls: &TlsConnector,
    networks: Option<&NetworkSet>,
    url: &HttpsUrl,
) -> Result<Bytes, BodyError> {
    let stream = connect(world, &resolve(world, networks, url).await?).await?;
    let secured = tls.connect(ServerName::try_from(url.server_name().to_owned())?, stream).await;
    let stream = secured.map_err(|error| handshake_problem(&error))?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let _connection = task::spawn("issuer connection", async move {
        // A connection error also fails the request below.
        let _ = connection.await;
    });
    let request = Request::get(url.target.as_str())
        .header(header::HOST, url.authority.as_str())
        .header(header::ACCEPT, "application/json, application/jwk-set+json")
        .header(gateway_mark::NAME, gateway_mark::VALUE)
        .header(header::USER_AGENT, concat!("graticule/", env!("CARGO_PKG_VERSION")));
    let response = sender.send_request(request.body(Empty::<Bytes>::new())?).await?;
    if response.status() != StatusCode::OK {
        return Err(format!("the response has status {}", response.status()).into());
    }
    Ok(Limited::new(response.into_body(), KeySet::BYTES_MAX).collect().await?.to_bytes())
}

/// Describes a failed TLS handshake, with a remedy if the certificate is the cause.
fn handshake_problem(error: &io::Error) -> String {
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            format!(
                "{error}; the server needs a certificate for its name from a public authority or `issuer_ca`"
            )
        }
        _ => error.to_string(),
    }
}

/// Returns the addresses of a URL that are within `networks`. Fails if it has only others.
async fn resolve(
    world: &World,
    networks: Option<&NetworkSet>,
    url: &HttpsUrl,
) -> Result<Vec<SocketAddr>, BodyError> {
    let addresses = world.names.resolve(&url.host_and_port()).await?;
    let is_inside = |address: &SocketAddr| networks.is_none_or(|networks| networks.contains(address.ip()));
    let (inside, outside): (Vec<_>, Vec<_>) = addresses.into_iter().partition(is_inside);
    if let ([], [address, ..]) = (&inside[..], &outside[..]) {
        return Err(
            format!("this node refuses `{address}`: {}", DestinationRefusal::OutsideSignerNetworks).into()
        );
    }
    Ok(inside)
}

/// Connects to the first address that accepts a connection.
async fn connect(world: &World, addresses: &[SocketAddr]) -> Result<Stream, BodyError> {
    let (last, others) = addresses.split_last().ok_or("its name has no address")?;
    for address in others.iter().take(OTHER_ADDRESSES_MAX) {
        if let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, world.net.connect(*address)).await {
            return Ok(stream);
        }
    }
    Ok(world.net.connect(*last).await?)
}

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long connecting to an address may take if there is another one to try.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const OTHER_ADDRESSES_MAX: usize = 6;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upstream::testing::MemoryNet;

    #[tokio::test(flavor = "local")]
    async fn server_outside_the_networks_of_the_source_gets_no_connection_attempt() {
        let net = Arc::new(MemoryNet::default());
        let networks = Some(vec!["10.1.0.0/16".parse().unwrap()].into());
        for (location, is_refused) in [
            (KeyLocation::KeySet("https://10.2.0.1/keys".into()), true),
            (KeyLocation::Discovery("https://10.2.0.1".into()), true),
            (KeyLocation::KeySet("https://10.1.0.1/keys".into()), false),
        ] {
            let source = KeySource { location, authorities: Arc::default(), networks: networks.clone() };
            let error = keys(&net.world(), &source).await.err().unwrap();
            assert_eq!(error.contains("`backend_networks`"), is_refused, "{error}");
        }
        assert_eq!(*net.attempts.lock().unwrap(), [SocketAddr::from(([10, 1, 0, 1], 443))]);
    }
}
