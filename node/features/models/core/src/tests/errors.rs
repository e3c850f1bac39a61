//! Paths, errors and what leads to a failover.

use graticule_node_base::Reason;
use http::{Method, StatusCode};

use super::*;

fn from_provider(status: u16, body: &Value) -> ApiError {
    ApiError::from_provider(StatusCode::from_u16(status).unwrap(), body.to_string().as_bytes(), KEY)
}

#[test]
fn only_stateless_endpoints_exist() {
    for path in ["messages", "/messages", "/v1/messages/"] {
        assert_eq!(Endpoint::of(&Method::POST, path), Ok(Messages));
    }
    for path in ["", "/files", "/responses/r1", "/chat/completions/c1", "/messages/batches"] {
        assert_eq!(Endpoint::of(&Method::GET, path).unwrap_err().status, 404, "{path}");
    }
    assert_eq!(Endpoint::of(&Method::GET, "/chat/completions").unwrap_err().status, 405);
    assert_eq!(Endpoint::of(&Method::DELETE, "/models/chat").unwrap_err().status, 405);
    assert_eq!(Endpoint::alias_in("/v1/models/chat"), "chat");
    assert_eq!(Endpoint::api_of_path("/v1/messages/batches"), Anthropic);
    let list = value(model_list_body(["a", "b"]));
    assert_eq!(list["data"][1]["id"], "b");
    assert_eq!(list["has_more"], false);
}

#[test]
fn errors_have_the_format_of_the_endpoint() {
    let refusal = value(ApiError::from_reason(Reason::BudgetExceeded).body(Anthropic));
    assert_eq!([&refusal["type"], &refusal["error"]["type"]], ["error", "rate_limit_error"]);
    let overloaded = json!({ "type": "error", "error": { "type": "overloaded_error", "message": "Busy" } });
    assert_eq!(
        value(from_provider(529, &overloaded).body(OpenAi)),
        json!({ "error": { "type": "server_error", "code": "overloaded_error", "message": "Busy", "param": null } })
    );
    for body in [
        json!([{ "error": { "message": "Long" } }]),
        json!({ "error": "Long" }),
        json!({ "message": "Long" }),
    ] {
        assert_eq!(from_provider(400, &body).message, "Long");
    }
    let findings = json!({ "message": { "detail": [{ "loc": ["seed"], "msg": "Not permitted" }] } });
    assert_eq!(from_provider(422, &findings).message, r#"Not permitted at ["seed"]"#);
}

#[test]
fn rejected_key_gives_502_without_the_providers_text() {
    for status in [401, 403, 302] {
        let error = from_provider(status, &json!({ "error": { "message": "Incorrect: sk-***yz" } }));
        assert_eq!(error.status, 502);
        assert!(!format!("{error:?}").contains("***"));
    }
}

#[test]
fn quotes_of_the_key_are_redacted() {
    for quote in [KEY, "sk-ab***yz", "'...wxyz'.", "key=cd34ef56gh", "org-Acme1"] {
        let error = from_provider(
            429,
            &json!({ "error": { "message": format!("For {quote} only"), "code": quote } }),
        );
        assert_eq!([error.message, error.code], ["For [redacted] only", "[redacted]"]);
    }
}

#[test]
fn only_faults_of_the_provider_fail_over() {
    let fails_over = |status| from_provider(status, &json!({})).fault.is_of_provider();
    assert!([302, 401, 402, 403, 404, 408, 410, 429, 500, 529].into_iter().all(fails_over));
    assert!(![400, 413, 422].into_iter().any(fails_over));
}

#[test]
fn retry_after_takes_milliseconds_seconds_and_dates() {
    for (milliseconds, standard, expected_ms) in [
        ("1500", "9", Some(1500)),
        ("NaN", "9", Some(9000)),
        ("", "Sun, 09 Sep 2001 01:46:51 GMT", Some(10_000)),
        ("", "99999999999", Some(3_600_000)),
        ("inf", "-1", None),
    ] {
        let found = retry_after(Some(milliseconds.as_bytes()), Some(standard.as_bytes()), NOW);
        assert_eq!(found, expected_ms.map(Duration::from_millis));
    }
}
