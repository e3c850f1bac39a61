//! Tests of TCP connections over the simulated network.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use crate::Simulation;
use crate::testing::{accept, at, connected, host, pair};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

fn kind<T>(result: std::io::Result<T>) -> std::io::ErrorKind {
    result.err().expect("an error").kind()
}

/// Asserts a duration, with a tolerance of the timer's resolution of 1 ms for each of `steps`.
#[track_caller]
fn assert_took(taken: Duration, expected: Duration, steps: u32) {
    assert!((expected..=expected + MS * steps).contains(&taken), "{taken:?}, expected {expected:?}");
}

async fn echo(request: Request<Incoming>) -> hyper::Result<Response<Full<Bytes>>> {
    Ok(Response::new(Full::new(request.into_body().collect().await?.to_bytes())))
}

#[test]
fn http_requests_take_the_expected_round_trips() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 50);
        let listener = server.world().net.listen(at("0.0.0.0:80"), false).unwrap();
        spawn_local(async move {
            let (stream, _) = accept(&*listener).await;
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service_fn(echo))
                .await
                .unwrap();
        });
        let stream = client.world().net.connect(at("10.0.0.2:80")).await.unwrap();
        assert_took(simulation.elapsed(), 100 * MS, 1);
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        spawn_local(connection);
        for number in 1..=3u32 {
            let body = Full::new(Bytes::from(format!("hello {number}")));
            let request = Request::post("/").header("host", "test").body(body).unwrap();
            let response = sender.send_request(request).await.unwrap();
            let echoed = response.into_body().collect().await.unwrap().to_bytes();
            assert_eq!(echoed, format!("hello {number}"));
            assert_took(simulation.elapsed(), 100 * MS * (number + 1), 1 + number);
        }
    })
    .unwrap();
}

#[test]
fn both_endpoints_see_the_correct_addresses() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 5);
        for (listening, dialled, peer) in [
            ("0.0.0.0:80", "10.0.0.2:80", "10.0.0.1"),
            ("[::]:81", "10.0.0.2:81", "::ffff:10.0.0.1"),
            ("[::]:82", "[fd00::2]:82", "fd00::1"),
        ] {
            let listener = server.world().net.listen(at(listening), false).unwrap();
            assert_eq!(listener.local_address().unwrap(), at(listening));
            let _stream = client.world().net.connect(at(dialled)).await.unwrap();
            let (_, from) = accept(&*listener).await;
            assert_eq!(from.ip().to_string(), peer, "{dialled}");
        }
        let listener = server.world().net.listen(at("127.0.0.1:0"), false).unwrap();
        let loopback = listener.local_address().unwrap();
        assert_ne!(loopback.port(), 0);
        server.world().net.connect(loopback).await.unwrap();
        assert_eq!(accept(&*listener).await.1.ip(), loopback.ip());
        assert_eq!(
            kind(client.world().net.connect(loopback).await),
            std::io::ErrorKind::ConnectionRefused,
            "every host has its own loopback"
        );
    })
    .unwrap();
}

#[test]
fn connecting_without_a_listener_is_refused_after_a_round_trip() {
    Simulation::run(1, |simulation| async move {
        let (client, _server) = pair(&simulation, 30);
        let result = client.world().net.connect(at("10.0.0.2:80")).await;
        assert_eq!(kind(result), std::io::ErrorKind::ConnectionRefused);
        assert_took(simulation.elapsed(), 60 * MS, 2);
        let result = client.world().net.connect(at("192.0.2.1:80")).await;
        assert_eq!(kind(result), std::io::ErrorKind::NetworkUnreachable);
    })
    .unwrap();
}

#[test]
fn connecting_to_a_crashed_host_waits_until_it_is_up() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 30);
        server.crash();
        let net = client.world().net;
        let connect = net.connect(at("10.0.0.2:80"));
        tokio::pin!(connect);
        assert!(timeout(2 * SECOND, &mut connect).await.is_err());
        server.start();
        let _listener = server.world().net.listen(at("10.0.0.2:80"), false).unwrap();
        connect.await.unwrap();
        assert!(simulation.elapsed() < 5 * SECOND, "a repeated SYN is delivered");
    })
    .unwrap();
}

