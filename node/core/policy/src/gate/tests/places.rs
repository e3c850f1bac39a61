//! Tests credentials in the headers and cookies that consumers name, and keys that look like tokens.

use super::*;
use crate::document::testing::{key_digest, lines};

/// Adds `web`, whose tokens have the audience `web`, and `old`, with the key `old-key`.
fn gate_with_places(access: &str) -> Arc<Gate> {
    gate(&format!(
        "access = {access}\nconsumers.old = {{ keys = ['$old-key'], header = 'Api-Key' }}
        consumers.web = {{ issuer = '{ISSUER}', audience = ['web'], header = 'x-jwt', cookie = 'session' }}
        consumers.shop = {{ issuer = '{ISSUER}', audience = ['shop'], cookie = 'shop' }}"
    ))
}

fn token(audience: &str) -> String {
    Signer(1).token(&json!({ "aud": audience }))
}

#[test]
fn named_place_counts_for_its_consumer_only_and_the_standard_headers_for_all() {
    let gate = gate_with_places("'consumers'");
    let [web, staff] = ["web", "api"].map(token);
    for (name, value, expected) in [
        ("api-key", "old-key".to_owned(), "old"),
        ("x-api-key", "old-key".to_owned(), "old"),
        ("api-key", "app-key".to_owned(), "consumer-unknown: place"),
        ("api-key", web.clone(), "consumer-unknown: api-key"),
        ("x-jwt", web.clone(), "web"),
        ("x-jwt", format!("Bearer {web}"), "web"),
        ("authorization", format!("Bearer {web}"), "web"),
        ("cookie", format!("a=1; session={web}"), "web"),
        ("cookie", format!("session=\"Bearer {web}\""), "web"),
        ("cookie", format!("session=Bearer%20{web}"), "web"),
        ("cookie", format!("session={staff}"), "consumer-unknown: place"),
        ("cookie", format!("shop={web}"), "consumer-unknown: place"),
        ("cookie", "session=old-key".to_owned(), "consumer-unknown: malformed"),
        ("cookie", format!("session={web}; session=other"), "consumer-unknown: malformed"),
        ("cookie", format!("session=stale; shop={}", token("shop")), "shop"),
    ] {
        assert_eq!(outcome(&gate, "GET /", &[(name, &value)]), expected, "{name}: {value}");
    }
}

#[test]
fn named_headers_come_before_the_standard_ones_and_cookies_after_them() {
    let gate = gate_with_places("'consumers'");
    let cookie = format!("session={}", token("web"));
    for (headers, expected) in [
        ([("api-key", "wrong"), ("x-api-key", "app-key")], "consumer-unknown: api-key"),
        ([("api-key", "old-key"), ("authorization", "Bearer for-the-backend")], "old"),
        ([("cookie", &cookie), ("authorization", "Bearer a.b.c")], "consumer-unknown: malformed"),
        ([("cookie", &cookie), ("authorization", "Basic eDp5")], "web"),
    ] {
        assert_eq!(outcome(&gate, "GET /", &headers), expected, "{headers:?}");
    }
}

#[test]
fn backends_receive_tokens_but_no_keys() {
    let gate = gate_with_places("'anyone'");
    let web = token("web");
    let forwarded = |sent: &[(&str, &str)]| match pass(&gate, "GET /", sent) {
        Passage::Forwarded(_, headers) => headers,
        other => panic!("{other:?}"),
    };
    assert_eq!(forwarded(&[("api_key", "revoked")]), Headers::new());
    assert_eq!(
        forwarded(&[("x-jwt", &web), ("authorization", "Bearer app-key")]),
        lines(&[("x-jwt", &web), (CONSUMER.name(), "web"), (SUBJECT.name(), "alice")])
    );
}

#[test]
fn attestation_of_a_token_counts_only_for_the_place_that_it_was_in() {
    let gate = gate_with_places("'consumers'");
    let routes = gate.match_routes("/");
    let web = gate.consumers.named("web").unwrap();
    let token = token("web");
    let places = [None, Some(&web.places[0]), Some(&web.places[1])];
    let sent = [
        ("authorization", format!("Bearer {token}")),
        ("x-jwt", token.clone()),
        ("cookie", format!("session={token}")),
    ];
    for (own, line) in places.into_iter().zip(sent) {
        let headers = Headers::from_iter([line]);
        let caller = authorize(&gate, &routes, &http::Method::GET, &headers, &mut Node).unwrap();
        let attested = Attestation::of(&gate, &routes, caller.as_ref(), &headers).verifier.unwrap();
        for place in places {
            let verified = verify_token(&gate, token.as_bytes(), Some(attested.toggled_by(place)), |_| None);
            assert_eq!(verified.is_ok(), place == own, "{own:?} {place:?}");
        }
    }
}

#[test]
fn bearer_key_may_have_dots_and_is_removed() {
    for key in ["app7.secret", "SG.id.secret", &Signer(2).token(&json!({}))] {
        let gate = gate(&format!("access = 'consumers'\nconsumers.dotted.keys = ['{}']", key_digest(key)));
        let Passage::Forwarded(_, headers) =
            pass(&gate, "GET /", &[("authorization", &format!("Bearer {key}"))])
        else {
            panic!("{key} is refused")
        };
        assert_eq!(headers, lines(&[(CONSUMER.name(), "dotted")]));
    }
}
