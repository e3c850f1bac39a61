//! `graticule join`: turns an invitation into the files of a node, after testing its ports.

use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};

use graticule_node_config::config::{HostAndPort, NodeConfig};
use graticule_node_control::documents::Documents;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::{Identity, IdentityFiles};
use toml::{Table, Value};

use super::client::block_on;
use super::invitation::Invitation;
use super::new_files::{CreatedFiles, NewFile};
use super::output::{print, print_error};
use super::run::split_setting;
use super::{Failure, Wiring, display_path, mesh_address, node_config, schema};

mod seeds;

/// Test the mesh ports, write a node's files from an invitation, and delete the invitation.
#[derive(Debug, clap::Args)]
pub(super) struct JoinOptions {
    /// The file that `graticule invite` wrote
    #[arg(value_name = "FILE")]
    invitation: PathBuf,
    /// Directory for node.toml, certificates and documents; created if missing
    #[arg(value_name = "DIR", default_value = ".")]
    directory: PathBuf,
    /// Address at which other nodes reach this one; by default that of the route to a seed
    #[arg(long, value_name = "ADDRESS[:PORT]", value_parser = mesh_address::parse)]
    advertise: Option<SocketAddr>,
    /// A running node to join through, instead of the invitation's seeds; can be repeated
    #[arg(long, value_name = "HOST:PORT")]
    seed: Vec<HostAndPort>,
    /// Write one setting to node.toml, such as data=/var/lib/graticule, with lists as in TOML; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Write the files without contacting the seeds
    #[arg(long)]
    no_check: bool,
}

pub(super) fn run(options: &JoinOptions, wiring: Wiring) -> Result<(), Failure> {
    let invitation = Invitation::read(&options.invitation)?;
    let identity = load_identity(&invitation, &options.invitation)?;
    let path = options.directory.join("node.toml");
    let text = options.configuration(&invitation)?;
    let config = node_config(&Source::new(display_path(&path), text.clone()), &options.directory)?;

    let mut files = Vec::from(identity_files(
        &invitation,
        IdentityFiles {
            certificate: config.mesh.certificate.clone(),
            key: config.mesh.key.clone(),
            authorities: config.mesh.authorities.clone(),
        },
    ));
    let documents = Vec::from_iter(invitation.documents.clone());
    let documents = schema::add_if_referred(&config.documents, documents);
    files
        .extend(documents.into_iter().map(|(path, text)| NewFile::public(config.documents.join(path), text)));
    // Last, so that no node starts with the files of an interrupted run.
    files.push(NewFile::public(path.clone(), text));
    let is_repeated = files.iter().try_fold(true, |all, file| file.exists().map(|exists| all && exists))?;
    let is_running = is_repeated
        && UdpSocket::bind(config.mesh.listen).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);

    let digests = if options.no_check || is_running {
        print_error("the ports were not tested; `graticule status` names blocked ones while the node runs");
        Vec::new()
    } else {
        block_on(seeds::check(&config, &identity))??
    };
    install(&files, &config, &digests, wiring)?;
    print(format_args!(
        "node `{}` of region `{}` is set up at {}; it runs with: graticule node --config {}",
        config.name,
        identity.own().region,
        config.mesh.advertise,
        display_path(&path)
    ));
    delete(&options.invitation)
}

impl JoinOptions {
    /// Returns the text of node.toml.
    fn configuration(&self, invitation: &Invitation) -> Result<String, Failure> {
        let seeds = if self.seed.is_empty() {
            invitation.seeds.clone()
        } else {
            self.seed.iter().map(ToString::to_string).collect()
        };
        let advertise = self.advertise.map_or_else(|| address_towards(&seeds), Ok)?;
        let own: [(_, Value); _] = [
            ("name", invitation.node.as_str().into()),
            ("data", "data".into()),
            ("mesh.listen", mesh_address::listen(advertise).to_string().into()),
            ("mesh.advertise", advertise.to_string().into()),
            ("mesh.seeds", seeds.into()),
            ("mesh.certificate", "certificates/node.pem".into()),
            ("mesh.key", "certificates/node.key".into()),
            ("mesh.authorities", "certificates/ca.pem".into()),
        ];
        let documents = (!invitation.documents.is_empty()).then(|| ("documents", "documents".into()));
        let shared = invitation.settings.iter().map(|(key, value)| (key.as_str(), value.clone()));
        let flags = self.set.iter().map(|flag| parse_setting(flag)).collect::<Result<Vec<_>, _>>()?;
        let mut table = Table::new();
        for (key, value) in shared.chain(own).chain(documents).chain(flags) {
            set(&mut table, key, value)
                .ok_or_else(|| Failure::Failed(format!("`{key}` names no setting; correct --set")))?;
        }
        toml::to_string(&table)
            .map_err(|error| Failure::with_cause("cannot write the settings as TOML", error))
    }
}

