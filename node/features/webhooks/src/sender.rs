//! Makes one attempt to deliver an event, and interprets the response.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use graticule_node_base::BodyError;
use graticule_node_config::config::WebhookDestination;
use graticule_node_control::issuers::Dialer;
use graticule_node_http::url::IssuerUrl;
use graticule_node_policy::destination::DestinationCheck;
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::{self, HttpResponse, connect_to_any};
use http::{HeaderMap, Request, StatusCode, header};
use tokio::time::timeout;

use crate::outbox::Failure;
use crate::secrets::Credentials;

pub(super) struct Sender {
    pub(super) world: World,
    /// Connects to destinations with TLS, through the forward proxy if there is one.
    dialer: Dialer,
    pub(super) timeout: Duration,
}

/// An event as it is sent.
pub(super) struct Message {
    pub(super) id: String,
    /// The time of this attempt, in seconds since 1970.
    pub(super) timestamp_s: u64,
    pub(super) body: String,
}

impl Sender {
    pub(super) fn new(world: World, destinations: Arc<dyn DestinationCheck>, timeout: Duration) -> Self {
        let dialer = Dialer::new(world.clone(), Arc::clone(&world.net), destinations);
        Self { world, dialer, timeout }
    }

    pub(super) async fn send(
        &self,
        destination: &WebhookDestination,
        credentials: &Credentials,
        message: Message,
        time_max: Duration,
    ) -> Result<(), Failure> {
        let reason = match timeout(time_max, Box::pin(self.post(destination, credentials, message))).await {
            Ok(Ok(response)) => return judge(response.status(), response.headers(), self.world.clock.wall()),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {} s", time_max.as_secs()),
        };
        Err(Failure { reason, pause: None })
    }

    async fn post(
        &self,
        destination: &WebhookDestination,
        credentials: &Credentials,
        Message { id, timestamp_s, body }: Message,
    ) -> Result<HttpResponse, BodyError> {
        let url = &destination.url;
        let stream = if let Some((tls, secure)) = credentials.tls.as_ref().zip(IssuerUrl::secure(url)) {
            let stream = self.dialer.connect(&secure, None).await?;
            http_client::secure(stream, Arc::clone(tls), url.server_name()).await?
        } else {
            connect_to_any(&*self.world.net, &self.world.names.resolve(&url.host_and_port()).await?).await?
        };
        let head = Request::post(url.target.as_str())
            .header(header::HOST, url.authority.as_str())
            .header(header::USER_AGENT, concat!("graticule/", env!("CARGO_PKG_VERSION")))
            .header(header::CONTENT_TYPE, "application/json")
            .header("webhook-signature", credentials.sign(&id, timestamp_s, &body))
            .header("webhook-timestamp", timestamp_s)
            .header("webhook-id", id);
        Ok(http_client::send(stream, head, body.into()).await?)
    }
}

fn judge(status: StatusCode, headers: &HeaderMap, now: SystemTime) -> Result<(), Failure> {
    let retry_after =
        headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()).and_then(|text| {
            let until_date = || httpdate::parse_http_date(text).ok()?.duration_since(now).ok();
            Some(text.parse().ok().map(Duration::from_secs).or_else(until_date)?.min(PAUSE_MAX))
        });
    let (advice, pause) = match status.as_u16() {
        200..300 => return Ok(()),
        300..400 => ("; redirects are not followed, so correct `url`", None),
        410 => ("; the destination is tried once an hour", Some(PAUSE_MAX)),
        429 => ("", retry_after.or(Some(THROTTLED_PAUSE))),
        _ => ("", retry_after),
    };
    Err(Failure { reason: format!("status {}{advice}", status.as_u16()), pause })
}

/// The longest pause that a destination can ask for.
const PAUSE_MAX: Duration = Duration::from_hours(1);
const THROTTLED_PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_success_delivers_and_pauses_are_limited() {
        let pause_s = |status: u16, retry_after: &str| {
            let headers = HeaderMap::from_iter([(header::RETRY_AFTER, retry_after.parse().unwrap())]);
            let judged = judge(status.try_into().unwrap(), &headers, SystemTime::UNIX_EPOCH);
            judged.map_err(|failure| failure.pause.map(|pause| pause.as_secs()))
        };
        assert_eq!(
            [pause_s(204, "9"), pause_s(308, "9"), pause_s(500, "soon")],
            [Ok(()), Err(None), Err(None)]
        );
        for (status, retry_after, expected) in [
            (429, "", 5),
            (429, "20", 20),
            (503, "Thu, 01 Jan 1970 00:01:00 GMT", 60),
            (429, "18446744073709551615", 3_600),
            (410, "1", 3_600),
        ] {
            assert_eq!(pause_s(status, retry_after), Err(Some(expected)), "{status} {retry_after}");
        }
    }
}
