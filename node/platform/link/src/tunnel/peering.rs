//! Dials and accepts tunnels. Both ends verify the peer, and report the reason if they refuse it.

use std::fmt;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use graticule_gossip_core::NodeName;
use graticule_node_policy::policy::Fleet;
use graticule_node_runtime::task;
use graticule_node_tls::identity::refusal::{self, PeerRefusal};
use graticule_node_tls::identity::{ExpectedPeer, Identity, PeerIdentity, is_of_unsupported_release};
use quinn::{Connecting, Connection, ConnectionError, Endpoint, TransportErrorCode, VarInt};
use tokio::time::{Instant, timeout};

use super::endpoint::RequestAcceptor;
use super::limiter::{ConnectionLimiter, HandshakeDecision};
use super::transport::{TransportSettings, TunnelPurpose, close_text, id_offering_credit, transport};

/// The reason why a tunnel to a peer cannot be established.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub enum PeeringError {
    /// The peer did not respond: it is down, or UDP is blocked.
    #[error("no answer for {} ms: the peer is down, or UDP is blocked on the way", .waited.as_millis())]
    Silent {
        /// The timeout.
        waited: Duration,
    },
    /// The handshake failed, or the peer closed the connection with this reason.
    Refused(String),
    /// This node refused the peer.
    NotAdmitted(String),
    /// An error on this node prevented the attempt.
    Local(String),
}

/// The parameters for dialling a peer.
#[derive(Debug, Clone)]
pub struct Dial {
    /// The address to dial.
    pub address: SocketAddr,
    /// The identity that the peer must have.
    pub expect: ExpectedPeer,
    /// The round trip expected from the distance of the regions.
    pub expected_rtt: Duration,
    /// The purpose of the tunnel.
    pub carries: TunnelPurpose,
}

/// Dials a peer and checks whether it may be admitted. The peer checks this node in turn.
pub async fn dial(
    endpoint: &Endpoint,
    identity: &Identity,
    dial: Dial,
    admit: impl Fn(&PeerIdentity) -> Result<(), PeerRefusal>,
) -> Result<(Connection, PeerIdentity), PeeringError> {
    let connection = connect(endpoint, identity, &dial).await?;
    let peer = admitted(&connection, &admit)?;
    Ok((connection, peer))
}

async fn connect(endpoint: &Endpoint, identity: &Identity, dial: &Dial) -> Result<Connection, PeeringError> {
    let local = |error: &dyn fmt::Display| PeeringError::Local(error.to_string());
    let mut config = identity.client_config(dial.expect.clone()).map_err(|error| local(&error))?;
    let settings = TransportSettings {
        initial_rtt: dial.expected_rtt,
        carries: dial.carries,
        dialled: true,
        address: dial.address,
    };
    config.transport_config(transport(settings));
    if !dial.carries.is_control() {
        config.initial_dst_cid_provider(Arc::new(id_offering_credit));
    }
    let connecting =
        endpoint.connect_with(config, dial.address, SERVER_NAME).map_err(|error| local(&error))?;
    timeout(CONNECT_DEADLINE, connecting)
        .await
        .map_err(|_| PeeringError::Silent { waited: CONNECT_DEADLINE })?
        .map_err(|error| PeeringError::Refused(dial_failure_text(&error)))
}

fn dial_failure_text(error: &ConnectionError) -> String {
    match error {
        ConnectionError::ConnectionClosed(close) if close.error_code == TransportErrorCode::crypto(NO_APPLICATION_PROTOCOL) => {
            "the peer does not speak this node's protocol; if its release is older than 0.5.0, upgrade it through 0.5.0".to_owned()
        }
        _ => close_text(error),
    }
}

/// Runs `dial`, and restarts it whenever `back` completes because the peer is reachable again. Lost
/// packets would be retransmitted only after increasing delays. A handshake in progress gets some time
/// to complete first, and twice as much after each restart, so that a slow one completes too.
pub async fn dial_with_restart<D: Future, B: Future<Output = ()>>(
    dial: impl Fn() -> D,
    back: impl Fn() -> B,
    expected_rtt: Duration,
) -> D::Output {
    let mut grace = expected_rtt.saturating_mul(2) + HANDSHAKE_TIME;
    loop {
        let mut dialling = pin!(dial());
        tokio::select! {
            biased;
            dialled = dialling.as_mut() => return dialled,
            () = back() => {}
        }
        if let Ok(dialled) = timeout(grace, dialling).await {
            return dialled;
        }
        grace = grace.saturating_mul(2);
    }
}

