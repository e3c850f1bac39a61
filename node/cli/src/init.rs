//! `graticule init`: starter documents and a node's configuration.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule_cli_common::input;
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_policy::document::{FleetDocument, check_fleet, starter};
use graticule_node_policy::policy::Fleet;
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::IdentityError;
use graticule_node_tls::identity::ca::{self, Authority};

use super::invitation::CONFIGURATION_LINK;
use super::new_files::{CreatedFiles, NewFile};
use super::output::{print, print_error, quote};
use super::{Failure, display_path, mesh_address, node_config, schema};

/// Write starter documents and a node's configuration.
#[derive(Debug, clap::Args)]
pub(super) struct InitOptions {
    /// Directory to write to, created if missing; with --node, the current one by default
    #[arg(value_name = "DIR", required_unless_present = "node")]
    directory: Option<PathBuf>,
    /// Write the configuration of this node to NODE.toml, and the documents only if there are none yet
    #[arg(long, requires = "region")]
    node: Option<NodeName>,
    /// Region of the node, one of those in fleet.toml
    #[arg(long, requires = "node")]
    region: Option<RegionName>,
    /// Also issue the node's certificate with the authority in this directory, which is created if there is none
    #[arg(long, requires = "node", value_name = "DIR")]
    ca: Option<PathBuf>,
    /// Address at which other nodes reach the node; by default that of this machine's default route
    #[arg(long, requires = "ca", value_name = "ADDRESS[:PORT]", value_parser = mesh_address::parse)]
    advertise: Option<SocketAddr>,
}

pub(super) fn run(options: &InitOptions) -> Result<(), Failure> {
    let directory = options.directory.as_deref().unwrap_or(Path::new(""));
    match (&options.node, &options.region) {
        (Some(node), Some(region)) => match &options.ca {
            Some(ca) => init_with_certificate(directory, node, region, ca, options.advertise),
            None => init_node(directory, node, region),
        },
        _ => write_new(directory, &with_schemas(directory, starter::files())),
    }
}

fn init_node(directory: &Path, node: &NodeName, region: &RegionName) -> Result<(), Failure> {
    let (mut files, fleet) = documents(directory)?;
    fleet_with_region(&fleet, region)?;
    let name = configuration_name(node)?;
    files.push((&name, configuration(&starter_text(starter::NODE), node)));
    write_new(directory, &with_schemas(directory, files))?;
    let certificates = directory.join("certificates");
    print_error(format_args!(
        "next, issue its certificate: graticule ca issue --ca AUTHORITY --region {region} --node {node} --out {}",
        quote(&certificates)
    ));
    Ok(())
}

/// Writes everything that the node needs to start.
fn init_with_certificate(
    directory: &Path,
    node: &NodeName,
    region: &RegionName,
    authority_directory: &Path,
    advertise: Option<SocketAddr>,
) -> Result<(), Failure> {
    if node.as_str() == "ca" {
        return Err(Failure::Failed("a node cannot be named `ca`: ca.pem is the authority".to_owned()));
    }
    let (documents, source) = documents(directory)?;
    let document = fleet_with_region(&source, region)?;
    let path = directory.join(configuration_name(node)?);
    let text = with_address(&configuration(&starter_text(starter::NODE), node), advertise)?;
    let mesh = node_config(&Source::new(display_path(&path), text.clone()), directory)?.mesh;

    let now = World::system().clock.wall();
    let failed = |error: IdentityError| Failure::Failed(error.to_string());
    let is_new = !authority_directory.join("ca.pem").exists();
    let authority = if is_new {
        Authority::create(&document.fleet().mesh, ca::AUTHORITY_DAYS_DEFAULT, now)
    } else {
        ca::load(authority_directory)
    };
    let authority = authority.map_err(failed)?;
    check_admission(&source, document.fleet(), &authority, node)?;
    let issued = authority.issue(region, node, ca::UNTIL_AUTHORITY_EXPIRES_DAYS, now).map_err(failed)?;

    let documents = with_schemas(directory, documents);
    let mut files: Vec<_> =
        documents.into_iter().map(|(name, text)| NewFile::public(directory.join(name), text)).collect();
    if is_new {
        files.push(NewFile::secret(authority_directory.join("ca.key"), authority.key()));
        files.push(NewFile::public(authority_directory.join("ca.pem"), authority.certificate()));
    }
    if !input::read_certificates(&mesh.authorities).is_ok_and(|bundle| authority.is_in(&bundle)) {
        files.push(NewFile::public(mesh.authorities, authority.certificate()));
    }
    files.push(NewFile::secret(mesh.key, issued.key));
    files.push(NewFile::public(mesh.certificate, issued.certificate));
    files.push(NewFile::public(path.clone(), text));
    let mut created = CreatedFiles::default();
    created.create_directory(&directory.join("tenants"))?;
    created.write(&files)?;
    if is_new {
        created.link(&authority_directory.join(CONFIGURATION_LINK), &path)?;
    }
    created.keep()?;
    for file in &files {
        print(display_path(&file.path));
    }
    print_error(format_args!(
        "other nodes will dial {}; keep {} off the nodes\nnext, start the node: graticule node --config {}",
        mesh.advertise,
        display_path(&authority_directory.join("ca.key")),
        quote(&path)
    ));
    Ok(())
}

