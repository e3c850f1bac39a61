//! The demo, used interactively and by scripts: it serves requests, and leaves nothing behind when it
//! ends. A demo of six unoptimised nodes keeps the cores busy while it starts, so those tests run alone.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use graticule_tests::{
    Connection, TestRequest, TestResponse, Tls, ask, consecutive_ports, eventually, graticule, now, run,
    run_test_alone, run_timing_test, send_signal,
};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

#[test]
fn json_line_describes_a_working_fleet() {
    run_test_alone(LIMIT, async {
        let started_at = now();
        let port = consecutive_ports(120).to_string();
        let mut demo = Demo::start(&["--for", "30s", "--no-wan-delay", "--port", &port]).await;
        demo.is_as_documented();
        let documents = demo.line.authority.parent().unwrap().with_file_name("documents");
        run(["check", "--fail-on-warnings", documents.to_str().unwrap()]).await.succeeded();
        berlin_is_served_in_the_union_only(&demo).await;
        globe_is_served_over_tls(&demo).await;
        demo.ends_by_itself(started_at + Duration::from_secs(30)).await;
        demo.is_gone().await;
    });
}

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn demo_keeps_its_ports_until_an_interrupt_stops_all_processes() {
    run_timing_test(LIMIT, async {
        let base = consecutive_ports(120);
        let base_text = base.to_string();
        let mut demo = Demo::start(&["--nodes-per-region", "1", "--port", &base_text]).await;
        assert_eq!(demo.line.nodes.len(), 3);
        assert_eq!(demo.line.nodes[0].http.port(), base);
        let second = run(["demo", "--for", "0s", "--nodes-per-region", "1", "--port", &base_text]).await;
        assert_eq!(second.stdout, "", "a second demo must not present the nodes of the first");
        assert!(second.stderr.contains("choose other ports with --port"), "{}", second.stderr);
        // This demo has the delays between regions.
        berlin_is_served_in_the_union_only(&demo).await;
        demo.signal("INT");
        demo.ends_with_success().await;
        demo.is_gone().await;
    });
}

#[test]
#[ignore = "needs an idle machine; run .ci/suite timing"]
fn killed_demo_leaves_no_processes() {
    run_test_alone(LIMIT, async {
        let mut demo = Demo::start(&["--nodes-per-region", "1", "--no-wan-delay"]).await;
        demo.signal("KILL");
        timeout(PATIENCE, demo.process.wait()).await.expect("a killed process ends").unwrap();
        demo.no_process_is_left().await;
        // The killed process could not remove its files.
        std::fs::remove_dir_all(demo.directory()).unwrap();
    });
}

#[test]
#[ignore = "needs an idle machine; run .ci/suite timing"]
fn text_output_shows_requests_and_commands_to_try() {
    run_test_alone(LIMIT, async {
        let port = consecutive_ports(120).to_string();
        let ran = run(["demo", "--all", "--for", "1s", "--no-wan-delay", "--port", &port]).await.succeeded();
        let text = &ran.stdout;
        for client in ["134.76.10.46", "18.9.22.69", "137.132.21.27", "2001:638:607::1"] {
            assert!(text.contains(client), "{client} is not in\n{text}");
        }
        let table = text.lines().skip_while(|line| !line.starts_with("CLIENT ")).skip(1);
        let requests = table.take_while(|line| line.contains(" ms)")).count();
        assert!(requests >= 12, "{requests} requests in\n{text}");
        for word in ["berlin.example", "EU only", "curl ", "dig @", "kill -9 ", "graticule why", "Ctrl-C"] {
            assert!(text.contains(word), "{word} is not in\n{text}");
        }
    });
}

#[test]
#[ignore = "needs an idle machine; run .ci/suite timing"]
fn default_output_fits_one_screen() {
    run_test_alone(LIMIT, async {
        let port = consecutive_ports(120).to_string();
        let text = run(["demo", "--for", "0s", "--port", &port]).await.succeeded().stdout;
        assert!(text.lines().count() < 24, "{text}");
        let request = text.lines().find(|line| line.starts_with("Toronto")).expect("a sample request");
        let words = request.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(words, "Toronto, CA berlin us-east eu-central eu-central us-east is forbidden");
    });
}

#[test]
#[ignore = "needs curl; run .ci/suite shell"]
fn printed_commands_show_a_failover_when_only_the_node_is_installed() {
    run_test_alone(LIMIT, async {
        let directory = tempfile::Builder::new().prefix("the user's programs").tempdir().unwrap();
        let program = directory.path().join("graticule");
        std::fs::copy(graticule(), &program).unwrap();
        let (mut process, lines) = start_with_text(Command::new(program).arg("demo").env_clear()).await;
        let commands: Vec<_> = lines.iter().filter(|line| line.starts_with("  ")).collect();
        let expected = ["\"eu-central\"", "\"ap-southeast\"", "no-compliant-region", "eu-central-2"];
        assert_eq!(commands.len(), expected.len(), "{lines:#?}");
        for (command, expected) in commands.into_iter().zip(expected) {
            let text = output_of_shell(command).await;
            assert!(text.contains(expected), "`{command}` printed {text}");
        }
        send_signal(process.id().expect("it is running"), "TERM");
        assert!(timeout(PATIENCE, process.wait()).await.expect("it ends").unwrap().success());
    });
}

