//! Tests the limits on handshakes and tunnels.

use super::*;

fn v4(last: u32) -> IpAddr {
    IpAddr::V4(std::net::Ipv4Addr::from(0x0a00_0000 + last))
}

fn entered(knock: HandshakeDecision) -> HandshakePermit {
    match knock {
        HandshakeDecision::Enter(handshake) => handshake,
        other => panic!("{other:?}"),
    }
}

#[test]
fn many_unvalidated_addresses_must_validate_and_do_not_block_others() {
    let limiter = Rc::new(ConnectionLimiter::default());
    let crowd: Vec<_> =
        (0..UNPROVEN_MAX as u32).map(|at| entered(limiter.admit_handshake(v4(at), false))).collect();
    for at in 1_000..100_000 {
        assert!(matches!(limiter.admit_handshake(v4(at), false), HandshakeDecision::Prove));
    }
    let peer = entered(limiter.admit_handshake(v4(7), true));
    assert_eq!(limiter.counts.borrow().handshakes.len(), UNPROVEN_MAX, "nothing is remembered of the others");
    drop(crowd);
    entered(limiter.admit_handshake(v4(8), false));
    drop(peer);
    let counts = limiter.counts.borrow();
    assert_eq!((counts.all, counts.unproven, counts.handshakes.len()), (0, 0, 0));
}

#[test]
fn handshakes_are_limited_per_network() {
    let limiter = Rc::new(ConnectionLimiter::default());
    let crowd: Vec<_> =
        (0..HANDSHAKES_PER_NETWORK_MAX).map(|_| entered(limiter.admit_handshake(v4(1), true))).collect();
    assert!(matches!(limiter.admit_handshake(v4(1), true), HandshakeDecision::Refuse));
    entered(limiter.admit_handshake(v4(2), true));
    drop(crowd);
    entered(limiter.admit_handshake(v4(1), true));
}

#[test]
fn ipv6_addresses_are_limited_by_network() {
    let limiter = Rc::new(ConnectionLimiter::default());
    let address = |last: u128| IpAddr::V6(std::net::Ipv6Addr::from((0x2001_0db8_u128 << 96) + last));
    let _crowd: Vec<_> = (0..HANDSHAKES_PER_NETWORK_MAX as u128)
        .map(|at| entered(limiter.admit_handshake(address(at), true)))
        .collect();
    assert!(matches!(
        limiter.admit_handshake(address(u128::from(u64::MAX)), true),
        HandshakeDecision::Refuse
    ));
    entered(limiter.admit_handshake(address(1 << 64), true));
}

#[test]
fn tunnels_are_limited_per_node() {
    let limiter = Rc::new(ConnectionLimiter::default());
    let (greedy, other): (NodeName, NodeName) = ("greedy".parse().unwrap(), "other".parse().unwrap());
    let mut taken: Vec<_> =
        (0..TUNNELS_PER_NODE_MAX).map(|_| limiter.admit_tunnel(&greedy).unwrap()).collect();
    assert!(limiter.admit_tunnel(&greedy).is_none());
    assert!(limiter.admit_tunnel(&other).is_some());
    taken.pop();
    assert!(limiter.admit_tunnel(&greedy).is_some(), "one has ended");
    drop(taken);
    assert!(limiter.counts.borrow().tunnels.is_empty());
}

#[test]
fn total_number_of_connections_is_limited() {
    let limiter = Rc::new(ConnectionLimiter::default());
    let mut taken: Vec<_> =
        (0..CONNECTIONS_MAX as u32).map(|at| entered(limiter.admit_handshake(v4(at), true))).collect();
    assert!(matches!(limiter.admit_handshake(v4(9_999), true), HandshakeDecision::Refuse));
    taken.pop();
    entered(limiter.admit_handshake(v4(9_999), true));
}

#[tokio::test(start_paused = true)]
async fn log_lines_are_limited_and_omitted_refusals_counted() {
    let limiter = ConnectionLimiter::default();
    let told =
        |count: usize| (0..count).filter_map(|_| limiter.log_permit(Instant::now())).collect::<Vec<_>>();
    assert_eq!(told(1_000), vec![0; LINES_PER_SECOND_MAX as usize]);
    tokio::time::advance(SECOND).await;
    assert_eq!(told(2), [1_000 - u64::from(LINES_PER_SECOND_MAX), 0]);
}
