//! Tests of the routes of three nodes, of which one forwards.

use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::detour::{DetourCause, ENVELOPE_BYTES};

const PAYLOAD: &[u8] = b"\x40 an encrypted packet";

fn name(number: u8) -> NodeName {
    format!("node-{number}").parse().unwrap()
}

fn id(number: u8) -> NodeId {
    NodeId::of(&name(number))
}

fn at(number: u8, port: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, number], port))
}

/// Returns the routes of one of three nodes with two workers. Nodes 1 and 3 reach each other through node 2.
fn routes(own: u8, rate: u64) -> Routes {
    let neighbour = |other: u8| Neighbour {
        node: name(other),
        address: MeshAddress { base: at(other, 7400), workers: 2 },
        keys: vec![HopKey::new([own * other; 17])],
        via: (own + other == 4).then(|| id(2)),
        is_cut_off: own == 1,
        whole_bytes_max: 1_200,
        is_dial_only: false,
        is_new: false,
        mappings: Vec::new(),
    };
    Routes::new(&name(own), (1..=3).filter(|other| *other != own).map(neighbour), rate)
}

fn sealed(hop: Hop<'_>, payload: &[u8]) -> Vec<u8> {
    let mut datagram = Vec::new();
    hop.seal(payload, &mut datagram);
    datagram
}

/// Returns what the second worker of node 1 sends to the first worker of node 3.
fn first_leg() -> Vec<u8> {
    sealed(routes(1, 1).departure(2, at(3, 7401)).unwrap(), PAYLOAD)
}

fn forwarded(datagram: &[u8]) -> (SocketAddr, Vec<u8>) {
    let routes = routes(2, 1);
    let Some(Arrival::Forward { hop, payload }) = routes.arrival(datagram) else { panic!("not forwarded") };
    (hop.address, sealed(hop, payload))
}

#[test]
fn datagram_arrives_as_if_it_had_come_directly() {
    assert_eq!(first_leg().len(), PAYLOAD.len() + ENVELOPE_BYTES);
    let (address, datagram) = forwarded(&first_leg());
    assert_eq!(address, at(3, 7401));
    let routes = routes(3, 1);
    let Some(Arrival::Deliver { from, payload }) = routes.arrival(&datagram) else { panic!("not delivered") };
    assert_eq!((from, payload), (at(1, 7402), PAYLOAD));
}

#[test]
fn only_the_ports_of_the_detoured_peer_take_the_detour_and_a_worker_forwards() {
    let routes = routes(1, 1);
    let hop = |address| routes.departure(0, address).map(|hop| hop.address);
    assert!([at(2, 7401), at(2, 7402)].map(Some).contains(&hop(at(3, 7400))));
    assert_eq!(hop(at(3, 7402)), hop(at(3, 7400)));
    assert_eq!(hop("[::ffff:192.0.2.3]:7401".parse().unwrap()), hop(at(3, 7400)));
    assert_eq!([at(3, 7399), at(3, 7403), at(2, 7400), at(4, 7400)].map(hop), [None; 4]);
}

#[test]
fn greeting_counts_only_unchanged_and_at_its_destination() {
    let mut greeting = routes(1, 1).greeting(id(2), 2, 1, 77).unwrap();
    let [second, third] = [2, 3].map(|own| routes(own, 1));
    let Some(Arrival::Greeting { peer, peer_endpoint, own_endpoint, sent_micros }) =
        second.arrival(&greeting)
    else {
        panic!("no greeting")
    };
    assert_eq!((peer, peer_endpoint, own_endpoint, sent_micros), (id(1), 2, 1, 77));
    assert!(third.arrival(&greeting).is_none() && routes(1, 1).arrival(&greeting).is_none());
    *greeting.last_mut().unwrap() += 1;
    assert!(second.arrival(&greeting).is_none());
}

