//! Tests which streams are evicted, and in which order.

use proptest::prelude::*;

use super::*;

const STREAM: u64 = 512 * 1024;
const WINDOW: u64 = 8 * STREAM;
const LIMITS: Limits = Limits { stream_bytes_max: STREAM, client_bytes_max: WINDOW, bytes_max: WINDOW };

const NONE: [usize; 0] = [];

fn client(number: u32) -> ClientKey {
    ClientKey::of(std::net::Ipv4Addr::from_bits(number).into())
}

fn behind(checks_behind: u32, taken_bytes: u64) -> Progress {
    Progress { checks_behind, taken_bytes, left_bytes: u64::MAX, growth_bytes: 0 }
}

/// Returns the streams to evict if each belongs to another client.
fn slowest(progress: &[Progress]) -> Vec<usize> {
    let streams: Vec<_> = (0..)
        .zip(progress)
        .map(|(at, progress)| Stream { client: client(at), progress: *progress })
        .collect();
    let evicted = LIMITS.slowest(&streams);
    assert_eq!(LIMITS.select(&streams), evicted);
    evicted
}

#[test]
fn grown_windows_count_for_the_worker_but_not_for_their_client() {
    let grown = Progress { growth_bytes: 3 * STREAM, ..behind(100, 0) };
    assert_eq!(slowest(&[grown, behind(100, 1), behind(100, 1)]), NONE);
    assert_eq!(slowest(&[grown, behind(100, 1), behind(100, 1), behind(100, 1)]), [0]);
    let of_one_client = [Stream { client: client(1), progress: grown }];
    assert_eq!(Limits { client_bytes_max: STREAM, ..LIMITS }.select(&of_one_client), NONE);
}

#[test]
fn no_stream_is_evicted_while_there_is_room() {
    assert_eq!(slowest(&[]), NONE);
    assert_eq!(slowest(&[behind(1_000, 0); 6]), NONE);
    assert_eq!(slowest(&[behind(CHECKS_BEHIND_MAX - 1, 0); 7]), NONE, "they may catch up");
    assert_eq!(slowest(&[behind(0, 0); 100]), NONE, "they keep up");
}

#[test]
fn slowest_reader_is_evicted_first_and_then_the_one_that_is_behind_for_longest() {
    let progress = [
        behind(10, 1_000_000),
        behind(20, 0),
        behind(9, 0),
        behind(10, 10_000),
        behind(40, 3_000_000),
        behind(10, 1_000_001),
        behind(10, 2_000_000),
        behind(10, 2_000_000),
        behind(10, 2_000_000),
    ];
    assert_eq!(slowest(&progress), [1, 2, 3]);
}

#[test]
fn readers_that_are_behind_for_a_short_time_are_evicted_only_if_room_is_short_at_once() {
    let young = behind(1, 0);
    assert_eq!(slowest(&[young; 7]), NONE);
    assert_eq!(slowest(&[young; 9]), [0, 1]);
    let old = behind(CHECKS_BEHIND_MAX, 1_000_000);
    assert_eq!(slowest(&[young, young, old, old, old, old, old, old, old]), [2, 0]);
}

#[test]
fn limits_apply_to_waiting_bytes_instead_of_streams() {
    let small = Progress { left_bytes: STREAM / 16, ..behind(100, 0) };
    assert_eq!(slowest(&[small; 96]), NONE);
    assert_eq!(slowest(&[small; 97]), [0]);
    let mut evicted = behind(100, 0);
    evicted.evict();
    assert_eq!(slowest(&[evicted; 100]), NONE);
}

#[test]
fn client_with_most_waiting_data_is_reduced_to_its_limit() {
    let evicted = |streams: &[Stream], client_bytes_max| {
        Limits { client_bytes_max, ..LIMITS }.of_greediest_client(streams)
    };
    let progress = behind(CLIENT_CHECKS_BEHIND_MAX, 0);
    let mut streams: Vec<_> =
        (0..12).map(|at| Stream { client: client(if at < 8 { 0 } else { at }), progress }).collect();
    assert_eq!(evicted(&streams, WINDOW), NONE, "it is within its limit");
    streams[3].progress.taken_bytes = 1_000;
    streams[8].progress.checks_behind = 100;
    assert_eq!(evicted(&streams, 4 * STREAM), [0, 1, 2, 4]);
    for stream in &mut streams[0..4] {
        stream.progress = behind(CLIENT_CHECKS_BEHIND_MAX - 1, 0);
    }
    assert_eq!(evicted(&streams, 2 * STREAM), NONE, "as much data waits for others");
}

#[test]
fn many_clients_together_may_exceed_the_limit_of_one() {
    let limits = Limits { client_bytes_max: STREAM, ..LIMITS };
    let streams: Vec<_> =
        (0..100).map(|at| Stream { client: client(at), progress: behind(1_000, 0) }).collect();
    assert_eq!(limits.of_greediest_client(&streams), NONE);
    assert_eq!(Limits { client_bytes_max: 0, ..LIMITS }.of_greediest_client(&[]), NONE);
}

#[test]
fn reader_that_catches_up_is_not_behind() {
    let mut progress = Progress::new(1_000);
    progress.check(false);
    progress.take(600);
    progress.check(false);
    assert_eq!(progress, Progress { checks_behind: 2, taken_bytes: 600, left_bytes: 400, growth_bytes: 0 });
    progress.check(true);
    assert_eq!(progress, Progress::new(400));
}

proptest! {
    #[test]
    fn an_eighth_of_the_limit_is_free_after_eviction(
        streams in prop::collection::vec((0u32..5, 0u32..10, 0u64..STREAM, 0u64..2 * STREAM), 0..60),
    ) {
        let mut streams: Vec<_> = streams
            .into_iter()
            .map(|(number, checks_behind, taken_bytes, left_bytes)| Stream {
                client: client(number),
                progress: Progress { checks_behind, taken_bytes, left_bytes, growth_bytes: 0 },
            })
            .collect();
        let evicted = LIMITS.select(&streams);
        for at in &evicted {
            prop_assert!(streams[*at].progress.checks_behind > 0, "it keeps up");
            prop_assert!(streams[*at].progress.left_bytes > 0, "nothing waits for it, or it is evicted twice");
            streams[*at].progress.evict();
        }
        let behind = streams.iter().filter(|stream| stream.progress.checks_behind > 0);
        let waiting: u64 = behind.map(|stream| LIMITS.waiting_bytes(stream.progress)).sum();
        prop_assert!(waiting <= WINDOW / 8 * 7);
        prop_assert_eq!(LIMITS.select(&streams), NONE);
    }
}
