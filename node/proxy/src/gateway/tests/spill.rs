//! Tests of requests that are spilled from a degraded region, and of the samples that show its health.

use graticule_node_mesh::mesh::Cost;
use graticule_node_policy::policy::PoolIndex;
use graticule_node_routing::spill::{Kind, Probes, Progress, RegionalPool, Weight};
use graticule_node_state::testing::channel;

use super::*;

/// Starts a fleet with a pool in the region of the edge, and one in that of the other node.
async fn start(near: SocketAddr, far: SocketAddr) -> Fleet {
    start_with("", near, far).await
}

/// Both pools get the lines in `keys`.
async fn start_with(keys: &str, near: SocketAddr, far: SocketAddr) -> Fleet {
    let document = tenant("acme", &["DE", "US"], &[("eu", far), ("us", near)]);
    let documents = [document.replace("backends =", &format!("{keys}\nbackends ="))];
    let fleet = Fleet::new(policy(&documents), policy(&documents)).await;
    fleet.edge.gateway.shared.update(|snapshot| {
        Arc::make_mut(&mut snapshot.mesh).regions[snapshot.here.region.position()].cost = Cost(0);
    });
    fleet
}

fn weigh_own_pool(node: &TestNode, weight: Weight) {
    node.gateway.shared.update(|snapshot| {
        let pool = RegionalPool { region: snapshot.here.region, pool: PoolIndex::UNNAMED };
        Arc::make_mut(&mut snapshot.weights).insert(&snapshot.policy.tenants[0], pool, weight);
    });
}

/// Returns the region that has got the whole body.
async fn post(fleet: &Fleet, bytes: usize) -> String {
    let sent: String = ('a'..='z').cycle().take(bytes).collect();
    let answer = fleet.edge.ask("POST", "/", &format!("content-length: {bytes}\r\n\r\n{sent}")).await;
    assert_eq!(status(&answer), 200, "{bytes}");
    assert!(body(&answer).ends_with(&format!("\n\n{sent}")) && !answer.contains("spilled"), "{bytes}");
    values(&answer, "x-graticule-region").concat()
}

async fn until_only_failed(node: &TestNode) {
    eventually("the failure is reported", || {
        let reports = node.gateway.shared.health.take().concat();
        assert!(reports.iter().all(|report| report.sample.progress != Progress::Succeeded));
        reports
            .iter()
            .any(|report| matches!(report.sample.progress, Progress::Failed | Progress::Unavailable))
    })
    .await;
}

#[test]
fn declined_request_returns_with_a_body_of_any_size() {
    run(async {
        let (near, far) = (Backend::on_loopback(echo).await, Backend::on_loopback(echo).await);
        let fleet = start(near.address, far.address).await;
        weigh_own_pool(&fleet.edge, Weight { kept: 0, ..Weight::FULL });
        assert_eq!(post(&fleet, 4).await, "eu");
        weigh_own_pool(&fleet.node, Weight { accepted: 0, ..Weight::FULL });
        for bytes in [4, 70_000, 3_000_000] {
            assert_eq!(post(&fleet, bytes).await, "us");
        }
        assert_eq!([&near, &far].map(|backend| backend.seen.requests.get()), [3, 1]);
    });
}

#[test]
fn spilled_request_returns_from_unreachable_backends() {
    run(async {
        let near = Backend::on_loopback(echo).await;
        let fleet = start(near.address, nowhere()).await;
        weigh_own_pool(&fleet.edge, Weight { kept: 0, ..Weight::FULL });
        for bytes in [4, 3_000_000] {
            assert_eq!(post(&fleet, bytes).await, "us");
        }
        until_only_failed(&fleet.node).await;
    });
}

#[test]
fn spilled_client_gets_a_cookie_for_its_new_region() {
    run(async {
        let (near, far) = (Backend::on_loopback(echo).await, Backend::on_loopback(echo).await);
        let sticky = "balance = 'maglev'\nhash = 'cookie:route'\naffinity_cookie = true";
        let fleet = start_with(sticky, near.address, far.address).await;
        let cookie = |answer: &str| {
            format!("cookie: {}\r\n", values(answer, "set-cookie")[0].split(';').next().unwrap())
        };
        let first = cookie(&fleet.edge.get("/", "").await);
        weigh_own_pool(&fleet.edge, Weight { kept: 0, kept_sticky: 0, ..Weight::FULL });
        let second = cookie(&fleet.edge.get("/", &first).await);
        fleet.edge.gateway.shared.update(|snapshot| snapshot.weights = Arc::default());
        assert!(values(&fleet.edge.get("/", &second).await, "set-cookie").is_empty());
        assert_eq!([&near, &far].map(|backend| backend.seen.requests.get()), [1, 2]);
    });
}

