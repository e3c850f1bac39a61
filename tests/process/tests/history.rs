//! The history of documents with real processes: founding, voters, rollouts, and the loss of a majority.

use std::fs;
use std::path::Path;
use std::time::Duration;

use graticule_node_api::client;
use graticule_tests::{
    AP_SOUTHEAST, AdditionalNode, EU_CENTRAL, FleetWithHistory, Load, Outcome, Plan, Step, TestRequest,
    US_EAST, ask, eventually, expect_all_served, run, run_test, run_timing_test,
};
use http::Method;

const LIMIT: Duration = Duration::from_mins(4);
const SOON: Duration = Duration::from_secs(20);
const GERMANY: &str = "[[match]]\nhost = \"acme.test\"\n[residency]\nallow = [\"country:DE\"]\n";
const ANYWHERE: &str = "[[match]]\nhost = \"beta.test\"\n[residency]\nallow = [\"country:DE\", \"country:US\", \"country:SG\"]\n";

/// Starts three regions with a history. Requests of acme are served in Germany only.
async fn start() -> FleetWithHistory {
    FleetWithHistory::start_with_stage_time(plan(), "3s").await
}

fn plan() -> Plan {
    Plan::new([EU_CENTRAL, US_EAST, AP_SOUTHEAST]).tenant("acme", GERMANY).tenant("beta", ANYWHERE)
}

fn get(host: &'static str) -> Step {
    Step { host, method: Method::GET, path: "/", body_bytes: 0 }
}

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn document_that_breaks_its_tenant_is_rolled_back_and_affects_no_other() {
    run_timing_test(LIMIT, async {
        let published = start().await;
        let fleet = &published.fleet;
        let pause = Duration::from_millis(20);
        let acme = Load::start(&[fleet.edge("eu-central")], 2, [get("acme.test")], pause);
        let beta =
            Load::start(&[fleet.edge("eu-central"), fleet.edge("us-east")], 2, [get("beta.test")], pause);
        let backend = fleet.backends[0].address.to_string();
        let broken = published.changed("broken", "acme", |text| text.replace(&backend, "127.0.0.1:1"));
        let applied = published.apply("us-east-1", &broken, &[]).await.ended_with(1);
        assert!(applied.stderr.contains("was rolled back: eu-central-1:"), "{applied:?}");
        assert!(!applied.stderr.contains("eu-central-1,"), "it got past its first node: {applied:?}");

        published.until_in_force("acme", 3).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let outcomes = acme.stop().await;
        let has_failed = |outcome: &&Outcome| !outcome.is_served();
        let failed: Vec<_> = outcomes.iter().filter(has_failed).collect();
        let first = failed.first().unwrap().started;
        let last = failed.last().unwrap().ended;
        println!("{} of {} requests failed, within {:?}", failed.len(), outcomes.len(), last - first);
        assert!(last - first < Duration::from_secs(5), "{:?}", last - first);
        assert!(outcomes.last().unwrap().answer.as_ref().unwrap().status.is_success());
        let others = beta.stop().await;
        let failed: Vec<_> = others.iter().filter(has_failed).collect();
        assert!(others.len() > 100 && failed.is_empty(), "{failed:?}");
    });
}

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn broken_pool_is_rolled_back_although_a_neighbour_serves_its_requests() {
    run_timing_test(LIMIT, async {
        let plan = Plan::new([EU_CENTRAL]).nodes_per_region(2).tenant("acme", GERMANY);
        let published = FleetWithHistory::start_with_stage_time(plan, "3s").await;
        let edges: Vec<_> = published.fleet.nodes.iter().map(|node| node.http).collect();
        let post = Step { method: Method::POST, body_bytes: 100, ..get("acme.test") };
        let load = Load::start(&edges, 4, [post], Duration::from_millis(20));
        // Without a check, only requests show that the pool is broken.
        let broken = published.changed("broken", "acme", |text| {
            format!("{}[pools.eu-central]\nbackends = ['127.0.0.1:1']", text.split_once("[pools.").unwrap().0)
        });
        let applied = published.apply("eu-central-1", &broken, &[]).await.ended_with(1);
        assert!(applied.stderr.contains("was rolled back"), "{applied:?}");
        let outcomes = load.stop().await;
        let failed: Vec<_> = outcomes.iter().filter(|outcome| !outcome.is_served()).collect();
        assert!(failed.is_empty(), "{failed:?}");
    });
}

