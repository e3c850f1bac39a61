//! Rewrites the resources of a preview as if all Ingress and Gateway classes belonged to this controller.
//!
//! It also assumes the listeners that an operator would have to add, and notes each in a remark.

use std::collections::BTreeSet;

use graticule_node_policy::policy::ListenerName;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::gateway_api::{GatewayClass, Object};
use crate::ingress::{DEFAULT_CLASS, class_of};
use crate::model::Name;
use crate::placement::{LISTENER_ANNOTATION, annotation, sounds_internal, why_separate};
use crate::resources::Resources;
use crate::settings::{Addresses, Settings};

struct Adoption<'a> {
    settings: &'a mut Settings,
    remarks: &'a mut BTreeSet<String>,
}

pub(super) fn adopt_all(resources: &mut Resources, settings: &mut Settings, remarks: &mut BTreeSet<String>) {
    let mut adoption = Adoption { settings, remarks };
    adoption.ingresses(resources);
    adoption.gateways(resources);
}

impl Adoption<'_> {
    fn ingresses(&mut self, resources: &mut Resources) {
        let default = resources.ingress_classes.iter().find(|(_, class)| {
            class
                .metadata
                .annotations
                .iter()
                .flatten()
                .any(|(key, value)| key == DEFAULT_CLASS && value == "true")
        });
        let default = default.map_or("nginx", |(name, _)| name.name.as_str());
        let mut names = BTreeSet::new();
        for ingress in resources.ingresses.values_mut() {
            let name = class_of(ingress).unwrap_or(default).to_owned();
            ingress.spec.get_or_insert_default().ingress_class_name = Some(name.clone());
            names.insert(name);
        }
        let mut sharing = Vec::new();
        for name in names {
            let class = resources.ingress_classes.entry(Name::new("", &name)).or_default();
            let previous =
                class.spec.get_or_insert_default().controller.replace(self.settings.controller_name.clone());
            let is_foreign = previous.as_ref() != Some(&self.settings.controller_name);
            if !self.place(
                &mut class.metadata,
                &format!("class {name}"),
                is_foreign && sounds_internal(&name),
            ) {
                sharing.push(name);
            }
        }
        self.note_sharing("classes", &sharing);
    }

    fn gateways(&mut self, resources: &mut Resources) {
        let controller_name = self.settings.controller_name.clone();
        let mut foreign = BTreeSet::new();
        let mut sharing = Vec::new();
        for (name, gateway) in &mut resources.gateways {
            let class_name = gateway.spec.class.clone();
            let class = resources
                .gateway_classes
                .entry(Name::new("", &class_name))
                .or_insert_with(|| Object { metadata: ObjectMeta::default(), spec: GatewayClass::default() });
            if class.spec.controller_name != controller_name {
                if class.spec.parameters_ref.take().is_some() {
                    self.remarks.insert(format!("The parameters of the class {class_name} would not apply."));
                }
                class.spec.controller_name.clone_from(&controller_name);
                foreign.insert(class_name.clone());
            }
            let is_foreign = foreign.contains(&class_name);
            let is_placed = self.place(
                &mut class.metadata,
                &format!("class {class_name}"),
                is_foreign && sounds_internal(&class_name),
            );
            let has_addresses = !std::mem::take(&mut gateway.spec.addresses).is_empty();
            if has_addresses {
                self.remarks.insert(format!(
                    "The Service of its listener must have the `addresses` of the Gateway {name}."
                ));
            }
            // They may be what keeps the Gateway internal.
            let has_parameters = is_foreign && gateway.spec.infrastructure.parameters_ref.take().is_some();
            if has_parameters {
                self.remarks.insert(format!(
                    "The Gateway {name} is served only once you remove its `parametersRef`."
                ));
            }
            let is_separate = !is_placed
                && (has_addresses || has_parameters || is_foreign && why_separate(gateway).is_some());
            if !self.place(&mut gateway.metadata, &format!("Gateway {name}"), is_separate) && !is_placed {
                sharing.push(name.to_string());
            }
        }
        self.note_sharing("Gateways", &sharing);
    }

    /// Adds the listener that a resource names, or a new one if it `is_separate`. Returns whether it then names one.
    fn place(&mut self, metadata: &mut ObjectMeta, title: &str, is_separate: bool) -> bool {
        if is_separate && annotation(metadata).is_none() {
            let name = format!("assumed-{}", self.settings.listeners.len());
            metadata.annotations.get_or_insert_default().insert(LISTENER_ANNOTATION.to_owned(), name);
            self.remarks.insert(format!(
                "The {title} is served only once it has a listener; set {LISTENER_ANNOTATION}."
            ));
        }
        let Some(name) = annotation(metadata) else { return false };
        if let Ok(listener) = name.parse::<ListenerName>() {
            self.settings.listeners.insert(listener, Addresses::Fixed(Vec::new()));
        }
        true
    }

    fn note_sharing(&mut self, kind: &str, names: &[String]) {
        if names.len() > 1 {
            let names = names.join(", ");
            self.remarks.insert(format!(
                "The {kind} {names} would share one address; if one is not public, set {LISTENER_ANNOTATION}."
            ));
        }
    }
}
