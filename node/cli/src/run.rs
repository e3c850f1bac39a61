//! `graticule node`: its options. The program supplies the daemon, as [`Wiring::run_node`](crate::Wiring::run_node).

use std::io::Read;
use std::path::PathBuf;

use super::{Failure, environment};

/// Run one node.
#[derive(Debug, clap::Args)]
pub struct NodeOptions {
    /// The node's configuration
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Override one setting, such as ingress.http=0.0.0.0:80; can be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Only check that the node could start with its settings, certificates and documents
    #[arg(long)]
    pub check: bool,
    /// Stop when standard input is closed
    #[arg(long, hide = true)]
    pub until_input_closes: bool,
}

/// Returns the settings that override the file: first those of the environment, then those of flags,
/// which take precedence.
pub fn overrides(flags: &[String]) -> Result<Vec<(String, String)>, Failure> {
    let mut overrides = environment()?;
    for set in flags {
        let (key, value) = split_setting(set)?;
        overrides.push((key.to_owned(), value.to_owned()));
    }
    Ok(overrides)
}

/// Returns the key and the value of a flag `--set`.
pub(super) fn split_setting(flag: &str) -> Result<(&str, &str), Failure> {
    let expected = "expected KEY=VALUE, such as ingress.http=0.0.0.0:80";
    flag.split_once('=').ok_or_else(|| Failure::with_cause(format!("`--set {flag}`"), expected))
}

/// Completes when standard input is closed, for example because the parent process has died.
pub async fn input_closed() {
    let (closed, wait) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let mut rest = Vec::new();
        // The wait is over, whether the read succeeds or fails.
        let _ = std::io::stdin().take(INPUT_BYTES_MAX).read_to_end(&mut rest);
        let _ = closed.send(());
    });
    let _ = wait.await;
}

const INPUT_BYTES_MAX: u64 = 1024;
