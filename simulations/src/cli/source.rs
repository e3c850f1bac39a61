//! Resolves the scenario argument: a file, or the name of a scenario that comes with the program.

use std::path::Path;

use graticule_node_cli::output::print_error;
use graticule_node_reader::source::Source;
use graticule_node_reader::suggestions::nearest;

use super::Failure;
use crate::scenario::Scenario;
use crate::shipped::SHIPPED;

/// Loads the scenario that `written` refers to and prints its diagnostics.
pub(super) fn scenario(written: &str) -> Result<Scenario, Failure> {
    let (name, source) = find(written)?;
    let (scenario, found) = Scenario::parse(&name, &source);
    found.iter().for_each(print_error);
    scenario.ok_or(Failure::Found)
}

/// Returns name and text of the scenario that `written` refers to.
pub(super) fn find(written: &str) -> Result<(String, Source), Failure> {
    let path = Path::new(written);
    if path.is_file() {
        return Ok((stem(path), graticule_node_cli::source(path)?));
    }
    if path.is_dir() {
        let message = format!("`{written}` is a directory: name one of the scenarios in it");
        return Err(Failure::Failed(message));
    }
    let text = shipped(written).ok_or_else(|| {
        let near = nearest(written, SHIPPED.iter().map(|(name, _)| *name));
        let help = near.map_or_else(
            || "`graticule-sim list` shows the scenarios that come with the program".to_owned(),
            |near| format!("did you mean `{near}`?"),
        );
        Failure::Failed(format!("there is no file and no scenario `{written}`; {help}"))
    })?;
    Ok((written.to_owned(), Source::new(format!("{written}.toml"), text)))
}

/// Returns the text of a scenario that comes with the program.
fn shipped(name: &str) -> Option<&'static str> {
    SHIPPED.iter().find(|(shipped, _)| *shipped == name).map(|(_, text)| *text)
}

/// Returns the file name that diagnostics show for a scenario.
pub(super) fn file(written: &str) -> String {
    if Path::new(written).is_file() { written.to_owned() } else { format!("{written}.toml") }
}

/// Returns a file's name without its extension.
fn stem(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}
