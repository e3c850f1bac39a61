//! Opens what a node of each release has stored: `tests/fixtures/released/VERSION/node.tar.gz`, with keys that protect nothing.
//!
//! The node `eu-1` was the only voter. It has served 37 requests of `kept`, changed `changed` once, and removed `removed`. From
//! 0.3.0 on, `acme` has signed up, and used 7 of its 10 requests a month. The node of 0.1.0 stored only `generation`, in the same
//! format as all later ones.

use std::fs::{self, File};
use std::io::BufReader;
use std::process::Command;

use graticule::node::Node;
use graticule_node_link::tunnel::ShutdownReason;
use graticule_node_state::testing::raw;
use graticule_tui::recording::Player;
use graticule_tui::state::State;
use graticule_tui::theme::Theme;
use serde_json::{Value, json};

use crate::machine::{Machine, Recording};
use crate::{admin, erase_acme, faults, run, until, until_shown};

struct Release {
    version: &'static str,
    /// The month in which its node ran.
    month: &'static str,
    recording: Recording,
}

#[test]
fn history_keeps_its_tenants_and_accepts_changes() {
    for release in since("0.2.0") {
        run(async {
            let machine = Machine::with(&release.recording).await;
            let generation =
                || fs::read_to_string(machine.path("generation")).unwrap().parse::<u64>().unwrap();
            let generation_before = generation();
            let node = start(&machine).await;
            assert!(generation() > generation_before);
            let history = get(&node, "/v1/history").await;
            assert_eq!((&history["voters"], &history["rejected"]), (&json!(["eu-1"]), &json!([])));
            assert!(history["changes"].to_string().contains("a note to keep"), "{history}");
            expect_tenants(&node).await;

            let admin = node.addresses().admin;
            graticule(&machine, &format!("history rollback changed --key root.key --admin {admin}")).await;
            until("the earlier text is in force", async || {
                visit(&node, "changed.example", "/mark", "").await.ends_with("first")
            })
            .await;
            assert!(faults(&node).is_empty(), "{}: {:?}", release.version, faults(&node));
        });
    }
}

#[test]
fn usage_is_continued_and_exported() {
    for release in since("0.2.0") {
        run(async {
            let machine = Machine::with(&release.recording).await;
            let node = start(&machine).await;
            expect_usage(&node, release, "kept", 37).await;
            expect_status(&visit(&node, "kept.example", "/", "").await, 200);
            expect_usage(&node, release, "kept", 38).await;
            node.stop(ShutdownReason::Stopped).await;

            graticule(&machine, "usage export usage.jsonl --data data").await;
            let lines = fs::read_to_string(machine.home.path().join("usage.jsonl")).unwrap();
            let records = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
            let kept = records.filter(|record| record["tenant"] == "kept");
            assert_eq!(kept.map(|record| record["requests"].as_u64().unwrap()).sum::<u64>(), 38, "{lines}");
        });
    }
}

#[test]
fn customer_keeps_its_key_and_the_rest_of_its_quota() {
    for release in since("0.3.0") {
        run(async {
            let machine = Machine::with(&release.recording).await;
            let node = start(&machine).await;
            expect_usage(&node, release, "acme", 7).await;
            expect_rest_of_quota(&machine, &node).await;
        });
    }
}

#[test]
fn customer_can_be_erased() {
    for release in since("0.3.0") {
        run(async {
            let machine = Machine::with(&release.recording).await;
            let has_consumers = || {
                machine.files().values().any(|file| String::from_utf8_lossy(file).contains("consumers.app"))
            };
            assert!(has_consumers(), "{}", release.version);
            let node = start(&machine).await;
            erase_acme(&machine, &node).await;
            assert!(!has_consumers(), "{}", release.version);
        });
    }
}

#[test]
fn calls_and_daily_totals_are_shown() {
    for release in since("0.4.0") {
        run(async {
            let machine = Machine::with(&release.recording).await;
            expect_calls(&start(&machine).await, release).await;
        });
    }
}

