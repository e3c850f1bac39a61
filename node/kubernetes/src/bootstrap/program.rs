//! Runs the program `graticule` of the same image in a temporary directory.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, bail};
use graticule_cli_common::input::{SMALL_FILE_BYTES_MAX, read_text};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::timeout;

/// Runs `graticule` in a temporary directory, which is deleted with the keys in it when this is dropped.
pub(super) struct Program {
    directory: TempDir,
}

impl Program {
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self { directory: tempfile::tempdir().context("cannot create a directory in TMPDIR")? })
    }

    /// Returns the standard output of a command that succeeds. Relative paths are in the directory.
    pub(super) async fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.run_with(arguments, &[]).await
    }

    /// Like [`run`](Self::run), with variables, which other processes cannot read.
    pub(super) async fn run_with(
        &self,
        arguments: &[&str],
        variables: &[(&str, &str)],
    ) -> anyhow::Result<String> {
        let mut command = Command::new("graticule");
        command.args(arguments).envs(variables.iter().copied()).current_dir(self.directory.path());
        command.stdin(Stdio::null()).kill_on_drop(true);
        let line = format!("graticule {}", arguments.join(" "));
        let output = timeout(COMMAND_TIME_MAX, command.output())
            .await
            .with_context(|| format!("`{line}` did not end"))?;
        let output = output.with_context(|| format!("cannot start `{line}`"))?;
        let printed = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            bail!("`{line}` failed: {printed}{}", String::from_utf8_lossy(&output.stderr).trim_end());
        }
        Ok(printed.into_owned())
    }

    /// Writes a file that only this user can read.
    pub(super) fn write(&self, path: &str, text: &str) -> anyhow::Result<()> {
        self.create_directory(path.rsplit_once('/').map_or(".", |(parent, _)| parent))?;
        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(self.directory.path().join(path));
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .with_context(|| format!("cannot write {path}"))
    }

    pub(super) fn create_directory(&self, path: &str) -> anyhow::Result<()> {
        fs::create_dir_all(self.directory.path().join(path)).with_context(|| format!("cannot create {path}"))
    }

    pub(super) fn exists(&self, path: &str) -> bool {
        self.directory.path().join(path).exists()
    }

    /// Returns the paths of the documents in `folder` of `directory`, relative to `directory`. The folder may be missing.
    pub(super) fn documents(&self, directory: &str, folder: &str) -> anyhow::Result<Vec<String>> {
        self.create_directory(&format!("{directory}/{folder}"))?;
        let mut paths = Vec::new();
        for entry in fs::read_dir(self.directory.path().join(directory).join(folder))? {
            let name = PathBuf::from(entry?.file_name());
            if name.extension().is_some_and(|extension| extension == "toml") {
                paths.push(format!("{folder}/{}", name.display()));
            }
        }
        paths.sort();
        Ok(paths)
    }

    pub(super) fn read(&self, path: &str) -> anyhow::Result<String> {
        read_text(&self.directory.path().join(path), SMALL_FILE_BYTES_MAX)
            .with_context(|| format!("cannot read {path}"))
    }

    /// Returns a new private key for signing documents.
    pub(super) async fn new_signing_key(&self) -> anyhow::Result<String> {
        self.run(&["signer", "new", "new.key"]).await?;
        let key = self.read("new.key")?;
        fs::remove_file(self.directory.path().join("new.key")).context("cannot delete new.key")?;
        Ok(key)
    }

    pub(super) async fn public_key(&self, private: &str) -> anyhow::Result<String> {
        self.write("shown.key", private)?;
        Ok(self.run(&["signer", "show", "shown.key"]).await?.trim().to_owned())
    }
}

/// Longer than a rollout with the longest stages.
const COMMAND_TIME_MAX: Duration = Duration::from_mins(5);
