//! Reads the resources of a cluster, with whatever rights the user has.

use anyhow::Context;
use graticule_controller_core::model::Kind;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::config::KubeConfigOptions;
use kube::{Client, Config};

use super::inventory::{Inventory, KINDS};

/// Only the Ingresses have to be readable. If others are not, those that are missing are assumed to exist.
pub(super) async fn read(
    context: Option<String>,
    namespace: Option<&str>,
    inventory: &mut Inventory,
) -> anyhow::Result<()> {
    let no_cluster = "cannot find a cluster; name files, or set KUBECONFIG";
    let config = match context {
        None => Config::infer().await.context(no_cluster)?,
        context => {
            let options = KubeConfigOptions { context, ..KubeConfigOptions::default() };
            Config::from_kubeconfig(&options).await.context(no_cluster)?
        }
    };
    let client = Client::try_from(config).context(no_cluster)?;
    for (kind, group, version, plural) in KINDS {
        let resource =
            ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, kind.name()), plural);
        let mut listed = list(&Api::all_with(client.clone(), &resource), kind, inventory).await;
        if listed.is_err() && matches!(kind, Kind::Service | Kind::Secret) {
            inventory.resources.is_partial = true;
        }
        if listed.is_err()
            && let Some(namespace) = namespace
        {
            listed = list(&Api::namespaced_with(client.clone(), namespace, &resource), kind, inventory).await;
        }
        if kind == Kind::Ingress {
            listed.context("cannot list the Ingresses of the cluster")?;
        }
    }
    Ok(())
}

async fn list(api: &Api<DynamicObject>, kind: Kind, inventory: &mut Inventory) -> anyhow::Result<()> {
    let mut parameters = ListParams::default().limit(PAGE_ITEMS_MAX);
    if kind == Kind::Secret {
        parameters = parameters.fields("type!=helm.sh/release.v1,type!=kubernetes.io/service-account-token");
    }
    loop {
        let page = api.list(&parameters).await?;
        for object in page.items {
            inventory.add("the cluster", kind, serde_json::to_value(object)?);
        }
        match page.metadata.continue_ {
            Some(token) if !token.is_empty() => parameters = parameters.continue_token(&token),
            _ => return Ok(()),
        }
    }
}

const PAGE_ITEMS_MAX: u32 = 500;
