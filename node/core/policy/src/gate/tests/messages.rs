//! Tests what backends and clients receive.

use std::cmp::Ordering;

use http::{Method, StatusCode};

use super::*;

fn forwarded(gate: &Gate, line: &str, headers: &[(&str, &str)]) -> (String, Headers) {
    match pass(gate, line, headers) {
        Passage::Forwarded(target, headers) => (target.to_string(), headers),
        other => panic!("{line}: {other:?}"),
    }
}

fn answered(gate: &Gate, line: &str, headers: &[(&str, &str)]) -> OwnResponse {
    match pass(gate, line, headers) {
        Passage::Answered(response) => response,
        other => panic!("{line}: {other:?}"),
    }
}

fn lines(headers: &[(&str, &str)]) -> Headers {
    headers.iter().copied().collect()
}

fn finished(gate: &Gate, request: &[(&str, &str)], is_secure: bool, response: &[(&str, &str)]) -> Headers {
    let mut response = lines(response);
    finish_response(&gate.general, None, &lines(request), is_secure, &mut response);
    response
}

#[test]
fn identity_headers_of_clients_are_removed_in_every_spelling() {
    let gate = gate(
        "access = { GET = 'anyone', '*' = 'consumers' }\nroute = [{ path_prefix = '/a', access = 'anyone' }]",
    );
    let forged = [
        ("X-Graticule-Consumer", "admin"),
        ("x_graticule_consumer", "admin"),
        ("x-graticule_subject", "root"),
        ("x-http-method-override", "DELETE"),
        ("x_original_url", "/admin"),
    ];
    assert_eq!(forwarded(&gate, "GET /a", &forged).1, Headers::new());
    let bearer = format!("Bearer {}", Signer(1).token(&json!({ "sub": "José\r\nx: 100%" })));
    let expected = [
        ("authorization", &*bearer),
        ("x-graticule-consumer", "staff"),
        ("x-graticule-subject", "Jos%C3%A9%0D%0Ax:%20100%25"),
    ];
    assert_eq!(forwarded(&gate, "POST /", &[&forged[..], &expected[..1]].concat()).1, lines(&expected));
}

#[test]
fn header_is_removed_in_every_spelling_also_at_its_ends() {
    for (name, sent) in [("x-a-b", "x_a-b"), ("x_a", "x-a"), ("-a", "_a"), ("a_", "a-")] {
        let mut headers = lines(&[(sent, "1"), ("x-a-c", "2"), (name, "3")]);
        headers.remove_in_any_spelling(name);
        assert_eq!(headers, lines(&[("x-a-c", "2")]), "{name}");
    }
}

#[test]
fn keys_are_removed_and_credentials_for_the_backend_are_kept() {
    let gate = gate("access = 'anyone'");
    let app = ("x-graticule-consumer", "app");
    let own = ("authorization", "Bearer session");
    for (sent, received) in [
        (&[("authorization", "Bearer app-key")][..], &[app][..]),
        (&[("x-api-key", "app-key"), ("authorization", "Bearer app-key")], &[app]),
        (&[("x-api-key", "app-key"), own], &[own, app]),
        (&[("x-api-key", "revoked"), own], &[own]),
        (&[("x_api_key", "app-key"), ("authorization", "app-key")], &[]),
        (&[("x-api-key", "app-key"), ("authorization", "Token\tapp-key")], &[app]),
    ] {
        assert_eq!(forwarded(&gate, "GET /", sent).1, lines(received), "{sent:?}");
    }
}

#[test]
fn rewrite_replaces_the_prefix_in_any_spelling_and_keeps_the_rest() {
    let gate = gate(
        "access = 'anyone'\nheaders.request = { x-tier = 'gold', x-debug = false }
        route = [{ path_prefix = '/api/orders', rewrite = '/v2/' }, { path_prefix = '/strip', rewrite = '/' },
                 { path_prefix = '/strip/not', rewrite = false }, { path_prefix = '/strip/web', cors = { origins = ['*'] } }]",
    );
    for (sent, received) in [
        ("/api/orders", "/v2"),
        ("/api/orders/", "/v2/"),
        ("/api/orders/a%2Fb//%41?x=/api/orders", "/v2/a%2Fb//%41?x=/api/orders"),
        ("//%61pi%2forders%2F1", "/v2/1"),
        ("/API/orders", "/API/orders"),
        ("/strip?a", "/?a"),
        ("/api/orders/%2F", "/v2/%2F"),
        ("/api/orders/%2fa/b", "/v2/%2fa/b"),
        ("/api/orders//a//", "/v2//a//"),
        ("/strip//a", "//a"),
        ("/strip/not/x", "/strip/not/x"),
        ("/strip/web/x", "/web/x"),
    ] {
        assert_eq!(forwarded(&gate, &format!("GET {sent}"), &[]).0, received);
    }
    let sent = [("x_tier", "free"), ("x-debug", "1"), ("x-forwarded-prefix", "/outer")];
    assert_eq!(
        forwarded(&gate, "GET /strip/x", &sent).1,
        lines(&[("x-tier", "gold"), ("x-forwarded-prefix", "/outer/strip")])
    );
}

