//! Growing a fleet with `init --ca`, `invite` and `join`.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;
use std::time::Duration;

use graticule_tests::{
    Backend, CommandOutput, Connection, TestRequest, consecutive_ports, eventually, graticule, run, run_test,
    self_signed,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::net::UdpSocket;
use tokio::process::{Child, Command};

#[test]
fn invited_node_relays_requests_with_the_documents_of_the_invitation() {
    run_test(LIMIT, async {
        let site = Site::init().await;
        let _first = site.start_first().await;
        let invitation = site.invite("us-east").await;
        assert_eq!(
            ["invite", "ca/ca.key", "eu/certificates/eu-1.key"].map(|file| site.mode(file)),
            [0o600; 3]
        );
        assert!(site.join("").await.succeeded().stdout.contains("open in both directions"));
        assert!(!site.has("invite"));
        assert!(site.has("us/documents/schemas/fleet.json"), "fleet.toml refers to it");
        assert_eq!(site.mode("us/certificates/node.key"), 0o600);

        // An interrupted run is completed, and a complete one can be repeated while the node runs.
        fs::remove_file(site.path("us/node.toml")).unwrap();
        site.write("invite", &invitation);
        site.join("").await.succeeded();
        let _second = site.start("us/node.toml", site.second).await;
        site.until_relayed().await;
        site.write("invite", &invitation);
        site.join("").await.succeeded();
        assert!(!site.status(site.second).await.stdout.contains("UDP port"));

        site.invite("us-east").await;
        expect(site.join("").await, 2, "node.key exists with other contents");
        let elsewhere =
            format!("join @invite @other --set workers=1 --advertise 127.0.0.1:{}", consecutive_ports(2));
        expect(site.run(&elsewhere).await, 1, "`us-1` is alive at");
    });
}

#[test]
fn invited_node_copies_the_history() {
    run_test(LIMIT, async {
        let site = Site::init().await;
        let printed = site.run("signer new @root.key").await.succeeded().stdout;
        let root = &printed[printed.find("ed25519:").unwrap()..][..72];
        site.edit(FIRST, "[admin]", &format!("[history]\nroot = ['{root}']\n[admin]"));
        let _first = site.start_first().await;
        site.invite("atlantis").await;
        site.join_fails("", 1, "has no region").await;
        assert!(!site.invite("us-east").await.contains("shop.example"));
        site.join_fails("", 1, "graticule history init").await;
        site.run(&format!("history init @eu --key @root.key --admin 127.0.0.1:{}", site.first + ADMIN))
            .await
            .succeeded();
        site.join("").await.succeeded();
        let _second = site.start("us/node.toml", site.second).await;
        site.until_relayed().await;
        site.run(&format!("history export @export --admin 127.0.0.1:{}", site.second + ADMIN))
            .await
            .succeeded();
        assert!(site.has("export/schemas/fleet.json"), "fleet.toml refers to it");
    });
}

#[test]
fn join_names_blocked_ports_with_their_direction() {
    run_test(LIMIT, async {
        let site = Site::init().await;
        site.invite("us-east").await;
        site.join_fails("", 1, &format!("outbound: no answer on UDP port {} from this machine", site.first))
            .await;
        let _first = site.start_first().await;
        let seed = only_control_port_of(site.first).await;
        let outbound = format!("outbound: no answer on UDP port {} from this machine to eu-1", seed + 1);
        site.join_fails(&format!("--seed 127.0.0.1:{seed}"), 1, &outbound).await;
        let own = only_control_port_of(site.second).await;
        let inbound = format!("inbound: no answer on UDP port {} from eu-1 to this machine", own + 1);
        site.join_fails(&format!("--set mesh.advertise=127.0.0.1:{own}"), 1, &inbound).await;
        site.join("").await.succeeded();
    });
}

#[test]
fn machine_without_an_open_port_joins_and_is_reached_along_its_own_connections() {
    run_test(LIMIT, async {
        let site = Site::init().await;
        site.invite("us-east").await;
        site.join_fails("", 1, "UDP is blocked altogether").await;
        let _first = site.start_first().await;
        let closed = consecutive_ports(2);
        let joined = site.join(&format!("--set mesh.advertise=127.0.0.1:{closed}")).await;
        assert!(joined.succeeded().stdout.contains("the node will dial out only"));
        let _second = site.start("us/node.toml", site.second).await;
        site.until_relayed().await;
        let path = format!("dials out only, from 127.0.0.1:{}", site.second);
        eventually(&path, WAIT, async || {
            let status = site.status(site.first).await;
            let is_usable =
                status.stdout.lines().any(|line| line.contains(" usable ") && line.contains(&path));
            (is_usable && !status.stdout.contains("link-down")).then_some(()).ok_or(status)
        })
        .await;
    });
}

#[test]
fn status_names_blocked_ports_with_their_direction() {
    run_test(LIMIT, async {
        let site = Site::init().await;
        let _first = site.start_first().await;
        site.invite("us-east").await;
        let own = only_control_port_of(site.second).await;
        let closed = consecutive_ports(2);
        site.join(&format!(
            "--no-check --set mesh.advertise=127.0.0.1:{own} --set mesh.dial.eu-1=127.0.0.1:{closed}"
        ))
        .await
        .succeeded();
        let _second = site.start("us/node.toml", site.second).await;
        for (ports, note) in [
            (site.first, format!("UDP port {} from eu-1 to us-1", own + 1)),
            (site.second, format!("UDP port {closed} from us-1 to eu-1")),
        ] {
            eventually(&note, WAIT, async || {
                let status = site.status(ports).await;
                status.stdout.find(&note).ok_or(status)
            })
            .await;
        }
    });
}

#[test]
fn outdated_documents_are_refused() {
    run_test(LIMIT, async {
        let site = Site::init().await;
        site.invite("us-east").await;
        site.edit("eu/tenants/shop.toml", "'any'", "'set:EU'");
        let _first = site.start_first().await;
        site.join_fails("", 1, "the seeds use other documents").await;
    });
}

#[test]
fn invitation_has_shared_settings_and_no_key_but_that_of_its_node() {
    run_test(LIMIT, async {
        let site = Site::init().await;
        self_signed(site.path("eu").as_ref(), "shop", &["shop.example"]);
        site.edit(FIRST, "[ingress]\n", "[ingress]\nhttps = '127.0.0.1:8443'\ncertificates = '.'\n");
        let digest = "ab".repeat(32);
        site.edit(
            FIRST,
            "[dns]",
            &format!("[[admin.tokens]]\nname = 'ops'\nrole = 'operator'\nsha256 = '{digest}'\n[dns]"),
        );
        assert_eq!(site.invite("us-east").await.matches("BEGIN PRIVATE KEY").count(), 1);
        site.run("join @invite @us --no-check").await.succeeded();
        let config = site.read("us/node.toml");
        assert!(config.contains(&digest) && config.contains("advertise = \"127.0.0.1:7400\""), "{config}");

        let invite = "invite --ca @ca --node us-2 --region us-east";
        expect(site.run(invite).await, 0, "ingress.certificates, ingress.https;");
        site.write("eu/certificates/ca.pem", &(site.read("ca/ca.pem") + &site.read("ca/ca.key")));
        assert_eq!(expect(site.run(invite).await, 2, "contains a private key").stdout, "");
    });
}

#[test]
fn nodes_that_the_fleet_would_refuse_get_no_certificate() {
    run_test(LIMIT, async {
        let site = Site::init().await;
        site.run("ca init @stranger --mesh other").await.succeeded();
        site.edit("eu/fleet.toml", "revoked = []", "revoked = ['old']");
        for (command, problem) in [
            ("invite --ca @ca --node eu-1 --region us-east", "choose another --node"),
            ("invite --ca @ca --node old --region us-east", "revokes `old`"),
            ("invite --ca @ca --node a --region mars", "no region `mars`"),
            ("invite --ca @stranger --node a --region us-east", "--config"),
            (
                "invite --ca @stranger --node a --region us-east --config @eu/eu-1.toml",
                "does not contain the authority",
            ),
            ("init @new --ca @stranger --node a --region us-east --advertise 127.0.0.1", "mesh `other`"),
            ("init @eu --ca @new --node a --region us-east --advertise 127.0.0.1", "ca.pem exists"),
        ] {
            assert_eq!(expect(site.run(command).await, 2, problem).stdout, "");
            assert!(!site.has("new") && !site.has("eu/a.toml"), "{command}");
        }
        site.run("init @eu --ca @ca --node a --region us-east --advertise 127.0.0.1").await.succeeded();
        site.run("check @eu/a.toml").await.succeeded();
    });
}

#[test]
fn invalid_invitations_leave_nothing_behind() {
    run_test(LIMIT, async {
        let site = Site::init().await;
        let text = site.invite("us-east").await;
        let with = |field: &str, value: Value| {
            let mut invitation: Value = serde_json::from_str(&text).unwrap();
            invitation[field] = value;
            invitation.to_string()
        };
        let other_key = site.read("eu/certificates/eu-1.key");
        for (invitation, code, problem) in [
            (text[..text.len() / 2].to_owned(), 2, "not a complete invitation"),
            (" ".repeat(17 << 20), 2, "16 MiB"),
            (with("graticule_invitation", json!(3)), 2, "has format 3, expected at most 2"),
            (with("graticule_invitation", json!(2)), 2, "expected `machine` in format 2"),
            (with("seeds", json!(other_key)), 2, "not a complete invitation"),
            (with("seeds", json!([])), 2, "seeds"),
            (with("key", json!(other_key)), 2, "invite: key"),
            (with("node", json!("us-2")), 1, "us-2"),
            (with("settings", json!({"access_log.path": "x"})), 2, "not a setting that nodes share"),
            (with("settings", json!({"log": {"level": "loud"}})), 1, "loud"),
            (with("documents", json!({"../../x": ""})), 2, "relative path"),
            (with("documents", json!({site.path("x"): ""})), 2, "relative path"),
            (with("documents", json!({"a": "", "a/b": ""})), 2, "cannot create"),
            (with("documents", json!({"fleet.toml": "version ="})), 1, "fleet.toml:1"),
        ] {
            site.write("invite", &invitation);
            site.join_fails("--no-check", code, problem).await;
            assert!(!site.has("x"));
        }
    });
}

/// A directory with the authority in `ca`, the first node in `eu`, and the invited one in `us`.
struct Site {
    directory: TempDir,
    backend: Backend,
    /// The first of each node's ports: control, one worker, [`HTTP`] and [`ADMIN`].
    first: u16,
    second: u16,
}

impl Site {
    async fn init() -> Self {
        let site = Self {
            directory: tempfile::tempdir().expect("a directory"),
            backend: Backend::start("eu-central"),
            first: consecutive_ports(4),
            second: consecutive_ports(4),
        };
        site.run(&format!(
            "init @eu --node eu-1 --region eu-central --ca @ca --advertise 127.0.0.1:{}",
            site.first
        ))
        .await
        .succeeded();
        fs::remove_dir_all(site.path("eu/tenants")).expect("a directory");
        fs::create_dir(site.path("eu/tenants")).expect("a directory");
        let tenant = format!(
            "version = 1\nid = 'shop'\nmatch = [{{ host = 'shop.example' }}]\nresidency.allow = ['any']\n\
             pools.eu-central.backends = ['{}']\n",
            site.backend.address
        );
        site.write("eu/tenants/shop.toml", &tenant);
        site
    }

    /// Splits a command line, in which `@NAME` is a path in the directory.
    fn arguments(&self, line: &str) -> Vec<String> {
        line.split_whitespace()
            .map(|word| word.strip_prefix('@').map_or_else(|| word.to_owned(), |name| self.path(name)))
            .collect()
    }

    async fn run(&self, line: &str) -> CommandOutput {
        run(self.arguments(line)).await
    }

    /// Redirects an invitation for `us-1` to the file `invite`, and returns it.
    async fn invite(&self, region: &str) -> String {
        let arguments = self.arguments(&format!("invite --ca @ca --node us-1 --region {region}"));
        let file = File::create(self.path("invite")).expect("a file");
        let child = Command::new(graticule()).args(arguments).stdout(file).stderr(Stdio::piped()).spawn();
        let output = child.expect("a process").wait_with_output().await.expect("a process");
        assert!(output.status.success(), "{output:?}");
        self.read("invite")
    }

    async fn join(&self, flags: &str) -> CommandOutput {
        self.run(&format!("join @invite @us --set workers=1 --advertise 127.0.0.1:{} {flags}", self.second))
            .await
    }

    async fn join_fails(&self, flags: &str, code: i32, problem: &str) {
        let output = expect(self.join(flags).await, code, problem);
        assert!(self.has("invite") && !self.has("us") && !output.stderr.contains("BEGIN"), "{output:?}");
    }

    async fn start_first(&self) -> Child {
        self.start(FIRST, self.first).await
    }

    async fn start(&self, config: &str, ports: u16) -> Child {
        let arguments = self.arguments(&format!(
            "node --config @{config} --set workers=1 --set log.level=error --set ingress.http=127.0.0.1:{} \
             --set admin.listen=127.0.0.1:{}",
            ports + HTTP,
            ports + ADMIN
        ));
        let child = Command::new(graticule()).args(arguments).kill_on_drop(true).spawn().expect("a process");
        eventually("the node runs", WAIT, async || {
            let output = self.status(ports).await;
            output.status.success().then_some(()).ok_or(output)
        })
        .await;
        child
    }

    async fn status(&self, ports: u16) -> CommandOutput {
        self.run(&format!("status --admin 127.0.0.1:{}", ports + ADMIN)).await
    }

    async fn until_relayed(&self) {
        eventually("the new node relays a request", WAIT, async || {
            let mut connection =
                Connection::open(([127, 0, 0, 1], self.second + HTTP).into()).await.expect("a connection");
            let response = connection.ask(&TestRequest::get("shop.example", "/")).await.expect("a response");
            (response.status == 200 && response.region() == Some("eu-central"))
                .then_some(())
                .ok_or(response.status)
        })
        .await;
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn has(&self, name: &str) -> bool {
        fs::exists(self.path(name)).expect("a file")
    }

    fn mode(&self, name: &str) -> u32 {
        fs::metadata(self.path(name)).expect("a file").permissions().mode() & 0o777
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("a file")
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("a file");
    }

    fn edit(&self, name: &str, old: &str, new: &str) {
        let text = self.read(name);
        assert!(text.contains(old), "{name} lacks {old}");
        self.write(name, &text.replace(old, new));
    }
}

fn expect(output: CommandOutput, code: i32, message: &str) -> CommandOutput {
    assert!(output.stderr.contains(message), "expected `{message}`: {output:?}");
    output.ended_with(code)
}

/// Returns a port that forwards one client to `target`, like a firewall that drops the port of the worker behind it.
async fn only_control_port_of(target: u16) -> u16 {
    let port = consecutive_ports(2);
    let socket = UdpSocket::bind(("127.0.0.1", port)).await.expect("a free port");
    tokio::task::spawn_local(async move {
        let mut buffer = vec![0; 65_536];
        let mut client = 0;
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let to = if from.port() == target {
                client
            } else {
                client = from.port();
                target
            };
            let _ = socket.send_to(&buffer[..length], ("127.0.0.1", to)).await;
        }
    });
    port
}

const FIRST: &str = "eu/eu-1.toml";
const HTTP: u16 = 2;
const ADMIN: u16 = 3;
const LIMIT: Duration = Duration::from_mins(2);
const WAIT: Duration = Duration::from_secs(30);