fn parse_setting(flag: &str) -> Result<(&str, Value), Failure> {
    let (key, value) = split_setting(flag)?;
    Ok((key, value.parse().unwrap_or_else(|_| value.into())))
}

/// Sets a dotted key, whose third part may contain dots. Returns `None` if it leads through a value that is no table.
fn set(mut table: &mut Table, key: &str, value: Value) -> Option<()> {
    let parts: Vec<_> = key.splitn(3, '.').collect();
    let (last, sections) = parts.split_last()?;
    for section in sections {
        table = table.entry(*section).or_insert_with(|| Table::new().into()).as_table_mut()?;
    }
    table.insert((*last).to_owned(), value);
    Some(())
}

fn address_towards(seeds: &[String]) -> Result<SocketAddr, Failure> {
    let mut addresses = seeds.iter().filter_map(|seed| seed.to_socket_addrs().ok()).flatten();
    addresses.find_map(|address| mesh_address::towards(address).ok()).ok_or_else(|| {
        Failure::Failed(format!(
            "this machine has no route to {}; check its network and DNS, or name another node with --seed",
            seeds.join(", ")
        ))
    })
}

/// Checks the certificate as a node does, before anything is written to the node's directory.
fn load_identity(invitation: &Invitation, path: &Path) -> Result<Identity, Failure> {
    let scratch = tempfile::tempdir()
        .map_err(|error| Failure::with_cause("cannot create a directory in TMPDIR", error))?;
    let [certificate, key, authorities] =
        ["certificate", "key", "authorities"].map(|name| scratch.path().join(name));
    let files = IdentityFiles { certificate, key, authorities };
    let mut created = CreatedFiles::default();
    created.write(&identity_files(invitation, files.clone()))?;
    Identity::load(files, &World::system()).map_err(|error| {
        // The files are named after the fields of the invitation.
        let problem = error.to_string().replace(&format!("{}/", scratch.path().display()), "");
        Failure::with_cause(display_path(path), problem)
    })
}

fn identity_files(invitation: &Invitation, files: IdentityFiles) -> [NewFile; 3] {
    [
        NewFile::secret(files.key, &invitation.key),
        NewFile::public(files.certificate, &invitation.certificate),
        NewFile::public(files.authorities, &invitation.authorities),
    ]
}

/// Writes the files. Keeps them only if a node can start with them, and has the documents of one of the seeds, whose
/// `digests` are empty if they are unknown.
fn install(
    files: &[NewFile],
    config: &NodeConfig,
    digests: &[String],
    wiring: Wiring,
) -> Result<(), Failure> {
    let world = World::system();
    let documents = Documents::new(config.documents.clone(), world.disk.clone());
    let mut created = CreatedFiles::default();
    if config.history.is_none() {
        created.create_directory(&documents.tenants())?;
    }
    created.write(files)?;
    let diagnostics = (wiring.faults)(&world, config);
    diagnostics.iter().for_each(print_error);
    if diagnostics.iter().any(Diagnostic::is_error) {
        print_error("nothing was written; correct --set, or create another invitation");
        return Err(Failure::Found);
    }
    // Outdated documents may allow a region that is forbidden by now.
    if config.history.is_none()
        && !digests.is_empty()
        && !documents.load().is_ok_and(|loaded| digests.contains(&loaded.policy.digest.to_string()))
    {
        print_error(format_args!(
            "the seeds use other documents than {} would have; nothing was written: create another invitation from the \
             current documents, or accept these with --no-check",
            display_path(&config.documents)
        ));
        return Err(Failure::Found);
    }
    created.keep()
}

/// Deletes the invitation, unless it came through a pipe.
fn delete(path: &Path) -> Result<(), Failure> {
    let Some(file) = fs::canonicalize(path).ok().filter(|file| file.is_file()) else { return Ok(()) };
    fs::remove_file(file).map_err(|error| {
        Failure::Failed(format!(
            "the node is set up, but {} cannot be deleted: {error}; delete it, because it contains the node's key",
            display_path(path)
        ))
    })
}
