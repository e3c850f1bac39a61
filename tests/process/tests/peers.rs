//! Nodes that the mesh rejects. Both ends log the reason.

use std::fs;
use std::time::Duration;

use graticule_node_api::client;
use graticule_tests::{
    ATLANTIS, AdditionalNode, Certificate, EU_CENTRAL, Fleet, Node, Plan, TestRequest, US_EAST, ask,
    eventually, run, run_test, wall,
};

#[test]
fn node_of_another_mesh_is_rejected() {
    run_test(Duration::from_mins(2), async {
        let mut fleet = plan().start().await;
        let elsewhere = Fleet::prepare(plan().in_mesh("elsewhere")).await;
        let out = fleet.scratch("stranger-certificate");
        let own = elsewhere.issue("us-east", "stranger", &out);
        let mut stranger = guest(&fleet, "stranger", &elsewhere, &own);
        stranger.start();
        // The dialling node checks a certificate first. The stranger does not trust the authority of
        // this fleet.
        let ours =
            "certificate of spiffe://trial/region/eu-central/node/eu-central-1 refused: no trusted authority";
        both_say(&fleet, &stranger, &[ours]).await;
        assert_unknown_to_fleet(&fleet, "stranger").await;

        // This fleet does not trust the authority of the stranger either.
        fleet.node_mut("us-east-1").kill();
        fleet.node("us-east-1").redirect("eu-central-1", stranger.mesh);
        fleet.node_mut("us-east-1").start();
        let theirs =
            "certificate of spiffe://elsewhere/region/us-east/node/stranger refused: no trusted authority";
        says(fleet.node("us-east-1"), &[theirs]).await;
        says(&stranger, &[theirs]).await;
    });
}

#[test]
fn node_of_another_mesh_is_rejected_despite_a_shared_authority() {
    run_test(Duration::from_mins(2), async {
        let fleet = plan().start().await;
        let elsewhere = Fleet::prepare(plan().in_mesh("elsewhere")).await;
        // As if two meshes shared a bundle: the node trusts both authorities once it has reloaded the
        // file.
        let both = joined(&fleet, &elsewhere, "both.pem");
        let node = fleet.node("eu-central-1");
        fs::copy(&both, fleet.scratch("eu-central-1/ca.pem")).unwrap();
        eventually("the new authorities are read", LIMIT, async || {
            if node.log().contains("certificates reloaded") { Ok(()) } else { Err("not reloaded") }
        })
        .await;

        let out = fleet.scratch("stranger-certificate");
        let own = elsewhere.issue("us-east", "stranger", &out);
        let mut stranger = guest(&fleet, "stranger", &elsewhere, &Certificate { authorities: both, ..own });
        stranger.start();
        both_say(&fleet, &stranger, &["another mesh than `elsewhere`"]).await;
        assert_unknown_to_fleet(&fleet, "stranger").await;
    });
}

#[test]
fn node_with_a_name_from_another_region_is_rejected() {
    run_test(Duration::from_mins(2), async {
        let mut fleet = plan().start().await;
        let out = fleet.scratch("impostor-certificate");
        // The certificate is valid, but its name belongs to a node of another region.
        let certificate = fleet.issue("us-east", "eu-central-1", &out);
        let seeds = [fleet.node("us-east-1").mesh];
        let mut impostor = fleet.guest(&AdditionalNode {
            home: "impostor",
            name: "eu-central-1",
            region: "us-east",
            documents: &fleet.documents(),
            certificate: &certificate,
            seeds: &seeds,
        });
        impostor.start();
        let reason = "a node of this name is connected from another region";
        says(fleet.node("us-east-1"), &[reason]).await;
        says(&impostor, &[reason]).await;

        // The impostor is also rejected when it is dialled in place of the announced node.
        // It is paused until that node is known, because the first one to connect keeps a name.
        fleet.node_mut("us-east-1").kill();
        impostor.signal("STOP");
        fleet.node("us-east-1").redirect("eu-central-1", impostor.mesh);
        fleet.node_mut("us-east-1").start();
        eventually("the node is known", LIMIT, async || knows(fleet.node("us-east-1"), "eu-central-1").await)
            .await;
        impostor.signal("CONT");
        says(fleet.node("us-east-1"), &["expected region `eu-central`"]).await;
        says(&impostor, &["expected region `eu-central`"]).await;
        let answer = ask(fleet.edge("us-east"), &TestRequest::get("eu-only.example", "/")).await;
        assert_eq!(answer.refusal().as_deref(), Some("no-compliant-region"));
    });
}

