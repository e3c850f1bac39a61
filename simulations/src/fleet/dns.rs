//! Asks the fleet's name servers, as the resolvers of clients and of the CA do.

use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use graticule_node_runtime::world::{Datagram, World};
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, Record, RecordType};
use quinn::udp::RecvMeta;
use tokio::time::timeout;

use crate::plan::DNS_PORT;

/// Returns the answer of the first server that has one. Servers that fail move to the end of the list.
pub(crate) async fn query(
    world: &World,
    servers: &mut [IpAddr],
    name: &str,
    kind: RecordType,
) -> io::Result<Vec<Record>> {
    // Each attempt has its own port, so ids need not differ.
    let mut message = Message::new(0, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_ascii(name).map_err(io::Error::other)?, kind));
    let contents = message.to_vec().map_err(io::Error::other)?;
    for _ in 0..servers.len() {
        let socket = world.net.bind_datagrams((Ipv4Addr::UNSPECIFIED, 0).into(), false)?;
        socket.send(&[Datagram {
            destination: (servers[0], DNS_PORT).into(),
            source: None,
            contents: contents.clone(),
        }]);
        let mut buffer = [0; 512];
        let mut meta = [RecvMeta::default()];
        let receiving = poll_fn(|cx| socket.poll_receive(cx, &mut [IoSliceMut::new(&mut buffer)], &mut meta));
        if let Ok(Ok(_)) = timeout(ATTEMPT_TIMEOUT, receiving).await {
            let response = Message::from_vec(&buffer[..meta[0].len]).map_err(io::Error::other)?;
            if matches!(response.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain) {
                return Ok(response.answers);
            }
        }
        servers.rotate_left(1);
    }
    Err(io::Error::other("no name server has answered"))
}

const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(800);