#[test]
fn mapping_is_used_by_its_own_endpoint_and_by_others_only_to_forward() {
    let mapping = Mapping { own_endpoint: 2, peer_endpoint: 1, address: at(9, 50_000), own_ip: None };
    let site = routes(2, 1).neighbour(id(1)).unwrap().clone();
    let site = Neighbour { is_dial_only: true, mappings: vec![mapping], ..site };
    assert_eq!([1, 2].map(|own| site.pinged_endpoint(own)), [Some(at(1, 7401)); 2]);
    let routes = Routes::new(&name(2), [site], 1);
    assert_eq!([1, 2].map(|own| routes.mapping(own, at(1, 7401))), [None, Some(mapping)]);
    assert_eq!([7401, 7402].map(|port| routes.nearest_mapping(1, at(1, port))), [Some(mapping), None]);
    let from = "[::ffff:192.0.2.9]:50000".parse().unwrap();
    assert_eq!([1, 2].map(|own| routes.source(own, from)), [None, Some(at(1, 7401))]);
}

#[test]
fn excluded_node_forwards_nothing() {
    assert!(routes(2, 0).arrival(&first_leg()).is_none());
}

#[test]
fn nothing_is_forwarded_for_a_node_without_a_tunnel_or_to_a_port_outside_the_mesh() {
    let mut without_tunnel = routes(2, 1);
    without_tunnel.neighbours.get_mut(&id(1)).unwrap().as_mut().unwrap().keys.clear();
    assert!(without_tunnel.arrival(&first_leg()).is_none());
    let to_other_port = sealed(routes(1, 1).through(id(2), id(3), 0, 3).unwrap(), PAYLOAD);
    assert!(routes(2, 1).arrival(&to_other_port).is_none());
}

#[test]
fn envelope_in_an_envelope_is_not_forwarded_again() {
    let inner = sealed(routes(1, 1).through(id(3), id(2), 0, 0).unwrap(), PAYLOAD);
    let (_, datagram) = forwarded(&sealed(routes(1, 1).departure(0, at(3, 7401)).unwrap(), &inner));
    assert!(routes(3, 1).arrival(&datagram).is_none());
}

#[test]
fn ping_names_its_path_and_only_its_target_responds() {
    let in_use = Some((DetourCause::Lossy, Duration::from_millis(360)));
    let ping = Echo { kind: EchoKind::Ping, token: 7, target: id(3), in_use, tested_bytes: 1_452 };
    let (_, through) =
        forwarded(&sealed(routes(1, 1).echo_through(id(2), id(3), 0).unwrap(), &ping.encode()));
    for (datagram, path) in [(ping.encode(), None), (through, Some((id(1), id(2))))] {
        let routes = routes(3, 1);
        let arrival = routes.arrival(&datagram);
        assert!(matches!(arrival, Some(Arrival::Ping { echo, detour }) if echo == ping && detour == path));
    }
    assert!(routes(2, 1).arrival(&ping.encode()).is_none());
    assert_eq!([ping.encode().len(), ping.pong().encode().len()], [1_452; 2]);
    assert!(routes(3, 1).arrival(&ping.encode()[..1_451]).is_none(), "a pong is no longer than its ping");
}

#[test]
fn spare_port_takes_only_the_detour_around_a_broken_path() {
    assert_eq!(sealed(routes(1, 1).spare_departure(2, at(3, 7401)).unwrap(), PAYLOAD), first_leg());
    assert!(routes(3, 1).spare_departure(2, at(1, 7401)).is_none());
}

proptest! {
    #[test]
    fn changed_or_truncated_datagram_is_not_forwarded(at in 0..ENVELOPE_BYTES + PAYLOAD.len(), bit in 0..8) {
        let routes = routes(2, 1);
        let mut datagram = first_leg();
        prop_assert!(routes.arrival(&datagram[..at]).is_none());
        datagram[at] ^= 1_u8 << bit;
        prop_assert!(routes.arrival(&datagram).is_none());
    }
}
