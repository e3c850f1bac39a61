//! Tests which peers are admitted, and which reasons both ends report for a refusal.

use std::cell::{Cell, RefCell};
use std::io::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use graticule_node_tls::identity::testing::{
    Machine, authority, configs_of_0_4_0, identity, issued, node_of, today,
};

use super::*;
use crate::testing::{LOOPBACK, dial_to, endpoint, policy, run};

const DAY: Duration = Duration::from_hours(24);

fn peer(node: &str, region: &str) -> PeerIdentity {
    identity(&authority("atlas"), region, node).own()
}

fn fleet() -> Fleet {
    policy(&[]).fleet
}

#[test]
fn only_known_nodes_with_valid_certificates_are_admitted() {
    let fleet = fleet();
    let own = "edge-1".parse().unwrap();
    let admitted = |node: &str, region: &str, now| admit(&fleet, &own, &peer(node, region), now);
    assert_eq!(admitted("node-1", "eu", today()), Ok(()));
    assert_eq!(admitted("thief", "eu", today()), Err(refusal::REVOKED));
    assert_eq!(admitted("node-1", "mars", today()), Err(refusal::UNKNOWN_REGION));
    assert_eq!(admitted("edge-1", "eu", today()), Err(refusal::SAME_NAME));
    assert_eq!(admitted("node-1", "eu", today() + DAY * 91), Err(refusal::EXPIRED));
}

