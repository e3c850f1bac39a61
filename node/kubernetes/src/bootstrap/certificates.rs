//! Creates the CA of the mesh, and issues the certificates of nodes, which last as long as it does.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::bail;
use graticule_node_runtime::world::World;
use x509_parser::pem::parse_x509_pem;

use super::program::Program;
use super::settings::{InvalidSettings, Settings};
use super::store::{Files, Store, Stored, files};

/// Issues the certificates that this cluster's pods lack, and renews those that end soon. A CA is created only for a mesh
/// that has none.
pub(super) async fn issue_own(
    settings: &Settings,
    store: &Store,
    program: &Program,
    mesh: &str,
) -> anyhow::Result<()> {
    let mut authority = store.authority(&settings.authority_secret()).await?;
    let mut secret = store.secret(&settings.mesh_secret).await?;
    if !authority.has("ca.key") && !secret.has("ca.pem") {
        program.run(&["ca", "init", "new-ca", "--mesh", mesh]).await?;
        let certificate = program.read("new-ca/ca.pem")?;
        let key = program.read("new-ca/ca.key")?;
        store.save(&mut authority, files([("ca.pem", &certificate), ("ca.key", &key)])).await?;
    }
    if authority.has("ca.key") {
        let mut pods = settings.cluster.certified_pods();
        pods.retain(|pod| secret.bytes(&format!("{pod}.pem")).is_none_or(ends_soon));
        let mut issued = issue(program, &authority, &settings.cluster.region, &pods).await?;
        // During a rotation, the nodes trust several.
        if !secret.has("ca.pem") {
            issued.insert("ca.pem".to_owned(), authority.required("ca.pem")?.to_owned());
        }
        store.save(&mut secret, issued).await?;
    }
    check(settings, &secret)
}

/// Returns `POD.pem` and `POD.key` for each of `pods`.
pub(super) async fn issue(
    program: &Program,
    authority: &Stored,
    region: &str,
    pods: &[String],
) -> anyhow::Result<Files> {
    for name in ["ca.pem", "ca.key"] {
        program.write(&format!("ca/{name}"), authority.required(name)?)?;
    }
    let mut issued = Files::new();
    for pod in pods {
        let until_authority_ends = "--days=36500";
        let command = ["ca", "issue", "--ca=ca", "--out=issued", "--force", until_authority_ends];
        program.run(&[&command[..], &["--region", region, "--node", pod]].concat()).await?;
        for name in [format!("{pod}.pem"), format!("{pod}.key")] {
            let text = program.read(&format!("issued/{name}"))?;
            issued.insert(name, text);
        }
    }
    Ok(issued)
}

/// Fails if a pod has no certificate, and warns about those that end soon.
pub(super) fn check(settings: &Settings, secret: &Stored) -> anyhow::Result<()> {
    for pod in settings.cluster.pods() {
        let Some(certificate) = secret.bytes(&format!("{pod}.pem")) else {
            bail!(InvalidSettings(format!(
                "the Secret {} has no {pod}.pem, and the CA is not in this cluster; add it with `graticule ca issue`",
                secret.name()
            )));
        };
        if ends_soon(certificate) {
            tracing::warn!(
                pod,
                "the certificate for the mesh ends within 30 days; renew it, or rotate the CA"
            );
        }
    }
    Ok(())
}

/// A certificate that cannot be read here may be in another format, and is left to the node.
fn ends_soon(pem: &[u8]) -> bool {
    let Ok((_, pem)) = parse_x509_pem(pem) else { return false };
    let Ok(certificate) = pem.parse_x509() else { return false };
    let end =
        Duration::from_secs(certificate.validity().not_after.timestamp().try_into().unwrap_or_default());
    end < World::system().clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default() + RENEWAL_TIME
}

const RENEWAL_TIME: Duration = Duration::from_hours(30 * 24);
