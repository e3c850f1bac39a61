//! The command line.

use std::path::{Path, PathBuf};

use clap::{CommandFactory, Parser};
use graticule_cli_common::contexts::Contexts;
use graticule_cli_common::{AccessOptions, Origin, Target, input};

use crate::connection::{Access, AccessError};
use crate::theme::Theme;

/// Watch and operate the whole fleet from any of its nodes.
#[derive(Debug, Clone, Parser)]
#[command(name = "graticule-tui", version)]
pub struct Options {
    #[command(flatten)]
    pub fleet: AccessOptions,
    /// Disable draining and cordoning
    #[arg(long)]
    pub read_only: bool,
    /// The first screen with its arguments, such as `why TENANT ADDRESS`
    #[arg(long, value_name = "SCREEN", default_value = "problems")]
    pub screen: String,
    /// Print one screen and exit
    #[arg(long, value_name = "SCREEN", conflicts_with = "screen")]
    pub snapshot: Option<String>,
    /// Print it as an image (SVG) instead of text
    #[arg(long, requires = "snapshot")]
    pub svg: bool,
    /// The width and height of a snapshot in characters
    #[arg(long, value_name = "WIDTHxHEIGHT", default_value = "100x30", value_parser = size)]
    pub size: (u16, u16),
    /// Record the data of all screens to a file, without clients' addresses, hosts and paths
    #[arg(long, value_name = "FILE", conflicts_with_all = ["replay", "snapshot"])]
    pub record: Option<PathBuf>,
    /// Replay a recording
    #[arg(long, value_name = "FILE", conflicts_with_all = ["admin", "context"])]
    pub replay: Option<PathBuf>,
    /// The colours: for a dark or a light terminal, or none; `NO_COLOR` means none
    #[arg(long, value_enum, default_value_t = Theme::of_environment())]
    pub theme: Theme,
    /// Write shell completions to standard output
    #[arg(long, value_name = "SHELL", exclusive = true)]
    pub completions: Option<clap_complete::Shell>,
}

impl Options {
    /// Names the current context if that is selected, so that the options keep their fleet when `current` changes.
    /// Errors are left to [`access`](Self::access).
    pub(crate) fn with_named_context(&self) -> Self {
        let mut options = self.clone();
        if self.fleet.target().is_ok_and(|target| target.origin == Origin::CurrentContext)
            && let Some(Ok(contexts)) = Contexts::path().as_deref().map(Contexts::read)
        {
            options.fleet.context = contexts.current;
        }
        options
    }

    /// Returns how to access the admin API, and whether the console is read-only.
    pub fn access(&self) -> Result<(Access, bool), AccessError> {
        let Target { addresses, token, authorities, is_read_only, .. } =
            self.fleet.target().map_err(AccessError::Target)?;
        let authorities = authorities.map(|path| read(&path)).transpose()?;
        Ok((Access { addresses, token, authorities }, self.read_only || is_read_only))
    }
}

/// Returns the description of all flags.
pub fn program() -> clap::Command {
    graticule_cli_common::help::documented(Options::command(), EXAMPLES)
}

fn read(path: &Path) -> Result<Vec<u8>, AccessError> {
    input::read_certificates(path).map_err(|error| AccessError::Unreadable { path: path.to_owned(), error })
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a width from 20 and a height from 5, such as 80x24")]
struct InvalidSize;

fn size(text: &str) -> Result<(u16, u16), InvalidSize> {
    let numbers =
        text.split_once('x').and_then(|(width, height)| Some((width.parse().ok()?, height.parse().ok()?)));
    let is_possible =
        |(width, height): &(u16, u16)| (20..=1_000).contains(width) && (5..=1_000).contains(height);
    numbers.filter(is_possible).ok_or(InvalidSize)
}

const EXAMPLES: &str = include_str!("examples.txt");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_has_valid_examples() {
        assert_eq!(graticule_cli_common::help::faults(&program(), EXAMPLES), [""; 0]);
    }

    #[test]
    fn several_nodes_can_be_named() {
        let options =
            Options::parse_from(["graticule-tui", "--admin", "http://a:1,http://b:1", "--admin", "c:1"]);
        assert_eq!(options.access().unwrap().0.addresses, ["http://a:1", "http://b:1", "c:1"]);
    }

    #[test]
    fn missing_files_are_errors_with_their_names() {
        let options =
            Options::parse_from(["graticule-tui", "--admin", "a:1", "--admin-ca", "/nowhere/ca.pem"]);
        assert!(options.access().unwrap_err().to_string().starts_with("cannot read /nowhere/ca.pem: "));
    }

    #[test]
    fn size_is_two_numbers() {
        assert_eq!(size("80x24"), Ok((80, 24)));
        for wrong in ["80", "80x", "x24", "80*24", "1x1", "80x99999"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }
}
