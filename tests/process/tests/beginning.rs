//! Beginning and growing a fleet with `invite --address` and `join -`. `.ci/suite fleet` does so with the package's service.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Stdio;
use std::time::Duration;

use graticule_tests::{CommandOutput, consecutive_ports, eventually, graticule, run_test};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

#[test]
fn first_node_begins_the_history_and_the_next_one_brings_its_region() {
    run_test(LIMIT, async {
        let site = Site::new();
        let first = site.invite(1, FIRST).await.succeeded().stdout;
        assert!(site.join(1, &first).await.succeeded().stdout.contains("to begin the history"));
        let _first = site.start(1).await;
        // Each invitation has new keys, and the command can be repeated both before and after the history has begun.
        for _ in 0..2 {
            let again = site.invite(1, FIRST).await.succeeded().stdout;
            assert!(site.join(1, &again).await.succeeded().stdout.contains("ready and in the fleet"));
        }
        expect(site.invite(1, &FIRST.replace("app.example", "other.example")).await, "another --domain");

        expect(site.invite(2, "--region cellar").await, "--country");
        // The first node has no backends, so the plan gets its pools only now.
        let second = site
            .invite(2, &format!("--region fsn2 --country DE --backend {}", site.address(2, 5)))
            .await
            .succeeded()
            .stdout;
        assert!(!second.contains(&site.read("fleet/operator.token")));
        assert!(site.join(2, &second).await.succeeded().stdout.contains("open in both directions"));
        let _second = site.start(2).await;
        assert!(site.join(2, &second).await.succeeded().stdout.contains("ready and in the fleet"));
        for key in ["fleet/ca.key", "fleet/root.key"].map(|file| site.read(file)) {
            let secret = key.lines().nth(1).unwrap();
            assert!(!first.contains(secret) && !second.contains(secret));
        }

        // The context has all that commands need, including the key.
        site.run("tenant add acme --plan standard --allow set:EU", "").await.succeeded();
        site.run("history export documents", "").await.succeeded();
        assert!(site.read("documents/fleet.toml").contains("[regions.fsn2]\ncountry = \"DE\""));
        site.run("apply documents/fleet.toml", "").await.succeeded();
    });
}

#[test]
fn fleet_has_one_first_node_and_join_replaces_only_its_own_files() {
    run_test(LIMIT, async {
        let site = Site::new();
        expect(site.invite(1, "--region fsn1").await, "begin a fleet with --domain");
        expect(site.join(1, "").await, "standard input is empty");
        let first = site.invite(1, FIRST).await.succeeded().stdout;
        expect(site.invite(2, FIRST).await, "the first node `node-1` does not answer");
        expect(site.invite(2, "--region fsn1").await, "cannot reach the admin API");
        expect(site.join(1, &first.replace("\"admin-tls/", "\"../")).await, "not a relative path");
        site.join(1, &first).await.succeeded();

        let key = site.read("node-1/certificates/node.key");
        let abroad = site.invite(1, &FIRST.replace("fsn1", "ash")).await.succeeded().stdout;
        expect(site.join(1, &abroad).await, "another node, region or fleet");
        fs::write(site.directory.path().join("node-1/node.toml"), site.read("node-1/node.toml") + "# mine")
            .unwrap();
        expect(site.join(1, &site.invite(1, FIRST).await.succeeded().stdout).await, "was edited");
        assert_eq!(site.read("node-1/certificates/node.key"), key);
    });
}

/// A workstation, and machines that are numbered from 1. The admin API has a fixed port, so each has its own address.
struct Site {
    directory: TempDir,
    /// The first of six ports: control, one worker, HTTP, HTTPS, the tenant API, and one that stays closed.
    ports: u16,
}

impl Site {
    fn new() -> Self {
        Self { directory: tempfile::tempdir().expect("a directory"), ports: consecutive_ports(6) }
    }

    fn address(&self, machine: u8, port: u16) -> String {
        let [high, low] = self.ports.to_be_bytes();
        format!("{}:{}", Ipv4Addr::new(127, high, low, machine), self.ports + port)
    }

    async fn invite(&self, machine: u8, flags: &str) -> CommandOutput {
        self.run(&format!("invite --node node-{machine} --address {} {flags}", self.address(machine, 0)), "")
            .await
    }

    /// The node gets a closed port as its name server and as its CA.
    async fn join(&self, machine: u8, invitation: &str) -> CommandOutput {
        let [http, https, tenant_api, closed] = [2, 3, 4, 5].map(|port| self.address(machine, port));
        let line = format!(
            "join - node-{machine} --set workers=1 --set log.level=error --set history.stage_time=1s \
             --set ingress.http={http} --set ingress.https={https} --set admin.tenant_api={tenant_api} \
             --set dns.servers=['{closed}'] --set acme.directory=https://{closed}/dir"
        );
        self.run(&line, invitation).await
    }

    async fn start(&self, machine: u8) -> Child {
        let child =
            self.command(&format!("node --config node-{machine}/node.toml")).spawn().expect("a process");
        eventually("the node listens", WAIT, async || {
            tokio::net::TcpStream::connect(self.address(machine, 4)).await
        })
        .await;
        child
    }

    async fn run(&self, line: &str, input: &str) -> CommandOutput {
        let mut command = self.command(line);
        command.env("GRATICULE_CONTEXTS", self.directory.path().join("contexts.toml"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("a process");
        child.stdin.take().expect("a pipe").write_all(input.as_bytes()).await.expect("a reader");
        let output = child.wait_with_output().await.expect("a process");
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).expect("UTF-8"));
        CommandOutput { arguments: vec![line.to_owned()], status: output.status, stdout, stderr }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(fs::canonicalize(graticule()).expect("a program"));
        command.args(line.split_whitespace()).current_dir(self.directory.path()).kill_on_drop(true);
        command
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).expect("a file")
    }
}

fn expect(output: CommandOutput, message: &str) {
    assert!(output.stderr.contains(message), "expected `{message}`: {output:?}");
    assert_eq!(output.ended_with(2).stdout, "");
}

const FIRST: &str = "--region fsn1 --domain app.example --email ops@example.com";
const LIMIT: Duration = Duration::from_mins(2);
const WAIT: Duration = Duration::from_secs(30);