#[test]
fn connecting_to_a_host_that_stays_down_times_out() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 30);
        server.crash();
        let result = client.world().net.connect(at("10.0.0.2:80")).await;
        assert_eq!(kind(result), std::io::ErrorKind::TimedOut);
        assert_took(simulation.elapsed(), 127 * SECOND, 1);
    })
    .unwrap();
}

#[test]
fn each_direction_closes_independently() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 10);
        let (mut near, mut far) = connected(&client, &server).await;
        near.write_all(b"question").await.unwrap();
        near.shutdown().await.unwrap();
        assert_eq!(kind(near.write(b"more").await), std::io::ErrorKind::BrokenPipe);
        let mut read = String::new();
        far.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, "question");
        far.write_all(b"answer").await.unwrap();
        drop(far);
        read.clear();
        near.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, "answer");
    })
    .unwrap();
}

#[test]
fn dropping_an_endpoint_notifies_its_peer() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 10);
        let (near, mut far) = connected(&client, &server).await;
        drop(near);
        assert_eq!(far.read(&mut [0; 8]).await.unwrap(), 0, "the peer has closed its sending direction");
        far.write_all(b"discarded").await.unwrap();
        sleep(25 * MS).await;
        assert_eq!(kind(far.write(b"again").await), std::io::ErrorKind::ConnectionReset);

        let (near, mut far) = connected_on(&client, &server, 81).await;
        far.write_all(b"unread").await.unwrap();
        sleep(25 * MS).await;
        drop(near);
        assert_eq!(kind(far.read(&mut [0; 8]).await), std::io::ErrorKind::ConnectionReset);
    })
    .unwrap();
}

#[test]
fn a_reset_is_reported_without_a_reader_but_an_end_of_stream_is_not() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 10);
        let listener = server.world().net.listen(at("10.0.0.2:80"), false).unwrap();
        for resets in [true, false] {
            let mut near = client.world().net.connect(at("10.0.0.2:80")).await.unwrap();
            let mut arrival = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
            near.write_all(b"unread").await.unwrap();
            if resets {
                arrival.stream.write_all(b"unread, too").await.unwrap();
                sleep(25 * MS).await;
            }
            drop(near);
            let notified = timeout(SECOND, arrival.reset).await;
            assert_eq!(notified.is_ok(), resets);
        }
    })
    .unwrap();
}

async fn connected_on(
    client: &crate::Host,
    server: &crate::Host,
    port: u16,
) -> (graticule_node_runtime::world::Stream, graticule_node_runtime::world::Stream) {
    let to = SocketAddr::new(server.addresses()[0], port);
    let listener = server.world().net.listen(to, false).unwrap();
    let near = client.world().net.connect(to).await.unwrap();
    (near, accept(&*listener).await.0)
}

#[test]
fn a_crash_causes_silence_and_a_restart_a_reset() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 10);
        let (mut near, mut far) = connected(&client, &server).await;
        server.crash();
        assert!(timeout(Duration::from_mins(1), near.read(&mut [0; 8])).await.is_err());
        near.write_all(b"unanswered").await.unwrap();
        assert!(timeout(SECOND, near.read(&mut [0; 8])).await.is_err());
        assert!(
            timeout(SECOND, far.read(&mut [0; 8])).await.is_err(),
            "the crashed process receives nothing"
        );
        assert!(timeout(SECOND, far.write_all(b"ghost")).await.is_err());
        server.start();
        let reset = timeout(Duration::from_secs(10), near.read(&mut [0; 8])).await.unwrap();
        assert_eq!(kind(reset), std::io::ErrorKind::ConnectionReset);
    })
    .unwrap();
}

