//! `graticule join`: turns an invitation into a node, after testing its ports.

use std::fs;
use std::io::ErrorKind;
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};

use graticule_node_config::config::{HostAndPort, NodeConfig};
use graticule_node_control::documents::Documents;
use graticule_node_policy::policy::Digest;
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::{Identity, IdentityFiles};
use toml::{Table, Value};

use super::client::block_on;
use super::invitation::{ADMIN_CERTIFICATES, ADMIN_PORT, Invitation, Machine, STANDARD_INPUT};
use super::new_files::{CreatedFiles, NewFile};
use super::output::{print, print_error, quote};
use super::run::split_setting;
use super::{Failure, Wiring, display_path, mesh_address, node_config, schema, source};

mod arrival;
mod seeds;
mod service;

/// Set up a node from an invitation, and start it as a service.
#[derive(Debug, clap::Args)]
pub(super) struct JoinOptions {
    /// The file that `graticule invite` wrote, which is deleted afterwards, or - for standard input
    #[arg(value_name = "FILE")]
    invitation: PathBuf,
    /// Only write the node's files to this directory; after `invite --ca`, the current one by default
    #[arg(value_name = "DIR")]
    directory: Option<PathBuf>,
    /// After `invite --ca`, the address at which other nodes reach this one; by default that of the route to a seed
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
    let is_service = options.directory.is_none() && invitation.machine.is_some();
    let directory =
        if is_service { service::prepare()? } else { options.directory.as_deref().unwrap_or(Path::new(".")) };
    let path = directory.join("node.toml");
    let mut text = options.configuration(&invitation, is_service)?;
    if invitation.machine.is_some() {
        text = format!("{}\n{text}", stamp(&invitation, &identity, &text));
    }
    let config = node_config(&Source::new(display_path(&path), text.clone()), directory)?;

    let mut files = node_files(&invitation, &config, directory);
    // Last, so that no node starts with the files of an interrupted run.
    files.push(NewFile::public(path.clone(), text));
    let may_replace = invitation.machine.is_some() && has_own_files(&invitation, &identity, &config, &path)?;
    let is_repeated =
        may_replace || files.iter().try_fold(true, |all, file| file.exists().map(|exists| all && exists))?;
    let is_running = is_repeated
        && UdpSocket::bind(config.mesh.listen).is_err_and(|error| error.kind() == ErrorKind::AddrInUse);
    let digests = if invitation.seeds.is_empty() && config.mesh.seeds.is_empty() {
        Vec::new()
    } else if options.no_check || is_running {
        print_error("the ports were not tested; `graticule status` names blocked ones while the node runs");
        Vec::new()
    } else {
        block_on(seeds::check(&config, &identity))??
    };

    let mut created = CreatedFiles::new(may_replace);
    if !invitation.documents.is_empty() {
        created.create_directory(&config.documents.join("tenants"))?;
    }
    created.write(&files)?;
    check_files(&config, &digests, wiring)?;
    created.keep()?;
    if is_service {
        service::start()?;
    }
    let start = format!("graticule node --config {}", quote(&path));
    let state = match &invitation.machine {
        Some(machine) if is_service || is_running => {
            block_on(arrival::wait(&config, machine))??;
            let rest = if is_service {
                ""
            } else {
                "; `graticule status` says if a changed setting needs a restart"
            };
            format!("it is ready and in the fleet{rest}")
        }
        Some(Machine { history: Some(_), .. }) => {
            format!("to begin the history, repeat this command after: {start}")
        }
        _ => format!("it runs with: {start}"),
    };
    let region = &identity.own().region;
    print(format_args!(
        "node `{}` of region `{region}` is set up at {}; {state}",
        config.name, config.mesh.advertise
    ));
    delete(&options.invitation)
}