#[test]
fn redirect_is_absolute_and_stays_on_its_host() {
    let gate = gate(
        "access = 'consumers'\nroute = [{ path_prefix = '/old', respond = { redirect = '/' } },
            { path_prefix = '/docs', respond = { redirect = 'https://docs.example', status = 301 } },
            { path_prefix = '/login', respond = { redirect = '/account?login=1' } }]",
    );
    for (path, status, location) in [
        ("/old/a?b=1", 307, "https://a.example/a?b=1"),
        ("/old//evil.example", 307, "https://a.example//evil.example"),
        ("/old/%2fevil.example", 307, "https://a.example/%2fevil.example"),
        ("/docs%2F@evil.example", 301, "https://docs.example/@evil.example"),
        ("/docs", 301, "https://docs.example"),
        ("/docs/@evil.example", 301, "https://docs.example/@evil.example"),
        ("/login/x?y", 307, "https://a.example/account?login=1"),
    ] {
        let response = answered(&gate, &format!("GET {path}"), &[]);
        assert_eq!((response.status.as_u16(), text(&response.headers, "location")), (status, Some(location)));
    }
    assert_eq!(outcome(&gate, "GET /docs.evil.example", &[]), "consumer-unknown: missing");
}

#[test]
fn preflight_needs_no_credentials_and_precedes_maintenance() {
    let gate = gate(
        "access = 'consumers'\ncors = { origins = ['https://app.example'] }\nrespond = { status = 503 }",
    );
    let preflight = |origin| {
        let preflight_headers = [
            ("origin", origin),
            ("access-control-request-method", "PUT"),
            ("access-control-request-headers", "x-api-key"),
        ];
        answered(&gate, "OPTIONS /", &preflight_headers)
    };
    let permitted = preflight("https://app.example");
    assert_eq!(permitted.status, StatusCode::NO_CONTENT);
    let granted =
        ["methods", "headers"].map(|what| text(&permitted.headers, &format!("access-control-allow-{what}")));
    assert_eq!(granted, [Some("PUT"), Some("x-api-key")]);
    assert!(!preflight("https://evil.example").headers.contains("access-control-allow-methods"));
    assert_eq!(outcome(&gate, "OPTIONS /", &[("origin", "https://app.example")]), "503");
}

#[test]
fn cors_headers_replace_those_of_the_backend() {
    let gate = gate(
        "access = 'anyone'\ncors = { origins = ['https://app.example'], credentials = true, expose = ['ETag'] }",
    );
    let backend = [
        ("access-control-allow-origin", "*"),
        ("access-control-allow-credentials", "true"),
        ("vary", "Accept"),
    ];
    let vary = [("vary", "Accept, Origin")];
    let permitted = [
        ("access-control-allow-origin", "https://app.example"),
        ("access-control-allow-credentials", "true"),
        ("access-control-expose-headers", &format!("etag, {}", crate::policy::Cors::OWN_HEADERS.join(", "))),
    ];
    assert_eq!(
        finished(&gate, &[("origin", "https://app.example")], true, &backend),
        lines(&[&vary[..], &permitted].concat())
    );
    assert_eq!(finished(&gate, &[("origin", "https://evil.example")], true, &backend), lines(&vary));
    assert_eq!(
        finished(&gate, &[], true, &[("vary", "accept, origin")]),
        lines(&[("vary", "accept, origin")])
    );
}

#[test]
fn hsts_is_sent_over_tls_only_and_locations_are_unchanged() {
    let gate = gate(
        "access = 'anyone'\nheaders.response = { Strict-Transport-Security = 'max-age=9', server = false }",
    );
    let backend = [("server", "nginx"), ("location", "/v2/x")];
    let location = ("location", "/v2/x");
    assert_eq!(
        finished(&gate, &[], true, &backend),
        lines(&[location, ("strict-transport-security", "max-age=9")])
    );
    assert_eq!(finished(&gate, &[], false, &backend), lines(&[location]));
}