#[test]
fn sockets_from_before_a_crash_stay_dead() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 10);
        let old = server.world();
        let old_listener = old.net.listen(at("10.0.0.2:80"), false).unwrap();
        server.crash();
        server.start();
        assert_eq!(kind(old.net.listen(at("10.0.0.2:81"), false)), std::io::ErrorKind::NetworkDown);
        assert_eq!(kind(old.net.connect(at("10.0.0.1:80")).await), std::io::ErrorKind::NetworkDown);
        let new_listener = server.world().net.listen(at("10.0.0.2:80"), false).unwrap();
        let _stream = client.world().net.connect(at("10.0.0.2:80")).await.unwrap();
        assert!(timeout(SECOND, accept(&*old_listener)).await.is_err());
        drop(old_listener);
        accept(&*new_listener).await;
    })
    .unwrap();
}

#[test]
fn closing_a_listener_resets_its_backlog_and_frees_its_address() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 10);
        let net = server.world().net;
        let to = at("10.0.0.2:80");
        let listener = net.listen(to, false).unwrap();
        assert_eq!(kind(net.listen(to, false)), std::io::ErrorKind::AddrInUse);
        let mut near = client.world().net.connect(to).await.unwrap();
        drop(listener);
        assert_eq!(kind(near.read(&mut [0; 8]).await), std::io::ErrorKind::ConnectionReset);
        assert_eq!(kind(client.world().net.connect(to).await), std::io::ErrorKind::ConnectionRefused);
        net.listen(to, false).unwrap();
    })
    .unwrap();
}

#[test]
fn an_abandoned_connection_attempt_leaves_no_state() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 10);
        let listener = server.world().net.listen(at("10.0.0.2:80"), false).unwrap();
        let net = client.world().net;
        let connect = net.connect(at("10.0.0.2:80"));
        assert!(timeout(15 * MS, connect).await.is_err(), "the answer takes 20 ms");
        let (mut far, _) = accept(&*listener).await;
        assert_eq!(kind(far.read(&mut [0; 8]).await), std::io::ErrorKind::ConnectionReset);
        drop(far);
        assert_eq!(simulation.tcp_connections(), 0);
    })
    .unwrap();
}

#[test]
fn a_stalled_reader_blocks_the_writer() {
    Simulation::run(1, |simulation| async move {
        simulation.set_tcp_window(10_000);
        let (client, server) = pair(&simulation, 10);
        let (mut near, mut far) = connected(&client, &server).await;
        let flood = vec![7; 50_000];
        let written = timeout(SECOND, near.write_all(&flood)).await;
        assert!(written.is_err(), "the window is full");
        let mut arrived = vec![0; 20_000];
        let read = far.read(&mut arrived).await.unwrap();
        assert_eq!(read, 10_000, "one window is in flight");
        assert_eq!(near.write(&flood).await.unwrap(), 10_000, "the window is open again");
    })
    .unwrap();
}

#[test]
fn vectored_writes_keep_their_order() {
    Simulation::run(1, |simulation| async move {
        simulation.set_tcp_window(8);
        let client = host(&simulation, 1);
        let server = host(&simulation, 2);
        let (mut near, mut far) = connected(&client, &server).await;
        assert!(near.is_write_vectored());
        let slices = [&b"one "[..], b"", b"two ", b"three"].map(std::io::IoSlice::new);
        assert_eq!(near.write_vectored(&slices).await.unwrap(), 8, "as much as the window permits");
        drop(near);
        let mut read = String::new();
        far.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, "one two ");
    })
    .unwrap();
}

