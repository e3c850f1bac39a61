//! The resources that a check has read, in the form that the API server would give them.

use std::collections::{BTreeMap, BTreeSet};

use graticule_controller_core::model::{Kind, Name};
use graticule_controller_core::{ForeignKind, Key, Resources};
use k8s_openapi::ByteString;
use serde_json::{Value, json};

pub(super) struct Inventory {
    pub(super) resources: Resources,
    pub(super) foreign_policies: BTreeMap<Key, BTreeSet<String>>,
    /// What could not be read, but is not essential.
    pub(super) remarks: Vec<String>,
    /// What could not be read.
    pub(super) errors: Vec<String>,
    default_namespace: String,
}

/// The kinds that a check reads: each with its group, version and plural.
pub(super) const KINDS: [(Kind, &str, &str, &str); 12] = [
    (Kind::Ingress, "networking.k8s.io", "v1", "ingresses"),
    (Kind::Service, "", "v1", "services"),
    (Kind::Secret, "", "v1", "secrets"),
    (Kind::Namespace, "", "v1", "namespaces"),
    (Kind::ConfigMap, "", "v1", "configmaps"),
    (Kind::IngressClass, "networking.k8s.io", "v1", "ingressclasses"),
    (Kind::GatewayClass, GATEWAY_API, "v1", "gatewayclasses"),
    (Kind::Gateway, GATEWAY_API, "v1", "gateways"),
    (Kind::HttpRoute, GATEWAY_API, "v1", "httproutes"),
    (Kind::GrpcRoute, GATEWAY_API, "v1", "grpcroutes"),
    (Kind::BackendTlsPolicy, GATEWAY_API, "v1", "backendtlspolicies"),
    (Kind::ReferenceGrant, GATEWAY_API, "v1beta1", "referencegrants"),
];
pub(super) const GATEWAY_API: &str = "gateway.networking.k8s.io";

impl Inventory {
    pub(super) fn new(default_namespace: &str) -> Self {
        Self {
            resources: Resources::default(),
            foreign_policies: BTreeMap::new(),
            remarks: Vec::new(),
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
        } else {
            self.add_policy(origin, group, &kind, &document);
        }
    }

    /// Notes the targets of a resource, if it attaches to others as the policies of the Gateway API do.
    pub(super) fn add_policy(&mut self, origin: &str, group: &str, kind: &str, policy: &Value) {
        let (metadata, spec) = (&policy["metadata"], &policy["spec"]);
        let known = ForeignKind::ALL.iter().find(|known| known.group == group && known.name == kind);
        if let Some(known) = known.filter(|known| known.restricts(spec)) {
            return self.add(origin, Kind::Foreign(known), policy.clone());
        }
        let namespace = metadata["namespace"].as_str().unwrap_or(&self.default_namespace);
        let lists = ["targetRefs", "targetSelectors"].into_iter().filter_map(|key| spec[key].as_array());
        for target in lists.flatten().chain([&spec["targetRef"]]) {
            let Some(target_kind) = target["kind"].as_str().and_then(Kind::named) else { continue };
            let name = Name::new(
                target["namespace"].as_str().unwrap_or(namespace),
                target["name"].as_str().unwrap_or_default(),
            );
            let title = format!("{kind} {namespace}/{}", metadata["name"].as_str().unwrap_or_default());
            self.foreign_policies.entry((target_kind, name)).or_default().insert(title);
        }
    }

    /// Adds a resource. It replaces an earlier one with its name, as it would in a cluster.
    pub(super) fn add(&mut self, origin: &str, kind: Kind, mut object: Value) {
        let text = |key: &str| object["metadata"][key].as_str().filter(|text| !text.is_empty());
        let Some(name) = text("name").or_else(|| text("generateName")) else {
            return self.errors.push(format!("{origin}: a resource of the kind {} has no name", kind.name()));
        };
        let namespace = if matches!(kind, Kind::Namespace | Kind::IngressClass | Kind::GatewayClass) {
            ""
        } else {
            text("namespace").unwrap_or(&self.default_namespace)
        };
        let name = Name::new(namespace, name);
        let metadata = &mut object["metadata"];
        metadata["name"] = name.name.as_str().into();
        metadata["namespace"] = name.namespace.as_str().into();
        quote_values(&mut metadata["annotations"]);
        quote_values(&mut metadata["labels"]);
        if kind == Kind::ConfigMap {
            quote_values(&mut object["data"]);
        }
        if let Some(spec) = object.get_mut("spec") {
            remove_nulls(spec);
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
            // The error could quote a value. Without the resource, its contents are not checked.
            Err(_) if matches!(kind, Kind::Secret | Kind::ConfigMap) => {}
            Err(error) => {
                self.errors.push(format!("{origin}: the {} {name} is invalid: {error}", kind.name()));
            }
        }
    }
}

/// Turns the numbers, booleans and nulls of a table into strings, because templates often leave out the quotes.
fn quote_values(table: &mut Value) {
    for value in table.as_object_mut().into_iter().flat_map(|all| all.values_mut()) {
        match value {
            Value::Null => *value = "".into(),
            Value::Bool(_) | Value::Number(_) => *value = value.to_string().into(),
            _ => {}
        }
    }
}

/// Removes the keys without a value, as the API server does. The parsers have limited the depth.
fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(table) => {
            table.retain(|_, value| !value.is_null());
            table.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
