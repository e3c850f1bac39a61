//! Tests of objects in slices: their versions, their gaps, and how they leave the store.

use std::ops::Range;
use std::sync::Arc;

use http::StatusCode;

use super::*;
use crate::testing::{FRESH, Get, NOON, Node, URL, headers, memory, regions};
use crate::{Body, Entry, Lookup, Mark, Purge};

const MIB: usize = SLICE_BYTES;

fn node(slices: usize) -> Node {
    let mut node = Node::new("cache = true");
    node.store.set_bytes_max(slices * MIB + MIB / 2);
    node
}

/// Stores the head of an object with this entity tag.
fn put_head(node: &mut Node, get: &Get, tag: &str, length: usize) -> Arc<Entry> {
    let response = format!("{FRESH}\netag: \"{tag}\"\ncache-tag: film");
    let ticket = node.begin(get);
    let lookup = get.lookup(&node.policy);
    let version = Version::of(&headers(&response), length, lookup.profile).unwrap();
    let mut entry = node.entry(get, 200, &response, b"").unwrap();
    let object = node.store.object_for(&lookup, &ticket, entry.head.region, length, version, node.now);
    Arc::get_mut(&mut entry).unwrap().head.object = Some(object);
    node.store.complete(ticket, &entry, &node.policy, node.now);
    entry
}

fn put_slices(node: &mut Node, get: &Get, entry: &Entry, slices: impl IntoIterator<Item = usize>) {
    for index in slices {
        let lookup = get.lookup(&node.policy);
        let profile = &object(entry).slice_profile(lookup.profile, index * MIB);
        let ticket = node.store.begin(&Lookup { profile, ..lookup }, &node.policy, entry.head.region, None);
        let mut body = Body::default();
        body.push(&vec![0; object(entry).slice_at(index * MIB).len()], &memory());
        body.seal(&memory());
        let slice = Arc::new(Entry { head: entry.head.for_slice(), body: Arc::new(body) });
        node.store.complete(ticket, &slice, &node.policy, node.now);
    }
}

fn object(entry: &Entry) -> &Object {
    entry.head.object.as_ref().unwrap()
}

fn gap(node: &Node, get: &Get, entry: &Entry) -> Option<Range<usize>> {
    node.store.gap(&get.lookup(&node.policy), object(entry), 0..object(entry).length, node.now)
}

#[test]
fn gap_reaches_from_the_first_missing_slice_to_the_last() {
    let mut node = node(8);
    let get = node.get(URL, "");
    let entry = put_head(&mut node, &get, "a", 4 * MIB + 1);
    for (slice, expected) in [
        (2, Some(0..4 * MIB + 1)),
        (0, Some(MIB..4 * MIB + 1)),
        (4, Some(MIB..4 * MIB)),
        (1, Some(3 * MIB..4 * MIB)),
        (3, None),
    ] {
        put_slices(&mut node, &get, &entry, [slice]);
        assert_eq!(gap(&node, &get, &entry), expected);
    }
}

#[test]
fn only_the_same_version_from_the_same_region_keeps_the_slices() {
    for (tag, length, region, keeps) in
        [("a", 9, 0, true), ("b", 9, 0, false), ("a", 8, 0, false), ("a", 9, 1, false)]
    {
        let mut node = node(2);
        node.regions = regions(&[0, 1]);
        let get = node.get(URL, "");
        let first = put_head(&mut node, &get, "a", 9);
        put_slices(&mut node, &get, &first, [0]);
        node.regions = regions(&[region]);
        let second = put_head(&mut node, &get, tag, length);
        assert_eq!(gap(&node, &get, &second).is_none(), keeps, "{tag} {length} {region}");
    }
}

#[test]
fn purge_frees_slices_that_a_client_still_reads() {
    let mut node = node(4);
    let get = node.get(URL, "");
    let entry = put_head(&mut node, &get, "a", 2 * MIB);
    put_slices(&mut node, &get, &entry, 0..2);
    assert!(node.store.statistics().bytes > 2 * MIB);
    node.store.purge(&node.policy.tenants[0].id, &Purge::Marked(vec![Mark::of_tag(b"film")]));
    assert_eq!(gap(&node, &get, &entry), Some(0..2 * MIB));
    node.sweep();
    assert_eq!(node.store.statistics().entries, 0);
}

#[test]
fn withheld_object_is_replaced_only_by_another_version() {
    let mut node = node(2);
    let get = node.get(URL, "");
    let [other, stored] = ["a", "b"].map(|tag| object(&put_head(&mut node, &get, tag, 9)).version);
    let withholds =
        |node: &Node, version| node.store.withholds_version(&get.lookup(&node.policy), version, node.now);
    assert!(!withholds(&node, stored));
    node.store.withhold(node.now);
    assert!(withholds(&node, stored) && !withholds(&node, other));
}