fn configuration_name(node: &NodeName) -> Result<String, Failure> {
    let name = format!("{node}.toml");
    if name == starter::FLEET {
        return Err(Failure::Failed(format!(
            "a node cannot be named `{node}`: {name} is the fleet document"
        )));
    }
    Ok(name)
}

/// Replaces the mesh addresses of the starter configuration.
fn with_address(template: &str, advertise: Option<SocketAddr>) -> Result<String, Failure> {
    let advertise = advertise.or_else(|| mesh_address::towards(mesh_address::PLACEHOLDER).ok());
    let advertise = advertise.ok_or_else(|| {
        Failure::Failed(
            "this machine has no default IPv4 route; name its address with --advertise".to_owned(),
        )
    })?;
    Ok(template
        .replace("0.0.0.0:7400", &mesh_address::listen(advertise).to_string())
        .replace(&mesh_address::PLACEHOLDER.to_string(), &advertise.to_string()))
}

/// Fails if the fleet in `source` would refuse a certificate of `authority` for `node`.
pub(super) fn check_admission(
    source: &Source,
    fleet: &Fleet,
    authority: &Authority,
    node: &NodeName,
) -> Result<(), Failure> {
    if fleet.mesh != *authority.mesh() {
        return Err(Failure::Failed(format!(
            "the authority is for mesh `{}`, and {} for `{}`; choose another --ca, or write that `mesh` to the file",
            authority.mesh(),
            source.name,
            fleet.mesh
        )));
    }
    if fleet.revoked.contains(node) {
        return Err(Failure::Failed(format!("{} revokes `{node}`; choose another --node", source.name)));
    }
    Ok(())
}

/// Paths in a directory, each with its contents.
type Files<'p> = Vec<(&'p str, String)>;

/// Returns the starter documents if `directory` has no fleet document, and the fleet document that applies.
fn documents<'p>(directory: &Path) -> Result<(Files<'p>, Source), Failure> {
    let fleet = directory.join(starter::FLEET);
    if fleet.exists() {
        return Ok((Vec::new(), super::source(&fleet)?));
    }
    let documents = starter::files().into_iter().filter(|(name, _)| *name != starter::NODE).collect();
    Ok((documents, Source::new(display_path(&fleet), starter_text(starter::FLEET))))
}

/// Adds the schemas that `directory` lacks. The starter files refer to them.
fn with_schemas(directory: &Path, files: Files<'_>) -> Vec<(String, String)> {
    let schemas = schema::missing_in(directory);
    files.into_iter().map(|(name, text)| (name.to_owned(), text)).chain(schemas).collect()
}

fn starter_text(file: &str) -> String {
    starter::files().into_iter().find(|(name, _)| *name == file).map_or_default(|(_, text)| text)
}