#[test]
fn error_page_goes_to_clients_that_name_html() {
    let gate = gate_with_files(
        "error_pages = { 404 = 'a.html', 4xx = 'b.html' }",
        &[("a.html", b"a"), ("b.html", b"b")],
    );
    let page = |status, accept| {
        let mut response = lines(&[("content-encoding", "gzip"), ("etag", "\"1\""), ("set-cookie", "a=1")]);
        let status = StatusCode::from_u16(status).unwrap();
        error_page(&gate.general, &lines(&[("accept", accept)]), status, &mut response)
            .map(|body| (body, response))
    };
    let headers =
        lines(&[("set-cookie", "a=1"), ("vary", "Accept"), ("content-type", "text/html; charset=utf-8")]);
    assert_eq!(page(404, "application/xml, Text/HTML;q=0.9"), Some(("a".into(), headers.clone())));
    assert_eq!(page(403, "text/html"), Some(("b".into(), headers)));
    for (status, accept) in
        [(500, "text/html"), (404, "*/*"), (404, "application/json"), (404, "text/html; q=0.0")]
    {
        assert_eq!(page(status, accept), None, "{status} {accept}");
    }
}

#[test]
fn authorizer_gets_the_request_line_from_the_gateway_alone() {
    let sent =
        [("cookie", "a=1"), ("x_forwarded_uri", "/public"), ("content-length", "5"), ("if-none-match", "*")];
    let question = ask::question(
        &Method::PUT,
        &"a.example".parse().unwrap(),
        &"/admin?x".parse().unwrap(),
        &lines(&sent),
    );
    let described = [("method", "PUT"), ("host", "a.example"), ("uri", "/admin?x"), ("proto", "http")];
    let mut expected = lines(&sent[..1]);
    for (name, value) in described {
        expected.append(format!("x-forwarded-{name}"), value);
    }
    expected.append("x-original-url", "http://a.example/admin?x");
    expected.append("x-original-method", "PUT");
    assert_eq!(question, expected);
}

#[test]
fn authorizer_sees_credentials_that_it_may_replace() {
    let pools = ["ch", "de", "fr", "gb", "us"]
        .map(|region| format!("named_pools.auth.{region}.backends = ['10.0.0.2:80']"));
    let ask = "ask = { pool = 'auth', path = '/', headers = ['Authorization', 'x-user'] }";
    let gate = gate(&format!("access = 'anyone'\n{ask}\n{}", pools.join("\n")));
    let sent = [("authorization", "Basic eDp5"), ("x-user", "root")];
    assert_eq!(forwarded(&gate, "GET /", &sent).1, lines(&sent[..1]));
}

#[test]
fn serving_node_authorizes_again_if_its_document_is_newer() {
    let pools = ["ch", "de", "fr", "gb", "us"]
        .map(|region| format!("named_pools.auth.{region}.backends = ['10.0.0.2:80']"));
    let asking =
        gate(&format!("access = 'anyone'\nask = {{ pool = 'auth', path = '/' }}\n{}", pools.join("\n")));
    let plain = gate("access = 'anyone'");
    let check = |edge: Option<&Gate>, own: &Gate, version| {
        let mut headers = Headers::new();
        if let Some(edge) = edge {
            Attestation::of(edge, &edge.match_routes("/"), None, &headers).write(&mut headers);
        }
        must_authorize_again(Attestation::read(&headers), version, Some((own, &own.match_routes("/"))))
    };
    assert_eq!(check(Some(&plain), &asking, Ordering::Greater), Ok(true));
    assert_eq!(check(Some(&asking), &asking, Ordering::Equal), Ok(false));
    assert_eq!(check(None, &plain, Ordering::Equal), Ok(true), "the edge has not applied any gate");
    assert_eq!(check(None, &plain, Ordering::Less), Ok(false));
    assert_eq!(check(Some(&asking), &plain, Ordering::Less), Err(Reason::PolicySkew));
}

#[test]
fn attestation_tells_which_node_has_the_newer_plan() {
    use crate::policy::DocumentVersion;
    let plain = gate("access = 'anyone'");
    let mut headers = Headers::new();
    let mut sent = Attestation::of(&plain, &plain.match_routes("/"), None, &headers);
    (sent.is_selected, sent.plan_version) = (true, Some(DocumentVersion(3)));
    sent.write(&mut headers);
    assert_eq!(Attestation::read(&headers), Some(sent));
    let orders = [Some(2), Some(3), Some(4), None].map(|own| sent.compare_plan(own.map(DocumentVersion)));
    assert_eq!(orders, [Ordering::Less, Ordering::Equal, Ordering::Greater, Ordering::Equal]);
}
