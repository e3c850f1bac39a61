//! Tests of what operators see of a shared pool.

use graticule_node_link::testing::FLEET;
use graticule_node_policy::document;
use graticule_node_reader::source::Source;
use graticule_node_routing::fair::Capacity;
use serde_json::json;

use super::*;

#[test]
fn shared_pool_is_listed_once_and_names_the_tenant_that_is_held_back() {
    run(async {
        let fleet = format!("{FLEET}[pools.app.eu]\nbackends = [\"127.0.0.1:1\"]\nlimits.requests_max = 1\n");
        let source = |id| {
            Source::new(
                format!("{id}.toml"),
                format!("pools = \"app\"\nweight = 4\n{}", tenant(id, &["DE"], &[])),
            )
        };
        let policy =
            document::load(&Source::new("fleet.toml", fleet), &["acme", "beta"].map(source)).unwrap().policy;
        let (shared, _refusals) = NodeState::new(snapshot(policy.clone(), ("node-1", "eu"), &[]), 1);
        let server = start_with(LIMITS, |state| state.shared = Arc::new(shared));

        let capacity = Capacity::Fixed(1);
        let queue =
            server.state.shared.capacity.fair_queues.get(&"app".parse().unwrap(), capacity, &policy.fleet);
        let enter = |tenant: usize| queue.enter(&policy.tenants[tenant], capacity, &*server.state.clock);
        let place = enter(0).await;
        assert!(tokio::time::timeout(Duration::from_millis(1), enter(1)).await.is_err());
        drop(place);

        let sharing = json!({
            "pool": "app", "limit": 1, "adaptive": false, "in_flight": 0, "waiting": 0,
            "held_back": [{"tenant": "beta", "weight": 4, "in_flight": 0, "waiting": 0}],
        });
        let (_, pools) = server.get("/v1/pools").await;
        assert_eq!(pools.as_array().unwrap().len(), 1, "{pools}");
        assert_eq!((&pools[0]["tenant"], &pools[0]["sharing"]), (&json!("(shared)"), &sharing));
        assert_eq!(server.get("/v1/why?tenant=acme").await.1["shared_pool"], sharing);
    });
}