fn admitted(
    connection: &Connection,
    admit: impl Fn(&PeerIdentity) -> Result<(), PeerRefusal>,
) -> Result<PeerIdentity, PeeringError> {
    let peer = Identity::peer(connection).map_err(|error| {
        connection.close(UNREADABLE, error.to_string().as_bytes());
        PeeringError::NotAdmitted(error.to_string())
    })?;
    admit(&peer).map_err(|refusal| {
        refusal.close(connection);
        PeeringError::NotAdmitted(format!(
            "{} (node `{}`, region `{}`)",
            refusal.text(),
            peer.node,
            peer.region
        ))
    })?;
    Ok(peer)
}

/// Checks whether a peer may have a tunnel at `now`: its certificate has not expired, its region is in
/// the fleet document, and its name is neither revoked nor this node's own. Repeated for open tunnels.
pub fn admit(fleet: &Fleet, own: &NodeName, peer: &PeerIdentity, now: SystemTime) -> Result<(), PeerRefusal> {
    if fleet.revoked.contains(&peer.node) {
        Err(refusal::REVOKED)
    } else if fleet.region_by_name(&peer.region).is_none() {
        Err(refusal::UNKNOWN_REGION)
    } else if peer.node == *own {
        Err(refusal::SAME_NAME)
    } else if peer.not_after <= now {
        Err(refusal::EXPIRED)
    } else {
        Ok(())
    }
}

/// Waits until a tunnel is closed, and closes it if `admit` begins to refuse the peer. Returns the
/// reason given by the peer or by this node, or the network error.
pub async fn until_closed(
    connection: &Connection,
    peer: &PeerIdentity,
    admit: impl Fn(&PeerIdentity) -> Result<(), PeerRefusal>,
) -> String {
    loop {
        if let Ok(error) = timeout(STANDING_CHECK_INTERVAL, connection.closed()).await {
            return close_text(&error);
        }
        if let Err(refusal) = admit(peer) {
            refusal.close(connection);
            return refusal.text().to_owned();
        }
    }
}

/// Accepts tunnels until the endpoint is closed. `serve` is called for each one and runs until it is
/// closed. An endpoint for requests needs `requests`.
pub async fn accept<F: Future<Output = ()> + 'static>(
    endpoint: Endpoint,
    requests: Option<RequestAcceptor>,
    admit: impl Fn(&PeerIdentity) -> Result<(), PeerRefusal> + 'static,
    serve: impl Fn(Connection, PeerIdentity) -> F + 'static,
) {
    let limiter = Rc::new(ConnectionLimiter::default());
    let admit = Rc::new(admit);
    let serve = Rc::new(serve);
    while let Some(incoming) = endpoint.accept().await {
        let from = incoming.remote_address();
        let in_flight = match limiter.admit_handshake(from.ip(), incoming.remote_address_validated()) {
            HandshakeDecision::Enter(in_flight) => in_flight,
            HandshakeDecision::Prove => {
                // Fails only if the address is already validated.
                let _ = incoming.retry();
                continue;
            }
            HandshakeDecision::Refuse => {
                refused(&limiter, from, "too many handshakes and tunnels");
                incoming.refuse();
                continue;
            }
        };
        let limiter = Rc::clone(&limiter);
        let admit = Rc::clone(&admit);
        let serve = Rc::clone(&serve);
        let config = requests.as_ref().map(|requests| requests.config(from));
        let is_control = requests.is_none();
        task::spawn_detached("accepted tunnel", async move {
            let accepted = match config {
                Some(config) => incoming.accept_with(config),
                None => incoming.accept(),
            };
            let connecting = match accepted {
                Ok(connecting) => connecting,
                Err(error) if is_stray(&error) => return tracing::debug!(%from, %error, "ignored a packet"),
                Err(error) => return refused(&limiter, from, close_text(&error)),
            };
            let result = handshake(connecting, &*admit).await;
            drop(in_flight);
            match result {
                Ok(None) => tracing::debug!(%from, "a peer has given up a handshake"),
                Ok(Some((connection, peer))) if is_of_unsupported_release(&connection) => {
                    refusal::UNSUPPORTED_RELEASE.close(&connection);
                    // The endpoints of the workers would repeat the line.
                    if is_control && limiter.note_unsupported(&peer.node) {
                        tracing::warn!(node = %peer.node, %from, "refused a node older than 0.5.0; upgrade it through 0.5.0");
                    }
                }
                Ok(Some((connection, peer))) => {
                    admit_tunnel(&limiter, connection, peer, &*admit, &*serve).await;
                }
                Err(PeeringError::Silent { .. }) => tracing::debug!(%from, "a handshake has timed out"),
                Err(error) => refused(&limiter, from, error),
            }
        });
    }
}

