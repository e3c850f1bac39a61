//! End-to-end tests of the console with the demo: real nodes, real traffic and a real terminal, which
//! tmux provides.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]
#![expect(clippy::disallowed_methods, reason = "tests run in real time")]

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use serde_json::Value;

/// The fleet of `graticule demo`.
struct Demo {
    process: Child,
    nodes: Vec<Value>,
    /// The directory with the certificate files of the tenants.
    certificates: PathBuf,
}

impl Demo {
    fn start(options: &[&str]) -> Self {
        let program = programs().join("graticule");
        let mut process = Command::new(&program)
            .args(["demo", "--json"])
            .args(options)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| panic!("{}: {error}; run `cargo build`", program.display()));
        let mut line = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let ready: Value = serde_json::from_str(&line).expect("the demo is ready");
        let certificates = Path::new(ready["clients_authority"].as_str().unwrap()).with_file_name("clients");
        Self { process, nodes: ready["nodes"].as_array().unwrap().clone(), certificates }
    }

    fn node(&self, name: &str) -> &Value {
        self.nodes.iter().find(|node| node["name"] == name).unwrap()
    }

    /// Returns what a program prints when it calls the first node of the EU.
    fn output(&self, program: &str, arguments: &[&str]) -> String {
        let admin = self.address("eu-central-1", "admin");
        let output = Command::new(programs().join(program))
            .args(arguments)
            .args(["--admin", &admin])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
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

/// A fleet of one node without a history, with the features that the demo lacks. Its firewall engine and its webhook fail.
struct LoneNode {
    process: Child,
    directory: PathBuf,
    http: String,
    admin: String,
}

impl LoneNode {
    fn start() -> Self {
        let server = start_server().to_string();
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [http, admin] = listeners.map(|listener| listener.local_addr().unwrap().to_string());
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("lone-{}", std::process::id()));
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir_all(directory.join("archive")).unwrap();
        let command = |arguments: &str| {
            let mut command = Command::new(programs().join("graticule"));
            command.current_dir(&directory).args(arguments.split(' '));
            command
        };
        let init =
            command("init --node lone-1 --region eu-central --ca ca --advertise 127.0.0.1").output().unwrap();
        assert!(init.status.success(), "{init:?}");
        // The starter tenants have backends that are not this test's.
        fs::remove_dir_all(directory.join("tenants")).unwrap();
        fs::create_dir(directory.join("tenants")).unwrap();
        // The week began three days ago, so that a quota which is nearly used up runs out before its end.
        let weekdays = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
        let first_day = weekdays[(UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400 % 7) as usize];
        let quota = format!("[budgets.calls]\nquota = '10/week'\nfirst_day = '{first_day}'");
        for (id, rest) in [("shop", quota.as_str()), ("site", "limits.requests_max = 50"), ("blog", "")] {
            let text = format!(
                "version = 1\nid = '{id}'\nmatch = [{{ host = '{id}.example' }}]\nresidency.allow = ['any']\n\
                 [pools.eu-central]\nbackends = ['{server}']\n{rest}\n"
            );
            fs::write(directory.join(format!("tenants/{id}.toml")), text).unwrap();
        }
        let configuration = include_str!("lone-node.toml")
            .replace("SERVER", &server)
            .replace("ENGINE", &start_server().to_string())
            .replace("HTTP", &http)
            .replace("ADMIN", &admin)
            .replace("MESH", &free_mesh_address().to_string());
        fs::write(directory.join("lone-1.toml"), configuration).unwrap();
        fs::write(directory.join("secret"), "whsec_MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWYw\n").unwrap();
        fs::write(directory.join("token"), "see").unwrap();
        let process = command("node --config lone-1.toml").spawn().unwrap();
        Self { process, directory, http, admin }
    }

    /// Returns whether a request for a tenant succeeds.
    fn serves(&self, tenant: &str) -> bool {
        get(&self.http, &format!("{tenant}.example"), "/app")
            .is_some_and(|response| response.starts_with("HTTP/1.1 200"))
    }
}

