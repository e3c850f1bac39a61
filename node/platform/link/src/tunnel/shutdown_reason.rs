//! Closes the tunnels of a node that shuts down, with a reason for the peers.

use std::time::Duration;

use graticule_node_runtime::task::Task;
use quinn::{Connection, ConnectionError, Endpoint, VarInt};
use tokio::time::timeout;

use super::congestion;

/// The reason why a node closes all of its tunnels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownReason {
    /// It has drained: all accepted requests are finished.
    Left,
    /// It stops regardless of requests in flight.
    Stopped,
}

/// An endpoint whose tunnels are closed when this is dropped, without waiting for the peers.
#[derive(Debug)]
pub struct EndpointGuard(Endpoint);

impl ShutdownReason {
    /// Returns the reason with which the peer has closed `connection`, if it is one of these.
    pub fn of(connection: &Connection) -> Option<Self> {
        let Some(ConnectionError::ApplicationClosed(close)) = connection.close_reason() else { return None };
        [Self::Left, Self::Stopped]
            .into_iter()
            .find(|shutdown_reason| shutdown_reason.code() == close.error_code)
    }

    /// Returns the index from which the peer that has closed `connection` has processed no stream, if it has said so.
    pub fn unprocessed_from(connection: &Connection) -> Option<u64> {
        Self::of(connection)?;
        let Some(ConnectionError::ApplicationClosed(close)) = connection.close_reason() else { return None };
        let (_, index) = str::from_utf8(&close.reason).ok()?.split_once(UNPROCESSED_FROM)?;
        // The bracket shows that the number is complete.
        index.strip_suffix(']')?.parse().ok()
    }

    /// Closes a sealed tunnel whose streams from the index `unprocessed_from` on are unprocessed.
    pub(super) fn close_sealed(self, connection: &Connection, unprocessed_from: u64) {
        let text = format!("{} {UNPROCESSED_FROM}{unprocessed_from}]", self.text());
        if let Some(gauges) = congestion::gauges(connection) {
            gauges.set_closing();
        }
        connection.close(self.code(), text.as_bytes());
    }

    fn code(self) -> VarInt {
        VarInt::from_u32(match self {
            Self::Left => 0x107,
            Self::Stopped => 0x108,
        })
    }

    fn text(self) -> &'static str {
        match self {
            Self::Left => "the node has left",
            Self::Stopped => "the node stops",
        }
    }
}

impl EndpointGuard {
    /// Creates the guard of `endpoint`.
    pub fn new(endpoint: Endpoint) -> Self {
        Self(endpoint)
    }

    /// Closes all tunnels, drops the tasks that used them, and waits until the peers have received the
    /// reason.
    pub async fn close_and_wait(self, shutdown_reason: ShutdownReason, tasks: Vec<Task>) {
        self.close(shutdown_reason);
        // Dropping the last handle of a connection closes it without a reason, so the reason must be
        // processed first.
        tokio::time::sleep(CLOSE_TIME).await;
        drop(tasks);
        // Peers that have not received it by then detect the end by a timeout or when this node is
        // restarted.
        let _ = timeout(TUNNEL_CLOSE_TIMEOUT, self.0.wait_idle()).await;
    }

    fn close(&self, shutdown_reason: ShutdownReason) {
        self.0.close(shutdown_reason.code(), shutdown_reason.text().as_bytes());
    }
}

impl Drop for EndpointGuard {
    fn drop(&mut self) {
        // Has no effect if the endpoint was closed before.
        self.close(ShutdownReason::Stopped);
    }
}

/// Part of the wire format: it precedes the index in the reason of a sealed tunnel.
const UNPROCESSED_FROM: &str = "[unprocessed-from=";
/// The shortest delay of the runtime, after which the task of each connection has run.
const CLOSE_TIME: Duration = Duration::from_millis(1);
/// How long a node waits for its peers to learn that it closes its tunnels. If the message is lost, it
/// is sent again when the peer sends something, within about three round trips.
pub const TUNNEL_CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use graticule_node_runtime::task;

    use super::*;
    use crate::testing::{pair, run};

    #[test]
    fn peer_receives_reason_for_close() {
        run(async {
            for shutdown_reason in [ShutdownReason::Left, ShutdownReason::Stopped] {
                let pair = pair().await;
                assert_eq!(ShutdownReason::of(&pair.edge.connection), None, "it stands");
                let last_user = pair.node.connection;
                let using = task::spawn("user", async move { drop(last_user.closed().await) });
                EndpointGuard::new(pair.node.endpoint).close_and_wait(shutdown_reason, vec![using]).await;
                pair.edge.connection.closed().await;
                assert_eq!(ShutdownReason::of(&pair.edge.connection), Some(shutdown_reason));
            }
        });
    }

    #[test]
    fn dropped_endpoint_is_closed_as_stopped() {
        run(async {
            let pair = pair().await;
            drop(EndpointGuard::new(pair.node.endpoint));
            pair.edge.connection.closed().await;
            assert_eq!(ShutdownReason::of(&pair.edge.connection), Some(ShutdownReason::Stopped));
        });
    }
}
