//! Tests of the export to a collector.

use std::cell::RefCell;
use std::rc::Rc;

use graticule_node_base::outcome::{Outcome, Protocol, Role};
use graticule_node_link::testing::{eventually, pair, policy, run, tenant};
use graticule_node_policy::policy::AddressMask;
use graticule_node_runtime::task;
use graticule_node_runtime::task::{Polls, Threads};
use graticule_node_runtime::world::Names;
use graticule_node_state::testing::{Addresses, Backend, full, snapshot};
use graticule_node_state::{NodeState, SpanSender};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::sync::watch;

use super::*;
use crate::telemetry::MetricsSources;

fn span() -> Span {
    let outcome = Outcome {
        status: Some(200),
        reason: None,
        total: Duration::from_millis(5),
        ..Outcome::refused(Role::Edge, graticule_node_base::Reason::Draining)
    };
    Span {
        trace: 0xabc,
        parent: None,
        id: 0xdef,
        ended: Duration::from_secs(10),
        outcome,
        accepted: None,
        protocol: Protocol::Http2,
        tenant: "acme".parse().unwrap(),
        region: "eu".parse().ok(),
        client: Some(("203.0.113.7".parse().unwrap(), AddressMask::Network)),
        method: "GET".to_owned(),
        host: "acme.example".to_owned(),
        path: "/a".to_owned(),
    }
}

fn background() -> Arc<Background> {
    Arc::new(Background::start("telemetry", Threads::Own).unwrap())
}

fn resource() -> Resource {
    Resource { node: "node-1".parse().unwrap(), region: "eu".parse().unwrap() }
}

async fn metrics() -> Arc<Metrics> {
    let policy = policy(&[tenant("acme", &["DE"], &[("eu", "127.0.0.1:9".parse().unwrap())])]);
    let (shared, _) = NodeState::new(snapshot(policy, ("node-1", "eu"), &[]), 1);
    Arc::new(Metrics::new(MetricsSources {
        acme: None,
        name_server: Arc::default(),
        shared: Arc::new(shared),
        view: watch::channel(Arc::default()).1,
        tunnels: watch::channel(Arc::default()).1,
        identity: pair().await.node.identity.clone(),
        certificates: None,
        history: None,
        access_log: None,
        spans: None,
        polls: Arc::new(Polls::new(World::system().clock)),
        clock: World::system().clock,
        tenants_max: 10,
    }))
}

#[test]
fn collector_receives_spans_and_metrics() {
    run(async {
        let got = Rc::new(RefCell::new(Vec::<(String, Value)>::new()));
        let seen = Rc::clone(&got);
        let collector = Backend::on_loopback(move |request: Request<Incoming>| {
            let seen = Rc::clone(&seen);
            async move {
                let path = request.uri().path().to_owned();
                let body = request.into_body().collect().await.unwrap().to_bytes();
                seen.borrow_mut().push((path, serde_json::from_slice(&body).unwrap()));
                http::Response::new(full("{}"))
            }
        })
        .await;
        let (span_sender, spans) = SpanSender::new(1.0, 100);
        span_sender.push(span());
        let metrics = metrics().await;
        let counts = Arc::clone(span_sender.counts());
        let endpoint = collector.address.to_string().parse().unwrap();
        let sending = export(
            World::system(),
            Export {
                endpoint,
                resource: resource(),
                spans,
                counts: Arc::clone(&counts),
                metrics,
                background: background(),
            },
        );
        let _sending = task::spawn("export", sending);
        eventually("both requests have arrived", || got.borrow().len() >= 2).await;
        let got = got.take();
        let of = |path: &str| &got.iter().find(|(known, _)| known == path).unwrap().1;
        assert!(of("/v1/traces").to_string().contains("acme.example"));
        let sent =
            of("/v1/metrics")["resourceMetrics"][0]["scopeMetrics"][0]["metrics"].as_array().unwrap().clone();
        let ready = sent.iter().find(|metric| metric["name"] == "graticule_ready").unwrap();
        assert_eq!(ready["gauge"]["dataPoints"][0]["asDouble"], 1.0);
        eventually("the span is counted", || counts.results()[0].1 == 1).await;
    });
}

#[test]
fn spans_without_collector_are_counted_as_failed() {
    run(async {
        let (span_sender, spans) = SpanSender::new(1.0, 100);
        span_sender.push(span());
        let counts = Arc::clone(span_sender.counts());
        let gone = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let endpoint = gone.to_string().parse().unwrap();
        let metrics = metrics().await;
        let sending = export(
            World::system(),
            Export {
                endpoint,
                resource: resource(),
                spans,
                counts: Arc::clone(&counts),
                metrics,
                background: background(),
            },
        );
        let _sending = task::spawn("export", sending);
        eventually("the span is counted", || counts.results()[2].1 == 1).await;
    });
}

#[test]
fn every_collector_address_is_tried_and_kept_when_lookup_fails() {
    run(async {
        let collector = Backend::on_loopback(|_| async { http::Response::new(full("{}")) }).await;
        let closed = || std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let names = Arc::new(Addresses(vec![closed(), closed(), collector.address].into()));
        let mut sender = Sender {
            world: World { names: Arc::clone(&names) as Arc<dyn Names>, ..World::system() },
            resource: Resource { node: "node-1".parse().unwrap(), region: "eu".parse().unwrap() },
            endpoint: "collector.example:4318".to_owned(),
            authority: "collector.example:4318".to_owned(),
            addresses: Vec::new(),
            failing: false,
        };
        assert!(sender.send("/v1/traces", Bytes::from("{}")).await);
        assert_eq!(
            sender.addresses[0], collector.address,
            "the address that accepted the connection is tried first"
        );
        names.0.lock().unwrap().clear();
        assert!(sender.send("/v1/traces", Bytes::from("{}")).await);
        assert_eq!(collector.seen.requests.get(), 2);
    });
}

#[test]
fn metrics_do_not_wait_for_a_collector_that_is_slow_with_traces() {
    run(async {
        let got = Rc::new(RefCell::new(Vec::<String>::new()));
        let seen = Rc::clone(&got);
        // Each request for `/v1/traces` holds another reference until it gets its response.
        let pending = Rc::new(());
        let held = Rc::clone(&pending);
        let collector = Backend::on_loopback(move |request: Request<Incoming>| {
            let seen = Rc::clone(&seen);
            let guard = Rc::clone(&held);
            async move {
                let path = request.uri().path().to_owned();
                seen.borrow_mut().push(path.clone());
                if path == "/v1/traces" {
                    std::future::pending::<()>().await;
                    drop(guard);
                }
                http::Response::new(full("{}"))
            }
        })
        .await;
        let (span_sender, spans) = SpanSender::new(1.0, 100);
        span_sender.push(span());
        let counts = Arc::clone(span_sender.counts());
        let endpoint = collector.address.to_string().parse().unwrap();
        let metrics = metrics().await;
        let background = background();
        let export_of = Export { endpoint, resource: resource(), spans, counts, metrics, background };
        let _sending = task::spawn("export", export(World::system(), export_of));
        eventually("both requests have arrived", || got.borrow().len() >= 2).await;
        assert!(Rc::strong_count(&pending) > 2, "the export of traces is still pending");
        assert!(got.borrow().iter().any(|path| path == "/v1/metrics"));
    });
}
