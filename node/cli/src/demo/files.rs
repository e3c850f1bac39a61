//! The documents of the demo's fleet with their history, and its certificates for clients.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io, iter};

use graticule_cli_common::input;
use graticule_gossip_core::MeshName;
use graticule_local_fleet::{EU_CENTRAL, Node, fleet_document};
use graticule_node_consensus::history::{Contents, DocumentPath, FILE_BYTES_MAX};
use graticule_node_control::history::signing_key::SigningKey;
use graticule_node_control::history::{PreparedNode, prepare};
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::ca::HostAuthority;

use super::backend::Backend;
use super::incidents::Incidents;
use super::models::provider_table;
use super::plan::{PLANS, REGIONS, SHARED_POOL, TENANTS, Tenant, ZONE};
use super::{portal, shop};

/// Writes the fleet document, the plans, the tenant documents and their files to `documents`.
pub(super) fn write_documents(
    directory: &Path,
    backends: &[Backend],
    incidents: &Incidents,
) -> io::Result<()> {
    let tenants = directory.join("documents/tenants");
    fs::create_dir_all(&tenants)?;
    let pools =
        REGIONS.iter().map(|region| pool(&format!("{SHARED_POOL}.{}", region.name), region.name, backends));
    let providers = REGIONS.iter().filter_map(|region| {
        provider_table(region.name, backends.iter().find(|backend| backend.region == region.name)?.address)
    });
    fs::write(
        directory.join("documents/fleet.toml"),
        fleet_document(MESH, &REGIONS)
            + &pools.chain(providers).collect::<String>()
            + incidents.fleet_tables()
            + &format!("\n[dns]\nzone = \"{ZONE}\"\nname_servers = [\"ns.test\"]\n"),
    )?;
    for (path, text) in NAMED_FILES {
        let file = directory.join("documents").join(path);
        file.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(file, text)?;
    }
    let plans = directory.join("documents/plans");
    fs::create_dir_all(&plans)?;
    PLANS.iter().try_for_each(|(name, text)| fs::write(plans.join(format!("{name}.toml")), text))?;
    TENANTS.iter().try_for_each(|tenant| {
        fs::write(
            tenants.join(format!("{}.toml", tenant.id)),
            incidents.keys_of(tenant.id) + &tenant_document(tenant, backends),
        )
    })
}

/// Begins the history of the documents on the disks of all nodes, with the first node of each region as a
/// voter. Writes the key that signs documents to [`SIGNER_KEY`], and returns the table `history` for the
/// configuration of the nodes.
pub(super) fn write_history(directory: &Path, nodes: &[Node]) -> io::Result<String> {
    let key = SigningKey::create(&directory.join(SIGNER_KEY)).map_err(io::Error::other)?;
    let mesh: MeshName = MESH.parse().map_err(io::Error::other)?;
    let signed = |path: String| {
        let contents = input::read(&directory.join("documents").join(&path), FILE_BYTES_MAX)?;
        let path: DocumentPath = path.parse().map_err(io::Error::other)?;
        key.sign(&mesh, path, 1, Some(Contents(contents.into()))).map_err(io::Error::other)
    };
    let tenants = TENANTS.iter().map(|tenant| format!("tenants/{}.toml", tenant.id));
    let plans = PLANS.iter().map(|(name, _)| format!("plans/{name}.toml"));
    let files = NAMED_FILES.iter().map(|(path, _)| (*path).to_owned());
    let documents = iter::once("fleet.toml".to_owned()).chain(files).chain(plans).chain(tenants).map(signed);
    let prepared = |node: &Node| {
        let name = node.name.parse().map_err(io::Error::other)?;
        Ok(PreparedNode { name, data: node.home.join("data"), is_voter: node.is_seed })
    };
    let nodes = nodes.iter().map(prepared).collect::<io::Result<Vec<_>>>()?;
    prepare(&World::system(), &nodes, documents.collect::<io::Result<_>>()?).map_err(io::Error::other)?;
    Ok(format!("[history]\nroot = [\"{}\"]\n", key.public()))
}

/// Writes a certificate for each tenant's [secure host](Tenant::secure_host) to `clients`, and their authority to
/// `clients.pem`. Nodes outside the EU get a directory without those of restricted tenants. Returns the authority.
pub(super) fn write_certificates(
    directory: &Path,
    nodes: &[Node],
    incidents: &Incidents,
) -> io::Result<HostAuthority> {
    let authority = HostAuthority::new("graticule demo")?;
    fs::write(directory.join("clients.pem"), authority.certificate())?;
    let [in_eu, abroad] = ["clients", "clients-abroad"].map(|name| directory.join(name));
    fs::create_dir_all(&in_eu)?;
    fs::create_dir_all(&abroad)?;
    for tenant in &TENANTS {
        let expires =
            incidents.validity_of(tenant.id).map(|validity| World::system().clock.wall() + validity);
        authority.issue_until(&tenant.secure_host(), &in_eu.join(tenant.id), expires)?;
        if !tenant.is_restricted {
            for file in ["pem", "key"].map(|extension| format!("{}.{extension}", tenant.id)) {
                fs::copy(in_eu.join(&file), abroad.join(&file))?;
            }
        }
    }
    for node in nodes {
        symlink(if node.region == EU_CENTRAL.name { &in_eu } else { &abroad }, node.home.join("clients"))?;
    }
    Ok(authority)
}

fn tenant_document(tenant: &Tenant, backends: &[Backend]) -> String {
    let Tenant { id, host, rules, .. } = tenant;
    let residency = if rules.is_empty() { String::new() } else { format!("\n[residency]\n{rules}") };
    let pools: String = tenant.pools.iter().map(|region| pool(region, region, backends)).collect();
    // The sample requests use HTTPS with these tenants.
    let hosts = if ["berlin", "zurich", "globe"].contains(id) {
        format!("hosts = [\"{host}\", \"{}\"]", tenant.secure_host())
    } else {
        format!("host = \"{host}\"")
    };
    match tenant.plan {
        Some(plan) => format!("version = 1\nid = \"{id}\"\nplan = \"{plan}\"\n{residency}"),
        None => format!(
            "version = 1\nid = \"{id}\"\nexpose_region = true\n\n[[match]]\n{hosts}\n{residency}{pools}"
        ),
    }
}

/// Returns the table `[pools.KEY]` with the backends of a region.
fn pool(key: &str, region: &str, backends: &[Backend]) -> String {
    let there = backends.iter().filter(|backend| backend.region == region);
    let addresses: Vec<_> = there.map(|backend| backend.address.to_string()).collect();
    format!("\n[pools.{key}]\nbackends = {addresses:?}\ncheck = {{ path = \"/healthz\" }}\n")
}

/// The name of the mesh.
pub(super) const MESH: &str = "demo";
/// The file with the private key of the signer.
pub(super) const SIGNER_KEY: &str = "signer.key";
/// The path and the text of each file that documents name.
const NAMED_FILES: [(&str, &str); 3] = [shop::ORDERS_DESCRIPTION, shop::STOCK_DESCRIPTION, portal::LOGO];