#[test]
fn node_of_an_unknown_region_is_rejected() {
    run_test(Duration::from_mins(2), async {
        let fleet = plan().start().await;
        let larger = Fleet::prepare(Plan::new([EU_CENTRAL, US_EAST, ATLANTIS])).await;
        let out = fleet.scratch("atlantis-certificate");
        let certificate = fleet.issue("atlantis", "atlantis-1", &out);
        let mut stranger = guest(&fleet, "atlantis-1", &larger, &certificate);
        stranger.start();
        both_say(&fleet, &stranger, &["the fleet document has no region of the certificate's name"]).await;
        assert_unknown_to_fleet(&fleet, "atlantis-1").await;
    });
}

#[test]
fn expired_certificate_is_rejected() {
    run_test(Duration::from_mins(2), async {
        let mut fleet = plan().start().await;
        let out = fleet.scratch("late-certificate");
        let end = wall() + Duration::from_secs(8);
        let certificate = fleet.issue_until("us-east", "late", end, &out);
        let mut late = guest(&fleet, "late", &fleet, &certificate);
        late.start();
        eventually("the certificate is still valid", LIMIT, async || {
            knows(fleet.node("eu-central-1"), "late").await
        })
        .await;
        let left = end.duration_since(wall()).unwrap_or_default();
        tokio::time::sleep(left + Duration::from_secs(1)).await;

        // Existing connections may stay open, but new ones are rejected.
        fleet.node_mut("eu-central-1").kill();
        fleet.node_mut("eu-central-1").start();
        both_say(&fleet, &late, &["spiffe://trial/region/us-east/node/late", "it expired at"]).await;

        // The node cannot be restarted either.
        late.kill();
        let configuration = fleet.scratch("late/node.toml");
        let ran = run(["node", "--config", configuration.to_str().unwrap()]).await.ended_with(2);
        assert!(ran.stderr.contains("expired"), "{}", ran.stderr);
    });
}

fn plan() -> Plan {
    Plan::new([EU_CENTRAL, US_EAST])
        .tenant("eu-only", "[[match]]\nhost = \"eu-only.example\"\n[residency]\nallow = [\"set:EU\"]")
}

/// Configures a node with the documents of `home`, and with the fleet's node `eu-central-1` as its seed.
fn guest(fleet: &Fleet, name: &str, home: &Fleet, certificate: &Certificate) -> Node {
    fleet.guest(&AdditionalNode {
        home: name,
        name,
        region: "us-east",
        documents: &home.documents(),
        certificate,
        seeds: &[fleet.node("eu-central-1").mesh],
    })
}

/// Writes a file with the authorities of both fleets, and returns its path.
fn joined(fleet: &Fleet, other: &Fleet, name: &str) -> std::path::PathBuf {
    let read = |fleet: &Fleet| fs::read_to_string(fleet.scratch("ca/ca.pem")).expect("a bundle");
    let path = fleet.scratch(name);
    fs::write(&path, format!("{}\n{}", read(fleet), read(other))).expect("the bundle is written");
    path
}

/// Waits until both logs have one line with all of `words`.
async fn both_say(fleet: &Fleet, guest: &Node, words: &[&str]) {
    says(fleet.node("eu-central-1"), words).await;
    says(guest, words).await;
}

async fn says(node: &Node, words: &[&str]) {
    eventually(&format!("{} logs {words:?}", node.name), LIMIT, async || {
        let log = node.log();
        let said = log.lines().any(|line| words.iter().all(|word| line.contains(word)));
        if said { Ok(()) } else { Err("not in its log") }
    })
    .await;
}

async fn knows(node: &Node, name: &str) -> Result<(), String> {
    let nodes = node.call(&client::nodes()).await.map_err(|error| error.to_string())?;
    let found = nodes.iter().any(|node| node.name.as_str() == name && node.alive);
    if found { Ok(()) } else { Err(format!("{name} is not among {nodes:?}")) }
}

async fn assert_unknown_to_fleet(fleet: &Fleet, name: &str) {
    for node in &fleet.nodes {
        let nodes = node.call(&client::nodes()).await.expect("an answer of its admin API");
        assert!(
            nodes.iter().all(|other| other.name.as_str() != name),
            "{} knows {name}: {nodes:?}",
            node.name
        );
    }
}

const LIMIT: Duration = Duration::from_secs(15);
