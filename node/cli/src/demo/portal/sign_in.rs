//! A stand-in for the web application of a platform. A link to the portal lasts a minute, so it gets a new one for each visit.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use bytes::Bytes;
use graticule_node_runtime::task::{self, Task};
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};

use super::{ADMIN, DEVELOPER, link};

/// Redirects `/developer` and `/admin` to the portal, until it is dropped.
#[derive(Debug)]
pub(super) struct SignInServer {
    pub(super) address: SocketAddr,
    _accepting: Task,
}

impl SignInServer {
    /// Listens on `port`, or on any if that is 0. The links come from the admin API at `admin`.
    pub(super) async fn start(port: u16, admin: SocketAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let address = listener.local_addr()?;
        let accepting = task::spawn("demo sign-in", async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => task::spawn_detached("demo sign-in connection", serve(stream, admin)),
                    Err(error) => return tracing::error!(%error, "sign-in stopped"),
                }
            }
        });
        Ok(Self { address, _accepting: accepting })
    }
}

async fn serve(stream: TcpStream, admin: SocketAddr) {
    let service = service_fn(|request| answer(request, admin));
    let served =
        http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service).await;
    if let Err(error) = served {
        tracing::debug!(%error, "sign-in connection failed");
    }
}

async fn answer(request: Request<Incoming>, admin: SocketAddr) -> Result<Response<Full<Bytes>>, Infallible> {
    let role = request.uri().path().trim_matches('/');
    let Some(person) = [DEVELOPER, ADMIN].into_iter().find(|person| person.role == role) else {
        return Ok(text(StatusCode::NOT_FOUND, "Open /developer or /admin.\n".to_owned()));
    };
    let location =
        link(admin, person).await.and_then(|url| HeaderValue::try_from(url).map_err(io::Error::other));
    Ok(match location {
        Ok(location) => {
            let mut response = text(StatusCode::SEE_OTHER, String::new());
            response.headers_mut().insert(header::LOCATION, location);
            response
        }
        Err(error) => {
            text(StatusCode::BAD_GATEWAY, format!("The node at {admin} has made no link: {error}\n"))
        }
    })
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
