//! Dials the successor of a tunnel before one of its two certificates expires.
//!
//! A node does not know when its peer has a new certificate. So it dials whenever half of the remaining time has passed,
//! and keeps the new tunnel if that lasts longer.

use std::future::Future;
use std::time::{Duration, SystemTime};

use graticule_node_runtime::world::Clock;
use graticule_node_tls::identity::{Identity, PeerIdentity};
use quinn::{Connection, VarInt};
use tokio::time::sleep;

use super::PeeringError;

/// Renews a dialled tunnel, and then each of its successors.
pub struct Renewal<'a> {
    identity: &'a Identity,
    clock: &'a dyn Clock,
    /// When the certificate expires that this node has presented.
    own_expiry: SystemTime,
}

impl<'a> Renewal<'a> {
    /// Must be called before the first tunnel is dialled.
    pub fn new(identity: &'a Identity, clock: &'a dyn Clock) -> Self {
        Self { identity, clock, own_expiry: identity.not_after() }
    }

    /// Returns a tunnel that expires later than the current one to `peer`. Never completes if there is none.
    pub async fn successor<D>(
        &mut self,
        peer: &PeerIdentity,
        dial: impl Fn() -> D,
    ) -> (Connection, PeerIdentity)
    where
        D: Future<Output = Result<(Connection, PeerIdentity), PeeringError>>,
    {
        let expiry = self.own_expiry.min(peer.not_after);
        loop {
            self.until_half_of_the_time_to(expiry).await;
            let own_expiry = self.identity.not_after();
            if own_expiry <= expiry {
                continue;
            }
            // Boxed, because it is large and rarely needed.
            match Box::pin(dial()).await {
                Ok((connection, renewed)) if renewed.not_after > expiry => {
                    self.own_expiry = own_expiry;
                    return (connection, renewed);
                }
                Ok((connection, _)) => close_superseded(&connection),
                Err(error) => tracing::debug!(node = %peer.node, %error, "cannot renew a tunnel"),
            }
        }
    }

    async fn until_half_of_the_time_to(&self, expiry: SystemTime) {
        let left = || expiry.duration_since(self.clock.wall()).unwrap_or_default();
        let half = left() / 2;
        loop {
            sleep(left().saturating_sub(half).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            if left() <= half {
                return;
            }
        }
    }
}

/// Closes a tunnel because another one to the same peer takes its place.
pub fn close_superseded(connection: &Connection) {
    connection.close(SUPERSEDED, b"another tunnel takes its place");
}

const SUPERSEDED: VarInt = VarInt::from_u32(0x10a);
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// The wall clock can be set, and timers stand still while a machine is suspended.
const PAUSE_MAX: Duration = Duration::from_mins(1);
