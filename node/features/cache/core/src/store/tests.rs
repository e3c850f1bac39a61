//! Tests of memory, purges, changing documents and collapsing.

use super::*;
use crate::testing::{BYTES_MAX, FRESH, Node, URL, memory, policy, regions};

fn purge(node: &mut Node, marks: impl IntoIterator<Item = Mark>) {
    node.store.purge(&"a".parse().unwrap(), &Purge::Marked(marks.into_iter().collect()));
}

fn flood(node: &mut Node, host: &str, urls: std::ops::Range<u32>) {
    for number in urls {
        node.put(&format!("{host}/{number}"), "", FRESH, 8_192);
        assert!(node.store.statistics().bytes <= BYTES_MAX);
    }
}

#[test]
fn largest_tenant_loses_entries_first() {
    let mut node = Node::new("cache = true");
    let percent = |node: &Node| {
        node.store
            .partitions
            .values()
            .map(|partition| partition.bytes() * 100 / BYTES_MAX)
            .collect::<Vec<_>>()
    };
    flood(&mut node, "a.example", 0..300);
    assert!(percent(&node)[0] >= 98);
    flood(&mut node, "b.example", 0..40);
    flood(&mut node, "a.example", 300..900);
    assert!((0..40).all(|number| node.has(&format!("b.example/{number}"), "")));
    flood(&mut node, "b.example", 40..300);
    assert!(percent(&node).iter().all(|share| (48..=51).contains(share)));
    node.pass(60);
    node.sweep();
    assert!(node.store.partitions.is_empty() && node.store.sizes.is_empty());
    assert_eq!((node.store.statistics().bytes, node.store.statistics().entries), (0, 0));
}

#[test]
fn entry_in_use_survives_unique_urls() {
    let mut node = Node::new("cache = true");
    node.put(URL, "", FRESH, 8_192);
    for round in 0..50 {
        flood(&mut node, "a.example", round * 20..round * 20 + 20);
        assert!(node.has(URL, ""), "round {round}");
    }
}

#[test]
fn buffers_count_and_take_nothing_from_a_smaller_tenant() {
    let mut node = Node::new("cache = true");
    flood(&mut node, "b.example", 0..40);
    let get = node.get(URL, "");
    let entry = node.entry(&get, 200, FRESH, b"").unwrap();
    let [mut first, mut second] = [node.begin(&get), node.begin(&get)];
    assert_eq!(node.store.reserve(&mut first, &entry.head, 400_000), Ok(()));
    assert_eq!(node.store.reserve(&mut second, &entry.head, 400_000), Err(CacheReason::Memory));
    node.store.end(first, None);
    assert_eq!(node.store.reserve(&mut second, &entry.head, 400_000), Ok(()));
    assert_eq!(node.store.statistics().entries, 40);
}

#[test]
fn removed_body_counts_while_a_client_reads_it() {
    let mut node = Node::new("cache = true");
    node.put(URL, "", FRESH, 500_000);
    let body = Arc::clone(&node.find(URL, "").unwrap().body);
    node.pass(60);
    node.sweep();
    assert!(node.store.statistics().entries == 0 && node.store.statistics().bytes >= 500_000);
    drop(body);
    node.sweep();
    assert_eq!(node.store.statistics().bytes, 0);
}

#[test]
fn entry_counts_little_more_than_its_bytes() {
    for length in [0, 1_025, 33_000, 100_000, 300_000] {
        let mut node = Node::new("cache = true");
        node.put(URL, "", FRESH, 0);
        let before = node.store.statistics().bytes;
        node.put("a.example/y", "", FRESH, length);
        let overhead = node.store.statistics().bytes - before - length;
        assert!((500..1_024).contains(&overhead), "{length}: {overhead}");
        assert_eq!(node.store.spare_bytes(), BYTES_MAX - node.store.statistics().bytes);
    }
}

#[test]
fn new_entry_takes_over_an_evicted_one_that_nobody_uses() {
    for is_used in [false, true] {
        let mut node = Node::new("cache = true");
        node.put(URL, "", &format!("{FRESH}\netag: \"old\""), 100_000);
        let old = node.find(URL, "").unwrap();
        let address = Arc::as_ptr(&old);
        let held = is_used.then(|| old.body.read(0..10));
        drop(old);
        let get = node.get("a.example/new", "");
        let Entry { head, mut body } =
            Arc::into_inner(node.entry(&get, 200, FRESH, b"new").unwrap()).unwrap();
        let mut ticket = node.begin(&get);
        node.store.reserve(&mut ticket, &head, BYTES_MAX - 50_000).unwrap();
        let new = node.store.new_entry(head, &mut body);
        assert!(is_used || Arc::as_ptr(&new) == address);
        assert!(Arc::ptr_eq(&new.body, &body) && body.read(0..body.length()) == b"new"[..]);
        assert!(!new.head.add_validators(&mut Headers::new()));
        assert!(held.is_none_or(|held| held == [0; 10][..]));
    }
}

