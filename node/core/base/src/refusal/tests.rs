//! Tests of the table of refusal reasons.

use super::*;

#[test]
fn every_reason_has_its_own_row() {
    for reason in Reason::ALL {
        let kebab = format!("{reason:?}").char_indices().fold(String::new(), |kebab, (at, letter)| {
            let hyphen = if at > 0 && letter.is_uppercase() { "-" } else { "" };
            format!("{kebab}{hyphen}{}", letter.to_ascii_lowercase())
        });
        assert_eq!(reason.row().label, kebab);
        assert_eq!(reason.to_string(), kebab);
    }
}

#[test]
fn reasons_are_found_by_their_labels() {
    for reason in Reason::ALL {
        assert_eq!(Reason::from_label(reason.row().label), Some(reason));
    }
    assert_eq!(Reason::from_label("because"), None);
}

#[test]
fn closest_reason_is_known_to_release_0_1_0() {
    for reason in Reason::ALL {
        let closest = reason.closest_in_0_1_0();
        assert!(RELEASED_IN_0_1_0.contains(&closest.row().label), "{reason}");
        assert_eq!(closest.closest_in_0_1_0(), closest);
        let is_released = RELEASED_IN_0_1_0.contains(&reason.row().label);
        assert_eq!(closest == reason, is_released, "{reason}");
        // Clients of an edge node of release 0.1.0 get the same class of status code.
        assert_eq!(closest.row().status / 100, reason.row().status / 100, "{reason}");
    }
}

const RELEASED_IN_0_1_0: [&str; 20] = [
    "unknown-tenant",
    "misdirected",
    "receive-not-allowed",
    "unknown-location",
    "not-permitted",
    "no-compliant-region",
    "policy-skew",
    "draining",
    "overloaded",
    "bad-request",
    "request-timeout",
    "headers-too-large",
    "body-too-large",
    "not-supported",
    "backend-unreachable",
    "backend-failed",
    "backend-timeout",
    "deadline-exceeded",
    "tunnel-lost",
    "tunnel-timeout",
];

#[test]
fn statuses_are_client_or_server_errors() {
    for reason in Reason::ALL {
        assert!((400..600).contains(&reason.row().status), "{reason}");
    }
    assert_eq!(Reason::NoCompliantRegion.row().status, 503);
    assert_eq!(Reason::ReceiveNotAllowed.row().status, 421);
}

/// `grpc-message` is percent-encoded, and problem documents are JSON. Texts are sent unchanged in both.
#[test]
fn labels_and_titles_need_no_percent_encoding() {
    for reason in Reason::ALL {
        let Row { label, title, .. } = reason.row();
        let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) && !b"%\"\\".contains(&byte);
        assert!(label.bytes().chain(title.bytes()).all(is_plain), "{reason}");
    }
}

#[test]
fn only_temporary_errors_suggest_a_retry() {
    for reason in Reason::ALL {
        let Row { status, retry_after, .. } = reason.row();
        assert!(retry_after.is_none() || status >= 500, "{reason} is the client's fault");
        assert!(status != 503 || retry_after.is_some(), "{reason} is temporary");
    }
}

#[test]
fn proxy_errors_are_those_of_rfc_9209() {
    let registered = [
        "destination_not_found",
        "destination_unavailable",
        "connection_refused",
        "connection_terminated",
        "connection_timeout",
        "connection_limit_reached",
        "http_protocol_error",
        "http_request_error",
        "http_request_denied",
        "http_response_incomplete",
        "http_response_timeout",
    ];
    for reason in Reason::ALL {
        assert!(registered.contains(&reason.row().proxy_error), "{reason}");
    }
}
