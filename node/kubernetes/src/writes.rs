//! Writes statuses and Events to the cluster.

use std::time::Duration;

use graticule_controller_core::Objection;
use graticule_controller_core::model::Name;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, DynamicObject, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::cluster::Observed;

/// All that is to be written about one resource.
pub(crate) struct Write {
    pub(crate) name: Name,
    pub(crate) observed: Observed,
    pub(crate) status: Option<Value>,
    pub(crate) warnings: Vec<Objection>,
}

impl Write {
    pub(crate) async fn send(self, client: &kube::Client) -> anyhow::Result<()> {
        let sending = async {
            self.send_status(client).await?;
            for warning in self.warnings.iter().take(EVENTS_MAX) {
                self.send_event(client, warning).await?;
            }
            Ok(())
        };
        timeout(DURATION_MAX, sending).await?
    }

    async fn send_status(&self, client: &kube::Client) -> kube::Result<()> {
        let Some(status) = &self.status else { return Ok(()) };
        let api: Api<DynamicObject> = match self.name.namespace.as_str() {
            "" => Api::all_with(client.clone(), &*self.observed.resource),
            namespace => Api::namespaced_with(client.clone(), namespace, &*self.observed.resource),
        };
        // The version keeps the patch from undoing what another controller has just written.
        let patch =
            Patch::Merge(json!({"metadata": {"resourceVersion": self.observed.version}, "status": status}));
        match api.patch_status(&self.name.name, &PatchParams::default(), &patch).await {
            // The watch brings the change that has come in between.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
            result => result.map(drop),
        }
    }

    async fn send_event(&self, client: &kube::Client, warning: &Objection) -> kube::Result<()> {
        let object = ObjectReference {
            api_version: Some(self.observed.resource.api_version.clone()),
            kind: Some(self.observed.resource.kind.clone()),
            namespace: Some(self.name.namespace.clone()),
            name: Some(self.name.name.clone()),
            uid: self.observed.uid.clone(),
            ..ObjectReference::default()
        };
        send_warning(client, object, warning.reason, &warning.message).await
    }
}

/// Logs a warning about an object, and writes it as an Event.
pub(crate) async fn send_warning(
    client: &kube::Client,
    object: ObjectReference,
    reason: &str,
    message: &str,
) -> kube::Result<()> {
    let namespace = object.namespace.clone().unwrap_or_default();
    let name = Name::new(&namespace, object.name.as_deref().unwrap_or_default());
    tracing::warn!(kind = object.kind, %name, reason, "{message}");
    let event = Event {
        metadata: ObjectMeta { generate_name: Some("graticule-".to_owned()), ..ObjectMeta::default() },
        involved_object: object,
        type_: Some("Warning".to_owned()),
        reason: Some(reason.to_owned()),
        message: Some(message.chars().take(MESSAGE_CHARS_MAX).collect()),
        source: Some(EventSource { component: Some("graticule-controller".to_owned()), host: None }),
        count: Some(1),
        first_timestamp: Some(Time(now())),
        last_timestamp: Some(Time(now())),
        ..Event::default()
    };
    match Api::namespaced(client.clone(), &namespace).create(&PostParams::default(), &event).await {
        // A namespace that is being deleted accepts nothing new. The log has the warning.
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Ok(()),
        result => result.map(drop),
    }
}

/// Returns the time in whole seconds, as Kubernetes stores it.
pub(crate) fn now() -> Timestamp {
    Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default()
}

const DURATION_MAX: Duration = Duration::from_secs(30);
const EVENTS_MAX: usize = 32;
const MESSAGE_CHARS_MAX: usize = 1_000;
