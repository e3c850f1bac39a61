//! Makes one attempt to deliver an event, and interprets the response.

use std::time::{Duration, SystemTime};

use graticule_node_config::config::WebhookDestination;
use graticule_node_runtime::world::World;
use graticule_node_tls::http_client::{Destinations, HttpClient, HttpError, ProxyUse, Server, retry_after};
use http::{HeaderMap, Request, StatusCode, header};

use crate::outbox::Failure;
use crate::secrets::Credentials;

pub(super) struct Sender {
    pub(super) world: World,
    http_client: HttpClient,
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
    pub(super) fn new(world: World, timeout: Duration) -> Self {
        let http_client = HttpClient::new(world.clone(), Destinations::Any, ProxyUse::FromEnvironment);
        Self { world, http_client, timeout }
    }

    pub(super) async fn send(
        &self,
        destination: &WebhookDestination,
        credentials: &Credentials,
        Message { id, timestamp_s, body }: Message,
        time_max: Duration,
    ) -> Result<(), Failure> {
        let url = &destination.url;
        let head = Request::post(url.target.as_str())
            .header(header::CONTENT_TYPE, "application/json")
            .header("webhook-signature", credentials.sign(&id, timestamp_s, &body))
            .header("webhook-timestamp", timestamp_s)
            .header("webhook-id", id);
        let server = Server { url, tls: credentials.tls.as_ref(), networks: None };
        let reason = match self.http_client.send(server, head, body.into(), time_max).await {
            Ok(response) => return judge(response.status(), response.headers(), self.world.clock.wall()),
            Err(HttpError::TimedOut(_)) => format!("no response within {} s", time_max.as_secs()),
            Err(error) => error.to_string(),
        };
        Err(Failure { reason, pause: None })
    }
}

fn judge(status: StatusCode, headers: &HeaderMap, now: SystemTime) -> Result<(), Failure> {
    let retry_after = retry_after(headers, now).map(|pause| pause.min(PAUSE_MAX));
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
