//! Supplies what a cluster would have, but the files of a check lack.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::gateway_api::{GROUP, Gateway, Listener, Object};
use crate::model::Name;
use crate::resources::Resources;

/// Adds the missing Gateways, with the listeners that routes name.
pub(super) fn add_gateways(resources: &mut Resources, remarks: &mut BTreeSet<String>) {
    let mut missing = BTreeMap::<Name, BTreeMap<&str, bool>>::new();
    for (route_name, route) in resources.routes.values().flatten() {
        for parent in route.spec.parent_refs.iter().filter(|parent| parent.is(GROUP, "Gateway")) {
            let name = parent.name_from(&route_name.namespace);
            if resources.gateways.contains_key(&name) {
                continue;
            }
            let sections =
                missing.entry(name).or_insert_with(|| BTreeMap::from([("http", false), ("https", true)]));
            if let Some(section) = parent.section_name.as_deref() {
                let sounds_plain = section.split('-').any(|word| word == "http" || word == "web");
                sections.insert(section, parent.port.map_or(!sounds_plain, |port| port != 80));
            }
        }
    }
    for (name, sections) in missing {
        remarks.insert(format!("The Gateway {name} was not read, and is assumed to admit its routes."));
        let listeners = sections.into_iter().map(|(section, has_tls)| {
            let (protocol, port) = if has_tls { ("HTTPS", 443) } else { ("HTTP", 80) };
            let mut listener = Listener {
                name: section.to_owned(),
                protocol: protocol.to_owned(),
                port,
                ..Listener::default()
            };
            "All".clone_into(&mut listener.allowed_routes.namespaces.from);
            listener
        });
        let spec = Gateway { listeners: listeners.collect(), ..Gateway::default() };
        let metadata = ObjectMeta {
            name: Some(name.name.clone()),
            namespace: Some(name.namespace.clone()),
            ..ObjectMeta::default()
        };
        resources.gateways.insert(name, Object { metadata, spec });
    }
}

/// Adds the namespaces, and leaves out the certificates that are assumed to be usable.
pub(super) fn complete(resources: &mut Resources) {
    add_namespaces(resources);
    if !resources.is_partial {
        return;
    }
    let Resources { ingresses, gateways, backend_tls_policies, secrets, config_maps, .. } = resources;
    for (name, ingress) in ingresses {
        for tls in ingress.spec.iter_mut().flat_map(|spec| spec.tls.iter_mut().flatten()) {
            tls.secret_name.take_if(|secret| !secrets.contains_key(&Name::new(&name.namespace, secret)));
        }
    }
    for (name, gateway) in gateways {
        for listener in &mut gateway.spec.listeners {
            listener
                .tls
                .certificate_refs
                .retain(|secret| secrets.contains_key(&secret.name_from(&name.namespace)));
        }
    }
    for (name, policy) in backend_tls_policies {
        let validation = &mut policy.spec.validation;
        let mut bundles =
            validation.ca_certificate_refs.iter().map(|bundle| bundle.name_from(&name.namespace));
        if bundles.any(|bundle| !secrets.contains_key(&bundle) && !config_maps.contains_key(&bundle)) {
            validation.ca_certificate_refs.clear();
            validation.well_known_ca_certificates = Some("System".to_owned());
        }
    }
}

fn add_namespaces(resources: &mut Resources) {
    let mut names: BTreeSet<_> =
        resources.ingresses.keys().chain(resources.gateways.keys()).map(|name| &name.namespace).collect();
    for (name, route) in resources.routes.values().flatten() {
        names.insert(&name.namespace);
        let backends = route.spec.rules.iter().flat_map(|rule| &rule.backend_refs);
        names.extend(backends.filter_map(|backend| backend.target.namespace.as_ref()));
    }
    for name in names {
        let metadata = &mut resources.namespaces.entry(Name::new("", name)).or_default().metadata;
        // The API server sets this label, and selectors rely on it.
        metadata
            .labels
            .get_or_insert_default()
            .insert("kubernetes.io/metadata.name".to_owned(), name.clone());
    }
}
