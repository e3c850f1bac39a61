//! Tests that the public interface of the previous release still exists: commands and flags, the admin API,
//! metrics and their labels, the JSON output of commands, and the keys of documents.
//!
//! `tests/fixtures/released` lists that interface, and has documents of every release. Refusal reasons and fields
//! of the access log are listed beside their tables in their crates.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use graticule_tests::{
    TestRequest, ask, eventually, graticule, graticule_sim, run, run_program, run_test, workspace,
};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

const PREVIOUS_RELEASE: &str = "0.5.0";
/// The documents of 0.2.0 are among its stored files, which `node/tests/stores` opens.
const RELEASES: [&str; 4] = ["0.1.0", "0.3.0", "0.4.0", "0.5.0"];

#[test]
fn released_interface_still_exists() {
    run_test(Duration::from_mins(3), async {
        let mut found = BTreeSet::new();
        for program in [graticule(), graticule_sim()] {
            commands(vec![program.to_str().expect("a path in UTF-8").to_owned()], &mut found).await;
        }
        let (demo, nodes) = start_demo(&mut found).await;
        admin_api(nodes.admin, &mut found).await;
        until_metrics_exist(&nodes, &mut found, |line| !line.contains("graticule_lease_")).await;
        json_of_commands(nodes.admin, &mut found).await;
        // Only strict limits have leases, and the demo has none.
        let admin = nodes.admin.to_string();
        run([
            "tenant",
            "add",
            "exact",
            "--plan",
            "pro",
            "budgets.all.rate=100/s",
            "budgets.all.strict=true",
            "--admin",
            &admin,
        ])
        .await
        .succeeded();
        until_metrics_exist(&nodes, &mut found, |_| true).await;
        drop(demo);
        assert_eq!(missing(&found), Vec::<String>::new());
    });
}

#[test]
fn documents_with_all_released_keys_are_accepted() {
    run_test(Duration::from_mins(1), async {
        for release in RELEASES {
            let directory = workspace().join("tests/fixtures/released").join(release);
            let documents = directory.to_str().expect("a path in UTF-8");
            // Some of them have hazards, which nodes load and a plain `check` refuses.
            let checked = run(["check", documents, "--regions"]).await.succeeded();
            assert!(!checked.stderr.contains("error"), "{}", checked.stderr);
            // The files that this configuration names do not exist, but all of its keys must be known.
            let node = run(["check", "--json", &format!("{documents}/node.toml")]).await;
            assert!(!node.stdout.contains("unknown key"), "{}", node.stdout);
        }
    });
}

#[test]
fn released_scenarios_are_accepted() {
    run_test(Duration::from_mins(1), async {
        let scenarios = workspace().join("tests/fixtures/released").join(PREVIOUS_RELEASE).join("scenarios");
        run_program(&graticule_sim(), ["check", scenarios.to_str().expect("a path in UTF-8")])
            .await
            .succeeded();
    });
}

fn missing(found: &BTreeSet<String>) -> Vec<String> {
    let list = workspace().join("tests/fixtures/released").join(PREVIOUS_RELEASE).join("interface.txt");
    let text = std::fs::read_to_string(list).expect("the list of the release");
    text.lines().filter(|line| !found.contains(*line)).map(str::to_owned).collect()
}

/// Collects the flags and arguments of a command and of all its subcommands from their help.
async fn commands(words: Vec<String>, found: &mut BTreeSet<String>) {
    let mut pending = vec![words];
    while let Some(words) = pending.pop() {
        let output = Command::new(&words[0]).args(&words[1..]).arg("--help").output().await.expect("it runs");
        let help = String::from_utf8(output.stdout).expect("UTF-8");
        let program = words[0].rsplit('/').next().unwrap_or_default().to_owned();
        let name = [&[program][..], &words[1..]].concat().join(" ");
        found.insert(format!("command {name}"));
        let mut in_commands = false;
        for line in help.lines() {
            in_commands = line == "Commands:" || in_commands && !line.is_empty();
            let Some(entry) = line.strip_prefix("  ") else { continue };
            let first = entry.split_whitespace().find(|word| !is_short_flag(word)).unwrap_or_default();
            if first.starts_with("--") {
                found.insert(format!("flag {name} {first}"));
            } else if entry.starts_with(['<', '[']) {
                found.insert(format!("argument {name} {}", first.trim_matches(['<', '>', '[', ']', '.'])));
            } else if in_commands && !entry.starts_with(' ') && first != "help" {
                pending.push([&words[..], &[first.to_owned()]].concat());
            }
        }
    }
}

