//! Tests of tenants that share a pool.

use std::cell::RefCell;

use graticule_node_link::testing::FLEET;
use graticule_node_policy::document;
use graticule_node_policy::policy::PoolIndex;
use graticule_node_reader::source::Source;
use graticule_node_routing::fair::Capacity;
use http::StatusCode;
use tokio::sync::Semaphore;

use super::*;

/// Returns a policy in which `acme` and `beta` share a pool with this backend and these further keys.
fn sharing(backend: SocketAddr, keys: &str) -> Policy {
    let fleet = format!("{FLEET}[pools.app.eu]\nbackends = [\"{backend}\"]\n{keys}\n");
    let tenants = ["acme", "beta"].map(|id| {
        Source::new(format!("{id}.toml"), format!("pools = \"app\"\n{}", tenant(id, &["DE"], &[])))
    });
    document::load(&Source::new("fleet.toml", fleet), &tenants).unwrap().policy
}

async fn get(site: &TestNode, tenant: &str, path: &str) -> String {
    raw(site.address, &format!("GET {path} HTTP/1.1\r\nhost: {tenant}.example\r\nconnection: close\r\n\r\n"))
        .await
}

/// Starts a backend that records paths, and answers one request for each permit.
async fn gated(permits: &Rc<Semaphore>, paths: &Rc<RefCell<Vec<String>>>) -> Backend {
    let permits = Rc::clone(permits);
    let paths = Rc::clone(paths);
    Backend::on_loopback(move |request: Request<Incoming>| {
        paths.borrow_mut().push(request.uri().path().to_owned());
        let permits = Rc::clone(&permits);
        async move {
            permits.acquire().await.unwrap().forget();
            Response::new(full("done"))
        }
    })
    .await
}

#[test]
fn neighbour_from_a_tunnel_overtakes_the_queue_of_a_busy_tenant() {
    run(async {
        let permits = Rc::new(Semaphore::new(0));
        let paths = Rc::default();
        let backend = gated(&permits, &paths).await;
        let policy = sharing(backend.address, "limits.requests_max = 1");
        let fleet = Fleet::new(policy.clone(), policy).await;
        let in_flight = || fleet.node.gateway.slots.in_flight.count();
        let busy = || get(&fleet.node, "acme", "/acme");
        let neighbour = async {
            eventually("acme has a queue", || in_flight() == 3 && paths.borrow().len() == 1).await;
            get(&fleet.edge, "beta", "/beta").await
        };
        let release = async {
            eventually("beta waits, too", || in_flight() == 4).await;
            permits.add_permits(4);
        };
        let (first, second, third, fourth, ()) = tokio::join!(busy(), busy(), busy(), neighbour, release);
        assert!([first, second, third, fourth].iter().all(|answer| body(answer) == "done"));
        assert_eq!(*paths.borrow(), ["/acme", "/beta", "/acme", "/acme"]);
        assert_eq!(backend.seen.connections.get(), 1, "tenants share connections");
    });
}

#[test]
fn request_that_waits_too_long_is_refused_and_its_tenant_reported() {
    run(async {
        let permits = Rc::new(Semaphore::new(0));
        let backend = gated(&permits, &Rc::default()).await;
        let site = TestNode::new(snapshot(
            sharing(backend.address, "limits.requests_max = 1"),
            ("node-1", "eu"),
            &[],
        ));
        let refused = async {
            eventually("the first request arrives", || backend.seen.requests.get() == 1).await;
            assert_refused(&get(&site, "beta", "/").await, Reason::Overloaded);
            permits.add_permits(1);
        };
        let (first, ()) = tokio::join!(get(&site, "acme", "/"), refused);
        assert_eq!(body(&first), "done");
        let queues = &site.gateway.shared.capacity.fair_queues;
        let status =
            queues.status(&"app".parse().unwrap(), Capacity::Fixed(1), site.gateway.world.clock.now());
        assert_eq!(
            (status.in_flight, status.overflowed, status.held_back[0].tenant.as_str()),
            (0, 1, "beta")
        );
    });
}

#[test]
fn errors_of_one_tenant_count_once_towards_an_ejection() {
    run(async {
        let backend = Backend::on_loopback(|_| async {
            Response::builder().status(StatusCode::INTERNAL_SERVER_ERROR).body(full("")).unwrap()
        })
        .await;
        let site = TestNode::new(snapshot(sharing(backend.address, ""), ("node-1", "eu"), &[]));
        let snapshot = site.gateway.snapshot();
        let streak = &snapshot.pools.pool(TenantIndex(0), PoolIndex::UNNAMED).unwrap().members()[0].streak;
        for _ in 0..10 {
            assert_eq!(status(&get(&site, "acme", "/").await), 500);
        }
        assert_eq!(streak.failures(), 1);
        get(&site, "beta", "/").await;
        assert_eq!(streak.failures(), 2);
    });
}

#[test]
fn refused_connections_count_whoever_meets_them() {
    run(async {
        let site = TestNode::new(snapshot(sharing(nowhere(), ""), ("node-1", "eu"), &[]));
        for _ in 0..3 {
            get(&site, "acme", "/").await;
        }
        let snapshot = site.gateway.snapshot();
        let pool = snapshot.pools.pool(TenantIndex(1), PoolIndex::UNNAMED).unwrap();
        assert_eq!(pool.members()[0].streak.failures(), 3);
    });
}
