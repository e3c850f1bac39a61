//! End-to-end test of the console with the demo: real nodes, real traffic and a real terminal, which
//! tmux provides.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]
#![expect(clippy::disallowed_methods, reason = "tests run in real time")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;

/// The fleet of `graticule demo`.
struct Demo {
    process: Child,
    nodes: Vec<Value>,
}

impl Demo {
    fn start() -> Self {
        let program = programs().join("graticule");
        let mut process = Command::new(&program)
            .args(["demo", "--json"])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| panic!("{}: {error}; build it with .ci/programs", program.display()));
        let mut line = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let ready: Value = serde_json::from_str(&line).expect("the demo is ready");
        Self { process, nodes: ready["nodes"].as_array().unwrap().clone() }
    }

    fn node(&self, name: &str) -> &Value {
        self.nodes.iter().find(|node| node["name"] == name).unwrap()
    }

    fn address(&self, name: &str, of: &str) -> String {
        self.node(name)[of].as_str().unwrap().to_owned()
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = Command::new("kill").args(["-INT", &self.process.id().to_string()]).status();
        let _ = self.process.wait();
    }
}

fn programs() -> PathBuf {
    Path::new(env!("CARGO_BIN_EXE_graticule-tui")).parent().unwrap().to_owned()
}

/// Sends one request, and returns the beginning of the response.
fn get(address: &str, host: &str, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(2))).ok()?;
    write!(stream, "GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.take(1_000).read_to_string(&mut response).ok()?;
    Some(response)
}