#[test]
fn all_tenants_can_be_purged_at_once() {
    let mut node = Node::new("cache = true");
    let urls = ["a.example/x", "b.example/x"];
    for url in urls {
        node.put(url, "", FRESH, 1);
    }
    node.store.purge_all_tenants();
    assert_eq!(urls.map(|url| node.has(url, "")), [false; 2]);
    node.put(urls[0], "", FRESH, 1);
    node.sweep();
    assert_eq!(urls.map(|url| node.has(url, "")), [true, false]);
}

#[test]
fn purge_removes_what_it_names() {
    let urls = ["a.example/x", "a.example/x?q", "a.example/x/y", "a.example/xy", "b.example/x"];
    let many = (0..65).map(|tag| tag.to_string()).collect::<Vec<_>>().join(" ");
    for (mark, remaining) in [
        (Mark::of_url(None, "https://A.example:8443/x"), [0, 1, 1, 1, 1]),
        (Mark::of_prefix("http://a.example/x/"), [0, 0, 0, 1, 1]),
        (Mark::of_prefix("http://a.example"), [0, 0, 0, 0, 1]),
        (Some(Mark::of_tag(b"red")), [0, 1, 0, 1, 1]),
        (Some(Mark::ANY_TAG), [1, 1, 1, 0, 1]),
    ] {
        let mut node = Node::new("cache.default_ttl = '1m'");
        let tags = [
            "surrogate-key: big red",
            "",
            "cache-tag: red,small",
            &format!("surrogate-key: {many}"),
            "cache-tag: red",
        ];
        urls.iter().zip(tags).for_each(|(url, tags)| node.put(url, "", tags, 1));
        purge(&mut node, mark);
        for _ in 0..2 {
            assert_eq!(urls.map(|url| usize::from(node.has(url, ""))), remaining);
            node.sweep();
        }
        assert_eq!(node.store.statistics().entries, remaining.iter().sum::<usize>());
    }
}

#[test]
fn purge_and_unsafe_request_reach_all_callers_and_running_fetches() {
    let url = Mark::of_url(None, "http://a.example/x").unwrap();
    for (is_purge, callers) in [(true, 600), (false, 2), (false, 600)] {
        let mut node = Node::new("cache.per = 'caller'");
        (0..callers).for_each(|caller| node.put(URL, &format!("cookie: {caller}"), FRESH, 1));
        let gets = [URL, "a.example/other"].map(|url| node.get(url, ""));
        let tickets = gets.each_ref().map(|get| node.begin(get));
        if is_purge {
            purge(&mut node, [url]);
        } else {
            node.store.invalidate(&"a".parse().unwrap(), url);
        }
        assert!(node.store.fetch_for(&gets[0].lookup(&node.policy)).is_none());
        node.sweep();
        tickets.into_iter().zip(&gets).for_each(|(ticket, get)| node.complete(ticket, get, FRESH, 1));
        assert!(node.store.statistics().entries == 1 && node.has("a.example/other", ""));
        node.put(URL, "", FRESH, 1);
        assert!(node.has(URL, ""));
    }
}

#[test]
fn too_many_pending_hashes_drop_everything() {
    let mut node = Node::new("cache = true");
    node.put(URL, "", FRESH, 1);
    purge(&mut node, (0..10_000_u32).map(|tag| Mark::of_tag(&tag.to_be_bytes())));
    assert!(node.has(URL, ""));
    purge(&mut node, [Mark::ANY_TAG]);
    assert!(!node.has(URL, ""));
}

#[test]
fn only_rules_that_shape_responses_drop_them() {
    for (keys, is_kept) in [
        ("cache = true\nroute = [{ path_prefix = '/y', compression = true }]", true),
        ("cache = true\nheaders.response.server = false", true),
        ("cache.ttl_max = '1h'", false),
        ("cache = true\nheaders.response.cache-control = 'private'", false),
        ("cache = true\nheaders.request.a = 'b'", false),
        ("cache = true\nroute = [{ path_prefix = '/y', rewrite = '/z' }]", false),
        ("# life: 2\ncache = true", false),
        ("cache = true\nroute = [{ path_prefix = '/y', residency.allow = ['set:EU'] }]", false),
    ] {
        let mut node = Node::new("cache = true");
        node.put(URL, "", FRESH, 1);
        let [running, late] = ["a.example/1", "a.example/2"].map(|url| node.get(url, ""));
        let ticket = node.begin(&running);
        node.policy = policy(keys);
        assert_eq!(node.has(URL, ""), is_kept, "{keys}");
        node.complete(ticket, &running, FRESH, 1);
        let ticket = node.begin(&late);
        node.complete(ticket, &late, FRESH, 1);
        node.sweep();
        assert_eq!(node.store.statistics().entries, if is_kept { 3 } else { 0 }, "{keys}");
    }
}

