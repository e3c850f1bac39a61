//! Commands that the demo prints. They work as printed, in any directory.

use std::env;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use graticule_local_fleet::Node;

use super::fleet::Fleet;
use crate::output::quote;

/// Returns how to call this program.
pub(super) fn graticule() -> String {
    env::current_exe().map_or_else(|_| "graticule".to_owned(), |file| program(&file))
}

/// Returns the command that opens the console, unless the console is neither installed nor can be built.
pub(super) fn console(admin: SocketAddr) -> Option<String> {
    let beside = env::current_exe().ok().map(|own| own.with_file_name(CONSOLE)).filter(|file| file.is_file());
    let command = match beside {
        Some(file) => program(&file),
        None => console_from_checkout()
            .or_else(|| find_in_path(Path::new(CONSOLE)).map(|_| CONSOLE.to_owned()))?,
    };
    Some(format!("{command} --admin {admin}"))
}

/// Returns the command that kills all nodes of a region.
pub(super) fn kill_region(fleet: &Fleet, region: &str) -> String {
    kill(fleet.nodes.iter().filter(|node| node.region == region).filter_map(Node::pid))
}

/// Returns the command that kills all backends of a region.
pub(super) fn kill_backends(fleet: &Fleet, region: &str) -> String {
    kill(
        fleet
            .backends
            .iter()
            .filter(|backend| backend.region == region)
            .map(|backend| backend.process.0.id()),
    )
}

fn kill(pids: impl Iterator<Item = u32>) -> String {
    format!("kill -9 {}", pids.map(|pid| pid.to_string()).collect::<Vec<_>>().join(" "))
}

/// Returns a paragraph with the commands that end the staged incidents, if there are any.
pub(super) fn end_incidents(fleet: &Fleet) -> Option<String> {
    let commands: Vec<_> =
        fleet.incidents.lasting().map(|staged| format!("  rm {}", quote(&staged.file))).collect();
    (!commands.is_empty()).then(|| format!("End an incident:\n{}", commands.join("\n")))
}

/// `cargo run` tells the node where its package is, and has built no other program.
fn console_from_checkout() -> Option<String> {
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR")?);
    let checkout = package.parent().filter(|checkout| checkout.join("admin-tui").is_dir())?;
    Some(format!("cd {} && cargo run --bin {CONSOLE} --", quote(checkout)))
}

/// Returns the name of a program if the shell finds this file by it, and otherwise its path.
fn program(file: &Path) -> String {
    let name = file.file_name().map_or(file, Path::new);
    quote(if find_in_path(name) == file.canonicalize().ok() { name } else { file })
}

fn find_in_path(name: &Path) -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    env::split_paths(&path)
        .map(|directory| directory.join(name))
        .find(|file| file.is_file())?
        .canonicalize()
        .ok()
}

const CONSOLE: &str = "graticule-tui";
