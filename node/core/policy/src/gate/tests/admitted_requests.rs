//! Tests of the changes of `networks` and `access` that end a request in flight.

use graticule_node_base::Revocation;
use http::Method;

use super::*;
use crate::policy::{ConsumerName, FeedLists};

/// A request for `/feed` from 192.0.2.1.
struct Open {
    consumer: Option<ConsumerName>,
    headers: Headers,
    is_at_edge: bool,
}

impl Open {
    fn of(consumer: Option<&str>, headers: &[(&str, &str)]) -> Self {
        let consumer = consumer.map(|name| name.parse().unwrap());
        Self { consumer, headers: headers.iter().copied().collect(), is_at_edge: true }
    }

    fn review(&self, before: &Gate, after: &Gate) -> Result<(), Revocation> {
        let content = Content { method: &Method::GET, path: "/feed", query: "", headers: &self.headers };
        let client = Some([192, 0, 2, 1].into());
        let head = ScreenedRequest {
            host: "a.example",
            content,
            alternatives: &[],
            client,
            is_client_hidden: false,
            is_acme_challenge: false,
        };
        let request = AdmittedRequest { head, consumer: self.consumer.as_ref(), is_at_edge: self.is_at_edge };
        request.review(Some(before), after, FeedLists::NONE)
    }
}

#[test]
fn request_ends_only_if_the_networks_of_its_path_exclude_its_client() {
    let with = |networks: &str| gate(&format!("access = 'anyone'\n{networks}"));
    for (networks, expected) in [
        ("networks.deny = ['192.0.2.0/24']", Err(Revocation::Network)),
        ("networks.allow = ['10.0.0.0/8']", Err(Revocation::Network)),
        ("route = [{ path_prefix = '/feed', networks.deny = ['192.0.2.1'] }]", Err(Revocation::Network)),
        ("route = [{ path_prefix = '/other', networks.deny = ['192.0.2.1'] }]", Ok(())),
        ("networks.deny = ['192.0.2.2']", Ok(())),
    ] {
        for is_at_edge in [true, false] {
            let open = Open { is_at_edge, ..Open::of(None, &[]) };
            assert_eq!(open.review(&with(""), &with(networks)), expected, "{networks}");
        }
    }
}

#[test]
fn serving_node_leaves_a_request_alone_that_only_the_edge_has_permitted() {
    let outdated = gate("access = { consumers = ['staff'] }\nnetworks.deny = ['192.0.2.1']");
    let open = Open { is_at_edge: false, ..Open::of(Some("app"), &[("x-api-key", "app-key")]) };
    assert_eq!(open.review(&outdated, &outdated), Ok(()));
}

#[test]
fn request_with_a_key_ends_when_its_consumer_loses_a_scope_or_a_rule() {
    let open = Open::of(Some("app"), &[("x-api-key", "app-key")]);
    let before = gate("access.scopes = ['read']");
    let without_scope = gate_with_files("access.scopes = ['read']\nconsumers.app.keys = ['$app-key']", &[]);
    for after in [without_scope, gate("access.scopes = ['write']"), gate("access.consumers = ['staff']")] {
        assert_eq!(open.review(&before, &after), Err(Revocation::ScopeWithdrawn));
    }
    for after in ["access.consumers = ['app']", "access = 'anyone'"] {
        assert_eq!(open.review(&before, &gate(after)), Ok(()), "{after}");
    }
}

#[test]
fn anonymous_request_ends_when_its_path_needs_a_consumer() {
    let reviewed = Open::of(None, &[]).review(&gate("access = 'anyone'"), &gate("access = 'consumers'"));
    assert_eq!(reviewed, Err(Revocation::Anonymous));
}

#[test]
fn request_with_a_token_is_judged_by_its_scopes_and_claims() {
    let token = format!("Bearer {}", Signer(1).token(&json!({ "scope": "read", "org": "acme" })));
    let open = Open::of(Some("staff"), &[("authorization", &token)]);
    for (access, expected) in [
        ("access.scopes = ['read']", Ok(())),
        ("access.claims.org = 'acme'", Ok(())),
        ("access.scopes = ['write']", Err(Revocation::ScopeWithdrawn)),
        ("access.claims.org = 'other'", Err(Revocation::ScopeWithdrawn)),
    ] {
        assert_eq!(open.review(&gate("access = 'consumers'"), &gate(access)), expected, "{access}");
    }
}
