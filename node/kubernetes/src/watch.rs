//! Lists and watches the resources of one kind.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use gateway_api::apis::standard as gateway;
use graticule_controller_core::model::Kind;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Secret, Service};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::runtime::watcher::{self, Event, watcher};
use tokio::sync::mpsc;
use tokio::time::sleep;

#[derive(Debug)]
pub(crate) struct Update {
    pub(crate) kind: Kind,
    /// The version of the kind that the server has.
    pub(crate) resource: Arc<ApiResource>,
    pub(crate) change: Change,
}

#[derive(Debug)]
pub(crate) enum Change {
    /// These are all that exist.
    Listed(Vec<DynamicObject>),
    Applied(Box<DynamicObject>),
    Deleted(Box<DynamicObject>),
}

/// Sends the changes of a kind for ever. A kind whose definition is missing has no resources, until it appears.
pub(crate) async fn follow(client: kube::Client, kind: Kind, updates: mpsc::Sender<Update>) {
    let mut has_reported = false;
    loop {
        match served_version(&client, kind).await {
            Ok(Some(resource)) => has_reported |= forward(&client, kind, Arc::new(resource), &updates).await,
            // Resources are deleted before their definition, so nothing is ever removed because of a 404.
            Ok(None) if has_reported => sleep(DEFINITION_PAUSE).await,
            Ok(None) => {
                tracing::info!(kind = kind.name(), "the cluster lacks this kind; waiting for its definition");
                let update =
                    Update { kind, resource: Arc::new(versions(kind).0), change: Change::Listed(Vec::new()) };
                has_reported = updates.send(update).await.is_ok();
            }
            Err(error) => tracing::warn!(kind = kind.name(), %error, "cannot list resources"),
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Forwards changes until the server no longer has this version. Returns whether a list was complete.
async fn forward(
    client: &kube::Client,
    kind: Kind,
    resource: Arc<ApiResource>,
    updates: &mpsc::Sender<Update>,
) -> bool {
    let mut config = watcher::Config::default();
    if kind == Kind::Secret {
        config = config.fields("type!=helm.sh/release.v1,type!=kubernetes.io/service-account-token");
    }
    let mut events = pin!(watcher(Api::<DynamicObject>::all_with(client.clone(), &resource), config));
    let mut list = Vec::new();
    let mut has_listed = false;
    while let Some(event) = events.next().await {
        let change = match event {
            Ok(Event::Init) => {
                list.clear();
                continue;
            }
            Ok(Event::InitApply(object)) => {
                list.push(trimmed(kind, object));
                continue;
            }
            Ok(Event::InitDone) => {
                has_listed = true;
                Change::Listed(std::mem::take(&mut list))
            }
            Ok(Event::Apply(object)) => Change::Applied(Box::new(trimmed(kind, object))),
            Ok(Event::Delete(object)) => Change::Deleted(Box::new(object)),
            Err(watcher::Error::InitialListFailed(error) | watcher::Error::WatchStartFailed(error))
                if is_not_found(&error) =>
            {
                break;
            }
            Err(error) => {
                tracing::warn!(kind = kind.name(), %error, "watch failed; keeping the last known resources");
                sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        if updates.send(Update { kind, resource: Arc::clone(&resource), change }).await.is_err() {
            break;
        }
    }
    has_listed
}

/// Removes what is large and never read.
fn trimmed(kind: Kind, mut object: DynamicObject) -> DynamicObject {
    object.metadata.managed_fields = None;
    if let Some(annotations) = &mut object.metadata.annotations {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }
    if kind == Kind::ConfigMap {
        let bundle = object.data["data"].get("ca.crt");
        object.data = bundle
            .map_or_else(|| serde_json::json!({}), |text| serde_json::json!({"data": {"ca.crt": text}}));
        object.metadata.annotations = None;
    }
    object
}

async fn served_version(client: &kube::Client, kind: Kind) -> anyhow::Result<Option<ApiResource>> {
    if let Some(resource) = find_version(client, kind).await? {
        return Ok(Some(resource));
    }
    // A server that is starting may not have loaded its definitions.
    client.request_text(http::Request::get("/readyz").body(Vec::new())?).await?;
    Ok(find_version(client, kind).await?)
}

async fn find_version(client: &kube::Client, kind: Kind) -> kube::Result<Option<ApiResource>> {
    let (current, earlier) = versions(kind);
    let at = |version: &str| ApiResource {
        version: version.to_owned(),
        api_version: format!("{}/{version}", current.group),
        ..current.clone()
    };
    let candidates: Vec<_> = if matches!(kind, Kind::Foreign(_)) {
        // Vendors change their versions. Also, a cluster without the vendor then needs no right to read its policies.
        let groups = client.list_api_groups().await?.groups;
        let own = groups.iter().filter(|group| group.name == current.group);
        own.flat_map(|group| &group.versions).map(|served| at(&served.version)).collect()
    } else {
        [current.clone()].into_iter().chain(earlier.iter().copied().map(at)).collect()
    };
    for resource in candidates {
        let api = Api::<DynamicObject>::all_with(client.clone(), &resource);
        match api.list_metadata(&ListParams::default().limit(1)).await {
            Ok(_) => return Ok(Some(resource)),
            Err(error) if is_not_found(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Returns the current version of a kind, and the earlier ones that have the same fields.
fn versions(kind: Kind) -> (ApiResource, &'static [&'static str]) {
    match kind {
        Kind::Namespace => (ApiResource::erase::<Namespace>(&()), &[]),
        Kind::Service => (ApiResource::erase::<Service>(&()), &[]),
        Kind::Secret => (ApiResource::erase::<Secret>(&()), &[]),
        Kind::ConfigMap => (ApiResource::erase::<ConfigMap>(&()), &[]),
        Kind::IngressClass => (ApiResource::erase::<IngressClass>(&()), &[]),
        Kind::Ingress => (ApiResource::erase::<Ingress>(&()), &[]),
        Kind::GatewayClass => (ApiResource::erase::<gateway::gatewayclasses::GatewayClass>(&()), &[]),
        Kind::Gateway => (ApiResource::erase::<gateway::gateways::Gateway>(&()), &[]),
        Kind::HttpRoute => (ApiResource::erase::<gateway::httproutes::HttpRoute>(&()), &[]),
        Kind::GrpcRoute => (ApiResource::erase::<gateway::grpcroutes::GrpcRoute>(&()), &[]),
        Kind::TlsRoute => {
            (ApiResource::erase::<gateway::tlsroutes::TlsRoute>(&()), &["v1alpha3", "v1alpha2"])
        }
        Kind::ReferenceGrant => {
            (ApiResource::erase::<gateway::referencegrants::ReferenceGrant>(&()), &["v1beta1"])
        }
        Kind::BackendTlsPolicy => {
            (ApiResource::erase::<gateway::backendtlspolicies::BackendTlsPolicy>(&()), &["v1alpha3"])
        }
        Kind::Foreign(kind) => {
            let current = GroupVersionKind::gvk(kind.group, "v1", kind.name);
            (ApiResource::from_gvk_with_plural(&current, kind.plural), &[])
        }
    }
}

pub(crate) fn is_not_found(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 404)
}

const RETRY_PAUSE: Duration = Duration::from_secs(1);
const DEFINITION_PAUSE: Duration = Duration::from_secs(4);