#[test]
fn evidence_is_verified_and_its_chain_continues_in_version_2() {
    for release in since("0.4.0") {
        run(async {
            let machine = Machine::with(&release.recording).await;
            assert_eq!(verified_requests(&machine, "report.json").await, 37);

            let node = start(&machine).await;
            expect_status(&visit(&node, "kept.example", "/", "").await, 200);
            let report = get(&node, REPORT_PATH).await;
            fs::write(machine.home.path().join("new-report.json"), report.to_string()).unwrap();
            assert_eq!(verified_requests(&machine, "new-report.json").await, 38);
            let [chain] = &report["parts"].as_array().unwrap()[..] else { panic!("{report}") };
            let is_version_2 = |signed: &Value| signed["record"].get("timing").is_some();
            let records = chain["records"].as_array().unwrap();
            assert_eq!(is_version_2(&records[0]), release.version != "0.4.0");
            assert!(is_version_2(records.last().unwrap()));
        });
    }
}

#[test]
fn snapshot_restores_tenants_and_quotas() {
    for release in since("0.5.0") {
        run(async {
            let machine = Machine::with(&release.recording).await;
            empty(&machine, "bucket");
            let node = restore(&machine, "fleet.snapshot").await;
            expect_tenants(&node).await;
            expect_rest_of_quota(&machine, &node).await;
        });
    }
}

#[test]
fn archive_restores_tenants_quotas_usage_calls_and_evidence() {
    for release in since("0.5.0") {
        run(async {
            let machine = Machine::with(&release.recording).await;
            let node = restore(&machine, "").await;
            // Unlike the node's own totals, those of a tenant include departed disks.
            let path = format!("/v1/tenants/kept/usage?month={}", release.month);
            until_shown(&node, &path, r#""requests":37,"#).await;
            expect_calls(&node, release).await;
            // The new disk has begun a chain of its own, beside the archived one.
            let report = get(&node, REPORT_PATH).await;
            let recorded = fs::read(machine.home.path().join("report.json")).unwrap();
            let records = &serde_json::from_slice::<Value>(&recorded).unwrap()["parts"][0]["records"];
            let mut chains = report["parts"].as_array().unwrap().iter();
            assert!(chains.any(|chain| chain["records"] == *records), "{report}");
            expect_tenants(&node).await;
            expect_rest_of_quota(&machine, &node).await;
        });
    }
}

#[test]
fn documents_and_signing_keys_are_read() {
    for release in since("0.2.0") {
        run(async {
            let machine = Machine::with(&release.recording).await;
            graticule(&machine, "check source").await;
            let public = graticule(&machine, "signer convert root.key converted.key").await;
            assert_eq!(graticule(&machine, "signer show converted.key").await, public);
            let settings = fs::read_to_string(machine.home.path().join("node.toml")).unwrap();
            assert!(settings.contains(&format!("root = [\"{}\"]", public.trim())), "{public}");
        });
    }
}

#[test]
fn console_recording_plays() {
    for release in since("0.2.0") {
        let home = release.recording.unpack();
        let file = File::open(home.path().join("recording")).unwrap();
        let mut player = Player::read(BufReader::new(file)).unwrap();
        let mut state = State::new(Theme::None);
        while !player.has_ended() {
            player.step(&mut state);
        }
        let nodes: Vec<_> = state.fleet.nodes.items.values().map(|node| node.name.as_str()).collect();
        assert_eq!(nodes, ["eu-1"]);
        // The console of 0.2.0 has recorded only the screen that was open.
        if release.version != "0.2.0" {
            let tenants: Vec<_> =
                state.fleet.tenants.items.values().map(|tenant| (&*tenant.id, tenant.version)).collect();
            assert_eq!(tenants, [("acme", 3), ("changed", 2), ("kept", 1)]);
        }
    }
}

/// Returns the release `first` and all later ones. It prints each version, so that a failure shows which it was.
fn since(first: &str) -> impl Iterator<Item = &'static Release> {
    let at = RELEASES.iter().position(|release| release.version == first).unwrap();
    RELEASES[at..].iter().inspect(|release| println!("release {}", release.version))
}

async fn start(machine: &Machine) -> Node {
    let node = machine.start_as_recorded().await;
    until_shown(&node, "/v1/history?confirmed=true", "HTTP/1.1 200").await;
    node
}

