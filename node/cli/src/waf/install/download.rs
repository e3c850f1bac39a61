//! Downloads a file, and follows redirects. Its checksum, not the way that it takes, is what makes it trustworthy.

use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::{self, HttpResponse};
use http::uri::PathAndQuery;
use http::{Request, StatusCode, Uri, header};
use tokio::time::timeout;

pub(super) async fn get(url: &str, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
    timeout(TIME_MAX, follow(url, bytes_max)).await.map_err(|_| "it takes too long")?
}

async fn follow(url: &str, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
    let world = World::system();
    let mut url: Uri = url.parse()?;
    for _ in 0..=REDIRECTS_MAX {
        let response = request(&world, &url).await?;
        let status = response.status();
        if status == StatusCode::OK {
            return Ok(response.collect(bytes_max).await?.into_body().to_bytes().to_vec());
        }
        let location = match response.headers().get(header::LOCATION) {
            Some(location) if status.is_redirection() => location.to_str()?,
            _ => return Err(format!("the server responds with status {}", status.as_u16()).into()),
        };
        let mut next = location.parse::<Uri>()?.into_parts();
        next.scheme = next.scheme.or_else(|| url.scheme().cloned());
        next.authority = next.authority.or_else(|| url.authority().cloned());
        url = Uri::from_parts(next)?;
    }
    Err("there are too many redirects".into())
}

async fn request(world: &World, url: &Uri) -> Result<HttpResponse, BodyError> {
    let authority = url.authority().ok_or("the URL has no host")?;
    let is_secure = url.scheme_str() != Some("http");
    let port = authority.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
    let addresses = world.names.resolve(&format!("{}:{port}", authority.host())).await?;
    let mut stream = http_client::connect_to_any(&*world.net, &addresses).await?;
    if is_secure {
        let name = authority.host().trim_matches(['[', ']']);
        stream = http_client::secure(stream, http_client::tls_config(world, &[])?, name).await?;
    }
    let head = Request::get(url.path_and_query().map_or("/", PathAndQuery::as_str))
        .header(header::HOST, authority.as_str())
        .header(header::USER_AGENT, concat!("graticule/", env!("CARGO_PKG_VERSION")));
    Ok(http_client::send(stream, head, Bytes::new()).await?)
}

const TIME_MAX: Duration = Duration::from_mins(2);
const REDIRECTS_MAX: usize = 5;
