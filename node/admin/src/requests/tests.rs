//! Tests of how the answers of nodes become one response.

use graticule_node_control::peer_calls::body_of;
use serde_json::json;

use super::*;

fn matches(times: &[&str], has_withheld: bool) -> Matches {
    let request = |time: &&str| (1, LoggedRequest { time: (*time).to_owned(), ..LoggedRequest::default() });
    let matches = TailMatches {
        requests: times.iter().map(request).collect(),
        more: false,
        has_withheld,
        last_number: 9,
    };
    LargeJson::encode(&("eu".parse().unwrap(), matches))
}

#[test]
fn response_has_the_newest_matches_and_names_every_gap() {
    let node = |name: &str| name.parse::<NodeName>().unwrap();
    let unknown_call = body_of(CallRefusal::unknown_call().into_answer(), 200).unwrap_err();
    let answers = Answers {
        replies: vec![
            (node("a"), matches(&["4", "1"], false)),
            (node("b"), matches(&["3", "2"], true)),
            (node("broken"), LargeJson::from_encoded("{")),
        ],
        missing: vec![(node("dead"), CallError::Dead), (node("old"), unknown_call)],
    };
    let found = merge(answers, read_cursor("a:1,dead:5").unwrap(), 3);
    let times: Vec<_> = found.requests.iter().map(|request| request.item.time.as_str()).collect();
    assert_eq!((times, found.more), (vec!["4", "3", "2"], true));
    assert_eq!((found.withheld_by, found.next.as_str()), (vec![node("b")], "a:9,b:9,dead:5"));
    let missing: Vec<_> =
        found.missing_nodes.iter().map(|node| format!("{}: {}", node.node, node.error)).collect();
    assert_eq!(
        missing[..2],
        ["dead: it is down or cut off", "old: its release does not know this call; upgrade it"]
    );
    assert!(missing[2].starts_with("broken: its answer cannot be read"), "{missing:?}");
}

#[test]
fn mistaken_queries_are_refused() {
    let is_valid = |query| check(&serde_json::from_value(query).unwrap()).is_ok();
    for outcome in ["401", "5xx", "gone", "failed", "timed-out", "relay", "consumer-unknown"] {
        assert!(is_valid(json!({ "outcome": outcome })), "{outcome}");
    }
    for query in [
        json!({"outcome": "40"}),
        json!({"outcome": "9xx"}),
        json!({"path": "orders"}),
        json!({"path": "/a?b"}),
        json!({"limit": 0}),
        json!({"limit": 501}),
    ] {
        assert!(!is_valid(query.clone()), "{query}");
    }
    assert_eq!(read_cursor("a"), None);
}