/// Starts the node with an empty disk and no tenants, and restores `file`, or the archive if that is empty.
async fn restore(machine: &Machine, file: &str) -> Node {
    empty(machine, "data");
    empty(machine, "source/tenants");
    let node = machine.start_as_recorded().await;
    let admin = node.addresses().admin;
    graticule(machine, &format!("snapshot restore {file} --key root.key --admin {admin}")).await;
    node
}

fn empty(machine: &Machine, directory: &str) {
    let path = machine.home.path().join(directory);
    fs::remove_dir_all(&path).unwrap();
    fs::create_dir(path).unwrap();
}

async fn expect_tenants(node: &Node) {
    for (host, body) in [("kept.example", "first"), ("changed.example", "second")] {
        let response = visit(node, host, "/mark", "").await;
        assert!(response.ends_with(body), "{host}: {response}");
    }
    expect_status(&visit(node, "removed.example", "/mark", "").await, 404);
}

async fn expect_usage(node: &Node, release: &Release, tenant: &str, requests: u64) {
    let path = format!("/v1/usage?tenant={tenant}&month={}", release.month);
    until_shown(node, &path, &format!(r#""requests":{requests},"#)).await;
}

async fn expect_rest_of_quota(machine: &Machine, node: &Node) {
    let customer = fs::read(machine.home.path().join("customer.json")).unwrap();
    let customer: Value = serde_json::from_slice(&customer).unwrap();
    until_shown(node, "/v1/quotas?tenant=acme", r#""used":7,"#).await;
    expect_status(&visit(node, "acme.app.example", "/", "wrong").await, 401);
    for status in [200, 200, 200, 429] {
        expect_status(&visit(node, "acme.app.example", "/", customer["key"].as_str().unwrap()).await, status);
    }
}

async fn expect_calls(node: &Node, release: &Release) {
    let path = format!("/v1/tenants/acme/usage?month={}", release.month);
    until_shown(node, &path, r#""total":{"requests":7,"client_errors":0,"#).await;
    let page = get(node, "/v1/tenants/acme/calls").await;
    let statuses: Vec<_> = page["calls"].as_array().unwrap().iter().map(|call| &call["status"]).collect();
    assert_eq!(statuses, [200; 7], "{page}");
}

/// Checks that a report is consistent, and returns the number of served requests in it.
async fn verified_requests(machine: &Machine, report: &str) -> Value {
    let audit =
        graticule(machine, &format!("evidence verify {report} --ca certificates/ca.pem --json")).await;
    serde_json::from_str::<Value>(&audit).unwrap()["regions"][0]["counts"]["served"].take()
}

async fn visit(node: &Node, host: &str, path: &str, key: &str) -> String {
    let request =
        format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nx-api-key: {key}\r\nconnection: close\r\n\r\n");
    raw(node.addresses().http, &request).await
}

#[track_caller]
fn expect_status(response: &str, status: u16) {
    assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "expected {status}: {response}");
}

async fn get(node: &Node, path: &str) -> Value {
    let response = admin(node, "GET", path).await;
    expect_status(&response, 200);
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

/// Runs a command in the machine's home, which must succeed, and returns its output.
async fn graticule(machine: &Machine, words: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_graticule"));
    command.args(words.split_whitespace()).current_dir(machine.home.path());
    // The node that it calls runs on this thread.
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success(),
        "graticule {words}: {stdout}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    stdout
}

const REPORT_PATH: &str = "/v1/evidence/report?tenant=kept";

static RELEASES: [Release; 4] = [
    Release {
        version: "0.2.0",
        month: "2026-12",
        recording: Recording { path: "0.2.0/node.tar.gz", stopped_s: 1_798_302_090, backend_port: 41_581 },
    },
    Release {
        version: "0.3.0",
        month: "2026-12",
        recording: Recording { path: "0.3.0/node.tar.gz", stopped_s: 1_798_503_170, backend_port: 42_171 },
    },
    Release {
        version: "0.4.0",
        month: "2026-12",
        recording: Recording { path: "0.4.0/node.tar.gz", stopped_s: 1_798_699_330, backend_port: 34_289 },
    },
    Release {
        version: "0.5.0",
        month: "2027-01",
        recording: Recording { path: "0.5.0/node.tar.gz", stopped_s: 1_799_096_035, backend_port: 45_777 },
    },
];
