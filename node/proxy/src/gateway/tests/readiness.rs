//! The readiness endpoint on the client ports.

use super::*;

/// Returns a policy whose backend is unreachable.
fn policy_with_unreachable_backend() -> Policy {
    acme(&["DE"], &[("eu", nowhere())])
}

const PATH: &str = "/.graticule/ready";

async fn get(site: &TestNode, request: &str) -> String {
    raw(site.address, &format!("{request}connection: close\r\n\r\n")).await
}

#[test]
fn readiness_check_reports_joining_and_draining() {
    run(async {
        let site = TestNode::new(snapshot(policy_with_unreachable_backend(), ("node-1", "eu"), &[]));
        let check = || get(&site, "GET /.graticule/ready HTTP/1.1\r\nhost: unknown.example\r\n");
        let ready = check().await;
        assert_eq!((status(&ready), body(&ready)), (200, "ready\n"));
        site.gateway.shared.readiness.joining.send_replace(true);
        let joining = check().await;
        assert_eq!((status(&joining), body(&joining)), (503, "not ready\n"));
        site.gateway.shared.readiness.joining.send_replace(false);
        assert_eq!(status(&check().await), 200);
        site.gateway.shared.drain.begin();
        assert_eq!(status(&check().await), 503);
        site.gateway.shared.drain.close();
        assert_eq!(status(&check().await), 503);
    });
}

#[test]
fn readiness_check_needs_no_host_and_no_free_request_slot() {
    run(async {
        let site =
            TestNode::with_limit(snapshot(policy_with_unreachable_backend(), ("node-1", "eu"), &[]), 0);
        for request in [
            format!("GET {PATH} HTTP/1.0\r\n"),
            format!("GET {PATH}?from=balancer HTTP/1.1\r\nhost: acme.example\r\n"),
            format!("GET http://10.0.0.1{PATH} HTTP/1.1\r\nhost: 10.0.0.1\r\n"),
        ] {
            assert_eq!(status(&get(&site, &request).await), 200, "{request}");
        }
        let head = get(&site, &format!("HEAD {PATH} HTTP/1.1\r\nhost: a\r\n")).await;
        assert_eq!((status(&head), body(&head)), (200, ""));
    });
}

#[test]
fn only_exact_readiness_path_is_not_forwarded() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let tenant = tenant("acme", &["DE"], &[("eu", backend.address)]);
        let site = TestNode::new(snapshot(policy(&[tenant]), ("node-1", "eu"), &[]));
        for path in ["/.graticule/ready/", "/.graticule/ready/a", "/.graticule//ready", "/.graticule/READY"] {
            let response = site.get(path, "").await;
            assert!(body(&response).starts_with(&format!("GET {path}\n")), "{response}");
        }
        let post = site.ask("POST", PATH, "content-length: 1\r\n\r\nx").await;
        assert!(body(&post).starts_with(&format!("POST {PATH}\n")), "{post}");
        assert_eq!(body(&site.get(PATH, "").await), "ready\n");
    });
}

#[test]
fn readiness_check_is_not_redirected_to_https() {
    run(async {
        let tenant = format!("redirect_http = true\n{}", tenant("acme", &["DE"], &[("eu", nowhere())]));
        let site = TestNode::new(snapshot(policy(&[tenant]), ("node-1", "eu"), &[]));
        assert_eq!(status(&site.get("/", "").await), 308);
        assert_eq!(status(&site.get(PATH, "").await), 200);
    });
}