impl Drop for LoneNode {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Returns an address whose next port, that of the only worker, is free too.
fn free_mesh_address() -> SocketAddr {
    loop {
        let address = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        if address.port() < 65_000 && UdpSocket::bind((address.ip(), address.port() + 1)).is_ok() {
            return address;
        }
    }
}

/// Starts a server that serves `/app`, and fails all other requests. It is slow, so that nodes see requests in flight.
fn start_server() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut request = [0; 8_192];
                let read = stream.read(&mut request).unwrap_or(0);
                let status = if request[..read].starts_with(b"GET /app ") { 200 } else { 500 };
                std::thread::sleep(Duration::from_millis(200));
                let _ =
                    write!(stream, "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            });
        }
    });
    address
}

fn programs() -> PathBuf {
    let built = Path::new(CONSOLE).parent().unwrap();
    std::env::var_os("BINARIES").map_or_else(|| built.to_owned(), PathBuf::from)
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

/// A terminal with a shell.
struct Terminal {
    socket: String,
}

impl Terminal {
    fn open(columns: u16, lines: u16) -> Self {
        // The server of the previous terminal may still be ending.
        static OPENED: AtomicUsize = AtomicUsize::new(0);
        let number = OPENED.fetch_add(1, Ordering::Relaxed);
        let terminal = Self { socket: format!("graticule-{}-{number}", std::process::id()) };
        terminal.tmux(&[
            "-f",
            "/dev/null",
            "new-session",
            "-d",
            "-x",
            &columns.to_string(),
            "-y",
            &lines.to_string(),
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

    /// Waits until the screen has all texts, with any space or line break between their words.
    fn shows(&self, texts: &[&str]) {
        self.wait_for(&texts.join(" and "), |screen| has_all(screen, texts));
    }

    /// Opens the description of the only row of a screen that matches a filter.
    fn describe(&self, screen: &str, filter: &str) {
        self.enter(&format!(":{screen}"));
        self.press("/");
        self.tmux(&["send-keys", "C-u"]);
        self.enter(filter);
        self.shows(&[&format!("{screen} 1 /{filter}")]);
        self.enter("");
    }

    /// Scrolls a description down until it shows all texts, again and again while its parts arrive.
    fn scroll_to(&self, texts: &[&str]) {
        self.wait_for(&texts.join(" and "), |screen| {
            self.press(if screen.contains("Down: more") { "j" } else { "g" });
            has_all(screen, texts)
        });
    }

    /// Waits until `is_expected` accepts the screen, for a minute at most. Returns how long that took.
    fn wait_for(&self, what: &str, is_expected: impl Fn(&str) -> bool) -> Duration {
        let start = Instant::now();
        loop {
            let screen = self.screen();
            if is_expected(&screen) {
                return start.elapsed();
            }
            assert!(start.elapsed() < Duration::from_mins(1), "no {what}:\n{screen}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = Command::new("tmux").args(["-L", &self.socket, "kill-server"]).status();
    }
}

fn has_all(screen: &str, texts: &[&str]) -> bool {
    let words = screen.replace('\u{2502}', " ").split_whitespace().collect::<Vec<_>>().join(" ");
    texts.iter().all(|text| words.contains(text))
}

/// Returns the columns of the row that begins with `name`.
fn row(screen: &str, name: &str) -> Option<Vec<String>> {
    let cells =
        |line: &str| line.trim_matches(['\u{2502}', ' ']).split_whitespace().map(str::to_owned).collect();
    let rows: Vec<Vec<String>> = screen.lines().map(cells).collect();
    rows.into_iter().find(|cells| cells.first().is_some_and(|first| first == name) && cells.len() > 3)
}

#[test]
#[ignore = "needs tmux; run .ci/suite console"]
fn operator_finds_drains_and_loses_nodes() {
    let demo = Demo::start(&[]);
    let has_ended = Arc::new(AtomicBool::new(false));
    let nodes = ["us-east-1", "us-east-2", "eu-central-1", "eu-central-2"]
        .map(|name| (demo.address(name, "http"), demo.address(name, "admin")));
    let requests = std::thread::spawn({
        let has_ended = Arc::clone(&has_ended);
        move || send_requests(&nodes, &has_ended)
    });

    let terminal = Terminal::open(120, 40);
    terminal.enter(&format!("{CONSOLE} --admin http://{}", demo.address("eu-central-1", "admin")));
    terminal.wait_for("regions", |screen| row(screen, "us-east").is_some());

    for name in [
        "nodes",
        "tunnels",
        "partitions",
        "pools",
        "tenants",
        "traffic",
        "arrivals",
        "refusals",
        "toml",
        "budgets",
        "requests",
        "documents",
        "rollouts",
        "models",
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
    terminal.wait_for("an open node", |screen| screen.contains("Mesh address"));
    terminal.escape();
    terminal.escape();
    terminal.wait_for("all nodes", |screen| screen.contains("nodes 6 "));

    // REGION STATE NODES LOAD REQUESTS/S ERRORS/S SERVED/S
    let served =
        |screen: &str, region: &str| row(screen, region).and_then(|cells| cells[6].parse::<f64>().ok());
    terminal.enter(":fleet");
    terminal
        .wait_for("traffic in us-east", |screen| served(screen, "us-east").is_some_and(|rate| rate > 5.0));
    terminal.enter("/^us-east$");
    terminal.press("c");
    terminal.wait_for("a forecast", |screen| screen.contains("requests/s move from us-east"));
    terminal.press("y");
    terminal.wait_for("a cordoned region", |screen| {
        screen.contains("region us-east is cordoned") && served(screen, "us-east") == Some(0.0)
    });
    terminal.press("Cy");
    terminal.wait_for("returned traffic", |screen| served(screen, "us-east").is_some_and(|rate| rate > 5.0));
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
        screen.trim_end().ends_with("ready>") && !screen.contains("in eu-central")
    });
    let modes = terminal.tmux(&["display-message", "-p", "#{alternate_on} #{mouse_any_flag} #{cursor_flag}"]);
    assert_eq!(modes.trim(), "0 0 1", "the terminal is as it was before");
    has_ended.store(true, Ordering::Relaxed);
    requests.join().unwrap();
}

#[test]
#[ignore = "needs tmux; run .ci/suite console"]
fn first_screen_of_a_small_terminal_names_six_incidents() {
    const INCIDENTS: [&str; 6] = [
        "all backends in ap-southeast are down",
        "notice tenant zurich is locked out",
        "notice tenant hobby is throttled",
        "warning  region us-east is slow",
        "link ap-southeast - us-east is lossy",
        "certificate berlin expires in 5 d",
    ];
    let words = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let names_all = |text: &str| INCIDENTS.iter().all(|incident| words(text).contains(&words(incident)));
    let demo = Demo::start(&["--incident", "all", "--nodes-per-region", "1"]);
    let terminal = Terminal::open(80, 24);
    let recording = format!("{}/incidents-{}.jsonl", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    terminal
        .enter(&format!("{CONSOLE} --admin {} --record {recording}", demo.address("eu-central-1", "admin")));
    terminal.wait_for("six incidents", names_all);
    terminal.wait_for("the same from `status`", |_| names_all(&demo.output("graticule", &["status"])));

    terminal.enter("/locked out");
    terminal.press("y");
    terminal.wait_for("the tenant's document", |screen| screen.contains("id = \"zurich\""));
    terminal.enter(":q");
    terminal.wait_for("the shell", |screen| screen.trim_end().ends_with("ready>"));
    for (screen, text) in [
        ("refusals", "consumer-unknown"),
        ("pools hobby", "failed"),
        ("requests", "globe"),
        ("budgets", "hobby/rate"),
    ] {
        let output =
            Command::new(CONSOLE).args(["--replay", &recording, "--snapshot", screen]).output().unwrap();
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(text),
            "{screen} was never opened, but is recorded: {output:?}"
        );
    }
    fs::remove_file(recording).unwrap();
}

#[test]
#[ignore = "needs tmux; run .ci/suite console"]
fn small_terminal_shows_certificates_consumers_holds_and_voters() {
    let demo = Demo::start(&["--incident", "expiring-certificate", "--nodes-per-region", "1"]);
    let terminal = Terminal::open(80, 24);
    terminal
        .enter(&format!("{CONSOLE} --admin {} --screen certificates", demo.address("eu-central-1", "admin")));
    let [certificate, key] =
        ["globe.pem", "globe.key"].map(|file| demo.certificates.join(file).display().to_string());
    demo.output(
        "graticule",
        &["tenant", "certificate", "set", "globe", "--certificate", &certificate, "--key", &key],
    );
    terminal.shows(&["(ingress) berlin expiring", "(mesh) us-east-1", "globe.example uploaded"]);
    terminal.describe("certificates", "berlin");
    terminal.shows(&["`berlin` in `ingress.certificates`", "Nodes eu-central-1"]);

    terminal.describe("nodes", "us-east-1");
    terminal.scroll_to(&["archive off", "evidence working", "firewall off", "webhooks off"]);

    demo.output(
        "graticule",
        &["tenant", "add", "lamps", "--plan", "api", "budgets.monthly.quota=1000/month"],
    );
    demo.output("graticule", &["tenant", "key", "add", "lamps", "app"]);
    terminal.describe("tenants", "^lamps$");
    terminal.scroll_to(&["Quotas monthly", "of 1000 requests left"]);
    terminal.scroll_to(&["Usage", "does not record usage"]);
    terminal.scroll_to(&["Consumers", "1 API key"]);

    demo.output("graticule", &["tenant", "add", "bank", "--plan", "pro", "primary.region=eu-central"]);
    demo.output("graticule", &["tenant", "hold", "bank", "--max", "5m"]);
    terminal.describe("tenants", "^bank$");
    terminal.wait_for("a hold that ages", |screen| {
        row(screen, "Held").is_some_and(|words| words[2].parse::<u64>().is_ok_and(|age| age >= 2))
    });
    assert!(demo.output("graticule", &["status"]).contains("; the hold is "));

    terminal.enter(":voters");
    terminal.shows(&["partitions 3 of 3 voters up, 2 needed", "VOTER", "leader"]);
    for (node, majority) in
        [("ap-southeast-1", "2 of 3 voters up"), ("us-east-1", "no leader: 1 of 3 voters up")]
    {
        assert!(
            Command::new("kill")
                .args(["-9", &demo.node(node)["pid"].to_string()])
                .status()
                .unwrap()
                .success()
        );
        terminal.shows(&[majority]);
    }
    terminal.enter("");
    terminal.shows(&["Changes frozen until a majority", "eu-central-1 up", "us-east-1 down"]);
}

#[test]
#[ignore = "needs tmux; run .ci/suite console"]
fn viewer_sees_capacity_usage_quota_and_failing_features() {
    let node = LoneNode::start();
    let terminal = Terminal::open(80, 24);
    terminal.enter(&format!("{CONSOLE} --admin {} --token see --screen pools", node.admin));
    let shows_under_load = |texts: &[&str]| {
        terminal.wait_for(texts[0], |screen| {
            node.serves("site") && node.serves("blog") && has_all(screen, texts)
        });
    };
    shows_under_load(&["AFTER LOSS", " of 50", ", unknown"]);
    terminal.describe("pools", "site");
    shows_under_load(&["fits site/default in eu-central", "capacity 50 (declared)"]);
    terminal.describe("fleet", "eu-central");
    shows_under_load(&["if another region is lost", "unknown blog/default", "capacity unknown"]);

    for _ in 0..9 {
        terminal.wait_for("a served request", |_| node.serves("shop"));
    }
    terminal.describe("tenants", "^shop$");
    terminal.scroll_to(&["1 of 10 requests left runs out", "resets"]);
    terminal.scroll_to(&["9 requests, 0.0 MB up", "only the connected node"]);
    terminal.wait_for("the last request", |_| node.serves("shop"));
    terminal.scroll_to(&["0 of 10 requests left used up"]);

    terminal.describe("nodes", "lone-1");
    terminal.scroll_to(&["archive working", "evidence off"]);
    terminal.scroll_to(&["firewall failing: 0 of 1 engines up"]);
    terminal.scroll_to(&["webhooks failing", "billing: "]);
}

#[test]
#[ignore = "needs tmux; run .ci/suite console"]
fn operator_switches_between_fleets() {
    let demo = Demo::start(&["--nodes-per-region", "1"]);
    let node = LoneNode::start();
    let file = node.directory.join("contexts");
    let contexts = format!(
        "[contexts]\ndemo = {{ admin = ['{0}'], read_only = true }}\nanonymous = {{ admin = ['{1}'] }}\n\
         lone = {{ admin = ['{1}'], token_file = 'token' }}\n",
        demo.address("eu-central-1", "admin"),
        node.admin
    );
    fs::write(&file, contexts).unwrap();
    let terminal = Terminal::open(80, 24);
    terminal.enter(&format!(
        "GRATICULE_CONTEXTS={} {CONSOLE} --admin {} --token see --screen nodes",
        file.display(),
        node.admin
    ));
    terminal.shows(&["lone-1 eu-central alive"]);
    terminal.enter(":context");
    terminal.shows(&["type :context NAME; there are anonymous, demo, lone"]);
    terminal.enter(":context nowhere");
    terminal.shows(&["there is no context `nowhere`", "lone-1 eu-central alive"]);
    terminal.enter(":context demo");
    terminal.shows(&["[demo]", "nodes 3", "us-east-1"]);
    terminal.press("d");
    terminal.shows(&["read-only mode"]);
    // This would connect if the first fleet's token were sent.
    terminal.enter(":context anonymous");
    terminal.shows(&["[anonymous]", "responds: ", "no data yet"]);
    terminal.enter(":ctx lone");
    terminal.shows(&["[lone]", "lone-1 eu-central alive"]);
    terminal.press("d");
    terminal.shows(&["`eve` is a viewer's"]);
    terminal.enter(":context -");
    terminal
        .wait_for("the first fleet", |screen| !screen.contains("[lone]") && row(screen, "lone-1").is_some());
}

#[test]
#[ignore = "needs tmux; run .ci/suite console"]
fn console_ends_with_success_when_its_terminal_is_closed() {
    let status = format!("{}/status-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    for source in [format!("--admin {}", start_server()), format!("--replay {RECORDINGS}/format-2.jsonl")] {
        // With `exec`, the leader of the session outlives the terminal, so the console gets no signal.
        for shell in ["sh", "exec sh"] {
            let terminal = Terminal::open(80, 24);
            terminal.enter(&format!("{shell} -c 'trap \"\" HUP; {CONSOLE} {source}; echo $? >{status}'"));
            terminal.shows(&["? help"]);
            drop(terminal);
            let start = Instant::now();
            while !fs::read_to_string(&status).is_ok_and(|text| text.ends_with('\n')) {
                assert!(start.elapsed() < Duration::from_mins(1), "{shell} {source}: the console still runs");
                std::thread::sleep(Duration::from_millis(50));
            }
            assert_eq!(fs::read_to_string(&status).unwrap(), "0\n", "{shell} {source}");
            fs::remove_file(&status).unwrap();
        }
    }
}

/// Release 0.2.0 writes format 1, and 0.3.0 and 0.4.0 write format 2. The samples have one item of each of their lists.
#[test]
#[ignore = "needs tmux; run .ci/suite console"]
fn recordings_of_earlier_releases_play() {
    for format in [1, 2] {
        let terminal = Terminal::open(80, 24);
        terminal.enter(&format!("{CONSOLE} --replay {RECORDINGS}/format-{format}.jsonl"));
        terminal.shows(&["s, ended"]);
        for (screen, text, since) in [
            ("nodes", "eu-1 eu alive", 1),
            ("partitions", "all nodes agree", 1),
            ("pools", "10.0.0.7:80 usable", 1),
            ("budgets", "acme/all", 1),
            ("certificates", "acme.example valid", 2),
            ("problems", "region ap is down", 2),
        ] {
            terminal.enter(&format!(":{screen}"));
            terminal.shows(&[
                &format!("\u{250c} {screen} "),
                if format >= since { text } else { "not in the recording" },
            ]);
        }
        terminal.describe("tenants", "acme");
        terminal.shows(&["version 7, in force", "90/s arrive"]);
    }
}

/// Sends requests for `berlin` one after the other, and returns when each has ended and how long it took.
fn measure(address: &str, has_ended: &AtomicBool) -> Vec<(Instant, Duration)> {
    let mut connection = BufReader::new(TcpStream::connect(address).unwrap());
    let mut measured = Vec::new();
    while !has_ended.load(Ordering::Relaxed) {
        let start = Instant::now();
        connection.get_mut().write_all(b"HEAD / HTTP/1.1\r\nhost: berlin.example\r\n\r\n").unwrap();
        let head: Vec<_> =
            connection.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        assert!(head[0].contains(" 200"), "{head:?}");
        measured.push((Instant::now(), start.elapsed()));
    }
    measured
}

/// Returns the rate, the median and the 99th percentile: as clients have measured them, and twice as the console shows them.
fn figures_under_load(demo: &Demo) -> [[f64; 3]; 3] {
    // Most requests cross one ocean. The others come from Singapore, and determine the 99th percentile.
    let edges = ["us-east-1", "us-east-1", "us-east-1", "ap-southeast-1", "ap-southeast-1"];
    let has_ended = Arc::new(AtomicBool::new(false));
    let clients = edges.map(|edge| {
        let address = demo.address(edge, "http");
        let has_ended = Arc::clone(&has_ended);
        std::thread::spawn(move || measure(&address, &has_ended))
    });
    std::thread::sleep(Duration::from_secs(7));
    let screen = demo.output("graticule-tui", &["--snapshot", "traffic", "--size", "140x12"]);
    let end = Instant::now();
    has_ended.store(true, Ordering::Relaxed);
    let requests = clients.into_iter().flat_map(|client| client.join().unwrap());
    let recent = requests.filter(|(ended, _)| (1..6).contains(&end.duration_since(*ended).as_secs()));
    let mut ms: Vec<_> = recent.map(|(_, took)| took.as_secs_f64() * 1_000.0).collect();
    ms.sort_by(f64::total_cmp);
    let after =
        |label| screen.split_once(label).unwrap().1.split_whitespace().next().unwrap().parse().unwrap();
    // TENANT REQUESTS/S 4XX/S 5XX/S MEDIAN P99
    let berlin = row(&screen, "berlin").unwrap();
    [
        [ms.len() as f64 / 5.0, ms[ms.len() / 2], ms[ms.len() * 99 / 100]],
        ["req/s", "p50 ms", "p99 ms"].map(after),
        [1, 4, 5].map(|column| berlin[column].parse().unwrap()),
    ]
}

#[test]
#[ignore = "needs the program `graticule`; run .ci/suite console"]
fn rates_and_percentiles_are_within_a_tenth_of_what_clients_measure() {
    let demo = Demo::start(&["--nodes-per-region", "1"]);
    // A stall of the machine can fall into the 5 s of only one side.
    let agrees = (0..3).any(|_| {
        let [clients, header, row] = figures_under_load(&demo);
        println!("requests/s, p50 and p99: clients {clients:.1?}, header {header:?}, row {row:?}");
        [header, row]
            .iter()
            .flat_map(|shown| shown.iter().zip(clients))
            .all(|(shown, measured)| (shown - measured).abs() <= measured / 10.0)
    });
    assert!(agrees);
}

const CONSOLE: &str = env!("CARGO_BIN_EXE_graticule-tui");
const RECORDINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/recordings");
