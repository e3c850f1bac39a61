//! Delivers the batches of one signal: keeps a connection, repeats requests, and counts the result of each record.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use graticule_node_base::backoff::{Backoff, jitter};
use graticule_node_base::logged_failures::LoggedFailures;
use graticule_node_config::config::OtlpProtocol;
use graticule_node_state::ExportCounts;
use opentelemetry_sdk::Resource;
use rand::Rng;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::batch::Batch;
use super::dial::Dialer;
use super::error::SendError;
use super::grpc::GrpcConnection;
use super::over_http::HttpConnection;
use super::response::PartialSuccess;

/// Says whether the node is stopping.
#[derive(Clone)]
pub(super) struct Stop(pub(super) watch::Receiver<bool>);

impl Stop {
    pub(super) fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until `deadline`, or until the node is stopping.
    pub(super) async fn sleep_until(&self, deadline: Instant) {
        let _ = timeout_at(deadline, self.0.clone().wait_for(|is_stopping| *is_stopping)).await;
    }
}

pub(super) struct Sender {
    pub(super) signal: &'static str,
    /// Whether a batch is repeated although the collector may have kept it.
    pub(super) tolerates_duplicates: bool,
    dialer: Dialer,
    resource: Resource,
    counts: Arc<ExportCounts>,
    stop: Stop,
    /// The connection of the last successful request, and when it was opened.
    connection: Option<(Connection, Instant)>,
    /// The end of the pause after a failure.
    paused_until: Option<Instant>,
    losses: LoggedFailures,
    warnings: LoggedFailures,
    /// Whether the current export has lost nothing; `None` if it has had no records.
    is_intact: Option<bool>,
}

/// What has become of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The collector may have rejected a part.
    Accepted,
    /// The collector objects to these records, but may have kept a part.
    Refused,
    /// All attempts have failed, and the collector has kept nothing.
    Unprocessed,
    /// All attempts have failed, but the collector may have kept records.
    Uncertain,
}

enum Connection {
    Http(HttpConnection),
    Grpc(GrpcConnection),
}

impl Sender {
    pub(super) fn new(
        signal: &'static str,
        dialer: Dialer,
        resource: Resource,
        counts: Arc<ExportCounts>,
        stop: Stop,
    ) -> Self {
        Self {
            signal,
            tolerates_duplicates: true,
            dialer,
            resource,
            counts,
            stop,
            connection: None,
            paused_until: None,
            losses: LoggedFailures::default(),
            warnings: LoggedFailures::default(),
            is_intact: None,
        }
    }

    /// Sends those of the records that are permitted at the time of each attempt.
    pub(super) async fn deliver<T>(
        &mut self,
        mut records: Vec<T>,
        permits: impl Fn(&T) -> bool,
        convert: impl Fn(&[T]) -> Batch,
    ) -> Delivery {
        let mut failure = Delivery::Unprocessed;
        let mut attempts = 0;
        loop {
            if let Some(end) = self.paused_until.take() {
                self.stop.sleep_until(end).await;
            }
            // A connection that the collector has closed in the meantime says nothing about the collector.
            let is_last = self.stop.is_requested() && self.connection.is_none();
            attempts += 1;
            let error = match self.attempt(&mut records, &permits, &convert).await {
                Ok(partial) => {
                    self.count_accepted(records.len() as u64, &partial);
                    return Delivery::Accepted;
                }
                Err(error) => error,
            };
            if error.is_refusal() {
                failure = Delivery::Refused;
            } else if !error.is_unprocessed() {
                failure = Delivery::Uncertain;
            }
            if error.is_retryable() {
                let random = self.dialer.world.random.generator().next_u32();
                let pause_min = jitter(BACKOFF.delay(attempts - 1), random);
                let pause = error.retry_after().unwrap_or_default().clamp(pause_min, PAUSE_MAX);
                self.paused_until = Some(Instant::now() + pause);
            }
            let may_repeat = error.is_retryable() && (self.tolerates_duplicates || error.is_unprocessed());
            if !may_repeat || is_last || attempts == ATTEMPTS_MAX {
                self.count_failed(records.len());
                let target = &self.dialer.target;
                let advice = advice(target.protocol, target.url.port());
                let alert = self.dialer.alert.get().map(|alert| alert.to_string());
                self.log_loss(&alert.unwrap_or_else(|| format!("{error}{advice}")), error.reason());
                return failure;
            }
        }
    }

    pub(super) fn count_failed(&self, records: usize) {
        add(&self.counts.failed, records as u64);
    }

