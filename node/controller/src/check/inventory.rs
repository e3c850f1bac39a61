//! The resources that a check has read, in the form that the API server would give them.

use graticule_controller_core::Resources;
use graticule_controller_core::model::{Kind, Name};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

pub(super) struct Inventory {
    pub(super) resources: Resources,
    /// What could not be read.
    pub(super) errors: Vec<String>,
    default_namespace: String,
}

/// The kinds that the translation of an Ingress reads: each with its group, version and plural.
pub(super) const KINDS: [(Kind, &str, &str, &str); 5] = [
    (Kind::Ingress, "networking.k8s.io", "v1", "ingresses"),
    (Kind::Service, "", "v1", "services"),
    (Kind::Secret, "", "v1", "secrets"),
    (Kind::Namespace, "", "v1", "namespaces"),
    (Kind::ReferenceGrant, "gateway.networking.k8s.io", "v1beta1", "referencegrants"),
];

impl Inventory {
    pub(super) fn new(default_namespace: &str) -> Self {
        Self {
            resources: Resources::default(),
            errors: Vec::new(),
            default_namespace: default_namespace.to_owned(),
        }
    }

    /// Adds a manifest, or all of a list. Other documents, such as the values of a chart, are skipped.
    pub(super) fn add_document(&mut self, origin: &str, mut document: Value) {
        let [kind, version] =
            ["kind", "apiVersion"].map(|key| document[key].as_str().unwrap_or_default().to_owned());
        let group = version.rsplit_once('/').map_or("", |(group, _)| group);
        let items = match &mut document {
            Value::Array(items) => Some(items),
            Value::Object(list) if kind.ends_with("List") => {
                list.get_mut("items").and_then(Value::as_array_mut)
            }
            _ => None,
        };
        if let Some(items) = items {
            for mut item in std::mem::take(items) {
                // The API server leaves these out of the items of a list.
                if let Some(item) = item.as_object_mut() {
                    item.entry("kind").or_insert(kind.trim_end_matches("List").into());
                    item.entry("apiVersion").or_insert(version.as_str().into());
                }
                self.add_document(origin, item);
            }
        } else if kind == "Ingress"
            && ["", "extensions/v1beta1", "networking.k8s.io/v1beta1"].contains(&version.as_str())
        {
            let name = document["metadata"]["name"].as_str().unwrap_or_default();
            self.errors
                .push(format!("{origin}: the Ingress `{name}` needs `apiVersion: networking.k8s.io/v1`"));
        } else if let Some((kind, ..)) = KINDS.iter().find(|known| known.0.name() == kind && known.1 == group)
        {
            self.add(origin, *kind, document);
        }
    }

    /// Adds a resource. It replaces an earlier one with its name, as it would in a cluster.
    pub(super) fn add(&mut self, origin: &str, kind: Kind, mut object: Value) {
        let text = |key: &str| object["metadata"][key].as_str().filter(|text| !text.is_empty());
        let Some(name) = text("name").or_else(|| text("generateName")) else {
            return self.errors.push(format!("{origin}: a resource of the kind {} has no name", kind.name()));
        };
        let namespace =
            if kind == Kind::Namespace { "" } else { text("namespace").unwrap_or(&self.default_namespace) };
        let name = Name::new(namespace, name);
        let metadata = &mut object["metadata"];
        metadata["name"] = name.name.as_str().into();
        metadata["namespace"] = name.namespace.as_str().into();
        // Templates often leave out the quotes.
        for key in ["annotations", "labels"] {
            for value in metadata[key].as_object_mut().into_iter().flat_map(|all| all.values_mut()) {
                match value {
                    Value::Null => *value = "".into(),
                    Value::Bool(_) | Value::Number(_) => *value = value.to_string().into(),
                    _ => {}
                }
            }
        }
        if kind == Kind::Secret
            && let Value::Object(written) = object["stringData"].take()
        {
            let mut data = object["data"].as_object().cloned().unwrap_or_default();
            data.extend(
                written
                    .iter()
                    .filter_map(|(key, text)| Some((key.clone(), json!(ByteString(text.as_str()?.into()))))),
            );
            object["data"] = data.into();
        }
        match self.resources.set(kind, name.clone(), Some(object)) {
            Ok(_) => {}
            // The error could quote a value. Without the Secret, its contents are not checked.
            Err(_) if kind == Kind::Secret => {}
            Err(error) => {
                self.errors.push(format!("{origin}: the {} {name} is invalid: {error}", kind.name()));
            }
        }
    }
}