#[test]
#[ignore = "needs curl and sed; run .ci/suite shell"]
fn printed_commands_ask_a_model_and_change_a_rule_on_all_nodes() {
    run_test_alone(LIMIT, async {
        let mut command = Command::new(graticule());
        command.args(["demo", "--all", "--nodes-per-region", "1", "--no-wan-delay"]);
        let (mut process, lines) = start_with_text(&mut command).await;
        let line = |part: &str| lines.iter().find(|line| line.contains(part)).expect("a suggestion");
        let edge = line("Host: globe.example").split(['/', ' ']).find_map(|word| word.parse().ok());
        let edge: SocketAddr = edge.expect("the address of a node in us-east");
        let ask = async || ask(edge, &TestRequest::get("globe.example", "/hello")).await;
        served_at_home("us-east", ask).await;
        let output_of = async |part: &str| output_of_shell(line(part)).await;
        for part in ["/chat/completions", "/summarise"] {
            let text = output_of(part).await;
            assert!(text.contains("stand-in provider in eu-central"), "{text}");
        }
        for (part, has_address) in [("# a client in Germany", true), ("# a client in the USA", false)] {
            let text = output_of(part).await;
            assert!(text.contains("*4242\""), "{text}");
            assert_eq!(text.contains("@example.com"), has_address, "{text}");
        }
        let refusal = output_of("limit=many").await;
        assert!(refusal.contains("request-invalid") && refusal.contains("limit"), "{refusal}");
        for part in ["sed -i ", "graticule apply "] {
            let status = Command::new("sh").args(["-c", line(part)]).status().await.unwrap();
            assert!(status.success(), "{}", line(part));
        }
        let answer = ask().await;
        assert_eq!(answer.status.as_u16(), 200);
        assert_ne!(answer.region(), Some("us-east"));
        send_signal(process.id().expect("it is running"), "TERM");
        assert!(timeout(PATIENCE, process.wait()).await.expect("it ends").unwrap().success());
    });
}

/// Starts a demo, and returns it with all lines that it prints.
async fn start_with_text(command: &mut Command) -> (Child, Vec<String>) {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut process = command.spawn().expect("the binary can be run");
    let mut output = BufReader::new(process.stdout.as_mut().expect("its output")).lines();
    let mut lines = Vec::new();
    while !lines.last().is_some_and(|line: &String| line.starts_with("Ctrl-C")) {
        let line = timeout(PATIENCE, output.next_line()).await.expect("it is ready in time");
        lines.push(line.expect("text").expect("more lines"));
    }
    (process, lines)
}

async fn output_of_shell(command: &str) -> String {
    let output = Command::new("sh").args(["-c", command]).env("no_proxy", "127.0.0.1").output().await;
    String::from_utf8_lossy(&output.expect("a shell").stdout).into_owned()
}

async fn globe_is_served_over_tls(demo: &Demo) {
    let node = demo.line.nodes.iter().find(|node| node.region == "us-east").expect("a node of every region");
    let tls = Tls::to("www.globe.example", &demo.line.clients_authority);
    let mut connection = Connection::open_tls(node.https, &tls).await.expect("TLS");
    let ask = TestRequest::get("www.globe.example", "/");
    served_at_home("us-east", async || connection.ask(&ask).await.expect("an answer")).await;
}

/// Waits until the edge's own region serves its clients. If all regions are equally distant, a node that
/// is still busy with its start lets another region serve for a moment, but every request succeeds.
async fn served_at_home(edge: &str, mut ask: impl AsyncFnMut() -> TestResponse) {
    eventually(&format!("{edge} serves its own clients"), AT_REST_LIMIT, async || {
        let answer = ask().await;
        assert_eq!(answer.status.as_u16(), 200, "at {edge}");
        if answer.region() == Some(edge) { Ok(()) } else { Err(answer.region().map(str::to_owned)) }
    })
    .await;
}

