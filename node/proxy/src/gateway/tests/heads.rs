//! Request heads that servers interpret in different ways.

use graticule_node_http::headers::Headers;

use super::*;
use crate::pipeline::responses::ErrorFormat;

#[test]
fn path_parameters_and_escapes_are_forwarded_unchanged() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let policy = || acme(&["DE"], &[("eu", backend.address)]);
        let fleet = Fleet::new(policy(), policy()).await;
        for site in [&fleet.node, &fleet.edge] {
            for path in [
                "/signin;to=%2Ftrack",
                "/proxy/https%3A%2F%2Fa.example%2Fb%3Bc=1%2Fd",
                "/a%5Cb",
                "/a?b=%5C&c={|}^`",
            ] {
                let response = site.get(path, "").await;
                assert!(body(&response).contains(&format!("GET {path}\n")), "{path}: {response}");
            }
        }
    });
}

#[test]
fn http_1_0_request_without_host_matches_tenant_by_path() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let by_host = tenant("acme", &["DE"], &[("eu", backend.address)]);
        let by_path = by_host.replace("host = \"acme.example\"", "path_prefix = \"/acme\"");
        assert_ne!(by_host, by_path);
        let ask = async |document: &String, request| {
            let documents = std::slice::from_ref(document);
            let site = TestNode::new(snapshot(policy(documents), ("node-1", "eu"), &[]));
            raw(site.address, request).await
        };
        let response = ask(&by_path, "GET /acme/x HTTP/1.0\r\n\r\n").await;
        assert!(body(&response).contains("GET /acme/x\n"), "{response}");
        assert!(body(&response).contains("host: localhost\n"), "HTTP/1.1 requires a host: {response}");
        assert_refused(&ask(&by_host, "GET /acme/x HTTP/1.0\r\n\r\n").await, Reason::BadRequest);
        let redirected = format!("redirect_http = true\n{by_path}");
        assert_refused(&ask(&redirected, "GET /acme/x HTTP/1.0\r\n\r\n").await, Reason::BadRequest);
        assert_refused(&ask(&by_path, "GET /acme/x HTTP/1.1\r\n\r\n").await, Reason::BadRequest);
    });
}

#[test]
fn grpc_content_type_is_case_insensitive() {
    let error_format = |kind: &'static str| ErrorFormat::of(&Headers::from_iter([("content-type", kind)]));
    for kind in ["application/grpc", "Application/GRPC+proto", "application/grpc; x=y"] {
        assert_eq!(error_format(kind), ErrorFormat::Grpc, "{kind}");
    }
    for kind in ["application/grpc-web", "application/grp", "text/plain"] {
        assert_eq!(error_format(kind), ErrorFormat::Http, "{kind}");
    }
}
