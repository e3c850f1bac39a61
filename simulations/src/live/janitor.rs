//! Removes the directory of a live fleet even if the program is killed, with a process that waits for
//! its end.

use std::fs;
use std::io::{self, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use graticule_local_fleet::Process;

/// Starts `program`, which is this program's own executable, so that it runs [`wait_and_remove`] for
/// this process.
pub(super) fn start(program: &Path, directory: &Path) -> io::Result<Process> {
    let mut command = Command::new(program);
    Process::spawn(command.arg("tidy").arg(directory).stdout(Stdio::null()).stderr(Stdio::null()))
}

/// Waits until the parent process has ended, then removes its directory if it still exists.
pub(crate) fn wait_and_remove(directory: &Path) -> io::Result<()> {
    // No data is ever written to standard input: it closes with its writer, and a read error means the
    // same.
    let _ = io::stdin().take(1).read_to_end(&mut Vec::new());
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    if !name.starts_with(PREFIX) {
        return Err(io::Error::other("not a directory of a live run"));
    }
    for _ in 0..ATTEMPTS_MAX {
        match fs::remove_dir_all(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            // A node that is being killed may still write files.
            _ => std::thread::sleep(PAUSE),
        }
    }
    fs::remove_dir_all(directory)
}

/// The prefix of the names of live fleet directories.
pub(super) const PREFIX: &str = "graticule-live-";
const ATTEMPTS_MAX: usize = 50;
const PAUSE: std::time::Duration = std::time::Duration::from_millis(20);
