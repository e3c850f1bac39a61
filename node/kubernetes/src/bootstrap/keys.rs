//! Creates the keys that sign documents, the tokens of the admin API, and its certificate.

use anyhow::{anyhow, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand;
use graticule_node_base::text::Hex;

use super::program::Program;
use super::sealing::ROOT_KEY;
use super::settings::Settings;
use super::store::{Store, files};

/// Fails unless the keys of the lost fleet are back. With new ones, nodes would not trust the restored documents.
pub(super) async fn require_former(settings: &Settings, store: &Store) -> anyhow::Result<()> {
    let keys = store.secret(&settings.keys_secret()).await?;
    ensure!(
        keys.has(ROOT) && keys.has(SIGNING_KEY),
        "controller.awaitRestore needs the former Secret {}; create it and the other Secrets from your backup",
        keys.name()
    );
    Ok(())
}

/// Creates what all clusters of a fleet share: the root key and the operator's token.
pub(super) async fn create_shared(
    settings: &Settings,
    store: &Store,
    program: &Program,
) -> anyhow::Result<()> {
    let mut keys = store.secret(&settings.keys_secret()).await?;
    let root = if !settings.root.is_empty() {
        settings.root.join(",")
    } else if let Some(root) = keys.text(ROOT) {
        // The private key may have been moved out of the cluster.
        root.to_owned()
    } else {
        let mut authority = store.authority(&settings.authority_secret()).await?;
        if !authority.has(ROOT_KEY) {
            store.save(&mut authority, files([(ROOT_KEY, &program.new_signing_key().await?)])).await?;
        }
        program.public_key(authority.required(ROOT_KEY)?).await?
    };
    let digest = create_token(settings, store, OPERATOR).await?;
    store.save(&mut keys, files([(ROOT, &root), (OPERATOR_DIGEST, &digest)])).await
}

/// Creates what each cluster has for itself.
pub(super) async fn create_own(settings: &Settings, store: &Store, program: &Program) -> anyhow::Result<()> {
    let mut keys = store.secret(&settings.keys_secret()).await?;
    let mut new = files([("controller.sha256", &create_token(settings, store, CONTROLLER).await?)]);
    if !keys.has(SIGNING_KEY) {
        new.insert(SIGNING_KEY.to_owned(), program.new_signing_key().await?);
    }
    store.save(&mut keys, new).await?;
    // The nodes wait for this Secret, and so do not start before the other is complete.
    let mut tls = store.secret(&settings.admin_tls_secret()).await?;
    if !tls.has(ADMIN_CERTIFICATE) {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = rcgen::CertificateParams::new(admin_names(settings))?.self_signed(&key)?;
        store
            .save(
                &mut tls,
                files([(ADMIN_CERTIFICATE, &certificate.pem()), ("default.key", &key.serialize_pem())]),
            )
            .await?;
    }
    hand_to_controller(settings, store).await
}

async fn hand_to_controller(settings: &Settings, store: &Store) -> anyhow::Result<()> {
    let tokens = store.secret(&settings.tokens_secret()).await?;
    let tls = store.secret(&settings.admin_tls_secret()).await?;
    let mut secret = store.secret(&settings.controller_secret()).await?;
    let access =
        files([("token", tokens.required(CONTROLLER)?), ("ca.pem", tls.required(ADMIN_CERTIFICATE)?)]);
    store.save(&mut secret, access).await
}

/// Creates a token unless it exists, and returns its digest.
async fn create_token(settings: &Settings, store: &Store, name: &str) -> anyhow::Result<String> {
    let mut tokens = store.secret(&settings.tokens_secret()).await?;
    if !tokens.has(name) {
        let mut bytes = [0; TOKEN_BYTES];
        rand::fill(&mut bytes).map_err(|_| anyhow!("cannot get random numbers"))?;
        store.save(&mut tokens, files([(name, &format!("graticule_{}", Hex(&bytes)))])).await?;
    }
    Ok(Hex(digest(&SHA256, tokens.required(name)?.trim().as_bytes()).as_ref()).to_string())
}

/// Returns the names of the pods, of the admin Service, and those for `kubectl port-forward`.
fn admin_names(settings: &Settings) -> Vec<String> {
    let service = format!("{}-admin", settings.cluster.name);
    let in_namespace = format!("{service}.{}", settings.namespace);
    vec![
        format!("*.{}", settings.pod_domain()),
        format!("{in_namespace}.svc.cluster.local"),
        format!("{in_namespace}.svc"),
        in_namespace,
        service,
        "localhost".to_owned(),
        "127.0.0.1".to_owned(),
        "::1".to_owned(),
    ]
}

/// The public root keys, separated by commas.
pub(super) const ROOT: &str = "root";
pub(super) const SIGNING_KEY: &str = "signing.key";
pub(super) const OPERATOR: &str = "operator";
pub(super) const OPERATOR_DIGEST: &str = "operator.sha256";
pub(super) const ADMIN_CERTIFICATE: &str = "default.pem";
const CONTROLLER: &str = "controller";
const TOKEN_BYTES: usize = 32;
