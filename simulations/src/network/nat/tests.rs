//! Tests of datagrams and connections that meet a NAT.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use quinn::AsyncUdpSocket;
use tokio::time::{sleep, timeout};

use super::{Nat, NatFault};
use crate::testing::{at, connected, datagram, host, ms, receive, udp};
use crate::{Host, Simulation};

const RANDOM: Nat = Nat { has_random_ports: true, idle: Duration::from_secs(30), mtu_bytes: 1_500 };
const INSIDE: &str = "10.0.0.1:7400";
const NEIGHBOUR: &str = "10.0.0.2:7400";
const OUTSIDE: &str = "10.0.0.3:7400";

/// Runs a test with the hosts 1 and 2 behind the router of `office`, and host 3 outside.
fn with_office(nat: Nat, test: impl AsyncFnOnce(Simulation, [Host; 3]) + Send + 'static) {
    Simulation::run(1, move |simulation| async move {
        let hosts = [1, 2, 3].map(|number| host(&simulation, number));
        for host in &hosts[..2] {
            simulation.put_behind_nat(host, "office", nat);
        }
        test(simulation, hosts).await;
    })
    .unwrap();
}

/// Sends a datagram of this size to `to`, and returns its source address if `receiver` gets it.
async fn source_seen(
    sender: &dyn AsyncUdpSocket,
    to: impl ToString,
    receiver: &dyn AsyncUdpSocket,
    bytes: usize,
) -> Option<SocketAddr> {
    sender.try_send(&datagram(&to.to_string(), &vec![0; bytes])).unwrap();
    timeout(ms(100), receive(receiver)).await.ok().map(|(_, meta)| meta.addr)
}

#[test]
fn only_replies_of_the_contacted_address_and_port_come_in() {
    with_office(Nat::default(), async |simulation, [inside, _, outside]| {
        let node = udp(&inside, INSIDE);
        let edge = udp(&outside, OUTSIDE);
        for to in [INSIDE, "198.18.0.1:7400"] {
            assert_eq!(source_seen(&*edge, to, &*node, 1).await, None, "{to}");
        }
        let public = source_seen(&*node, OUTSIDE, &*edge, 1).await.unwrap();
        assert_eq!(public, at("198.18.0.1:7400"));
        assert_eq!(source_seen(&*edge, public, &*node, 1).await, Some(at(OUTSIDE)));
        assert_eq!(source_seen(&*edge, INSIDE, &*node, 1).await, None);
        for stranger in [udp(&outside, "10.0.0.3:7401"), udp(&host(&simulation, 4), "10.0.0.4:7400")] {
            assert_eq!(source_seen(&*stranger, public, &*node, 1).await, None);
        }
    });
}

#[test]
fn port_is_kept_or_random_for_each_destination() {
    for nat in [Nat::default(), RANDOM] {
        with_office(nat, async move |_, [inside, _, outside]| {
            let node = udp(&inside, INSIDE);
            let mut ports = Vec::new();
            for to in [OUTSIDE, OUTSIDE, "10.0.0.3:7401"] {
                ports.push(source_seen(&*node, to, &*udp(&outside, to), 1).await.unwrap().port());
            }
            assert_eq!(ports[0], ports[1]);
            assert_eq!([ports[0] == 7_400, ports[0] == ports[2]], [!nat.has_random_ports; 2], "{ports:?}");
        });
    }
}

#[test]
fn hosts_of_a_site_share_its_address_and_reach_each_other_directly() {
    with_office(Nat::default(), async |_, [inside, neighbour, outside]| {
        let nodes = [udp(&inside, INSIDE), udp(&neighbour, NEIGHBOUR)];
        let edge = udp(&outside, OUTSIDE);
        let first = source_seen(&*nodes[0], OUTSIDE, &*edge, 1).await.unwrap();
        let second = source_seen(&*nodes[1], OUTSIDE, &*edge, 1).await.unwrap();
        assert!(first.ip() == second.ip() && first.port() != second.port(), "{first} and {second}");
        for (public, node) in [first, second].iter().zip(&nodes) {
            assert!(source_seen(&*edge, public, &**node, 1).await.is_some());
        }
        assert_eq!(source_seen(&*nodes[0], NEIGHBOUR, &*nodes[1], 1).await, Some(at(INSIDE)));
    });
}

