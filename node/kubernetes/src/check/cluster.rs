//! Reads the resources of a cluster, with whatever rights the user has.

use anyhow::Context;
use graticule_controller_core::model::Kind;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::config::KubeConfigOptions;
use kube::{Client, Config};
use serde_json::{Value, json};

use super::inventory::{GATEWAY_API, Inventory, KINDS};
use crate::watch::is_not_found;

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
        let mut add = |object: Value| inventory.add("the cluster", kind, object);
        let Err(error) = list(&client, &resource, None, &mut add).await else { continue };
        if group == GATEWAY_API && is_not_found(&error) {
            continue;
        }
        let listed = if namespace.is_some() {
            list(&client, &resource, namespace, &mut add).await
        } else {
            Err(error)
        };
        inventory.resources.is_partial |= matches!(kind, Kind::Service | Kind::Secret | Kind::Gateway);
        if kind == Kind::Ingress {
            listed.context("cannot list the Ingresses of the cluster")?;
        } else if let Err(error) = listed {
            inventory.remarks.push(format!("Cannot list {plural}: {error}"));
        }
    }
    if inventory.resources.has_routes() {
        for group in client.list_api_groups().await.context("cannot list the APIs of the cluster")?.groups {
            if let Some(preferred) = &group.preferred_version
                && !group.name.ends_with(".k8s.io")
                && let Err(error) = read_policies(&client, &group.name, &preferred.version, inventory).await
            {
                inventory.remarks.push(format!("Cannot list the policies of {}: {error}", group.name));
            }
        }
    }
    Ok(())
}

/// Reads the policies of another vendor, which may protect a route that does not mention them.
async fn read_policies(
    client: &Client,
    group: &str,
    version: &str,
    inventory: &mut Inventory,
) -> kube::Result<()> {
    for found in client.list_api_group_resources(&format!("{group}/{version}")).await?.resources {
        if found.name.ends_with("policies") {
            let resource = ApiResource::from_gvk_with_plural(
                &GroupVersionKind::gvk(group, version, &found.kind),
                &found.name,
            );
            let mut add = |policy: Value| inventory.add_policy("the cluster", group, &found.kind, &policy);
            list(client, &resource, None, &mut add).await?;
        }
    }
    Ok(())
}

async fn list(
    client: &Client,
    resource: &ApiResource,
    namespace: Option<&str>,
    add: &mut impl FnMut(Value),
) -> kube::Result<()> {
    let api: Api<DynamicObject> = match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, resource),
        None => Api::all_with(client.clone(), resource),
    };
    let mut parameters = ListParams::default().limit(PAGE_ITEMS_MAX);
    if resource.kind == Kind::Secret.name() {
        parameters = parameters.fields("type!=helm.sh/release.v1,type!=kubernetes.io/service-account-token");
    }
    loop {
        let page = api.list(&parameters).await?;
        for object in page.items {
            add(json!(object));
        }
        match page.metadata.continue_ {
            Some(token) if !token.is_empty() => parameters = parameters.continue_token(&token),
            _ => return Ok(()),
        }
    }
}

const PAGE_ITEMS_MAX: u32 = 500;