impl JoinOptions {
    /// Returns the text of node.toml.
    fn configuration(&self, invitation: &Invitation, is_service: bool) -> Result<String, Failure> {
        let seeds = if self.seed.is_empty() {
            invitation.seeds.clone()
        } else {
            self.seed.iter().map(ToString::to_string).collect()
        };
        let advertise = match (&invitation.machine, self.advertise) {
            (Some(machine), None) => machine.address,
            (Some(_), Some(_)) => {
                let advice = "leave out --advertise, and name the address with `graticule invite --address`";
                return Err(Failure::with_cause("the invitation has a certificate for its address", advice));
            }
            (None, advertise) => advertise.map_or_else(|| address_towards(&seeds), Ok)?,
        };
        let mut own: Vec<(_, Value)> = vec![
            ("name", invitation.node.as_str().into()),
            ("data", Value::from(if is_service { service::DATA } else { "data" })),
            ("mesh.listen", mesh_address::listen(advertise).to_string().into()),
            ("mesh.advertise", advertise.to_string().into()),
            ("mesh.seeds", seeds.into()),
            ("mesh.certificate", "certificates/node.pem".into()),
            ("mesh.key", "certificates/node.key".into()),
            ("mesh.authorities", "certificates/ca.pem".into()),
        ];
        if invitation.machine.is_some() {
            let admin = mesh_address::listen(SocketAddr::new(advertise.ip(), ADMIN_PORT));
            own.push(("admin.listen", admin.to_string().into()));
            own.push(("admin.certificates", ADMIN_CERTIFICATES.into()));
        }
        let documents = (!invitation.documents.is_empty()).then(|| ("documents", "documents".into()));
        let access_log = is_service.then(|| ("access_log.path", Value::from(service::ACCESS_LOG)));
        let shared = invitation.settings.iter().map(|(key, value)| (key.as_str(), value.clone()));
        let flags = self.set.iter().map(|flag| parse_setting(flag)).collect::<Result<Vec<_>, _>>()?;
        let mut table = Table::new();
        for (key, value) in access_log.into_iter().chain(shared).chain(own).chain(documents).chain(flags) {
            set(&mut table, key, value)
                .ok_or_else(|| Failure::Failed(format!("`{key}` names no setting; correct --set")))?;
        }
        toml::to_string(&table)
            .map_err(|error| Failure::with_cause("cannot write the settings as TOML", error))
    }
}

/// Returns all files but node.toml.
fn node_files(invitation: &Invitation, config: &NodeConfig, directory: &Path) -> Vec<NewFile> {
    let mesh = &config.mesh;
    let paths = IdentityFiles {
        certificate: mesh.certificate.clone(),
        key: mesh.key.clone(),
        authorities: mesh.authorities.clone(),
    };
    let mut files = Vec::from(identity_files(invitation, paths));
    let further = invitation.machine.iter().flat_map(|machine| &machine.files);
    files.extend(
        further.map(|(path, text)| NewFile::secret(directory.join(path), text).owned_like(&mesh.key)),
    );
    let documents = schema::add_if_referred(&config.documents, Vec::from_iter(invitation.documents.clone()));
    files
        .extend(documents.into_iter().map(|(path, text)| NewFile::public(config.documents.join(path), text)));
    files
}

/// Returns the first line of node.toml, which shows that `settings` were written for this node and not edited since.
fn stamp(invitation: &Invitation, identity: &Identity, settings: &str) -> String {
    let Invitation { authorities, node, .. } = invitation;
    let checksum =
        Digest::of(format!("{authorities}\n{}\n{node}\n{settings}", identity.own().region)).prefix();
    format!("# Written by `graticule join` ({checksum:016x}), which replaces this file unless you edit it.")
}

/// Returns whether an earlier run has written files for this node. Each invitation has new keys, which replace those.
fn has_own_files(
    invitation: &Invitation,
    identity: &Identity,
    config: &NodeConfig,
    path: &Path,
) -> Result<bool, Failure> {
    if !path.exists() {
        return NewFile::public(config.mesh.authorities.clone(), &invitation.authorities).exists();
    }
    let text = source(path)?.decoded().unwrap_or_default();
    if text.split_once('\n').is_some_and(|(first, settings)| first == stamp(invitation, identity, settings)) {
        return Ok(true);
    }
    Err(Failure::Failed(format!(
        "{} was edited, or is of another node, region or fleet; nothing was written: move your edits to the shared \
         settings or --set and delete the file, or delete the other node's configuration and data",
        display_path(path)
    )))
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
        // First, so that it shows whose files an interrupted run has left.
        NewFile::public(files.authorities, &invitation.authorities),
        NewFile::secret(files.key, &invitation.key),
        NewFile::public(files.certificate, &invitation.certificate),
    ]
}

/// Fails unless a node can start with its files, and has the documents of one of the seeds, whose `digests` are empty
/// if they are unknown.
fn check_files(config: &NodeConfig, digests: &[String], wiring: Wiring) -> Result<(), Failure> {
    let world = World::system();
    let documents = Documents::new(config.documents.clone(), world.disk.clone());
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
    Ok(())
}

/// Deletes the invitation, unless it came through a pipe.
fn delete(path: &Path) -> Result<(), Failure> {
    if path.as_os_str() == STANDARD_INPUT {
        return Ok(());
    }
    let Some(file) = fs::canonicalize(path).ok().filter(|file| file.is_file()) else { return Ok(()) };
    fs::remove_file(file).map_err(|error| {
        Failure::Failed(format!(
            "the node is set up, but {} cannot be deleted: {error}; delete it, because it contains the node's key",
            display_path(path)
        ))
    })
}