/// Returns the fleet document if it is valid and defines the region.
pub(super) fn fleet_with_region(source: &Source, region: &RegionName) -> Result<Arc<FleetDocument>, Failure> {
    let (document, found) = check_fleet(source);
    let Some(document) = document else {
        found.iter().for_each(print_error);
        return Err(Failure::Found);
    };
    let regions = &document.fleet().regions;
    if regions.iter().any(|defined| defined.name == *region) {
        return Ok(document);
    }
    let defined: Vec<&str> = regions.iter().map(|defined| defined.name.as_str()).collect();
    Err(Failure::Failed(format!(
        "{} defines no region `{region}`, only {}; nothing was written: choose one of them, or add `[regions.{region}]` \
         to the file (`graticule init DIR` writes one to start from)",
        source.name,
        defined.join(", ")
    )))
}

/// Returns the starter configuration with the name, data directory and certificate of the node.
fn configuration(template: &str, node: &NodeName) -> String {
    template
        .replace("name = \"eu-central-1\"", &format!("name = \"{node}\""))
        .replace("data = \"data\"", &format!("data = \"data/{node}\""))
        .replace("certificates/node.", &format!("certificates/{node}."))
}

/// Writes the files, given as paths in the directory with their contents, unless one of them exists.
pub(super) fn write_new(
    directory: &Path,
    files: &[(impl AsRef<Path>, impl AsRef<[u8]>)],
) -> Result<(), Failure> {
    let paths: Vec<_> = files.iter().map(|(name, _)| directory.join(name)).collect();
    if let Some(there) = paths.iter().find(|path| path.exists()) {
        return Err(Failure::Failed(format!(
            "{} exists; nothing was written: choose another directory or remove it",
            display_path(there)
        )));
    }
    for (path, (_, contents)) in paths.iter().zip(files) {
        let failed = |error| Failure::with_cause(format!("cannot write {}", display_path(path)), error);
        path.parent().map_or(Ok(()), fs::create_dir_all).map_err(failed)?;
        let file = OpenOptions::new().write(true).create_new(true).open(path);
        file.and_then(|mut file| file.write_all(contents.as_ref())).map_err(failed)?;
        print(display_path(path));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use graticule_node_config::config::NodeConfig;
    use graticule_node_link::testing::FLEET;

    use super::*;

    fn init(directory: &Path, node: &str, region: &str) -> Result<(), Failure> {
        init_node(directory, &node.parse().unwrap(), &region.parse().unwrap())
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<_> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[test]
    fn nodes_share_the_documents_and_have_their_own_data_and_certificate() {
        let home = tempfile::tempdir().unwrap();
        init(home.path(), "eu-7", "eu-central").unwrap();
        init(home.path(), "us-7", "us-east").unwrap();
        assert_eq!(names(home.path()), ["eu-7.toml", "fleet.toml", "schemas", "tenants", "us-7.toml"]);
        let config =
            NodeConfig::parse(&crate::source(&home.path().join("us-7.toml")).unwrap(), &[]).0.unwrap();
        assert_eq!((config.name.as_str(), &*config.data), ("us-7", Path::new("data/us-7")));
        assert_eq!(
            [config.mesh.certificate, config.mesh.key],
            ["certificates/us-7.pem", "certificates/us-7.key"].map(PathBuf::from)
        );
    }

    #[test]
    fn region_must_be_in_the_existing_fleet_document() {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("fleet.toml"), FLEET).unwrap();
        let Err(Failure::Failed(message)) = init(home.path(), "eu-1", "eu-central") else { panic!() };
        assert!(message.contains("only asia, eu, us"), "{message}");
        fs::write(home.path().join("fleet.toml"), "version = ").unwrap();
        assert!(matches!(init(home.path(), "eu-1", "eu"), Err(Failure::Found)));
        assert_eq!(names(home.path()), ["fleet.toml"]);
    }

    #[test]
    fn node_cannot_be_named_like_the_fleet_document() {
        let home = tempfile::tempdir().unwrap();
        assert!(init(home.path(), "fleet", "eu-central").is_err());
        assert!(names(home.path()).is_empty());
    }

    #[test]
    fn no_file_is_written_if_the_last_one_exists() {
        let home = tempfile::tempdir().unwrap();
        fs::write(home.path().join("b"), "old").unwrap();
        assert!(write_new(home.path(), &[("a", String::new()), ("b", String::new())]).is_err());
        assert_eq!(names(home.path()), ["b"]);
        assert_eq!(fs::read_to_string(home.path().join("b")).unwrap(), "old");
    }
}