/// Returns the error at one end, and the refusal that the other end receives, if one end refuses the
/// peer.
async fn refused_with(refusal: PeerRefusal, by_dialler: bool) -> (String, Option<PeerRefusal>) {
    let authority = authority("atlas");
    let edge = identity(&authority, "us", "edge-1");
    let node = identity(&authority, "eu", "node-1");
    let at_edge = endpoint(&edge);
    let at_node = endpoint(&node);
    let accepting = at_node.clone();
    let at_acceptor = Rc::new(RefCell::new(None));
    let seen = Rc::clone(&at_acceptor);
    let _accepting = task::spawn("accepting", async move {
        let admit = move |_: &PeerIdentity| if by_dialler { Ok(()) } else { Err(refusal) };
        accept(accepting, None, admit, move |connection, _| {
            let seen = Rc::clone(&seen);
            async move { *seen.borrow_mut() = PeerRefusal::of(&connection.closed().await) }
        })
        .await;
    });
    let admit = |_: &PeerIdentity| if by_dialler { Err(refusal) } else { Ok(()) };
    match dial(&at_edge, &edge, dial_to(&at_node), admit).await {
        Ok((connection, _)) => {
            let error = connection.closed().await;
            (close_text(&error), PeerRefusal::of(&error))
        }
        Err(error) => {
            for _ in 0..1_000 {
                if at_acceptor.borrow().is_some() {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            (error.to_string(), at_acceptor.take())
        }
    }
}

#[test]
fn both_ends_report_reason_of_refusal() {
    run(async {
        for refusal in [refusal::REVOKED, refusal::UNKNOWN_REGION, refusal::SAME_NAME, refusal::OTHER_REGION]
        {
            for by_dialler in [true, false] {
                let (text, other_end) = refused_with(refusal, by_dialler).await;
                assert!(text.contains(refusal.text()), "{text}");
                assert_eq!(other_end, Some(refusal), "by the dialler: {by_dialler}");
            }
        }
    });
}

#[test]
fn tunnel_is_closed_when_peer_is_revoked() {
    run(async {
        let pair = crate::testing::pair().await;
        let revoked = Cell::new(false);
        let admit = |_: &PeerIdentity| if revoked.get() { Err(refusal::REVOKED) } else { Ok(()) };
        let peer = pair.edge.identity.own();
        let standing = until_closed(&pair.node.connection, &peer, admit);
        let revoking = async {
            tokio::time::sleep(STANDING_CHECK_INTERVAL * 3 / 2).await;
            assert!(pair.node.connection.close_reason().is_none(), "it stands while it may");
            revoked.set(true);
        };
        let (reason, ()) = tokio::join!(standing, revoking);
        assert_eq!(reason, refusal::REVOKED.text());
        assert_eq!(PeerRefusal::of(&pair.edge.connection.closed().await), Some(refusal::REVOKED));
    });
}

#[test]
fn tunnel_is_closed_when_certificate_expires() {
    run(async {
        let pair = crate::testing::pair().await;
        let fleet = fleet();
        let own = pair.node.identity.own().node;
        let peer = pair.edge.identity.own();
        let now = Cell::new(peer.not_after - Duration::from_secs(1));
        let standing = until_closed(&pair.node.connection, &peer, |peer: &PeerIdentity| {
            admit(&fleet, &own, peer, now.get())
        });
        let passing = async {
            tokio::time::sleep(STANDING_CHECK_INTERVAL * 3 / 2).await;
            now.set(peer.not_after);
        };
        let (reason, ()) = tokio::join!(standing, passing);
        assert_eq!(reason, refusal::EXPIRED.text());
    });
}

#[test]
fn close_reason_of_peer_is_returned() {
    run(async {
        let pair = crate::testing::pair().await;
        pair.node.connection.close(VarInt::from_u32(7), b"not today");
        let peer = pair.node.identity.own();
        let reason = until_closed(&pair.edge.connection, &peer, |_| Ok(())).await;
        assert!(reason.contains("not today"), "{reason}");
    });
}

#[test]
fn dial_is_restarted_for_returning_peer_unless_handshake_is_in_progress() {
    run(async {
        let dials = Cell::new(0);
        // The first dial completes after this time, or never if it is `None`. The second one completes
        // immediately.
        let dialled = async |answered_ms: Option<u64>| {
            dials.set(0);
            let dial = || async {
                dials.set(dials.get() + 1);
                match (dials.get(), answered_ms) {
                    (1, Some(answered_ms)) => tokio::time::sleep(Duration::from_millis(answered_ms)).await,
                    (1, None) => std::future::pending().await,
                    _ => {}
                }
                dials.get()
            };
            let back = || tokio::time::sleep(Duration::from_millis(20));
            dial_with_restart(dial, back, Duration::from_millis(50)).await
        };
        assert_eq!(dialled(None).await, 2);
        assert_eq!(dialled(Some(1)).await, 1, "the peer did not come back");
        assert_eq!(dialled(Some(60)).await, 1, "its handshake was under way");
    });
}

#[test]
fn slow_handshake_completes_although_the_peer_keeps_returning() {
    run(async {
        let dial = || tokio::time::sleep(HANDSHAKE_TIME * 3);
        let dialling = dial_with_restart(dial, || async {}, Duration::ZERO);
        assert!(timeout(CONNECT_DEADLINE, dialling).await.is_ok());
    });
}

#[test]
fn unreachable_peer_causes_timeout() {
    run(async {
        let edge = identity(&authority("atlas"), "us", "edge-1");
        let silent_socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let dial_silent = Dial {
            address: silent_socket.local_addr().unwrap(),
            expected_rtt: Duration::ZERO,
            carries: TunnelPurpose::Control,
            expect: ExpectedPeer::ANY,
        };
        let error = dial(&endpoint(&edge), &edge, dial_silent, |_| Ok(())).await.unwrap_err();
        assert_eq!(error, PeeringError::Silent { waited: CONNECT_DEADLINE });
        assert!(error.to_string().contains("UDP is blocked"), "{error}");
    });
}

#[test]
fn certificate_of_other_authority_or_node_is_refused() {
    run(async {
        let authority = authority("atlas");
        let edge = identity(&authority, "us", "edge-1");
        let node = identity(&authority, "eu", "node-1");
        let at_edge = endpoint(&edge);
        let at_node = endpoint(&node);
        let serving = at_node.clone();
        let _accepting =
            task::spawn("accepting", accept(serving, None, |_| Ok(()), |_, _| std::future::pending()));
        let other = ExpectedPeer::node("node-2".parse().unwrap(), "eu".parse().unwrap());
        let error = dial(&at_edge, &edge, Dial { expect: other, ..dial_to(&at_node) }, |_| Ok(()));
        assert!(matches!(error.await, Err(PeeringError::Refused(text)) if text.contains("node-2")));

        let theirs = graticule_node_tls::identity::testing::authority("atlas");
        let both = format!("{}{}", authority.certificate(), theirs.certificate());
        let (_machine, stranger): (Machine, _) = node_of(&issued(&theirs, "us", "edge-1"), &both);
        let at_stranger = endpoint(&stranger);
        let dialled = dial(&at_stranger, &stranger, dial_to(&at_node), |_| Ok(())).await;
        let text = match dialled {
            Ok((connection, _)) => close_text(&connection.closed().await),
            Err(error) => error.to_string(),
        };
        assert!(text.contains("authority"), "{text}");
    });
}

/// Collects the lines of the log.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[test]
fn node_before_0_5_0_is_refused_and_named_once_in_the_log() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    run(async {
        let authority = authority("atlas");
        let old = identity(&authority, "us", "old-1");
        let at_old = endpoint(&old);
        let at_node = endpoint(&identity(&authority, "eu", "node-1"));
        let address = at_node.local_addr().unwrap();
        let _accepting =
            task::spawn("accepting", accept(at_node, None, |_| Ok(()), |_, _| std::future::pending()));
        for _ in 0..3 {
            let (_, config) = configs_of_0_4_0(&old);
            let connection = at_old.connect_with(config, address, SERVER_NAME).unwrap().await.unwrap();
            assert_eq!(PeerRefusal::of(&connection.closed().await), Some(refusal::UNSUPPORTED_RELEASE));
        }
    });
    let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    assert_eq!(text.lines().count(), 1, "{text}");
    for part in ["old-1", "127.0.0.1", "upgrade it through 0.5.0"] {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn dial_to_a_node_before_0_5_0_says_to_upgrade_it() {
    run(async {
        let authority = authority("atlas");
        let edge = identity(&authority, "us", "edge-1");
        let (server, _) = configs_of_0_4_0(&identity(&authority, "eu", "old-1"));
        let at_old = Endpoint::server(server, LOOPBACK).unwrap();
        let at_edge = endpoint(&edge);
        let accepting = async { at_old.accept().await.unwrap().await };
        let (dialled, _) = tokio::join!(dial(&at_edge, &edge, dial_to(&at_old), |_| Ok(())), accepting);
        let error = dialled.unwrap_err().to_string();
        assert!(error.contains("upgrade it through 0.5.0"), "{error}");
    });
}

/// Without it, a node of 0.5.0 announces the small window.
#[test]
fn first_connection_id_of_a_request_tunnel_offers_credit() {
    run(async {
        let authority = authority("atlas");
        let edge = identity(&authority, "us", "edge-1");
        let at_edge = endpoint(&edge);
        let at_node = endpoint(&identity(&authority, "eu", "node-1"));
        let accepting = async {
            let incoming = at_node.accept().await.unwrap();
            assert!(incoming.orig_dst_cid().starts_with(b"credit/1"));
            incoming.await.unwrap()
        };
        let (dialled, _accepted) =
            tokio::join!(dial(&at_edge, &edge, dial_to(&at_node), |_| Ok(())), accepting);
        dialled.unwrap();
    });
}

/// Returns the first packets of `count` handshakes.
async fn first_packets(count: usize) -> Vec<Vec<u8>> {
    let identity = identity(&authority("atlas"), "us", "stranger-1");
    let silent = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let dialling = endpoint(&identity);
    let dial = || {
        let config = identity.client_config(ExpectedPeer::ANY).unwrap();
        dialling.connect_with(config, silent.local_addr().unwrap(), SERVER_NAME).unwrap()
    };
    let _dials: Vec<_> = (0..count).map(|_| dial()).collect();
    let mut seen = std::collections::BTreeSet::new();
    let mut packets = Vec::new();
    let mut packet = [0; 2_048];
    while seen.len() < count {
        let length = silent.recv(&mut packet).await.unwrap();
        let id_end = 6 + usize::from(packet[5]);
        if seen.insert(packet[6..id_end].to_vec()) {
            packets.push(packet[..length].to_vec());
        }
    }
    packets
}

/// Starts `count` handshakes with `target`, each from a separate port, and never continues them.
async fn strangers(target: std::net::SocketAddr, count: usize) -> Vec<tokio::net::UdpSocket> {
    let mut sockets = Vec::new();
    for packet in first_packets(count).await {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.send_to(&packet, target).await.unwrap();
        sockets.push(socket);
    }
    sockets
}

#[test]
fn unfinished_handshakes_do_not_block_peers() {
    run(async {
        let authority = authority("atlas");
        let edge = identity(&authority, "us", "edge-1");
        let node = identity(&authority, "eu", "node-1");
        let at_edge = endpoint(&edge);
        let at_node = endpoint(&node);
        let served = Rc::new(Cell::new(0));
        let counted = Rc::clone(&served);
        let accepting = accept(
            at_node.clone(),
            None,
            |_| Ok(()),
            move |connection, _| {
                counted.set(counted.get() + 1);
                async move { drop(connection.closed().await) }
            },
        );
        let _accepting = task::spawn("accepting", accepting);
        let crowd = strangers(at_node.local_addr().unwrap(), 100).await;
        let (connection, _) = dial(&at_edge, &edge, dial_to(&at_node), |_| Ok(())).await.unwrap();
        crate::testing::eventually("it is served", || served.get() == 1).await;
        drop((connection, crowd));
    });
}

#[test]
fn handshake_that_times_out_is_not_reported_as_a_refused_peer() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber =
        tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).with_writer(move || writer.clone());
    let _guard = tracing::subscriber::set_default(subscriber.finish());
    let text = || String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
    run(async {
        let at_node = endpoint(&identity(&authority("atlas"), "eu", "node-1"));
        let address = at_node.local_addr().unwrap();
        let _accepting =
            task::spawn("accepting", accept(at_node, None, |_| Ok(()), |_, _| std::future::pending()));
        let _silent = strangers(address, 1).await;
        tokio::time::sleep(CONNECT_DEADLINE).await;
        crate::testing::eventually("it times out", || text().contains("a handshake has timed out")).await;
    });
    assert!(!text().contains("refused a peer"), "{}", text());
}

#[test]
fn unauthentic_packets_are_not_reported_as_refused_peers() {
    static LINES: AtomicUsize = AtomicUsize::new(0);
    let count_line = || {
        LINES.fetch_add(1, Ordering::Relaxed);
        std::io::stderr()
    };
    let _guard = tracing::subscriber::set_default(tracing_subscriber::fmt().with_writer(count_line).finish());
    run(async {
        let authority = authority("atlas");
        let edge = identity(&authority, "us", "edge-1");
        let node = identity(&authority, "eu", "node-1");
        let at_edge = endpoint(&edge);
        let at_node = endpoint(&node);
        let _accepting = task::spawn(
            "accepting",
            accept(at_node.clone(), None, |_| Ok(()), |_, _| std::future::pending()),
        );
        let packets = first_packets(40).await;
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for mut packet in packets {
            // Changes the encrypted part. Header protection still yields a valid header for one in four
            // packets.
            packet.iter_mut().skip(64).for_each(|byte| *byte = !*byte);
            socket.send_to(&packet, at_node.local_addr().unwrap()).await.unwrap();
        }
        dial(&at_edge, &edge, dial_to(&at_node), |_| Ok(())).await.unwrap();
    });
    assert_eq!(LINES.load(Ordering::Relaxed), 0, "lines in the log");
}
