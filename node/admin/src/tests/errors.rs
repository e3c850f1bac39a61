//! Tests of the errors that all routes share: changes by web pages, and malformed queries.

use graticule_node_api::tenants::{TenantCall, TenantRoute};

use super::*;

async fn ask_as_page(server: &Server, method: &str, path: &str) -> String {
    let head = "host: localhost\r\norigin: https://page.example\r\nconnection: close";
    raw(server.address, &format!("{method} {path} HTTP/1.1\r\n{head}\r\n\r\n")).await
}

fn refuses_browser(answer: &str) -> bool {
    answer.starts_with("HTTP/1.1 403") && answer.contains("urn:graticule:admin:browser")
}

#[test]
fn web_page_cannot_post_to_any_route() {
    run(async {
        let server = start();
        for route in Route::ALL {
            let answer = ask_as_page(&server, "POST", route.path()).await;
            if route.is_change() {
                assert!(refuses_browser(&answer), "{route:?}: {answer}");
                let answer = ask_as_page(&server, "GET", route.path()).await;
                assert!(answer.starts_with("HTTP/1.1 405"), "{route:?}: {answer}");
            } else {
                assert!(answer.starts_with("HTTP/1.1 405"), "{route:?}: {answer}");
            }
        }
        assert!(!server.state.shared.drain.is_draining());
        assert!(ask_as_page(&server, "GET", "/v1/nodes").await.starts_with("HTTP/1.1 200"));
    });
}

#[test]
fn web_page_cannot_change_tenants() {
    run(async {
        let server = start();
        for route in TenantRoute::ALL.into_iter().filter(|route| !route.method().is_safe()) {
            let call = TenantCall::<Value>::new(route, &["acme", "first", "second"]);
            let answer = ask_as_page(&server, route.method().as_str(), call.path()).await;
            assert!(refuses_browser(&answer), "{route:?}: {answer}");
        }
    });
}

#[test]
fn malformed_query_is_refused_with_its_reason() {
    run(async {
        let server = start();
        for (method, path, part) in [
            ("GET", "/v1/quotas", "missing field `tenant`"),
            ("GET", "/v1/why", "; expected tenant=ID"),
            ("POST", "/v1/drain?node=No%20node", "; expected node=NODE"),
            ("POST", "/v1/cordon?node=No%20node", "; expected node=NODE"),
            ("POST", "/v1/drain?nod=eu-2", "`nod`: unknown parameter; expected node, region"),
            ("POST", "/v1/purge?dry_run", "`dry_run`: unknown parameter; expected require_all"),
        ] {
            let (status, problem) = server.ask(method, path).await;
            assert_eq!((status, problem["type"].as_str()), (400, Some("urn:graticule:admin:bad-query")));
            let detail = problem["detail"].as_str().unwrap();
            assert!(detail.contains(part) && !detail.starts_with("Failed to"), "{path}: {detail}");
        }
    });
}

#[test]
fn missing_feature_is_reported_before_a_malformed_query() {
    run(async {
        let server = start();
        for (method, path) in [
            ("GET", "/v1/usage?x=1"),
            ("POST", "/v1/usage/acknowledge"),
            ("GET", "/v1/evidence/report"),
            ("POST", "/v1/domains/renew"),
            ("GET", "/v1/history/unconfirmed?index=x"),
            ("POST", "/v1/history/halt"),
        ] {
            assert_eq!(server.ask(method, path).await.0, 409, "{path}");
        }
    });
}
