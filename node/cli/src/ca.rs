//! `graticule ca`: the mesh's authority and the nodes' certificates.

use std::path::PathBuf;

use clap::Subcommand;
use graticule_gossip_core::{MeshName, NodeName, RegionName};
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::ca;

use super::output::print;
use super::{Failure, display_path};

/// Create certificates for the mesh.
#[derive(Debug, clap::Args)]
pub(super) struct CaOptions {
    #[command(subcommand)]
    command: CaCommand,
}

#[derive(Debug, Subcommand)]
enum CaCommand {
    /// Create a certificate authority: ca.pem, and ca.key, which must be kept off the nodes
    Init {
        /// Where to write it
        directory: PathBuf,
        /// The name of the mesh
        #[arg(long)]
        mesh: MeshName,
        /// Validity period in days
        #[arg(long, default_value_t = ca::AUTHORITY_DAYS_DEFAULT, value_name = "DAYS")]
        days: u32,
    },
    /// Create a certificate and key for one node
    Issue {
        /// The authority's directory
        #[arg(long, value_name = "DIR")]
        ca: PathBuf,
        /// The node's region, as in the fleet document
        #[arg(long)]
        region: RegionName,
        /// The node's name, unique in the fleet
        #[arg(long)]
        node: NodeName,
        /// Where to write NODE.pem, NODE.key and ca.pem
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// Validity period in days
        #[arg(long, default_value_t = ca::CERTIFICATE_DAYS_DEFAULT, value_name = "DAYS")]
        days: u32,
        /// Replace files that exist
        #[arg(long)]
        force: bool,
    },
}

pub(super) fn run(options: CaOptions) -> Result<(), Failure> {
    let now = World::system().clock.wall();
    let failed = |error| Failure::Failed(format!("{error}"));
    match options.command {
        CaCommand::Init { directory, mesh, days } => {
            ca::init(&directory, &mesh, days, now).map_err(failed)?;
            print(format_args!(
                "authority of mesh `{mesh}` in {}; keep ca.key off the nodes",
                display_path(&directory)
            ));
        }
        CaCommand::Issue { ca: authority, region, node, out, days, force } => {
            let issue = ca::Issue { region, node, valid_days: days, overwrite: force };
            let issued = ca::issue(&authority, &out, &issue, now).map_err(failed)?;
            print(display_path(&issued.files.certificate));
        }
    }
    Ok(())
}
