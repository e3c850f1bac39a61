//! A fleet moves its documents from directories to a history and back, as docs/guides/history.md describes, while
//! clients use all regions.

use std::collections::BTreeSet;
use std::time::Duration;

use graticule_node_api::client;
use graticule_tests::{
    AP_SOUTHEAST, EU_CENTRAL, Fleet, FleetWithHistory, Node, Plan, ReadinessAwareClients, Step, US_EAST,
    eventually, expect_all_served, run_timing_test,
};
use http::Method;

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn no_request_fails_while_documents_move_to_a_history_and_back() {
    run_timing_test(Duration::from_mins(3), async {
        let mut migrating = FleetWithHistory::prepare(fleet().await).await;
        let load = ReadinessAwareClients::start(&migrating.fleet.nodes, 12, mix(), Duration::from_millis(20));
        let original = digest(&migrating.fleet).await;

        // "Begin"
        let table = migrating.table.clone();
        restart_with(&mut migrating.fleet, |node| node.configure_also(&table)).await;
        migrating.found().await;
        migrating.add_voters().await;
        restart_with(&mut migrating.fleet, |node| node.reconfigure("documents = \"../documents\"\n", ""))
            .await;
        assert_eq!(digest(&migrating.fleet).await, original, "the documents are the same");

        let slower = |text: String| text + "\n[limits]\nrequest_timeout = \"20s\"\n";
        let changed = migrating.changed("changed", "acme", slower);
        migrating.apply("ap-southeast-1", &changed, &["--now"]).await.succeeded();
        migrating.until_in_force("acme", 2).await;
        let published = digest(&migrating.fleet).await;

        // "Return to directories"
        let exported = migrating.fleet.scratch("exported");
        let export = ["history", "export", exported.to_str().expect("a path in UTF-8")];
        migrating.run("us-east-1", &export).await.succeeded();
        let documents = format!("data = \"data\"\ndocuments = \"{}\"\n", exported.display());
        restart_with(&mut migrating.fleet, |node| {
            node.reconfigure(&table, "");
            node.reconfigure("data = \"data\"\n", &documents);
        })
        .await;
        assert_eq!(digest(&migrating.fleet).await, published, "the documents are the same");
        expect_all_served(&load.stop().await, 1_000);
    });
}

/// Starts one node in each of three regions. Every tenant can be served while one of them restarts.
async fn fleet() -> Fleet {
    let rules = |host| format!("[[match]]\nhost = \"{host}\"\n[residency]\nallow = [\"any\"]\n");
    let plan = Plan::new([EU_CENTRAL, US_EAST, AP_SOUTHEAST]).tenant("acme", &rules("acme.test"));
    let plan = plan.tenant_in("beta", &rules("beta.test"), ["eu-central", "us-east"]);
    let mut fleet = Fleet::prepare(plan).await;
    for node in &mut fleet.nodes {
        node.set("drain.delay=500ms");
        node.start();
    }
    fleet.until_connected().await;
    for node in &fleet.nodes {
        node.until_ready().await;
    }
    fleet
}

fn mix() -> [Step; 4] {
    let step = |host, method, path, body_bytes| Step { host, method, path, body_bytes };
    [
        step("acme.test", Method::GET, "/", 0),
        step("beta.test", Method::POST, "/orders", 2_000),
        step("acme.test", Method::POST, "/slow?wait_ms=200", 500),
        step("beta.test", Method::GET, "/slow?wait_ms=100", 0),
    ]
}

/// Changes the configuration of all nodes, and restarts them one after another.
async fn restart_with(fleet: &mut Fleet, change: impl Fn(&Node)) {
    for node in &mut fleet.nodes {
        change(node);
        node.restart().await;
    }
}

/// Waits until all nodes use the same documents, and returns their digest.
async fn digest(fleet: &Fleet) -> String {
    eventually("all nodes use the same documents", Duration::from_secs(20), async || {
        let mut digests = BTreeSet::new();
        for node in &fleet.nodes {
            let known = node.call(&client::nodes()).await.map_err(|error| error.to_string())?;
            digests.extend(known.into_iter().map(|known| known.policy_digest));
        }
        let digest = digests.pop_first().filter(|_| digests.is_empty());
        digest.ok_or_else(|| format!("other digests: {digests:?}"))
    })
    .await
}