/// Serves one tunnel until it is closed, unless its peer has too many.
async fn admit_tunnel<F: Future<Output = ()>>(
    limiter: &Rc<ConnectionLimiter>,
    connection: Connection,
    peer: PeerIdentity,
    admit: impl Fn(&PeerIdentity) -> Result<(), PeerRefusal>,
    serve: impl Fn(Connection, PeerIdentity) -> F,
) {
    let from = connection.remote_address();
    let Some(_permit) = limiter.admit_tunnel(&peer.node) else {
        refused(limiter, from, refusal::TOO_MANY.text());
        return refusal::TOO_MANY.close(&connection);
    };
    let serving = serve(connection.clone(), peer.clone());
    let (reason, ()) = tokio::join!(until_closed(&connection, &peer, admit), serving);
    tracing::debug!(node = %peer.node, %from, reason, "accepted tunnel closed");
}

fn refused(limiter: &ConnectionLimiter, from: SocketAddr, reason: impl fmt::Display) {
    if let Some(left_out) = limiter.log_permit(Instant::now()) {
        tracing::warn!(%from, %reason, left_out, "refused a peer");
    }
}

/// Whether the first packet does not belong to a handshake, for example because it is a late packet of a
/// connection that has ended.
fn is_stray(error: &ConnectionError) -> bool {
    matches!(error, ConnectionError::TransportError(error) if error.code == TransportErrorCode::PROTOCOL_VIOLATION)
}

/// Returns `None` if the peer gives up, as it does when it learns of a better address.
async fn handshake(
    connecting: Connecting,
    admit: impl Fn(&PeerIdentity) -> Result<(), PeerRefusal>,
) -> Result<Option<(Connection, PeerIdentity)>, PeeringError> {
    let result = timeout(CONNECT_DEADLINE, connecting).await;
    let connection = match result.map_err(|_| PeeringError::Silent { waited: CONNECT_DEADLINE })? {
        Ok(connection) => connection,
        Err(ConnectionError::ConnectionClosed(close))
            if close.error_code == TransportErrorCode::APPLICATION_ERROR =>
        {
            return Ok(None);
        }
        Err(ConnectionError::TimedOut) => return Err(PeeringError::Silent { waited: CONNECT_DEADLINE }),
        Err(error) => return Err(PeeringError::Refused(close_text(&error))),
    };
    let peer = admitted(&connection, admit)?;
    Ok(Some((connection, peer)))
}

/// Maximum duration of a handshake.
pub const CONNECT_DEADLINE: Duration = Duration::from_secs(3);
/// The CPU time of a handshake at both ends, on a busy machine.
const HANDSHAKE_TIME: Duration = Duration::from_millis(50);
/// The server name for TLS, which is ignored because certificates name nodes by URI.
const SERVER_NAME: &str = "graticule";
/// The close code for a certificate that passed the handshake but cannot be parsed. The reason text
/// contains the error.
const UNREADABLE: VarInt = VarInt::from_u32(0x100);
/// The TLS alert with which a peer refuses all protocols that ALPN has offered.
const NO_APPLICATION_PROTOCOL: u8 = 120;
/// The interval at which the peers of open tunnels are checked again.
const STANDING_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
