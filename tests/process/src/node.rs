//! A node of a test fleet, whose configuration and command line can be changed between its starts.

use std::fs;
use std::io::{self, Write};
use std::ops::Deref;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use graticule_local_fleet as local_fleet;
use graticule_node_api::client;

use crate::{eventually, graticule, send_signal};

/// A node of a test fleet, running or not. Its process is killed on drop.
#[derive(Debug)]
pub struct Node {
    local: local_fleet::Node,
    command: Command,
}

impl Deref for Node {
    type Target = local_fleet::Node;

    fn deref(&self) -> &Self::Target {
        &self.local
    }
}

impl Node {
    /// Prepares the start of a configured node.
    pub(crate) fn new(local: local_fleet::Node) -> Self {
        let mut command = Command::new(graticule());
        command.args(local.arguments());
        Self { local, command }
    }

    /// Sets the address at which it dials a peer, from its next start on.
    pub fn redirect(&self, peer: &str, address: std::net::SocketAddr) {
        let text = fs::read_to_string(self.configuration()).expect("the node's configuration");
        assert!(!text.contains(&format!("\n{peer} = ")), "{} already has an address for {peer}", self.name);
        self.configure_also(&format!("{peer} = \"{address}\""));
    }

    /// Adds tables to its configuration. Most apply from its next start on.
    pub fn configure_also(&self, tables: &str) {
        let file = fs::File::options().append(true).open(self.configuration());
        writeln!(file.expect("the node's configuration"), "{tables}").expect("the configuration is written");
    }

    /// Replaces a part of its configuration, from its next start on.
    pub fn reconfigure(&self, old: &str, new: &str) {
        let text = fs::read_to_string(self.configuration()).expect("the node's configuration");
        assert!(text.contains(old), "the configuration of {} lacks `{old}`:\n{text}", self.name);
        fs::write(self.configuration(), text.replace(old, new)).expect("the configuration is written");
    }

    /// Overrides a setting on its command line, such as `drain.delay=1s`, from its next start on.
    pub fn set(&mut self, setting: &str) {
        self.command.args(["--set", setting]);
    }

    /// Sets the `graticule` binary that the node runs from its next start on, without the variables that
    /// were set.
    pub fn run_program(&mut self, program: &Path) {
        let mut command = Command::new(program);
        command.args(self.command.get_args());
        self.command = command;
    }

    /// Returns the value of a series in its metrics, such as `name{label="value"}`.
    pub async fn metric(&self, series: &str) -> Option<u64> {
        let page = crate::ask(self.admin, &crate::TestRequest::get("localhost", "/metrics")).await.body;
        String::from_utf8_lossy(&page).lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    }

    /// Sends a request to its admin API, with the token that it has made, if it has one.
    pub async fn ask_admin(&self, mut request: crate::TestRequest) -> crate::TestResponse {
        if let Some(token) = self.token() {
            request = request.header("authorization", &format!("Bearer {token}"));
        }
        crate::ask(self.admin, &request).await
    }

