//! Tests of searches, and of paging through the results of several nodes.

use std::convert::Infallible;

use graticule_gossip_core::NodeName;
use graticule_node_base::testing::seeded;
use proptest::prelude::*;

use super::*;
use crate::testing::{Example, examples, segment};
use crate::{Cursor, merge_pages};

fn everything() -> Search {
    Search {
        filter: Filter::default(),
        status_class: None,
        request_id: None,
        before_us: u64::MAX,
        limit: 100,
    }
}

fn of_consumers(names: &[&str]) -> Search {
    let consumers = Some(names.iter().map(|name| (*name).to_owned()).collect());
    Search { filter: Filter { consumers, ..Filter::default() }, ..everything() }
}

/// Returns what a search finds in a segment, and how many blocks it reads.
fn run(segment: &(Vec<u8>, Index), mut searcher: Searcher<'_>) -> (Found, usize) {
    let mut blocks = 0;
    let read = |range: Range<u64>| {
        blocks += 1;
        Ok::<_, Infallible>(segment.0[range.start as usize..range.end as usize].to_vec())
    };
    searcher.scan(&segment.1, read).unwrap();
    (searcher.finish(), blocks)
}

fn times(found: &Found) -> Vec<u64> {
    found.calls.iter().map(|call| call.time_us).collect()
}

/// Five blocks, of which the first has the only call of `rare`, and the only error.
fn haystack() -> (Vec<u8>, Index) {
    let call = |time_us| match time_us {
        7 => Example::new(time_us, "rare", "get", 200),
        9 => Example::new(time_us, "busy", "get", 500),
        10 => Example::new(time_us, "", "get", 200),
        _ => Example::new(time_us, "busy", "get", 200),
    };
    segment(&(1..=5_000).map(call).collect::<Vec<_>>(), 100)
}

#[test]
fn search_reads_only_the_blocks_that_can_match() {
    let segment = haystack();
    let errors = Search { status_class: Some(5), ..everything() };
    for (search, expected, blocks) in [
        (of_consumers(&["rare"]), vec![7], 1),
        (errors, vec![9], 1),
        (Search { status_class: Some(5), ..of_consumers(&["rare"]) }, vec![], 0),
        (of_consumers(&[]), vec![], 0),
        (of_consumers(&[""]), vec![], 0),
        (Search { limit: 2, ..everything() }, vec![5_000, 4_999, 4_998], 1),
    ] {
        let (found, read) = run(&segment, Searcher::new(&search, 0, u64::MAX));
        assert_eq!((times(&found), read), (expected, blocks), "{search:?}");
    }
}

#[test]
fn request_id_is_found_only_by_the_consumers_of_its_call() {
    let segment = haystack();
    let found = |consumer| {
        let search = Search { request_id: Some("id-7".to_owned()), ..of_consumers(&[consumer]) };
        run(&segment, Searcher::new(&search, 0, u64::MAX)).0.calls
    };
    assert!(found("busy").is_empty());
    assert_eq!(found("rare")[0].time, "1970-01-01T00:00:00.000007Z");
}

#[test]
fn expired_calls_are_not_found() {
    let (found, _) = run(&haystack(), Searcher::new(&everything(), 4_999, u64::MAX));
    assert_eq!((times(&found), found.horizon_us), (vec![5_000, 4_999], None));
}

#[test]
fn calls_in_damaged_frames_count_as_lost() {
    let mut segment = haystack();
    *segment.0.last_mut().unwrap() ^= 1;
    let (found, _) = run(&segment, Searcher::new(&everything(), 0, u64::MAX));
    assert_eq!((found.calls[0].time_us, found.lost_calls), (4_900, 100));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 16, ..seeded() })]

    /// The nodes have calls at the same times, so that pages end between those.
    #[test]
    fn pages_have_each_matching_call_of_all_nodes_once_and_in_order(
        logs in prop::collection::vec(examples(0..2_500), 1..4),
        consumer in prop::option::of(prop_oneof![Just("a"), Just("rare")]),
        status_class in prop::option::of(4..6_u8),
        limit in 97..400_usize,
        budget_bytes in prop_oneof![Just(0), Just(u64::MAX)],
    ) {
        let is_wanted = |example: &&Example| {
            consumer.is_none_or(|consumer| example.series.consumer == consumer)
                && status_class.is_none_or(|class| example.status.unwrap_or(0) / 100 == u16::from(class))
        };
        let mut expected: Vec<_> = logs.iter().flatten().filter(is_wanted).map(|example| example.time_us).collect();
        expected.sort_unstable_by(|a, b| b.cmp(a));

        let segments: Vec<_> = logs.iter().map(|log| segment(log, 300)).collect();
        let base = consumer.map_or_else(everything, |consumer| of_consumers(&[consumer]));
        let mut cursor: Option<Cursor> = None;
        let mut paged = Vec::new();
        loop {
            let ask = |(number, segment): (usize, &(Vec<u8>, Index))| {
                let node: NodeName = format!("node-{number}").parse().unwrap();
                let before_us = cursor.as_ref().map_or(u64::MAX, |cursor| cursor.before_us(&node));
                let search = Search { status_class, before_us, limit, ..base.clone() };
                (node, run(segment, Searcher::new(&search, 0, budget_bytes)).0)
            };
            let (calls, next) = merge_pages(segments.iter().enumerate().map(ask).collect(), limit);
            prop_assert!(calls.len() <= limit);
            paged.extend(calls.iter().map(|call| call.time_us));
            let Some(next) = next else { break };
            prop_assert_ne!(Some(&next), cursor.as_ref());
            cursor = Some(next.to_string().parse().unwrap());
        }
        prop_assert_eq!(paged, expected);
    }
}