/// Sends requests to the first node that is ready, as a load balancer does.
fn send_requests(nodes: &[(String, String)], has_ended: &AtomicBool) {
    while !has_ended.load(Ordering::Relaxed) {
        let is_ready = |admin: &str| {
            get(admin, "localhost", "/v1/ready").is_some_and(|response| response.starts_with("HTTP/1.1 200"))
        };
        let ready = nodes.iter().find(|(_, admin)| is_ready(admin));
        for _ in 0..20 {
            if let Some((http, _)) = ready {
                get(http, "globe.example", "/");
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// A terminal of 120 columns and 40 lines with a shell.
struct Terminal {
    socket: String,
}

impl Terminal {
    fn open() -> Self {
        let terminal = Self { socket: format!("graticule-{}", std::process::id()) };
        terminal.tmux(&[
            "-f",
            "/dev/null",
            "new-session",
            "-d",
            "-x",
            "120",
            "-y",
            "40",
            "env PS1='ready> ' sh",
        ]);
        terminal.wait_for("the shell", |screen| screen.contains("ready>"));
        terminal
    }

    fn tmux(&self, arguments: &[&str]) -> String {
        let output = Command::new("tmux").args(["-L", &self.socket]).args(arguments).output().expect("tmux");
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn press(&self, text: &str) {
        self.tmux(&["send-keys", "-l", text]);
    }

    fn enter(&self, text: &str) {
        self.press(text);
        self.tmux(&["send-keys", "Enter"]);
    }

    fn escape(&self) {
        self.tmux(&["send-keys", "Escape"]);
        // The terminal would combine Escape and a key that follows immediately.
        std::thread::sleep(Duration::from_millis(100));
    }

    fn screen(&self) -> String {
        self.tmux(&["capture-pane", "-p"])
    }

    /// Waits until `is_expected` accepts the screen, for 20 s at most. Returns how long that took.
    fn wait_for(&self, what: &str, is_expected: impl Fn(&str) -> bool) -> Duration {
        let start = Instant::now();
        loop {
            let screen = self.screen();
            if is_expected(&screen) {
                return start.elapsed();
            }
            assert!(start.elapsed() < Duration::from_secs(20), "no {what}:\n{screen}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = Command::new("tmux").args(["-L", &self.socket, "kill-server"]).status();
    }
}

/// Returns the columns of the row that begins with `name`.
fn row(screen: &str, name: &str) -> Option<Vec<String>> {
    let cells =
        |line: &str| line.trim_matches(['\u{2502}', ' ']).split_whitespace().map(str::to_owned).collect();
    let rows: Vec<Vec<String>> = screen.lines().map(cells).collect();
    rows.into_iter().find(|cells| cells.first().is_some_and(|first| first == name) && cells.len() > 3)
}

#[test]
#[ignore = "needs tmux; .ci/console runs it"]
fn operator_finds_drains_and_loses_nodes() {
    let demo = Demo::start();
    let has_ended = Arc::new(AtomicBool::new(false));
    let nodes = ["us-east-1", "us-east-2", "eu-central-1", "eu-central-2"]
        .map(|name| (demo.address(name, "http"), demo.address(name, "admin")));
    let requests = std::thread::spawn({
        let has_ended = Arc::clone(&has_ended);
        move || send_requests(&nodes, &has_ended)
    });

    let terminal = Terminal::open();
    let program = env!("CARGO_BIN_EXE_graticule-tui");
    terminal.enter(&format!("{program} --admin http://{}", demo.address("eu-central-1", "admin")));
    terminal.wait_for("regions", |screen| row(screen, "us-east").is_some());

    for name in [
        "nodes",
        "tunnels",
        "partitions",
        "pools",
        "tenants",
        "traffic",
        "budgets",
        "requests",
        "documents",
        "rollouts",
        "certificates",
        "events",
        "why",
        "fleet",
    ] {
        terminal.enter(&format!(":{name}"));
        terminal.wait_for(name, |screen| {
            screen.contains(&format!("\u{250c} {name} ")) && !screen.contains("loading")
        });
    }

    terminal.enter(":nodes");
    terminal.enter("/us-");
    terminal.wait_for("filtered nodes", |screen| {
        screen.contains("nodes 2 /us-") && row(screen, "eu-central-1").is_none()
    });
    terminal.enter("");
    terminal.wait_for("an open node", |screen| screen.contains("node.generation: "));
    terminal.escape();
    terminal.escape();
    terminal.wait_for("all nodes", |screen| screen.contains("nodes 6 "));

    // REGION STATE NODES LOAD REQ/S ERR/S SERVED/S
    let served =
        |screen: &str, region: &str| row(screen, region).and_then(|cells| cells[6].parse::<f64>().ok());
    terminal.enter(":fleet");
    terminal
        .wait_for("traffic in us-east", |screen| served(screen, "us-east").is_some_and(|rate| rate > 5.0));
    terminal.enter("/us-east");
    terminal.press("d");
    terminal.wait_for("a forecast", |screen| screen.contains("requests/s move from us-east to eu-central"));
    terminal.press("y");
    terminal.escape();
    let moved = terminal.wait_for("moved traffic", |screen| {
        served(screen, "us-east").is_none_or(|rate| rate < 1.0)
            && served(screen, "eu-central").is_some_and(|rate| rate > 5.0)
    });
    println!("the traffic of the drained region moved after {moved:.1?}");

    terminal.enter(":nodes");
    terminal.wait_for("a live node", |screen| {
        row(screen, "ap-southeast-1").is_some_and(|cells| cells[2] == "alive")
    });
    let killed = Command::new("kill").args(["-9", &demo.node("ap-southeast-1")["pid"].to_string()]).status();
    assert!(killed.unwrap().success());
    let seen = terminal.wait_for("a lost node", |screen| {
        row(screen, "ap-southeast-1").is_some_and(|cells| cells[2] != "alive")
    });
    println!("the killed node was detected after {seen:.1?}");
    assert!(seen < Duration::from_secs(3), "{seen:?}");

    terminal.press("q");
    terminal.wait_for("the shell", |screen| {
        screen.trim_end().ends_with("ready>") && !screen.contains("graticule eu")
    });
    let modes = terminal.tmux(&["display-message", "-p", "#{alternate_on} #{mouse_any_flag} #{cursor_flag}"]);
    assert_eq!(modes.trim(), "0 0 1", "the terminal is as it was before");
    has_ended.store(true, Ordering::Relaxed);
    requests.join().unwrap();
}