#[test]
fn only_outgoing_datagrams_keep_a_mapping() {
    with_office(RANDOM, async |_, [inside, _, outside]| {
        let node = udp(&inside, INSIDE);
        let edge = udp(&outside, OUTSIDE);
        let public = source_seen(&*node, OUTSIDE, &*edge, 1).await.unwrap();
        sleep(ms(29_000)).await;
        assert_eq!(source_seen(&*node, OUTSIDE, &*edge, 1).await, Some(public));
        sleep(ms(29_000)).await;
        assert!(source_seen(&*edge, public, &*node, 1).await.is_some());
        sleep(ms(1_000)).await;
        assert_eq!(source_seen(&*edge, public, &*node, 1).await, None);
        assert_ne!(source_seen(&*node, OUTSIDE, &*edge, 1).await.unwrap(), public);
    });
}

#[test]
fn faults_drop_replies_in_flight_and_all_others_until_the_host_sends_again() {
    for (fault, after) in [(NatFault::Flush, "198.18.0.1:7400"), (NatFault::NewAddress, "198.18.0.2:7400")] {
        with_office(Nat::default(), async move |simulation, [inside, _, outside]| {
            let node = udp(&inside, INSIDE);
            let edge = udp(&outside, OUTSIDE);
            let before = source_seen(&*node, OUTSIDE, &*edge, 1).await.unwrap();
            edge.try_send(&datagram(&before.to_string(), b"in flight")).unwrap();
            simulation.disturb_nat("office", fault).unwrap();
            assert_eq!(source_seen(&*edge, before, &*node, 1).await, None);
            assert_eq!(source_seen(&*node, OUTSIDE, &*edge, 1).await, Some(at(after)));
            assert!(source_seen(&*edge, after, &*node, 1).await.is_some());
            assert_eq!(source_seen(&*edge, before, &*node, 1).await.is_some(), fault == NatFault::Flush);
            assert_eq!(simulation.disturb_nat("factory", fault).unwrap_err().kind(), ErrorKind::NotFound);
        });
    }
}

#[test]
fn mtu_applies_in_both_directions_but_not_within_the_site() {
    with_office(Nat { mtu_bytes: 1_280, ..Nat::default() }, async |_, [inside, neighbour, outside]| {
        let node = udp(&inside, INSIDE);
        let edge = udp(&outside, OUTSIDE);
        assert_eq!(source_seen(&*node, OUTSIDE, &*edge, 1_253).await, None);
        let public = source_seen(&*node, OUTSIDE, &*edge, 1_252).await.unwrap();
        assert_eq!(source_seen(&*edge, public, &*node, 1_253).await, None);
        assert!(source_seen(&*edge, public, &*node, 1_252).await.is_some());
        assert!(source_seen(&*node, NEIGHBOUR, &*udp(&neighbour, NEIGHBOUR), 1_472).await.is_some());
    });
}

#[test]
fn host_of_another_site_is_not_reached_at_its_private_address() {
    with_office(Nat::default(), async |simulation, [inside, _, outside]| {
        simulation.put_behind_nat(&outside, "factory", Nat::default());
        let office = udp(&inside, INSIDE);
        let factory = udp(&outside, OUTSIDE);
        assert_eq!(source_seen(&*office, OUTSIDE, &*factory, 1).await, None);
        assert_eq!(source_seen(&*factory, INSIDE, &*office, 1).await, None);
    });
}

#[test]
fn tcp_connections_are_opened_only_from_inside() {
    with_office(Nat::default(), async |_, [inside, neighbour, outside]| {
        connected(&inside, &outside).await;
        connected(&neighbour, &inside).await;
        let _listener = inside.world().net.listen(at("0.0.0.0:80"), false).unwrap();
        for to in ["10.0.0.1:80", "198.18.0.1:80"] {
            let error = outside.world().net.connect(at(to)).await.err().unwrap();
            assert_eq!(error.kind(), ErrorKind::NetworkUnreachable, "{to}");
        }
    });
}
