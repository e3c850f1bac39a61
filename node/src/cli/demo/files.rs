//! The documents of the demo's fleet with their history, and its certificates for clients.

use std::fmt::Write;
use std::path::Path;
use std::{fs, io};

use graticule_gossip_core::MeshName;
use graticule_node_control::history::{PreparedNode, prepare};
use graticule_node_core::history::{Contents, DocumentPath};
use graticule_node_identity::signing_key::SigningKey;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::ca::HostAuthority;

use super::backend::Backend;
use super::plan::{REGIONS, TENANTS, Tenant};
use crate::local_fleet::{Node, fleet_document};

/// Writes the fleet document and the tenant documents to `documents`.
pub(super) fn write_documents(directory: &Path, backends: &[Backend]) -> io::Result<()> {
    let tenants = directory.join("documents/tenants");
    fs::create_dir_all(&tenants)?;
    fs::write(directory.join("documents/fleet.toml"), fleet_document(MESH, &REGIONS))?;
    TENANTS.iter().try_for_each(|tenant| {
        fs::write(tenants.join(format!("{}.toml", tenant.id)), tenant_document(tenant, backends))
    })
}

/// Begins the history of the documents on the disks of all nodes, with the first node of each region as a
/// voter. Writes the key that signs documents to [`SIGNER_KEY`], and returns the table `history` for the
/// configuration of the nodes.
pub(super) fn write_history(directory: &Path, nodes: &[Node]) -> io::Result<String> {
    let key = SigningKey::create(&directory.join(SIGNER_KEY)).map_err(io::Error::other)?;
    let mesh: MeshName = MESH.parse().map_err(io::Error::other)?;
    let signed = |path: String| {
        let contents = fs::read(directory.join("documents").join(&path))?;
        let path: DocumentPath = path.parse().map_err(io::Error::other)?;
        key.sign(&mesh, path, 1, Some(Contents(contents.into()))).map_err(io::Error::other)
    };
    let tenants = TENANTS.iter().map(|tenant| format!("tenants/{}.toml", tenant.id));
    let documents = ["fleet.toml".to_owned()].into_iter().chain(tenants).map(signed);
    let prepared = |node: &Node| {
        let name = node.name.parse().map_err(io::Error::other)?;
        Ok(PreparedNode { name, data: node.home.join("data"), is_voter: node.is_seed })
    };
    let nodes = nodes.iter().map(prepared).collect::<io::Result<Vec<_>>>()?;
    prepare(&World::system(), &nodes, documents.collect::<io::Result<_>>()?).map_err(io::Error::other)?;
    Ok(format!("[history]\nroot = [\"{}\"]\n", key.public()))
}

/// Writes a certificate for each tenant's host to `clients`, and their authority to `clients.pem`.
pub(super) fn write_certificates(directory: &Path) -> io::Result<()> {
    let authority = HostAuthority::new("graticule demo")?;
    fs::write(directory.join("clients.pem"), authority.certificate())?;
    fs::create_dir_all(directory.join("clients"))?;
    TENANTS
        .iter()
        .try_for_each(|tenant| authority.issue(tenant.host, &directory.join("clients").join(tenant.id)))
}

fn tenant_document(tenant: &Tenant, backends: &[Backend]) -> String {
    let mut text = format!(
        "version = 1\nid = \"{}\"\nexpose_region = true\n\n[[match]]\nhost = \"{}\"\n\n[residency]\n{}",
        tenant.id, tenant.host, tenant.rules
    );
    for region in tenant.pools {
        let there = backends.iter().filter(|backend| backend.region == *region);
        let addresses: Vec<_> = there.map(|backend| backend.address.to_string()).collect();
        // Writing to a string cannot fail.
        let _ =
            write!(text, "\n[pools.{region}]\nbackends = {addresses:?}\ncheck = {{ path = \"/healthz\" }}\n");
    }
    text
}

/// The name of the mesh.
pub(super) const MESH: &str = "demo";
/// The file with the private key of the signer.
pub(super) const SIGNER_KEY: &str = "signer.key";
