//! `graticule-sim show` and `graticule-sim schema`: print a scenario or the JSON schema.

use std::fmt::Display;

use graticule_node_base::encoding::decode;
use graticule_node_base::size_limit::check_length;
use graticule_node_cli::output::{Failure, print};
use graticule_node_reader::source::Source;

use super::source;

/// Print a scenario, as a template for new ones.
#[derive(Debug, clap::Args)]
pub(super) struct CopyOptions {
    /// The name of a scenario that comes with the program, or a file
    scenario: String,
}

pub(super) fn scenario(options: &CopyOptions) -> Result<(), Failure> {
    let (_, source) = source::find(&options.scenario)?;
    let unusable = |error: &dyn Display| Failure::with_cause(&source.name, error);
    check_length(source.text.len(), Source::BYTES_MAX).map_err(|error| unusable(&error))?;
    print(decode(&source.text).map_err(|error| unusable(&error))?.trim_end());
    Ok(())
}

pub(super) fn schema() {
    print(format_args!("{:#}", crate::scenario::schema()));
}