/// A running demo with its parsed line of JSON.
struct Demo {
    process: Child,
    line: Line,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    ready: bool,
    authority: PathBuf,
    clients_authority: PathBuf,
    nodes: Vec<Node>,
    tenants: Vec<Tenant>,
    backends: Vec<Backend>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Node {
    name: String,
    region: String,
    pid: u32,
    http: SocketAddr,
    https: SocketAddr,
    mesh: SocketAddr,
    admin: SocketAddr,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Tenant {
    id: String,
    hosts: Vec<String>,
    residency: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Backend {
    region: String,
    address: SocketAddr,
    pid: u32,
}

impl Demo {
    async fn start(arguments: &[&str]) -> Self {
        let mut command = Command::new(graticule());
        command.args(["demo", "--json"]).args(arguments);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().expect("the binary can be run");
        let mut line = String::new();
        let mut output = BufReader::new(process.stdout.take().expect("its output"));
        timeout(PATIENCE, output.read_line(&mut line)).await.expect("it is ready in time").expect("a line");
        let line = serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error} in {line}"));
        Self { process, line }
    }

    fn is_as_documented(&self) {
        let Line { ready, authority, clients_authority, nodes, tenants, backends } = &self.line;
        assert!(*ready && authority.is_file() && clients_authority.is_file());
        let regions = ["ap-southeast", "eu-central", "us-east"];
        for region in regions {
            assert_eq!(nodes.iter().filter(|node| node.region == region).count(), 2, "{nodes:?}");
            assert_eq!(backends.iter().filter(|backend| backend.region == region).count(), 2, "{backends:?}");
        }
        assert_eq!((nodes.len(), backends.len(), tenants.len()), (6, 6, 7));
        assert!(nodes.iter().all(|node| node.name.starts_with(&node.region)));
        assert!(tenants.iter().all(|tenant| !tenant.hosts.is_empty() && !tenant.residency.is_empty()));
        let mut places: Vec<_> = nodes.iter().flat_map(|node| [node.http, node.https, node.admin]).collect();
        places.extend(backends.iter().map(|backend| backend.address));
        assert_eq!(places.iter().collect::<BTreeSet<_>>().len(), 24, "all addresses are different");
        assert_eq!(nodes.iter().map(|node| node.mesh).collect::<BTreeSet<_>>().len(), 6);
        assert_eq!(self.pids().len(), 12, "each one is a separate process");
        assert!(self.pids().iter().all(|pid| is_running(*pid)));
    }

    fn edge(&self, region: &str) -> SocketAddr {
        self.line.nodes.iter().find(|node| node.region == region).expect("a node of every region").http
    }

    fn host(&self, tenant: &str) -> &str {
        &self.line.tenants.iter().find(|one| one.id == tenant).expect("the demo's tenants").hosts[0]
    }

    fn pids(&self) -> BTreeSet<u32> {
        let nodes = self.line.nodes.iter().map(|node| node.pid);
        nodes.chain(self.line.backends.iter().map(|backend| backend.pid)).collect()
    }

    /// Returns the directory of all its files.
    fn directory(&self) -> &Path {
        self.line
            .authority
            .parent()
            .and_then(Path::parent)
            .expect("the authority is in a directory of the demo's")
    }

    fn signal(&self, signal: &str) {
        send_signal(self.process.id().expect("it is running"), signal);
    }

    async fn ends_by_itself(&mut self, not_before: std::time::Instant) {
        self.ends_with_success().await;
        assert!(now() >= not_before, "it ended too early");
    }

    async fn ends_with_success(&mut self) {
        let ended = timeout(Duration::from_secs(45), self.process.wait())
            .await
            .expect("it ends")
            .expect("its status");
        assert!(ended.success(), "{ended}");
    }

    async fn is_gone(&self) {
        self.no_process_is_left().await;
        assert!(!self.directory().exists(), "{} is left", self.directory().display());
    }

    async fn no_process_is_left(&self) {
        eventually("every process of the demo has ended", PATIENCE, async || {
            let left: Vec<_> = self.pids().into_iter().filter(|pid| is_running(*pid)).collect();
            if left.is_empty() { Ok(()) } else { Err(left) }
        })
        .await;
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // A killed demo cannot remove its files. After a successful test, there are none.
        if self.process.id().is_some() {
            let _ = self.process.start_kill();
            let _ = std::fs::remove_dir_all(self.directory());
        }
    }
}

async fn berlin_is_served_in_the_union_only(demo: &Demo) {
    for edge in ["eu-central", "us-east", "ap-southeast"] {
        let asked = TestRequest::get(demo.host("berlin"), "/hello").from(IpAddr::from([18, 9, 22, 69]));
        let answer = ask(demo.edge(edge), &asked).await;
        assert_eq!((answer.status.as_u16(), answer.region()), (200, Some("eu-central")), "at {edge}");
        let echo: serde_json::Value = serde_json::from_slice(&answer.body).expect("a backend's answer");
        assert_eq!((echo["region"].as_str(), echo["path"].as_str()), (Some("eu-central"), Some("/hello")));
        served_at_home(edge, async || ask(demo.edge(edge), &TestRequest::get(demo.host("globe"), "/")).await)
            .await;
    }
}

/// Returns whether the process exists and is one of ours, because process ids are reused.
fn is_running(pid: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    status.contains("(graticule") && !status.contains(") Z ")
}

const LIMIT: Duration = Duration::from_mins(2);
/// Enough for a node to finish the work of its start.
const AT_REST_LIMIT: Duration = Duration::from_secs(15);
const PATIENCE: Duration = Duration::from_secs(30);
