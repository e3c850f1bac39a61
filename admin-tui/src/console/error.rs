//! The errors that end the console.

use std::io;
use std::path::PathBuf;

use graticule_cli_common::Silent;

use crate::connection::AccessError;
use crate::recording::RecordingError;
use crate::state::CommandError;

/// Why the console cannot start or go on.
#[derive(Debug, thiserror::Error)]
pub enum ConsoleError {
    /// The option `--screen` or `--snapshot` is invalid.
    #[error(transparent)]
    Screen(#[from] CommandError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("cannot start: {0}")]
    Runtime(io::Error),
    #[error("cannot use the terminal: {0}")]
    Terminal(io::Error),
    #[error("cannot replay {}: {error}", .path.display())]
    Replay { path: PathBuf, error: RecordingError },
    #[error("cannot record to {}: {error}", .path.display())]
    CreateRecording { path: PathBuf, error: io::Error },
    #[error("cannot write the recording: {0}")]
    WriteRecording(io::Error),
    /// Every address has failed before a snapshot was complete. This describes the last failure.
    #[error("{0}")]
    NoUsableAddress(String),
    /// The data of a snapshot has not arrived in time.
    #[error(transparent)]
    Late(Silent),
    #[error("cannot print the screen: {0}")]
    Print(io::Error),
    #[error("cannot write completions: {0}")]
    Completions(io::Error),
}