    /// Sets an environment variable from its next start on.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.command.env(name, value);
    }

    /// Starts its process, which appends to its log.
    pub fn start(&mut self) {
        assert!(!self.is_running(), "{} is already running", self.name);
        self.local.start(&mut self.command).expect("the binary can be run");
    }

    /// Starts its process, which writes its log to `log`.
    pub fn start_logging_to(&mut self, log: impl Into<OwnedFd>) {
        self.local.start_logging_to(&mut self.command, log.into()).expect("the binary can be run");
    }

    /// Starts its process with `socket` as descriptor 3, as systemd does for socket activation.
    pub fn start_with_socket(&mut self, socket: impl Into<OwnedFd>) {
        // Safe Rust can only pass standard streams to a child, so a shell moves the socket from there.
        let script = r#"export LISTEN_PID=$$ LISTEN_FDS=1; exec "$@" 3>&1 >>"$0" 2>&1"#;
        let mut command = Command::new("sh");
        command.args(["-c", script]).arg(self.log_file());
        command.arg(self.command.get_program()).args(self.command.get_args());
        self.local.start_logging_to(&mut command, socket.into()).expect("the binary can be run");
    }

    /// Starts its process with a hard limit of open files.
    pub fn start_with_open_files_max(&mut self, open_files_max: u32) {
        let mut command = Command::new("sh");
        command.args(["-c", r#"ulimit -n "$0" && exec "$@""#, &open_files_max.to_string()]);
        command.arg(self.command.get_program()).args(self.command.get_args());
        self.local.start(&mut command).expect("the binary can be run");
    }

    /// Sends its process a signal, such as `TERM`.
    pub fn signal(&self, signal: &str) {
        send_signal(self.pid(), signal);
    }

    /// Waits until its process exits, and panics after `limit`.
    pub async fn until_ended(&mut self, limit: Duration) -> ExitStatus {
        let what = format!("{} ends", self.name);
        let status = eventually(&what, limit, async || {
            self.ended().expect("a process can be asked").ok_or("it is not running, or has not ended")
        })
        .await;
        self.kill();
        status
    }

    /// Restarts it like a deployment: waits until it has finished its requests, and until it is ready again.
    pub async fn restart(&mut self) {
        self.signal("TERM");
        let status = self.until_ended(Duration::from_secs(20)).await;
        assert!(status.success(), "{}: {status}", self.name);
        let log = self.log();
        let last = log.rsplit("closing: no longer accepting").next().unwrap_or_default();
        assert!(last.contains("everything is finished"), "{} was cut off: {last}", self.name);
        self.start();
        self.until_ready().await;
    }

    /// Waits until it is ready for requests, or for the beginning of a history.
    pub async fn until_ready(&self) {
        eventually(&format!("{} is ready", self.name), Duration::from_secs(15), async || {
            let reasons = self.call(&client::ready()).await.map_err(|_| "no answer")?.reasons;
            if reasons.iter().all(|reason| reason == "tenants-missing") { Ok(()) } else { Err("not yet") }
        })
        .await;
    }

    /// Returns whether it reports to be ready for requests.
    pub async fn is_ready(&self) -> bool {
        self.call(&client::ready()).await.is_ok_and(|answer| answer.ready)
    }

    /// Returns the names of the files and directories in its data directory that contain `text` at any depth.
    pub fn stores_with(&self, text: &str) -> Vec<String> {
        loop {
            match entries_with(&self.home.join("data"), text) {
                // The node has replaced or removed a file during the search.
                Err(error) if error.kind() == io::ErrorKind::NotFound && self.home.join("data").exists() => {}
                found => return found.expect("the data directory can be read"),
            }
        }
    }

    /// Waits until each of these files or directories in its data directory contains `text`.
    pub async fn until_stored(&self, text: &str, stores: &[&str]) {
        let what = format!("{} has saved `{text}` in {stores:?}", self.name);
        eventually(&what, Duration::from_mins(1), async || {
            let found = self.stores_with(text);
            if stores.iter().all(|store| found.iter().any(|name| name == store)) {
                Ok(())
            } else {
                Err(found)
            }
        })
        .await;
    }

    /// Returns its process id.
    pub fn pid(&self) -> u32 {
        self.local.pid().unwrap_or_else(|| panic!("{} is not running", self.name))
    }

    /// Returns its resident memory in bytes.
    pub fn resident_bytes(&self) -> u64 {
        resident_bytes(self.pid())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log_end());
        }
    }
}

fn entries_with(directory: &Path, text: &str) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let has_text = if entry.file_type()?.is_dir() {
            !entries_with(&entry.path(), text)?.is_empty()
        } else {
            String::from_utf8_lossy(&fs::read(entry.path())?).contains(text)
        };
        if has_text {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    Ok(names)
}

/// Returns the resident memory of a process in bytes.
pub fn resident_bytes(pid: u32) -> u64 {
    local_fleet::resident_bytes(pid).expect("a running process")
}
