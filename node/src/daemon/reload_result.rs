//! Tells `systemctl reload` what the node has refused, because a signal has no answer.

use std::path::Path;

use graticule_node_state::Reloads;

/// Writes the errors of all refused files to the file `refused` in the unit's `RuntimeDirectory=`, if there is one. The file is
/// empty if there are none. `ExecReload=` deletes it, sends the signal, and waits for the next.
pub(super) fn write(reloads: &Reloads) {
    let Some(directories) = std::env::var_os("RUNTIME_DIRECTORY") else { return };
    let Some(directory) = std::env::split_paths(&directories).next() else { return };
    if let Err(error) = replace(&directory, &text(reloads)) {
        tracing::warn!(%error, directory = %directory.display(), "cannot write the result of a reload");
    }
}

fn text(reloads: &Reloads) -> String {
    let mut lines = Vec::new();
    for (what, (_, refusal)) in reloads.refused() {
        lines.push(format!("{} not reloaded:\n", what.into_str()));
        lines.extend(refusal.errors.iter().map(|error| format!("{error}\n")));
    }
    lines.concat()
}

fn replace(directory: &Path, text: &str) -> std::io::Result<()> {
    let new = directory.join("refused.new");
    std::fs::write(&new, text)?;
    std::fs::rename(new, directory.join("refused"))
}