#[test]
#[ignore = "takes more than 20 s; run .ci/suite timing"]
fn documents_are_served_without_a_majority_and_the_history_can_be_continued() {
    run_test(LIMIT, async {
        let mut published = start().await;
        published.add_voters().await;
        let slower = |text: String| text + "\n[limits]\nrequest_timeout = \"20s\"\n";
        let changed = published.changed("changed", "acme", slower);
        let applied =
            published.apply("ap-southeast-1", &changed, &["--now", "--note", "a limit"]).await.succeeded();
        assert!(applied.stdout.contains("tenant acme:"), "{applied:?}");
        published.until_in_force("acme", 2).await;
        let directory = changed.to_str().unwrap();
        published.run("us-east-1", &["verify", directory]).await.succeeded();
        let original = published.fleet.documents();
        published.run("us-east-1", &["verify", original.to_str().unwrap()]).await.ended_with(1);

        // A node without documents and with an empty disk copies them from its seeds.
        let certificate = published.fleet.issue("us-east", "late-1", &published.fleet.scratch("late"));
        let seeds = [published.fleet.node("us-east-1").mesh];
        let guest = AdditionalNode {
            home: "late-1",
            name: "late-1",
            region: "us-east",
            documents: Path::new("nowhere"),
            certificate: &certificate,
            seeds: &seeds,
        };
        let late = published.fleet.guest(&guest);
        late.configure_also(&published.table);
        published.fleet.nodes.push(late);
        published.fleet.node_mut("late-1").start();
        published.fleet.until_connected().await;
        published.until_in_force("acme", 2).await;

        // Two of three voters are lost: traffic continues, changes are refused, until the third continues alone.
        published.fleet.node("eu-central-1").kill();
        published.fleet.node("us-east-1").kill();
        let edge = published.fleet.edge("ap-southeast");
        eventually("requests are still served", SOON, async || {
            let load = Load::start(&[edge], 1, [get("beta.test")], Duration::ZERO);
            tokio::time::sleep(Duration::from_millis(500)).await;
            let outcomes = load.stop().await;
            let served = outcomes.iter().all(Outcome::is_served);
            if served { Ok(()) } else { Err(format!("{:?}", outcomes.last())) }
        })
        .await;
        let original = published.fleet.documents();
        let refused = published.apply("ap-southeast-1", &original, &["--now"]).await.ended_with(2);
        assert!(refused.stderr.contains("No majority"), "{refused:?}");
        let recover = ["history", "recover", "--others-are-gone", "--key", &published.key];
        published.run("ap-southeast-1", &recover).await.succeeded();
        // A former voter that comes back with its old data follows.
        published.fleet.node_mut("eu-central-1").start();
        published.apply("late-1", &original, &["--now"]).await.succeeded();
        published.until_in_force("acme", 4).await;
        let shown = published.run("late-1", &["history", "show", "acme"]).await.succeeded();
        assert!(shown.stdout.contains("a limit") && shown.stdout.lines().count() == 4, "{}", shown.stdout);
    });
}

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn tenant_can_be_added_and_repaired_while_clients_send_requests() {
    run_timing_test(LIMIT, async {
        let published = start().await;
        let edges = ["eu-central", "us-east", "ap-southeast"].map(|region| published.fleet.edge(region));
        let load = Load::start(&edges, 3, [get("gamma.test")], Duration::from_millis(50));
        let document = fs::read_to_string(published.fleet.documents().join("tenants/acme.toml")).unwrap();
        let document = document.replace("acme", "gamma");
        let backend = published.fleet.backends[0].address.to_string();
        let broken = document.replace(&backend, "127.0.0.1:1");
        let [added, broken] = [("added", document), ("broken", broken)].map(|(name, document)| {
            let directory = published.changed(name, "acme", |text| text);
            fs::write(directory.join("tenants/gamma.toml"), document).unwrap();
            directory
        });
        published.apply("us-east-1", &added, &[]).await.succeeded();
        published.apply("us-east-1", &broken, &["--now"]).await.succeeded();
        // The requests that have failed do not count against the repair.
        tokio::time::sleep(Duration::from_secs(1)).await;
        published.apply("us-east-1", &added, &[]).await.succeeded();
        let last = load.stop().await.pop().unwrap();
        assert!(last.is_served(), "{last:?}");
    });
}

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn requests_of_a_removed_tenant_are_refused_immediately() {
    run_timing_test(LIMIT, async {
        let published = start().await;
        let edges = ["eu-central", "us-east", "ap-southeast"].map(|region| published.fleet.edge(region));
        let load = Load::start(&edges, 6, [get("acme.test"), get("beta.test")], Duration::from_millis(20));
        let without_acme = published.changed("without-acme", "acme", |text| text);
        fs::remove_file(without_acme.join("tenants/acme.toml")).unwrap();
        let plan = published.run("us-east-1", &["plan", without_acme.to_str().unwrap()]).await.succeeded();
        assert_eq!(plan.stdout, "tenant acme: removed\n1 document changes\n");
        published.apply("us-east-1", &without_acme, &[]).await.succeeded();
        eventually("all nodes refuse its requests", Duration::from_secs(2), async || {
            for edge in edges {
                let answer = ask(edge, &TestRequest::get("acme.test", "/")).await;
                if (answer.status.as_u16(), answer.refusal().as_deref()) != (404, Some("unknown-tenant")) {
                    return Err(answer);
                }
            }
            Ok(())
        })
        .await;
        let (acme, beta): (Vec<_>, Vec<_>) =
            load.stop().await.into_iter().partition(|outcome| outcome.step.host == "acme.test");
        expect_all_served(&beta, 100);
        // During the rollout, other regions look in vain for one that still serves it.
        let refusals = ["404 unknown-tenant", "503 no-compliant-region"];
        let is_refused = |outcome: &Outcome| {
            refusals.contains(&outcome.told().as_str()) && outcome.took() < Duration::from_secs(1)
        };
        let odd = acme.iter().find(|outcome| !outcome.is_served() && !is_refused(outcome));
        assert!(odd.is_none(), "{odd:?}");
    });
}

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn document_that_a_node_does_not_accept_keeps_its_tenant_on_the_last_good_version() {
    run_timing_test(LIMIT, async {
        let mut published = FleetWithHistory::start_with_fixed_voters(plan(), "3s").await;
        // Only the leader knows the new root key.
        published.key = published.fleet.scratch("new.key").display().to_string();
        let created = run(["signer", "new", &published.key]).await.succeeded();
        let voter = published.fleet.node_mut("eu-central-1");
        voter.reconfigure("root = [", &format!("root = [\"{}\", ", created.stdout.trim()));
        voter.restart().await;
        published.fleet.until_connected().await;
        published.add_voters().await;

        let edge = published.fleet.edge("us-east");
        let load = Load::start(&[edge], 4, [get("acme.test"), get("beta.test")], Duration::from_millis(20));
        let changed =
            published.changed("changed", "acme", |text| text + "\n[limits]\nrequest_timeout = \"20s\"\n");
        let applied = published.apply("us-east-1", &changed, &[]).await.ended_with(1);
        let reason = "-1: tenants/acme.toml: the fleet document has no signer";
        assert!(applied.stderr.contains("was rolled back: "), "{applied:?}");
        assert!(applied.stderr.contains(reason), "{applied:?}");
        tokio::time::sleep(Duration::from_secs(1)).await;
        let tenants = published.fleet.node("us-east-1").call(&client::tenants()).await.unwrap();
        let versions: Vec<_> = tenants.iter().map(|tenant| (tenant.id.as_str(), tenant.version)).collect();
        assert_eq!(versions, [("acme", 1), ("beta", 1)]);
        expect_all_served(&load.stop().await, 100);
    });
}

#[test]
fn change_waits_for_the_election_of_a_leader() {
    run_test(LIMIT, async {
        let mut published = start().await;
        published.add_voters().await;
        let changed = published.changed("changed", "acme", |text| text + "\n[limits]\nbody_bytes_max = 9\n");
        let leader = published.fleet.node_mut("eu-central-1");
        leader.signal("TERM");
        leader.until_ended(SOON).await;
        published.apply("us-east-1", &changed, &["--now"]).await.succeeded();
    });
}

#[test]
fn voter_that_has_lost_its_disk_is_reported() {
    run_test(LIMIT, async {
        let mut published = FleetWithHistory::start_with_fixed_voters(plan(), "3s").await;
        published.add_voters().await;
        let voter = published.fleet.node_mut("us-east-1");
        voter.kill();
        fs::remove_dir_all(voter.home.join("data")).unwrap();
        voter.start();
        voter.until_ready().await;
        eventually("another voter names it", SOON, async || {
            let listed = published.run("ap-southeast-1", &["voter", "list"]).await;
            if listed.stderr.contains("voters do not respond: us-east-1;") { Ok(()) } else { Err(listed) }
        })
        .await;
    });
}
