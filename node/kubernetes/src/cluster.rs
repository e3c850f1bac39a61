//! The controller's copy of the cluster: the resources to translate, and their present statuses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use graticule_controller_core::model::{Kind, Name};
use graticule_controller_core::{Key, Resources};
use kube::api::{ApiResource, DynamicObject};
use serde_json::Value;
use tokio::time::Instant;

use crate::watch::{Change, Update};

#[derive(Debug, Default)]
pub(crate) struct Cluster {
    pub(crate) resources: Resources,
    pub(crate) objects: BTreeMap<Key, Observed>,
    listed: BTreeSet<Kind>,
    /// These are still among the resources, because `helm uninstall` deletes them before it stops the controller.
    deleted_classes: BTreeMap<Key, Instant>,
}

/// What is needed to write the status of a resource.
#[derive(Debug, Clone)]
pub(crate) struct Observed {
    pub(crate) resource: Arc<ApiResource>,
    pub(crate) uid: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) generation: Option<i64>,
    pub(crate) status: Value,
}

/// What an update has changed.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// Whether it is more than statuses.
    pub(crate) needs_translation: bool,
    pub(crate) keys: Vec<Key>,
}

impl Cluster {
    /// Returns whether every kind has been listed. Until then, a missing resource may still exist.
    pub(crate) fn is_complete(&self) -> bool {
        self.listed.len() == Kind::all().count()
    }

    pub(crate) fn apply(&mut self, Update { kind, resource, change }: Update) -> Changes {
        let mut changes = Changes::default();
        match change {
            Change::Applied(object) => self.insert(kind, &resource, *object, &mut changes),
            Change::Deleted(object) => self.remove((kind, Name::of(&object.metadata)), &mut changes),
            Change::Listed(objects) => {
                let names: BTreeSet<_> = objects.iter().map(|object| Name::of(&object.metadata)).collect();
                let gone = self.objects.keys().filter(|(own, name)| *own == kind && !names.contains(name));
                for key in gone.cloned().collect::<Vec<_>>() {
                    self.remove(key, &mut changes);
                }
                for object in objects {
                    self.insert(kind, &resource, object, &mut changes);
                }
                self.listed.insert(kind);
            }
        }
        changes
    }

    /// Gives up the classes that were deleted at least `grace` ago, and returns whether that needs a translation.
    pub(crate) fn expire_classes(&mut self, grace: Duration) -> bool {
        let mut changes = Changes::default();
        for (key, deleted) in std::mem::take(&mut self.deleted_classes) {
            if deleted.elapsed() < grace {
                self.deleted_classes.insert(key, deleted);
            } else {
                self.set(key, None, &mut changes);
            }
        }
        changes.needs_translation
    }

    fn insert(
        &mut self,
        kind: Kind,
        resource: &Arc<ApiResource>,
        object: DynamicObject,
        changes: &mut Changes,
    ) {
        let DynamicObject { mut metadata, mut data, .. } = object;
        let key = (kind, Name::of(&metadata));
        // The status of a Service has the nodes' addresses. All others are only written.
        let status = if kind == Kind::Service {
            None
        } else {
            data.as_object_mut().and_then(|all| all.remove("status"))
        };
        let observed = Observed {
            resource: Arc::clone(resource),
            uid: metadata.uid.clone(),
            version: metadata.resource_version.take(),
            generation: metadata.generation,
            status: status.unwrap_or_default(),
        };
        data["metadata"] = serde_json::json!(metadata);
        self.objects.insert(key.clone(), observed);
        self.deleted_classes.remove(&key);
        self.set(key, Some(data), changes);
    }

    fn remove(&mut self, key: Key, changes: &mut Changes) {
        self.objects.remove(&key);
        if matches!(key.0, Kind::IngressClass | Kind::GatewayClass) {
            self.deleted_classes.insert(key, Instant::now());
        } else {
            self.set(key, None, changes);
        }
    }

    fn set(&mut self, key: Key, object: Option<Value>, changes: &mut Changes) {
        let (kind, name) = &key;
        changes.needs_translation |=
            self.resources.set(*kind, name.clone(), object).unwrap_or_else(|error| {
                // The error can quote a value.
                let error = if *kind == Kind::Secret { String::new() } else { error.to_string() };
                tracing::warn!(kind = kind.name(), %name, error, "ignoring an unreadable resource");
                true
            });
        changes.keys.push(key);
    }
}
