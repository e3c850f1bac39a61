//! Tests of the turns and limits of the queue for portals.

use std::net::IpAddr;
use std::pin::Pin;

use futures_util::FutureExt;
use graticule_node_policy::policy::testing::{document, policy};

use super::*;

type Call<'q> = Pin<Box<dyn Future<Output = Result<PortalResponse, Failure>> + 'q>>;

fn call<'q>(queue: &'q PortalQueue, tenant: &str, client: u8, method: Method) -> Call<'q> {
    let policy = Arc::new(policy(1, vec![document(tenant, &[&[0]])]));
    let request = PortalRequest {
        tenant: Arc::clone(&policy.tenants[0]),
        policy,
        is_secure: true,
        authority: format!("{tenant}/{client}"),
        method,
        target: PathAndQuery::from_static("/sign-in?token=secret"),
        headers: HeaderMap::new(),
        body: Bytes::new(),
        request_id: None,
    };
    Box::pin(queue.call(request, ClientKey::of(IpAddr::from([192, 0, 2, client]))))
}

/// Returns a call that is in the queue.
fn queued<'q>(queue: &'q PortalQueue, tenant: &str, client: u8, method: Method) -> Call<'q> {
    let mut call = call(queue, tenant, client, method);
    assert!(call.as_mut().now_or_never().is_none());
    call
}

fn all_started(queue: &PortalQueue) -> Vec<(PortalRequest, PortalResponder)> {
    std::iter::from_fn(|| queue.next().now_or_never()).collect()
}

#[tokio::test(start_paused = true)]
async fn flood_leaves_room_for_other_tenants_and_lets_other_clients_go_first() {
    let queue = PortalQueue::default();
    let mut calls: Vec<_> = (0..CLIENT_WAITING_MAX).map(|_| queued(&queue, "busy", 1, Method::GET)).collect();
    assert_eq!(call(&queue, "busy", 1, Method::GET).await.err(), Some(OVERLOADED));
    let mut running = all_started(&queue);
    assert_eq!(running.len(), 8);
    calls.extend([queued(&queue, "busy", 2, Method::GET), queued(&queue, "calm", 1, Method::GET)]);
    assert_eq!(queue.next().await.0.authority, "calm/1");
    assert!(all_started(&queue).is_empty());
    running.pop();
    assert_eq!(queue.next().await.0.authority, "busy/2");
}

#[tokio::test(start_paused = true)]
async fn waiting_requests_of_a_tenant_are_limited_and_leave_with_their_clients() {
    let queue = PortalQueue::default();
    let calls: Vec<_> =
        (0..TENANT_WAITING_MAX).map(|at| queued(&queue, "a", at as u8, Method::GET)).collect();
    assert_eq!(call(&queue, "a", 1, Method::GET).now_or_never().unwrap().err(), Some(OVERLOADED));
    drop(calls);
    assert!(all_started(&queue).is_empty() && lock(&queue.0).waiting.is_empty());
}

#[tokio::test(start_paused = true)]
async fn request_may_go_elsewhere_only_if_the_portal_never_gets_it() {
    let queue = PortalQueue::default();
    assert_eq!(call(&queue, "a", 1, Method::POST).await.err(), Some(Failure::not_sent(Reason::Overloaded)));
    assert!(all_started(&queue).is_empty());

    let slow = queued(&queue, "a", 1, Method::POST);
    let (request, responder) = queue.next().await;
    assert!(!format!("{request:?}").contains("secret"));
    assert_eq!(slow.await.err(), Some(Failure::sent(Reason::DeadlineExceeded)));
    assert!(responder.is_abandoned());

    let dropped = queued(&queue, "a", 1, Method::POST);
    drop(queue.next().await);
    assert_eq!(dropped.await.err(), Some(Failure::sent(Reason::BackendFailed)));
}

#[tokio::test(start_paused = true)]
async fn downloads_count_until_their_last_byte_is_dropped() {
    let queue = PortalQueue::default();
    let body = Bytes::from(vec![0; PAGE_BYTES_MAX + 1]);
    let download = async |tenant: &str, method: Method| {
        let call = queued(&queue, tenant, 1, method);
        queue.next().await.1.respond(PortalResponse::new(body.clone()));
        call.await.map(|response| response.body().slice(..1))
    };
    let first = download("a", Method::GET).await.unwrap();
    let _second = download("a", Method::GET).await.unwrap();
    assert_eq!(download("a", Method::GET).await, Err(OVERLOADED));
    assert!(!download("a", Method::POST).await.unwrap_err().is_unprocessed());
    assert!(download("b", Method::GET).await.is_ok());
    drop(first);
    assert!(download("a", Method::GET).await.is_ok());
}
