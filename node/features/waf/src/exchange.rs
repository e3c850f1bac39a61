//! Sends one message to a firewall engine, and reads its reply.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use graticule_node_runtime::world::Net;
use graticule_node_waf_core::Health;
use graticule_node_waf_core::protocol::{self, ProtocolError, Reply};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

/// Why an engine gave no reply.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("it closes the connection without a verdict")]
    Closed,
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
}

/// The caller must set a deadline for the reply.
pub async fn exchange(net: &dyn Net, engine: SocketAddr, message: &[u8]) -> Result<Reply, EngineError> {
    let connected = timeout(CONNECT_TIMEOUT, net.connect(engine)).await;
    let mut stream =
        connected.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())).map_err(EngineError::Connect)?;
    // An engine may refuse a request before it has read all of it.
    let is_sent = stream.write_all(message).await.is_ok();
    let mut received = Vec::with_capacity(1_024);
    while stream.read_buf(&mut received).await.is_ok_and(|bytes| bytes > 0) {
        match protocol::decode(&received)? {
            Some(Reply::Scored(..)) if !is_sent => break,
            Some(reply) => return Ok(reply),
            None => {}
        }
    }
    Err(EngineError::Closed)
}

/// Finds out whether an engine runs and has rules. Returns the ids of those that can be skipped, if it names them.
pub async fn probe(net: &dyn Net, engine: SocketAddr) -> (Health, BTreeSet<u32>) {
    let probing = async {
        for _ in 0..PROBE_ATTEMPTS_MAX {
            match exchange(net, engine, protocol::PROBE).await {
                // Another request may have killed the process that had accepted the probe.
                Err(EngineError::Closed) => {}
                result => return result,
            }
        }
        Err(EngineError::Closed)
    };
    let Ok(reply) = timeout(PROBE_TIMEOUT, probing).await else {
        return (Health::Stalled, BTreeSet::new());
    };
    let rules = match &reply {
        Ok(Reply::Scored(_, details)) => details.known_rules.clone(),
        _ => BTreeSet::new(),
    };
    let health = match reply.and_then(|reply| Ok(protocol::check_probe(&reply)?)) {
        Ok(()) => Health::Up,
        // A flood can use up the ports or descriptors of this node.
        Err(EngineError::Connect(error)) if !UNREACHABLE.contains(&error.kind()) => Health::Stalled,
        Err(error) => Health::Down(error.to_string()),
    };
    (health, rules)
}

const UNREACHABLE: [ErrorKind; 6] = [
    ErrorKind::ConnectionRefused,
    ErrorKind::ConnectionReset,
    ErrorKind::HostUnreachable,
    ErrorKind::NetworkUnreachable,
    ErrorKind::PermissionDenied,
    ErrorKind::TimedOut,
];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_ATTEMPTS_MAX: usize = 3;