#[test]
fn slices_outlast_their_lifetime_but_not_their_object() {
    let mut node = node(4);
    let get = node.get(URL, "");
    let entry = put_head(&mut node, &get, "a", MIB);
    put_slices(&mut node, &get, &entry, [0]);
    for _ in 0..2 {
        node.pass(20 * 3_600);
        put_head(&mut node, &get, "a", MIB);
    }
    assert_eq!(gap(&node, &get, &entry), None);
    drop(entry);
    put_head(&mut node, &get, "b", MIB);
    node.sweep();
    assert_eq!(node.store.statistics().entries, 1);
}

#[test]
fn object_that_is_fetched_whole_evicts_others_and_not_itself() {
    let mut node = node(6);
    let [old, new] = ["a.example/old", "a.example/new"].map(|url| node.get(url, ""));
    let popular = put_head(&mut node, &old, "a", 5 * MIB);
    put_slices(&mut node, &old, &popular, 0..5);
    for index in (0..5).cycle().take(20) {
        assert!(
            node.store.slice(&old.lookup(&node.policy), object(&popular), index * MIB, node.now).is_some()
        );
    }
    let entry = put_head(&mut node, &new, "a", 5 * MIB);
    let tenant = node.policy.tenants[0].id.clone();
    let _read_ahead = node.store.read_ahead(&tenant, object(&entry)).unwrap();
    assert!(node.store.read_ahead(&tenant, object(&popular)).is_none(), "both do not fit");
    put_slices(&mut node, &new, &entry, 0..5);
    assert!(gap(&node, &new, &entry).is_none() && node.has("a.example/new", ""));
}

#[test]
fn object_is_not_fetched_whole_if_a_smaller_tenant_has_its_room() {
    let mut node = node(6);
    node.put("b.example/x", "", FRESH, 2 * MIB);
    let get = node.get(URL, "");
    for (slices, fits) in [(5, false), (4, true)] {
        let entry = put_head(&mut node, &get, "a", slices * MIB);
        assert_eq!(node.store.read_ahead(&node.policy.tenants[0].id, object(&entry)).is_some(), fits);
    }
}

#[test]
fn version_needs_a_strong_validator() {
    let node = node(1);
    let get = node.get(URL, "");
    let version = |lines: &str| Version::of(&headers(lines), 1, get.lookup(&node.policy).profile);
    let earlier = format!("date: {NOON}\nlast-modified: Fri, 01 Jan 2027 11:59:59 GMT");
    for weak in ["", "etag: W/\"a\"", &format!("date: {NOON}\nlast-modified: {NOON}")] {
        assert_eq!(version(weak), None, "{weak}");
    }
    assert!(version(&format!("etag: W/\"a\"\n{earlier}")).is_some());
    assert_eq!(version("etag: \"a\""), version(&format!("etag: \"a\"\n{earlier}")));
    assert_ne!(version("etag: \"a\""), version("etag: \"a\"\ncontent-encoding: gzip"));
}

#[test]
fn widened_range_contains_whole_slices() {
    for (range, expected) in [
        ("0-", "0-"),
        ("0-1", "0-1048575"),
        ("1048575-1048576", "0-2097151"),
        ("1048577-", "1048576-"),
        ("5-99999999999999999999999", "0-"),
        ("-1", "-1048577"),
        ("-0", "-0"),
    ] {
        let range = ByteRange::of(&headers(&format!("range: bytes={range}"))).unwrap();
        assert_eq!(range.widened().to_string(), format!("bytes={expected}"));
    }
}

#[test]
fn inconsistent_content_range_is_no_part() {
    let part = |range: &str, body_bytes| {
        Part::of(StatusCode::PARTIAL_CONTENT, &headers(&format!("content-range: bytes {range}")), body_bytes)
    };
    assert_eq!(part("2-4/10", Some(3)), Some(Part { span: 2..5, length: 10 }));
    assert_eq!(part("2-4/10", Some(4)), None);
    for range in ["4-2/10", "2-10/10", "2-4/*", "*/10", "0-1/99999999999999999999999"] {
        assert_eq!(part(range, None), None, "{range}");
    }
}

#[test]
fn not_modified_confirms_only_the_stored_version() {
    let node = Node::new("cache.default_ttl = '1m'");
    let [noon, earlier] =
        [NOON, "Fri, 01 Jan 2027 11:00:00 GMT"].map(|date| format!("last-modified: {date}"));
    for (stored, not_modified, is_confirmed) in [
        ("etag: \"a\"", "", true),
        ("etag: W/\"a\"", "etag: \"a\"", true),
        ("etag: \"a\"", "etag: \"b\"", false),
        (&format!("etag: \"a\"\n{noon}"), &*format!("etag: \"b\"\n{noon}"), false),
        (&format!("etag: \"a\"\n{noon}"), &format!("etag: \"a\"\n{earlier}"), true),
        (&format!("etag: W/\"a\"\n{noon}"), &format!("etag: W/\"a\"\n{earlier}"), false),
        (&noon, &earlier, false),
    ] {
        let entry = node.entry(&node.get(URL, ""), 200, stored, b"").unwrap();
        assert_eq!(
            entry.head.is_confirmed_by(&headers(not_modified)),
            is_confirmed,
            "{stored} by {not_modified}"
        );
    }
}
