//! Certificates of the mesh that expire or are renewed while nodes run.

use std::fs;
use std::time::{Duration, SystemTime};

use graticule_node_api::client;
use graticule_tests::{
    EU_CENTRAL, Fleet, Load, Node, Plan, Step, TestRequest, US_EAST, ask, eventually, expect_all_served,
    run_test, run_timing_test, wall,
};
use http::Method;
use tokio::time::sleep;

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn tunnels_are_replaced_without_a_gap_before_their_certificates_expire() {
    run_timing_test(Duration::from_mins(2), async {
        let mut fleet = Fleet::prepare(plan()).await;
        // Both ends renew, at different times.
        let ends = [("eu-central-1", 14), ("us-east-1", 18)]
            .map(|(node, seconds)| (node, wall() + Duration::from_secs(seconds)));
        for (node, end) in ends {
            install(&fleet, node, end);
        }
        fleet.nodes.iter_mut().for_each(Node::start);
        fleet.until_connected().await;
        // Requests overlap, so some are in flight at each replacement.
        let step = Step { host: HOST, method: Method::POST, path: "/?wait_ms=300", body_bytes: 100 };
        let load = Load::start(&[fleet.edge("us-east")], 8, [step], Duration::from_millis(7));
        for (node, end) in ends {
            sleep_until(end - Duration::from_secs(7)).await;
            install(&fleet, node, wall() + HOUR);
        }
        sleep_until(ends[1].1 + Duration::from_secs(3)).await;
        expect_all_served(&load.stop().await, 100);
        for node in &fleet.nodes {
            let log = node.log();
            assert!(log.contains("tunnel renewed") && !log.contains("tunnel down"), "{log}");
            assert!(node.is_ready().await);
        }
    });
}

#[test]
fn node_is_not_ready_while_its_certificate_is_expired() {
    run_test(Duration::from_mins(2), async {
        let mut fleet = Fleet::prepare(plan()).await;
        install(&fleet, "us-east-1", wall() + Duration::from_secs(8));
        fleet.nodes.iter_mut().for_each(Node::start);
        let node = fleet.node("us-east-1");
        node.until_ready().await;
        until_unready(node, "certificate-expired").await;
        assert!(fleet.node("eu-central-1").is_ready().await);

        install(&fleet, "us-east-1", wall() + HOUR);
        node.until_ready().await;
        let is_served = async || {
            let status = ask(node.http, &TestRequest::get(HOST, "/")).await.status;
            if status == 200 { Ok(()) } else { Err(status) }
        };
        eventually("its tunnels are back", LIMIT, is_served).await;
    });
}

#[test]
fn revoked_node_is_not_ready() {
    run_test(Duration::from_mins(2), async {
        let fleet = plan().start().await;
        let path = fleet.documents().join("fleet.toml");
        let text = fs::read_to_string(&path).unwrap().replacen(
            "version = 1",
            "version = 2\nrevoked = ['us-east-1']",
            1,
        );
        fs::write(path, text).unwrap();
        until_unready(fleet.node("us-east-1"), "revoked").await;
    });
}

fn plan() -> Plan {
    let rules = format!("[[match]]\nhost = \"{HOST}\"\n[residency]\nallow = [\"set:EU\"]");
    Plan::new([EU_CENTRAL, US_EAST]).tenant("eu-only", &rules)
}

/// Replaces the certificate of a node by one that is valid until `end`.
fn install(fleet: &Fleet, name: &str, end: SystemTime) {
    let node = fleet.node(name);
    let issued = fleet.issue_until(&node.region, name, end, &fleet.scratch("issued"));
    for file in [issued.key, issued.certificate] {
        fs::rename(&file, node.home.join(file.file_name().expect("a name"))).expect("the file is replaced");
    }
}

async fn sleep_until(time: SystemTime) {
    sleep(time.duration_since(wall()).unwrap_or_default()).await;
}

async fn until_unready(node: &Node, reason: &str) {
    let is_unready = async || match node.call(&client::ready()).await {
        Ok(ready) if ready.reasons == [reason] => Ok(()),
        other => Err(format!("{other:?}")),
    };
    eventually(&format!("{} is not ready: {reason}", node.name), LIMIT, is_unready).await;
}

const HOST: &str = "eu-only.example";
const HOUR: Duration = Duration::from_hours(1);
const LIMIT: Duration = Duration::from_secs(30);
