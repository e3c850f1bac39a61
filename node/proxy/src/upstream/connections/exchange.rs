//! A request's hold on a connection to a backend, until the response is complete.

use graticule_node_http::headers::ConnectionAuth;

use super::connection::Connection;
use super::in_flight::InFlight;

/// One request on one connection. Dropping this closes the connection, or the stream of a shared one;
/// [`finish`](Self::finish) keeps the connection.
#[derive(Debug)]
pub(super) struct Exchange {
    pub(super) connection: Connection,
    pub(super) in_flight: InFlight,
    /// Whether the connection serves no other exchange, for example because it may be authenticated for
    /// one client.
    pub(super) is_single_use: bool,
}

impl Exchange {
    /// Creates an exchange without sending anything.
    pub(super) fn new(in_flight: InFlight, connection: Connection, auth: ConnectionAuth) -> Self {
        let is_single_use = auth != ConnectionAuth::None || in_flight.backend().idle_timeout.is_zero();
        Self { connection, in_flight, is_single_use }
    }

    /// Ends the exchange after the whole response. The connection is kept for another request if this
    /// one is complete, too. A backend that has responded early does not receive the rest of the
    /// request.
    pub(super) fn finish(self) {
        if !self.is_single_use {
            self.in_flight.keep(self.connection);
        }
    }

    /// Prevents further exchanges on the connection if it is shared.
    pub(super) fn retire_shared(&self) {
        if let Connection::Http2(permit) = &self.connection {
            permit.retire();
        }
    }

    /// Returns the connection, from which the body of an HTTP/1.1 response is read.
    pub(super) fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Returns the connection to read the response body from it.
    pub(super) fn connection_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }
}
