//! Tests a tunnel whose dialler is behind a NAT.

use std::cell::Cell;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use graticule_node_mesh::packet_size::DATAGRAM_BYTES_MAX;
use graticule_node_tls::identity::testing::{authority, identity};
use tokio::net::UdpSocket;
use tokio::time::sleep;

use crate::testing::{LOOPBACK, dial_to, endpoint, eventually, run};
use crate::tunnel::{self, Dial};

/// What a NAT does with the dialler's datagrams.
#[derive(Clone, Copy)]
enum Mapping {
    Usual,
    /// They leave from a port whose answers are not forwarded.
    Stray,
    Dropping,
}

struct Nat {
    inside: UdpSocket,
    usual: UdpSocket,
    stray: UdpSocket,
    mapping: Cell<Mapping>,
}

impl Nat {
    async fn bind() -> Self {
        let bind = async || UdpSocket::bind(LOOPBACK).await.unwrap();
        Self {
            inside: bind().await,
            usual: bind().await,
            stray: bind().await,
            mapping: Cell::new(Mapping::Usual),
        }
    }

    async fn forward(&self, dialler: SocketAddr, acceptor: SocketAddr) {
        let mut outgoing = vec![0; DATAGRAM_BYTES_MAX.into()];
        let mut incoming = outgoing.clone();
        loop {
            tokio::select! {
                Ok(bytes) = self.inside.recv(&mut outgoing) => {
                    let socket = match self.mapping.get() {
                        Mapping::Usual => &self.usual,
                        Mapping::Stray => &self.stray,
                        Mapping::Dropping => continue,
                    };
                    socket.send_to(&outgoing[..bytes], acceptor).await.unwrap();
                }
                Ok(bytes) = self.usual.recv(&mut incoming) => {
                    self.inside.send_to(&incoming[..bytes], dialler).await.unwrap();
                }
            }
        }
    }
}

#[test]
fn tunnel_continues_at_its_old_address_if_a_new_one_does_not_answer() {
    // The order in which the acceptor's timers expire differs from one tunnel to the next.
    run(join_all((0..16).map(|_| send_from_stray_port())));
}

async fn send_from_stray_port() {
    let authority = authority("atlas");
    let edge = identity(&authority, "us", "edge-1");
    let at_edge = endpoint(&edge);
    let at_node = endpoint(&identity(&authority, "eu", "node-1"));
    let nat = Nat::bind().await;
    let sending = async {
        let dial = Dial { address: nat.inside.local_addr().unwrap(), ..dial_to(&at_node) };
        let accepting = async { at_node.accept().await.unwrap().await.unwrap() };
        let (dialled, accepted) = tokio::join!(tunnel::dial(&at_edge, &edge, dial, |_| Ok(())), accepting);
        let dialled = dialled.unwrap().0;
        sleep(SETTLING).await;

        nat.mapping.set(Mapping::Stray);
        let (mut request, _response) = dialled.open_bi().await.unwrap();
        request.write_all(&BODY).await.unwrap();
        nat.stray.recv(&mut [0]).await.unwrap();
        sleep(Duration::from_millis(10)).await;
        nat.mapping.set(Mapping::Dropping);
        let usual = nat.usual.local_addr().unwrap();
        eventually("the new address is given up", || accepted.remote_address() == usual).await;
        sleep(SETTLING).await;

        nat.mapping.set(Mapping::Usual);
        request.finish().unwrap();
        let (_, mut received) = accepted.accept_bi().await.unwrap();
        assert_eq!(received.read_to_end(BODY.len()).await.unwrap(), BODY);
    };
    tokio::select! {
        () = sending => {}
        () = nat.forward(at_edge.local_addr().unwrap(), at_node.local_addr().unwrap()) => {}
    }
}

/// The acceptor may send only three times as much as it has received from an address that is not validated.
const BODY: [u8; 10_000] = [7; _];
/// Long enough for what is in flight to be acknowledged, or for its timer to expire.
const SETTLING: Duration = Duration::from_millis(500);

#[test]
fn datagram_leaves_a_new_socket_of_the_kernel() {
    run(async {
        let receiver = UdpSocket::bind(LOOPBACK).await.unwrap();
        let address = receiver.local_addr().unwrap();
        let world = graticule_node_runtime::world::World::system();
        super::send_from_new_port(&world, address.ip(), address, b"knock").unwrap();
        assert_eq!(receiver.recv(&mut [0; 16]).await.unwrap(), 5);
    });
}
