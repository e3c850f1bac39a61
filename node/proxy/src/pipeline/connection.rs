//! The path of a connection that the node at which it arrives does not read.
//!
//! ```text
//! HTTPS outside the receiving regions:  forward ==tunnel==> check residency -> ingress
//!
//! TLS and TCP services:  route -> admit -+-> pool --------------------------------+-> splice -> record
//!                                        +-> ==tunnel==> check residency -> pool -+
//! ```

use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::Reason;
use graticule_node_mesh::framing::ConnectionHead;
use graticule_node_policy::policy::Mode;
use graticule_node_routing::termination::{self, Termination};

use crate::gateway::Gateway;
use crate::ingress::{ConnectionHandler, Intake, ListenerIndex, OpaqueConnection, Transport};
use crate::relay::{ConnectionOffer, ConnectionReceiver};

mod head;
mod passthrough;
mod recorded;
mod service;

impl ConnectionHandler for Gateway {
    fn terminates(&self, listener: Option<ListenerIndex>, server_name: &str, client: IpAddr) -> bool {
        let listener = self.settings.listener_name(listener);
        passthrough::terminates(self, &self.snapshot(), listener, server_name, client)
    }

    fn shakes_hands(&self, listener: Option<ListenerIndex>, server_name: &str, client: IpAddr) -> bool {
        let listener = self.settings.listener_name(listener);
        !passthrough::may_be_of_missing_tenant(self, listener, server_name)
            && matches!(
                passthrough::termination(self, &self.snapshot(), listener, server_name, client),
                Termination::Here
            )
    }

    fn delays_handshake(&self, listener: Option<ListenerIndex>, server_name: &str, client: IpAddr) -> bool {
        let listener = self.settings.listener_name(listener);
        passthrough::may_be_of_missing_tenant(self, listener, server_name)
            || passthrough::expects_key(self, listener, server_name, client)
    }

    async fn stops_terminating(&self, listener: Option<ListenerIndex>, server_name: &str, client: IpAddr) {
        self.snapshots
            .until(|snapshot| {
                !passthrough::terminates(
                    self,
                    snapshot,
                    self.settings.listener_name(listener),
                    server_name,
                    client,
                )
            })
            .await;
    }

    fn serves_http3(&self, server_name: &str, client: IpAddr) -> bool {
        !passthrough::may_be_of_missing_tenant(self, None, server_name)
            && termination::serves_http3(
                &self.snapshot(),
                server_name,
                passthrough::unless_proxy(self, client),
            )
            && !self.prefers_http1(None, server_name)
    }

    fn prefers_http1(&self, listener: Option<ListenerIndex>, server_name: &str) -> bool {
        passthrough::invites_forbidden_requests(self, self.settings.listener_name(listener), server_name)
    }

    fn secured(&self, transport: Transport) {
        let handshakes = match transport {
            Transport::Tcp => &self.shared.counters.tcp_handshakes,
            Transport::Quic => &self.shared.counters.quic_handshakes,
        };
        handshakes.fetch_add(1, Ordering::Relaxed);
    }

    #[inline]
    fn sheds_connection(&self, cordoned_since: &mut Option<Moment>) -> bool {
        /// Gives load balancers time to react, and spares clients that come back a handshake for every request.
        const GRACE: Duration = Duration::from_secs(5);
        if !self.snapshot().is_cordoned_here() && !self.shared.drain.is_draining() {
            return false;
        }
        let now = self.world.clock.now();
        now.since(*cordoned_since.get_or_insert(now)) >= GRACE
    }

    async fn pass_through(&self, connection: OpaqueConnection) {
        let client = connection.addresses.source.ip();
        let listener = self.settings.listener_name(connection.listener);
        let is_service = connection.server_name.as_deref().is_none_or(|name| {
            matches!(
                passthrough::termination(self, &self.snapshot(), listener, name, client),
                Termination::Backend
            )
        });
        if is_service {
            Box::pin(service::serve_at_edge(self, connection)).await;
        } else {
            Box::pin(passthrough::forward(self, connection)).await;
        }
    }

    fn challenge(&self, server_name: &str) -> Option<Arc<rustls::ServerConfig>> {
        // The backends of a TLS service answer their own challenges.
        let config = self.settings.certificates.as_ref()?.challenges().tls_config(server_name)?;
        (!matches!(termination::decide(&self.snapshot(), None, server_name, None), Termination::Backend))
            .then_some(config)
    }

    fn listening(&self, intake: Weak<dyn Intake>) {
        // A worker has one ingress.
        let _ = self.intake.set(intake);
    }
}

impl ConnectionReceiver for Gateway {
    async fn receive(self: Rc<Self>, head: &ConnectionHead, offer: ConnectionOffer) {
        let Some(intake) = self.intake.get() else { return offer.refuse(Reason::Draining).await };
        let slot = intake.upgrade().and_then(|intake| intake.reserve());
        // In this order: see `Drain`.
        if !self.shared.drain.admits() {
            offer.refuse(Reason::Draining).await;
        } else if slot.is_none() {
            offer.refuse(Reason::Overloaded).await;
        } else if head.mode == Mode::Http {
            Box::pin(passthrough::receive(&self, intake, head, offer)).await;
        } else {
            Box::pin(service::serve_forwarded(&self, head, offer)).await;
        }
    }
}
