//! Tests of requests for portals, at the edge and through a tunnel.

use std::cell::RefCell;

use graticule_node_state::{PortalRequest, PortalResponse};

use super::*;

const HOST: &str = "dev.localhost";
const FORM: &str = "content-length: 3\r\n\r\na=b";

fn with_portal(backend: SocketAddr) -> Policy {
    policy(&[format!("portal.host = '{HOST}'\n{}", tenant("acme", &["DE"], &[("eu", backend)]))])
}

/// Returns the policy of the same tenant, for which the host is one of its API.
fn without_portal(backend: SocketAddr) -> Policy {
    policy(&[tenant("acme", &["DE"], &[("eu", backend)]).replace("acme.example", HOST)])
}

/// Responds to each request of a node with `body`, or drops it. Returns the requests.
fn start_portal(node: &mut TestNode, body: Option<Bytes>) -> Rc<RefCell<Vec<PortalRequest>>> {
    let requests = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&requests);
    let shared = Arc::clone(&node.gateway.shared);
    node.tasks.push(task::spawn("portal", async move {
        loop {
            let (request, responder) = shared.portal.next().await;
            seen.borrow_mut().push(request);
            if let Some(body) = &body {
                responder.respond(PortalResponse::new(body.clone()));
            }
        }
    }));
    requests
}

async fn visit(node: &TestNode, method: &str, rest: &str) -> String {
    raw(node.address, &format!("{method} /a?b HTTP/1.1\r\nhost: {HOST}:80\r\nconnection: close\r\n{rest}"))
        .await
}

#[test]
fn form_reaches_the_portal_and_a_long_response_the_client() {
    run(async {
        let mut fleet = Fleet::new(with_portal(nowhere()), with_portal(nowhere())).await;
        let requests = start_portal(&mut fleet.node, Some(vec![b'x'; 200_000].into()));
        for node in [&fleet.node, &fleet.edge] {
            let answer = visit(node, "POST", &format!("x-forwarded-proto: https\r\n{FORM}")).await;
            assert_eq!((status(&answer), body(&answer).len()), (200, 200_000));
            let request = requests.borrow_mut().pop().unwrap();
            assert_eq!((request.target.as_str(), &request.body[..]), ("/a?b", &b"a=b"[..]));
            assert!(!request.is_secure && !request.headers.contains_key("x-graticule-tenant"));
            assert_eq!(values(&answer, "x-request-id"), [request.request_id.unwrap()]);

            let head = visit(node, "HEAD", "\r\n").await;
            assert_eq!((values(&head, "content-length"), body(&head)), (vec!["200000"], ""));
            assert_refused(&visit(node, "POST", "content-length: 65537\r\n\r\n").await, Reason::BodyTooLarge);
        }
    });
}

#[test]
fn form_that_the_portal_has_dropped_is_not_sent_again() {
    run(async {
        let document = tenant("acme", &["DE"], &[("eu", nowhere())]);
        let document = document.replace("allow = ", "fallback = [[\"country:US\"]]\nallow = ");
        let documents = [format!("idempotency_keys = true\nportal.host = '{HOST}'\n{document}")];
        let mut fleet = Fleet::new(policy(&documents), policy(&documents)).await;
        let requests = [&mut fleet.node, &mut fleet.edge].map(|node| start_portal(node, None));
        let answer = visit(&fleet.edge, "POST", &format!("idempotency-key: 1\r\n{FORM}")).await;
        assert_refused(&answer, Reason::BackendFailed);
        assert_eq!(requests.map(|seen| seen.take().len()), [1, 0]);
    });
}

#[test]
fn nodes_that_disagree_about_the_host_call_neither_backend_nor_portal() {
    run(async {
        let backend = Backend::on_loopback(echo).await;
        let [with, without] = [with_portal, without_portal].map(|policy| policy(backend.address));
        for (at_edge, at_node) in [(with.clone(), without.clone()), (without, with)] {
            let mut fleet = Fleet::new(at_edge, at_node).await;
            let requests = start_portal(&mut fleet.node, Some(Bytes::new()));
            assert_refused(&visit(&fleet.edge, "POST", FORM).await, Reason::NoCompliantRegion);
            assert_eq!((backend.seen.requests.get(), requests.borrow().len()), (0, 0));
        }
    });
}
