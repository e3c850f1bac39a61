//! A child process that ends together with this process.

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use graticule_node_runtime::os::{Native, Os};
use rustix::process::{Pid, Signal, kill_process};

/// A child process, which is killed on drop. If this process is killed, the child's standard input
/// closes.
#[derive(Debug)]
pub struct Process(pub Child);

impl Process {
    /// Starts a process in its own process group, so that it does not receive Ctrl-C.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        // Environment variables for this program must not configure the nodes.
        for (name, _) in std::env::vars_os() {
            if ["GRATICULE_", "OTEL_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                command.env_remove(name);
            }
        }
        command.process_group(0).stdin(Stdio::piped()).spawn().map(Self)
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let pid = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw);
        Ok(kill_process(pid.ok_or(io::ErrorKind::NotFound)?, signal)?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the resident memory of a process in bytes, or `None` if it has ended.
pub fn resident_bytes(pid: u32) -> Option<u64> {
    Native::resident_bytes(pid)
}