#[test]
fn entries_and_fetches_serve_only_requests_that_permit_their_region() {
    let mut node = Node::new("cache = true");
    node.put(URL, "", FRESH, 1);
    let _running = node.begin(&node.get(URL, ""));
    for (permitted, is_shared) in [([1, 2], false), ([0, 2], true)] {
        node.regions = regions(&permitted);
        assert_eq!(node.has(URL, ""), is_shared);
        assert_eq!(node.store.fetch_for(&node.get(URL, "").lookup(&node.policy)).is_some(), is_shared);
    }
}

#[test]
fn url_keeps_its_newest_sixteen_variants() {
    let mut node = Node::new("cache.default_ttl = '1m'");
    (0..20).for_each(|value| node.put(URL, &format!("a: {value}"), "vary: a", 1));
    assert!((0..20).all(|value| node.has(URL, &format!("a: {value}")) == (value >= 4)));
}

#[test]
fn slow_fetch_does_not_replace_the_response_of_a_later_one() {
    let mut node = Node::new("cache = true");
    let get = node.get(URL, "");
    let slow = node.begin(&get);
    node.put(URL, "", FRESH, 2);
    node.complete(slow, &get, FRESH, 1);
    assert_eq!(node.find(URL, "").unwrap().body.length(), 2);
}

#[test]
fn personal_response_stops_collapsing_for_its_audience_and_ten_seconds() {
    let mut node = Node::new("cache = true");
    let gets = ["authorization: a", ""].map(|request| node.get(URL, request));
    let ticket = node.begin(&gets[0]);
    node.store.skip_collapsing(&ticket, node.now);
    for (seconds, expected) in [(9, [true, false]), (1, [false, false])] {
        node.pass(seconds);
        assert_eq!(
            gets.each_ref().map(|get| node.store.skips_collapsing(&get.lookup(&node.policy), node.now)),
            expected
        );
    }
}

fn add_copy(node: &mut Node, body: &Arc<Body>, bytes: usize) {
    let mut copy = Body::default();
    copy.push(&vec![0; bytes], &memory());
    copy.seal(&memory());
    let get = node.get(URL, "");
    let lookup = get.lookup(&node.policy);
    node.store.add_copy(&lookup.tenant.id, lookup.profile, body, Encoding::Gzip, copy);
}

fn copy_length(body: &Body) -> Option<usize> {
    body.encoded(Encoding::Gzip).copy().map(|copy| copy.length())
}

#[test]
fn shortest_copy_counts_as_a_part_of_its_entry() {
    let mut node = Node::new("cache = true");
    node.put(URL, "", FRESH, 100_000);
    let body = Arc::clone(&node.find(URL, "").unwrap().body);
    let plain_bytes = node.store.statistics().bytes;
    for (offered, kept) in [(30_000, 30_000), (20_000, 20_000), (25_000, 20_000)] {
        add_copy(&mut node, &body, offered);
        assert_eq!(copy_length(&body), Some(kept));
        assert!((kept..kept + 1_000).contains(&(node.store.statistics().bytes - plain_bytes)));
    }
    node.store.purge_all_tenants();
    node.sweep();
    add_copy(&mut node, &body, 10_000);
    assert_eq!((node.store.statistics().bytes, copy_length(&body)), (0, Some(20_000)));
}

#[test]
fn copy_evicts_other_entries_but_is_refused_for_one_that_fills_the_cache() {
    let mut node = Node::new("cache = true");
    flood(&mut node, "a.example", 0..300);
    for (body_bytes, expected) in [(BYTES_MAX / 4, Some(100_000)), (BYTES_MAX / 2, None)] {
        node.put(URL, "", FRESH, body_bytes);
        let body = Arc::clone(&node.find(URL, "").unwrap().body);
        add_copy(&mut node, &body, 100_000);
        assert_eq!(copy_length(&body), expected);
        assert!(node.store.statistics().bytes <= BYTES_MAX);
    }
}

#[test]
fn copy_survives_a_revalidation_and_counts_until_its_last_reader_is_done() {
    let mut node = Node::new("cache = true");
    node.put(URL, "", FRESH, 200_000);
    let body = Arc::clone(&node.find(URL, "").unwrap().body);
    add_copy(&mut node, &body, 150_000);
    let stored_bytes = node.store.statistics().bytes;
    let read = body.encoded(Encoding::Gzip).copy().unwrap();

    let get = node.get(URL, "");
    let ticket = node.begin(&get);
    let head = Arc::into_inner(node.entry(&get, 200, FRESH, b"").unwrap()).unwrap().head;
    node.store.complete(ticket, &Arc::new(Entry { head, body }), &node.policy, node.now);
    assert_eq!(copy_length(&node.find(URL, "").unwrap().body), Some(150_000));
    assert_eq!(node.store.statistics().bytes, stored_bytes);

    node.store.purge_all_tenants();
    node.sweep();
    assert!((150_000..160_000).contains(&node.store.statistics().bytes));
    drop(read);
    node.sweep();
    assert_eq!(node.store.statistics().bytes, 0);
}