#[test]
fn cache_hit_says_nothing_about_backends() {
    run(async {
        let backend = Backend::on_loopback(|request: Request<Incoming>| async move {
            let (status, cache) =
                if request.uri().path() == "/stored" { (200, "hit; ttl=9") } else { (500, "fwd=stale") };
            let response =
                Response::builder().status(status).header("cache-status", format!("graticule; {cache}"));
            response.body(full("")).unwrap()
        })
        .await;
        let fleet = start(backend.address, nowhere()).await;
        assert_eq!(status(&fleet.edge.get("/stored", "").await), 200);
        assert_eq!(status(&fleet.edge.get("/other", "").await), 500);
        until_only_failed(&fleet.edge).await;
    });
}

#[test]
fn declined_request_still_fails_over_to_that_region() {
    run(async {
        let far = Backend::on_loopback(echo).await;
        let fleet = start(nowhere(), far.address).await;
        weigh_own_pool(&fleet.edge, Weight { kept: 0, ..Weight::FULL });
        weigh_own_pool(&fleet.node, Weight { accepted: 0, ..Weight::FULL });
        assert_eq!(post(&fleet, 4).await, "eu");
    });
}

#[test]
fn read_is_repeated_once_and_only_a_success_replaces_its_response() {
    run(async {
        let respond = |status, retry_after: bool| {
            let response = Response::builder().status(status);
            if retry_after { response.header("retry-after", "9") } else { response }.body(full("")).unwrap()
        };
        let near = Backend::on_loopback(move |request: Request<Incoming>| async move {
            respond(503, request.uri().path() == "/later")
        })
        .await;
        let far = Backend::on_loopback(move |request: Request<Incoming>| async move {
            respond(if request.uri().path() == "/missing" { 404 } else { 200 }, false)
        })
        .await;
        let fleet = start(near.address, far.address).await;
        for (method, path, rest, expected, repeats) in [
            ("GET", "/", "\r\n", (200, "eu"), 1),
            ("GET", "/missing", "\r\n", (503, "us"), 2),
            ("GET", "/later", "\r\n", (503, "us"), 2),
            ("GET", "/", "cookie: a=1\r\n\r\n", (503, "us"), 2),
            ("POST", "/", "content-length: 0\r\n\r\n", (503, "us"), 2),
        ] {
            let answer = fleet.edge.ask(method, path, rest).await;
            assert_eq!(
                (status(&answer), &*values(&answer, "x-graticule-region").concat()),
                expected,
                "{answer}"
            );
            assert_eq!(far.seen.requests.get(), repeats, "{method} {path}");
        }
    });
}

#[test]
fn probe_is_repeated_elsewhere_although_its_503_has_retry_after() {
    run(async {
        let near = Backend::on_loopback(|_: Request<Incoming>| async {
            Response::builder().status(503).header("retry-after", "9").body(full("")).unwrap()
        })
        .await;
        let far = Backend::on_loopback(echo).await;
        let fleet = start(near.address, far.address).await;
        let probes = Some(Probes { kind: Kind::Read, percent: 100, timeout: None });
        weigh_own_pool(&fleet.edge, Weight { kept: 0, probes, ..Weight::FULL });
        let answer = fleet.edge.get("/", "").await;
        assert_eq!(status(&answer), 200, "{answer}");
        assert_eq!([&near, &far].map(|backend| backend.seen.requests.get()), [1, 1]);
    });
}

#[test]
fn failover_is_refused_at_once_only_by_a_region_that_is_overloaded() {
    run(async {
        let far = Backend::on_loopback(echo).await;
        let fleet = start(nowhere(), far.address).await;
        weigh_own_pool(&fleet.node, Weight { failovers_accepted: 0, ..Weight::FULL });
        let answer = fleet.edge.get("/", "").await;
        assert!(status(&answer) == 503 && answer.contains("overloaded"), "{answer}");
        assert_eq!(far.seen.requests.get(), 0);
    });
}

#[test]
fn grpc_error_is_a_failure_in_the_head_and_in_trailers() {
    run(async {
        let backend = Backend::on_loopback(|request: Request<Incoming>| async move {
            let response = Response::builder().header("content-type", "application/grpc");
            if request.uri().path() == "/head" {
                return response.header("grpc-status", "14").body(full("")).unwrap();
            }
            let (frames, body) = channel();
            let trailers = http::HeaderMap::from_iter([("grpc-status".parse().unwrap(), 13.into())]);
            frames.send(Ok(Frame::trailers(trailers))).await.unwrap();
            response.header("trailer", "grpc-status").body(body.map_err(Into::into).boxed_unsync()).unwrap()
        })
        .await;
        let fleet = start(backend.address, nowhere()).await;
        for (path, failures) in [("/trailers", 1), ("/head", 2)] {
            assert_eq!(status(&fleet.edge.get(path, "te: trailers\r\n").await), 200);
            until_only_failed(&fleet.edge).await;
            let snapshot = fleet.edge.gateway.shared.snapshot();
            let pool = snapshot.pools.pool(TenantIndex(0), PoolIndex::UNNAMED).unwrap();
            assert_eq!(pool.members()[0].streak.failures(), failures, "{path}");
        }
    });
}
