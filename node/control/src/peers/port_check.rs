//! Tests the UDP ports between a machine that is about to join and a running node, which dials back.

use std::net::SocketAddr;
use std::time::Duration;

use graticule_gossip_core::MeshAddress;
use graticule_node_base::BodyError;
use graticule_node_config::config::NodeConfig;
use graticule_node_link::tunnel::{self, Dial, TunnelPurpose};
use graticule_node_runtime::task;
use graticule_node_tls::identity::{ExpectedPeer, Identity, PeerIdentity};
use quinn::{Connection, Endpoint};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::streams::exchange_call;
use super::{Link, Mesh};
use crate::peer_calls::{Access, CallRefusal, PeerCall, Reply, encode_call};

/// What a running node reports to a machine that is about to join.
#[derive(Debug, Serialize, Deserialize)]
pub struct PortReport {
    /// The caller's ports with which no handshake was completed.
    pub unreachable: Vec<u16>,
    /// The address of another live node that has the caller's name.
    pub namesake: Option<SocketAddr>,
    /// The number of the responding node's workers.
    pub workers: u16,
    /// Whether its documents come from a history that has begun.
    pub has_history: bool,
    /// The digest of its documents.
    pub policy_digest: String,
    /// Whether it can send requests to a node that only dials out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub serves_dial_only: bool,
}

/// Makes a node dial every port of the caller, who advertises this address.
pub(super) struct DialBack(MeshAddress);

impl PeerCall for DialBack {
    type Reply = PortReport;
    const PREFIX: &'static str = "/v1/dial-back/";

    /// Every member can make nodes dial an address by announcing it.
    fn access(&self) -> Access {
        Access::Member
    }

    fn encode(&self) -> String {
        format!("{}/{}", self.0.base, self.0.workers)
    }

    fn decode(arguments: &str) -> Option<Self> {
        let (base, workers) = arguments.split_once('/')?;
        Some(Self(MeshAddress { base: base.parse().ok()?, workers: workers.parse().ok()? }))
    }
}

/// Makes the node at the other end of a control tunnel dial every port of `own`.
pub async fn request_port_check(connection: &Connection, own: MeshAddress) -> Result<PortReport, BodyError> {
    let answer = exchange_call(connection, &encode_call(&DialBack(own), None), REPORT_BYTES_MAX).await?;
    match answer.status {
        200 => Ok(PortReport::from_answer(answer)?),
        503 => Err("it is testing too many other machines; try again".into()),
        _ => Err("its release cannot test ports; upgrade it".into()),
    }
}

/// Dials every port of `peer` at once. Returns those at which it completes no handshake, in order.
pub async fn unreachable_ports(
    endpoint: &Endpoint,
    identity: &Identity,
    peer: &PeerIdentity,
    address: MeshAddress,
) -> Vec<u16> {
    let first = address.base.port();
    let mut ports: Vec<_> =
        (first..=first.saturating_add(address.workers.min(NodeConfig::WORKERS_MAX))).collect();
    let (sender, mut reached) = mpsc::channel(ports.len());
    for &port in &ports {
        let dial = Dial {
            address: SocketAddr::new(address.base.ip(), port),
            expect: ExpectedPeer::node(peer.node.clone(), peer.region.clone()),
            expected_rtt: EXPECTED_RTT,
            carries: TunnelPurpose::Control,
        };
        let endpoint = endpoint.clone();
        let identity = identity.clone();
        let sender = sender.clone();
        // A task for each handshake keeps polls short.
        task::spawn_detached("port check", async move {
            if let Ok(_connection) = tunnel::dial(&endpoint, &identity, dial, |_| Ok(())).await {
                // The peer completes the handshake later, and would log an immediate close as a refusal.
                tokio::time::sleep(EXPECTED_RTT).await;
                let _ = sender.try_send(port);
            }
        });
    }
    drop(sender);
    while let Some(port) = reached.recv().await {
        ports.retain(|other| *other != port);
    }
    ports
}

impl Mesh {
    pub(super) async fn answer_port_check(
        &self,
        link: &Link,
        call: DialBack,
    ) -> Result<PortReport, CallRefusal> {
        let DialBack(MeshAddress { base: advertised, workers }) = call;
        let base = self.settings.dial.get(&link.peer.node).copied().unwrap_or(advertised);
        let address = MeshAddress { base, workers };
        let _permit = self.port_checks.try_acquire().map_err(|_| CallRefusal::Status(503))?;
        let unreachable = unreachable_ports(&self.endpoint, &self.identity, &link.peer, address).await;
        let snapshot = self.shared.snapshot();
        let view = self.view.borrow();
        let namesake = view.member(&link.peer.node).filter(|member| member.alive);
        let own = view.member(&snapshot.here.node).ok_or(CallRefusal::Status(503))?;
        Ok(PortReport {
            unreachable,
            namesake: namesake.map(|member| member.announcement.mesh.base).filter(|base| *base != advertised),
            workers: own.announcement.mesh.workers,
            has_history: !self.voters().is_empty(),
            policy_digest: snapshot.policy.digest.to_string(),
            serves_dial_only: true,
        })
    }
}

/// Maximum number of machines whose ports a node tests at the same time.
pub(super) const PORT_CHECKS_MAX: usize = 8;
const REPORT_BYTES_MAX: usize = 16 * 1024;
const EXPECTED_RTT: Duration = Duration::from_millis(100);