/// Returns whether a word is a short flag with a comma, such as `-h,` in `-h, --help`.
fn is_short_flag(word: &str) -> bool {
    word.len() == 3 && word.starts_with('-') && word.ends_with(',')
}

struct Node {
    http: SocketAddr,
    admin: SocketAddr,
}

async fn start_demo(found: &mut BTreeSet<String>) -> (Child, Node) {
    let mut command = Command::new(graticule());
    command.args(["demo", "--json", "--nodes-per-region", "1", "--no-wan-delay", "--for", "2m"]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut process = command.spawn().expect("the binary can be run");
    let mut line = String::new();
    let mut output = BufReader::new(process.stdout.take().expect("its output"));
    output.read_line(&mut line).await.expect("a line");
    let ready: Value = serde_json::from_str(&line).expect("a line of JSON");
    keys("json demo ", &ready, found);
    let address =
        |key: &str| ready["nodes"][0][key].as_str().and_then(|text| text.parse().ok()).expect("an address");
    (process, Node { http: address("http"), admin: address("admin") })
}

async fn admin_api(admin: SocketAddr, found: &mut BTreeSet<String>) {
    let page = ask(admin, &TestRequest::get("localhost", "/openapi.json")).await;
    let api: Value = serde_json::from_slice(&page.body).expect("a description in JSON");
    for (path, operations) in api["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let name = format!("api {} {path}", method.to_uppercase());
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                found.insert(format!("{name} ?{}", parameter["name"].as_str().unwrap_or_default()));
            }
            found.insert(name);
        }
    }
    for (name, schema) in api["components"]["schemas"].as_object().expect("schemas") {
        for field in schema["properties"].as_object().into_iter().flat_map(|fields| fields.keys()) {
            found.insert(format!("api type {name}.{field}"));
        }
    }
}

/// Sends requests until the node has those released metrics and labels whose lines are expected.
async fn until_metrics_exist(node: &Node, found: &mut BTreeSet<String>, is_expected: fn(&str) -> bool) {
    eventually("the metrics exist after a request", Duration::from_secs(30), async || {
        ask(node.http, &TestRequest::get("globe.example", "/")).await;
        metrics(node.admin, found).await;
        let mut missing = missing(found);
        missing.retain(|line| (line.starts_with("label") || line.starts_with("metric")) && is_expected(line));
        if missing.is_empty() { Ok(()) } else { Err(missing) }
    })
    .await;
}

async fn metrics(admin: SocketAddr, found: &mut BTreeSet<String>) {
    let page = ask(admin, &TestRequest::get("localhost", "/metrics")).await;
    for line in String::from_utf8_lossy(&page.body).lines() {
        if let Some(metric) = line.strip_prefix("# TYPE ") {
            found.insert(format!("metric {metric}"));
        } else if let Some((name, labels)) = line.split_once('{') {
            let names = labels.split("=\"").filter_map(|text| text.rsplit([',', '"', '{']).next());
            found.extend(names.filter(|label| is_label(label)).map(|label| format!("label {name} {label}")));
        }
    }
}

fn is_label(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
}

async fn json_of_commands(admin: SocketAddr, found: &mut BTreeSet<String>) {
    let admin = admin.to_string();
    for command in [vec!["status"], vec!["why", "--tenant", "globe"]] {
        let arguments = command.iter().copied().chain(["--json", "--admin", &admin]);
        let printed: Value = run(arguments).await.succeeded().json();
        keys(&format!("json {} ", command[0]), &printed, found);
    }
}

fn keys(path: &str, value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                found.insert(format!("{path}{key}"));
                keys(&format!("{path}{key}."), value, found);
            }
        }
        Value::Array(values) => values.iter().take(1).for_each(|value| keys(path, value, found)),
        _ => {}
    }
}
