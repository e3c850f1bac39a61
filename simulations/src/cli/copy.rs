//! `graticule-sim show` and `graticule-sim schema`: print a scenario or the JSON schema.

use graticule_node_cli::output::{Failure, print};

use super::source;

/// Print a scenario, as a template for new ones.
#[derive(Debug, clap::Args)]
pub(super) struct CopyOptions {
    /// The name of a scenario that comes with the program, or a file
    scenario: String,
}

pub(super) fn scenario(options: &CopyOptions) -> Result<(), Failure> {
    let (_, source) = source::find(&options.scenario)?;
    print(String::from_utf8_lossy(&source.text).trim_end());
    Ok(())
}

pub(super) fn schema() {
    print(format_args!("{:#}", crate::scenario::schema()));
}
