//! The one secret file with which another cluster joins: its certificates and signing key, but no CA or root key.

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};

use super::certificates;
use super::keys::{OPERATOR_DIGEST, ROOT, SIGNING_KEY};
use super::program::Program;
use super::settings::{Cluster, InvalidSettings, Settings};
use super::store::{Files, Store, Stored, files};

/// It has no `Debug`, because it is secret.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Invitation {
    #[serde(rename = "graticule_cluster_invitation")]
    format: u32,
    name: String,
    region: String,
    /// The files of the two Secrets of the nodes.
    mesh: Files,
    keys: Files,
}

/// Creates the invitation of a cluster, and returns the public key of its signer. Returns `None` if the fleet has that
/// signer, and the user has deleted the invitation after its use.
pub(super) async fn create(
    settings: &Settings,
    store: &Store,
    program: &Program,
    invited: &Cluster,
    has_signer: bool,
) -> anyhow::Result<Option<String>> {
    let mut secret = store.secret(&settings.invitation_secret(invited)).await?;
    let previous = secret.has(FILE).then(|| Invitation::read(&secret)).transpose()?;
    if previous.is_none() && has_signer {
        return Ok(None);
    }
    let signing_key = match previous.as_ref().and_then(|previous| previous.keys.get(SIGNING_KEY)) {
        Some(key) => key.clone(),
        None => program.new_signing_key().await?,
    };
    let is_complete =
        |mesh: &Files| invited.pods().iter().all(|pod| mesh.contains_key(&format!("{pod}.pem")));
    if !previous.is_some_and(|previous| is_complete(&previous.mesh)) {
        let authority = store.authority(&settings.authority_secret()).await?;
        if !authority.has("ca.key") {
            let advice =
                format!("put ca.pem and ca.key into the Secret {} for this upgrade", authority.name());
            bail!(InvalidSettings(format!("inviting {} needs the CA; {advice}", invited.region)));
        }
        let mut mesh =
            certificates::issue(program, &authority, &invited.region, &invited.certified_pods()).await?;
        mesh.extend(files([("ca.pem", store.secret(&settings.mesh_secret).await?.required("ca.pem")?)]));
        let own = store.secret(&settings.keys_secret()).await?;
        let keys = files([
            (ROOT, own.required(ROOT)?),
            (OPERATOR_DIGEST, own.required(OPERATOR_DIGEST)?),
            (SIGNING_KEY, &signing_key),
        ]);
        let invitation = Invitation {
            format: FORMAT,
            name: invited.name.clone(),
            region: invited.region.clone(),
            mesh,
            keys,
        };
        store.save(&mut secret, files([(FILE, &serde_json::to_string(&invitation)?)])).await?;
    }
    program.public_key(&signing_key).await.map(Some)
}

/// Copies the invitation in the Secret `name` to those of the nodes. Afterwards, the user may delete it.
pub(super) async fn accept(settings: &Settings, store: &Store, name: &str) -> anyhow::Result<()> {
    let secret = store.secret(name).await?;
    let mut mesh = store.secret(&settings.mesh_secret).await?;
    let mut keys = store.secret(&settings.keys_secret()).await?;
    if secret.has(FILE) || !keys.has(SIGNING_KEY) {
        let mut invitation = Invitation::read(&secret)?;
        if invitation.name != settings.cluster.name || invitation.region != settings.cluster.region {
            bail!(InvalidSettings(format!(
                "the invitation in the Secret {name} is for other nodes; set region={} and fullnameOverride={}",
                invitation.region, invitation.name
            )));
        }
        // The user may have renewed certificates since the invitation was first accepted.
        if keys.text(SIGNING_KEY) == invitation.keys.get(SIGNING_KEY).map(String::as_str) {
            invitation.mesh.retain(|file, _| !mesh.has(file));
        }
        store.save(&mut mesh, invitation.mesh).await?;
        store.save(&mut keys, invitation.keys).await?;
    }
    certificates::check(settings, &mesh)
}

impl Invitation {
    fn read(secret: &Stored) -> anyhow::Result<Self> {
        // The parser's own message could quote a key.
        let read = serde_json::from_str::<Self>(secret.required(FILE)?).ok();
        let is_valid = |read: &Self| {
            read.format == FORMAT
                && [ROOT, OPERATOR_DIGEST, SIGNING_KEY].iter().all(|key| read.keys.contains_key(*key))
        };
        read.filter(is_valid).with_context(|| {
            format!(
                "the Secret {} has no complete invitation of this release for a cluster; copy it again",
                secret.name()
            )
        })
    }
}

const FILE: &str = "invitation";
const FORMAT: u32 = 1;
