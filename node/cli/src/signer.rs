//! `graticule signer`: the keys with which documents are signed.

use std::path::PathBuf;

use clap::Subcommand;
use graticule_node_control::history::signing_key::{KeyError, SigningKey};

use super::output::{print, print_error};
use super::{Failure, display_path};

/// Create keys for signing documents.
#[derive(Debug, clap::Args)]
pub(super) struct SignerOptions {
    #[command(subcommand)]
    command: SignerCommand,
}

#[derive(Debug, Subcommand)]
enum SignerCommand {
    /// Create a private key, and print its public part
    New {
        /// The file to write; keep it off the nodes, unless it is for the tenant API
        file: PathBuf,
    },
    /// Copy a private key that OpenSSL cannot read to a file that it and other programs can read
    Convert {
        /// The file with the private key
        file: PathBuf,
        /// The file to write
        new_file: PathBuf,
    },
    /// Print the public part of a private key
    Show {
        /// The file with the private key
        file: PathBuf,
    },
}

pub(super) fn run(options: &SignerOptions) -> Result<(), Failure> {
    let failed = |error: KeyError| Failure::Failed(error.to_string());
    match &options.command {
        SignerCommand::New { file } => {
            let key = SigningKey::create(file).map_err(failed)?;
            print_error(format_args!(
                "wrote the private key to {}; keep it off the nodes, unless it is their `admin.signing_key` for \
                 the tenant API, which you should limit with `plans`. Its public part belongs into `root` of \
                 `[history]` in every node.toml, or into `[signers.NAME]` of fleet.toml:",
                display_path(file)
            ));
            print(key.public());
        }
        SignerCommand::Convert { file, new_file } => {
            let key = SigningKey::read(file).and_then(|key| key.write(new_file));
            print(key.map_err(failed)?.public());
        }
        SignerCommand::Show { file } => print(SigningKey::read(file).map_err(failed)?.public()),
    }
    Ok(())
}