    /// Ends an export of any number of batches. Only one without a loss shows that the collector has recovered.
    pub(super) fn end_export(&mut self) {
        if self.is_intact.take() == Some(true) && self.losses.clear() {
            let collector = self.dialer.target.url.host_and_port();
            tracing::info!(collector, signal = self.signal, "collector accepts telemetry again");
        }
    }

    async fn attempt<T>(
        &mut self,
        records: &mut Vec<T>,
        permits: impl Fn(&T) -> bool,
        convert: impl Fn(&[T]) -> Batch,
    ) -> Result<PartialSuccess, SendError> {
        let limit = self.dialer.target.timeout;
        let connected = timeout(limit, self.connect()).await;
        // Only now, because connecting takes time in which the rules can change.
        let before = records.len();
        records.retain(permits);
        add(&self.counts.withheld, (before - records.len()) as u64);
        let (mut connection, opened) =
            connected.unwrap_or_else(|_| Err(SendError::Unreachable("no connection in time".into())))?;
        let sending = async {
            match &mut connection {
                _ if records.is_empty() => Ok(PartialSuccess::default()),
                Connection::Http(connection) => connection.export(convert(records), &self.resource).await,
                Connection::Grpc(connection) => connection.export(convert(records), &self.resource).await,
            }
        };
        let partial = timeout(limit, Box::pin(sending)).await.map_err(|_| SendError::Timeout)??;
        self.connection = Some((connection, opened));
        Ok(partial)
    }

    async fn connect(&mut self) -> Result<(Connection, Instant), SendError> {
        if let Some((connection, opened)) = self.connection.take()
            && opened.elapsed() < CONNECTION_AGE_MAX
            && !matches!(&connection, Connection::Http(connection) if !connection.is_usable().await)
        {
            return Ok((connection, opened));
        }
        let stream = self.dialer.connect().await?;
        let connection = if self.dialer.target.protocol == OtlpProtocol::Grpc {
            Connection::Grpc(GrpcConnection::open(stream, &self.dialer).await?)
        } else {
            Connection::Http(HttpConnection::open(stream, &self.dialer).await?)
        };
        Ok((connection, Instant::now()))
    }

    fn count_accepted(&mut self, records: u64, partial: &PartialSuccess) {
        let rejected = u64::try_from(partial.rejected).unwrap_or(0).min(records);
        add(&self.counts.rejected, rejected);
        add(&self.counts.exported, records - rejected);
        if rejected > 0 {
            return self.log_loss("it rejected some records", &partial.reason);
        }
        if records > 0 {
            self.is_intact.get_or_insert(true);
        }
        if !partial.reason.is_empty() {
            let reason = self.dialer.credentials.redact(&partial.reason);
            if self.warnings.admit("", &reason) {
                let collector = self.dialer.target.url.host_and_port();
                tracing::warn!(
                    collector,
                    signal = self.signal,
                    reason,
                    "collector accepts telemetry with a warning"
                );
            }
        }
    }

    /// Logs the first of consecutive losses with the same cause.
    fn log_loss(&mut self, error: &str, reason: &str) {
        self.is_intact = Some(false);
        let reason = self.dialer.credentials.redact(reason);
        if self.losses.admit(error, &reason) {
            let collector = self.dialer.target.url.host_and_port();
            let reason = (!reason.is_empty()).then_some(reason);
            tracing::warn!(collector, signal = self.signal, %error, reason, "collector does not accept telemetry; dropping it");
        }
    }
}

/// Returns advice if the port is the usual one of the other protocol, which shows only as a broken connection.
fn advice(protocol: OtlpProtocol, port: u16) -> &'static str {
    match (protocol == OtlpProtocol::Grpc, port) {
        (false, 4317) => "; port 4317 usually needs `protocol = \"grpc\"`, and HTTP has port 4318",
        (true, 4318) => "; port 4318 usually needs `protocol = \"http/protobuf\"`, and gRPC has port 4317",
        _ => "",
    }
}

fn add(count: &AtomicU64, records: u64) {
    count.fetch_add(records, Ordering::Relaxed);
}

const ATTEMPTS_MAX: u32 = 3;
/// Jitter can halve these pauses, and the collector can ask for more.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(3));
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// A new connection follows changes of the collector's addresses and of the files with credentials.
const CONNECTION_AGE_MAX: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_port_of_the_other_protocol_gets_advice() {
        assert!(advice(OtlpProtocol::HttpJson, 4317).contains("`protocol = \"grpc\"`"));
        assert!(advice(OtlpProtocol::Grpc, 4318).contains("gRPC has port 4317"));
        assert_eq!([advice(OtlpProtocol::Grpc, 4317), advice(OtlpProtocol::HttpProtobuf, 4318)], [""; 2]);
    }
}