/// Writes `chunks` with pauses, and returns what the other side received in reads of `read_sizes` bytes.
async fn carried(
    simulation: Simulation,
    window: usize,
    chunks: Vec<Vec<u8>>,
    read_sizes: Vec<usize>,
) -> Vec<u8> {
    simulation.set_tcp_window(window);
    let (client, server) = pair(&simulation, 5);
    let (mut near, mut far) = connected(&client, &server).await;
    spawn_local(async move {
        for (number, chunk) in chunks.into_iter().enumerate() {
            near.write_all(&chunk).await.unwrap();
            sleep(MS * (number as u32 % 3)).await;
        }
    });
    let mut arrived = Vec::new();
    for size in read_sizes.into_iter().cycle() {
        let mut piece = vec![0; size];
        match far.read(&mut piece).await.unwrap() {
            0 => break,
            read => arrived.extend_from_slice(&piece[..read]),
        }
        sleep(MS * (size as u32 % 4)).await;
    }
    arrived
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn stream_data_arrives_complete_and_in_order(
        seed: u64,
        window in prop_oneof![1usize..4, 100usize..5_000],
        chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 0..12),
        read_sizes in prop::collection::vec(1usize..400, 1..6),
    ) {
        let expected = chunks.concat();
        let arrived =
            Simulation::run(seed, move |simulation| carried(simulation, window, chunks, read_sizes));
        prop_assert_eq!(arrived.unwrap(), expected);
    }
}

#[test]
fn both_directions_transfer_more_than_a_window_at_once() {
    Simulation::run(1, |simulation| async move {
        simulation.set_tcp_window(1_000);
        let (client, server) = pair(&simulation, 10);
        let (near, far) = connected(&client, &server).await;
        let both = [near, far].map(|stream| {
            spawn_local(async move {
                let (mut reader, mut writer) = tokio::io::split(stream);
                let writing = spawn_local(async move {
                    writer.write_all(&vec![7; 10_000]).await.unwrap();
                    writer.shutdown().await.unwrap();
                });
                let mut read = Vec::new();
                reader.read_to_end(&mut read).await.unwrap();
                writing.await.unwrap();
                read.len()
            })
        });
        for end in both {
            assert_eq!(end.await.unwrap(), 10_000);
        }
        let seconds = simulation.elapsed().as_secs_f64();
        assert!((0.1..0.3).contains(&seconds), "ten windows, 10 ms for each: {seconds} s");
    })
    .unwrap();
}

#[test]
fn a_full_backlog_delays_clients() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 10);
        let net = client.world().net;
        let to = at("10.0.0.2:80");
        let listener = server.world().net.listen(to, false).unwrap();
        let mut streams = Vec::new();
        for _ in 0..1_024 {
            streams.push(net.connect(to).await.unwrap());
        }
        let before = simulation.elapsed();
        let mut late = net.connect(to);
        assert!(timeout(5 * SECOND, &mut late).await.is_err());
        accept(&*listener).await;
        late.await.unwrap();
        assert!(simulation.elapsed() < before + 8 * SECOND, "its next SYN is accepted");
    })
    .unwrap();
}

#[test]
fn dropped_connections_leave_no_state() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 10);
        for port in 1..=20 {
            let (mut near, mut far) = connected_on(&client, &server, port).await;
            near.write_all(b"unread").await.unwrap();
            if port % 2 == 0 {
                far.shutdown().await.unwrap();
                sleep(15 * MS).await;
            }
        }
        assert_eq!(simulation.tcp_connections(), 0);
        let _held = connected_on(&client, &server, 21).await;
        assert_eq!(simulation.tcp_connections(), 1);
        client.crash();
        assert_eq!(simulation.tcp_connections(), 1);
        server.crash();
        assert_eq!(simulation.tcp_connections(), 0);
    })
    .unwrap();
}

#[test]
fn listeners_that_share_an_address_get_connections_in_turn() {
    Simulation::run(1, |simulation| async move {
        let (client, server) = pair(&simulation, 5);
        let address = at("10.0.0.2:80");
        let listen = |is_shared| server.world().net.listen(address, is_shared);
        let [first, second] = [listen(true).unwrap(), listen(true).unwrap()];
        assert!(listen(false).is_err());
        let net = client.world().net;
        let _open = [net.connect(address).await.unwrap(), net.connect(address).await.unwrap()];
        accept(&*first).await;
        accept(&*second).await;

        drop(first);
        let _third = net.connect(address).await.unwrap();
        accept(&*second).await;
        drop(second);
        let _exclusive = listen(false).unwrap();
        assert!(listen(true).is_err());
    })
    .unwrap();
}
