//! Resolves the backends of routes, with their policies for TLS.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::gateway_api::{BackendTlsPolicy, GROUP, Object, Reference};
use crate::key_pair::certificates;
use crate::model::{Kind, Name, Pool, Source};
use crate::report::{Details, Key, Objection, ParentReport, Reports, Verdict};
use crate::resources::{BackendError, Port, Resources};
use crate::settings::Settings;

pub(super) struct Backends<'a> {
    resources: &'a Resources,
    settings: &'a Settings,
    /// The oldest first.
    policies: Vec<TlsPolicy<'a>>,
}

struct TlsPolicy<'a> {
    source: Source,
    object: &'a Object<BackendTlsPolicy>,
    /// `tls` of its pools.
    table: Result<Value, Objection>,
    resolved: Verdict,
    /// The Gateways and routes that lead to its targets.
    gateways: BTreeSet<Name>,
    routes: BTreeSet<Key>,
    conflict: Option<Source>,
}

impl<'a> Backends<'a> {
    pub(super) fn new(resources: &'a Resources, settings: &'a Settings) -> Self {
        let policies = resources.backend_tls_policies.values();
        let mut policies: Vec<_> = policies.map(|policy| TlsPolicy::new(policy, resources)).collect();
        policies.sort_by(|one, other| one.source.cmp(&other.source));
        Self { resources, settings, policies }
    }

    /// Returns the pool for a backend of a route that is attached to `gateways`.
    pub(super) fn pool(
        &mut self,
        route: &Source,
        target: &Reference,
        gateways: &BTreeSet<Name>,
    ) -> Result<Pool, Objection> {
        let Self { resources, settings, .. } = *self;
        let service = target.name_from(&route.name.namespace);
        if !target.is("", "Service") {
            return Err(Objection::new("InvalidKind", format!("the backend {service} must be a Service")));
        }
        if !resources.may_refer(route, Kind::Service, &service) {
            let message = format!("no ReferenceGrant permits the Service {service}");
            return Err(Objection::new("RefNotPermitted", message));
        }
        let port = i32::from(target.port.unwrap_or_default());
        let mut pool = resources.pool(&service, Port::Number(port), settings).map_err(|error| {
            let is_refused = matches!(error, BackendError::ExternalName(_));
            Objection::new(if is_refused { "RefNotPermitted" } else { "BackendNotFound" }, error.to_string())
        })?;
        // With a grant, a team could otherwise have its Service served without the restrictions of its plan.
        let plan = resources.plan(&service.namespace, settings);
        if plan != resources.plan(&route.name.namespace, settings) {
            let message = format!("the namespace of the Service {service} has another plan");
            return Err(Objection::new("RefNotPermitted", message));
        }
        if route.kind == Kind::TlsRoute {
            pool.settings.clear();
            return Ok(pool);
        }
        if route.kind == Kind::GrpcRoute {
            pool.settings.insert("protocol".to_owned(), "http2".into());
        }
        if let Some(policy) = self.policy(&service, port, route, gateways) {
            let table = policy.table.clone().map_err(|Objection { message, .. }| {
                Objection::new("UnsupportedProtocol", format!("{} is invalid: {message}", policy.source))
            })?;
            pool.settings.insert("tls".to_owned(), table);
        }
        Ok(pool)
    }

    /// Returns the oldest policy for a port, or else the oldest for its whole Service.
    fn policy(
        &mut self,
        service: &Name,
        port: i32,
        route: &Source,
        gateways: &BTreeSet<Name>,
    ) -> Option<&TlsPolicy<'a>> {
        let ports = self.resources.services.get(service)?.spec.as_ref()?.ports.iter().flatten();
        let port_name = ports.filter(|own| own.port == port).find_map(|own| own.name.as_ref());
        let mut chosen = None;
        for section in port_name.map(Some).into_iter().chain([None]) {
            let mut oldest = None;
            for (index, policy) in self.policies.iter_mut().enumerate() {
                if policy.targets(service, section) {
                    policy.gateways.extend(gateways.iter().cloned());
                    policy.routes.insert(route.key());
                    match &oldest {
                        None => oldest = Some(policy.source.clone()),
                        Some(_) => policy.conflict.clone_from(&oldest),
                    }
                    chosen.get_or_insert(index);
                }
            }
        }
        self.policies.get(chosen?)
    }

    pub(super) fn report(self, reports: &mut Reports) {
        for policy in self.policies.into_iter().filter(|policy| !policy.gateways.is_empty()) {
            let accepted = match &policy.conflict {
                Some(older) => Err(Objection::new("Conflicted", format!("{older} has the same target"))),
                None => policy.table.map(drop),
            };
            let ancestors = policy.gateways.into_iter().map(|Name { namespace, name }| ParentReport {
                reference: Reference {
                    group: Some(GROUP.to_owned()),
                    kind: Some("Gateway".to_owned()),
                    namespace: Some(namespace),
                    name,
                    ..Reference::default()
                },
                accepted: accepted.clone(),
                resolved: policy.resolved.clone(),
                partly_invalid: None,
            });
            let details = Details::Policy { ancestors: ancestors.collect(), routes: policy.routes };
            reports.add(policy.source, policy.object.metadata.generation, details);
        }
    }
}

impl<'a> TlsPolicy<'a> {
    fn new(object: &'a Object<BackendTlsPolicy>, resources: &Resources) -> Self {
        let source = Source::new(Kind::BackendTlsPolicy, &object.metadata);
        let validation = &object.spec.validation;
        let references = validation.ca_certificate_refs.iter();
        let bundles: Result<Vec<_>, _> = references.map(|one| ca_bundle(one, &source, resources)).collect();
        let table = match &bundles {
            _ if !validation.subject_alt_names.is_empty() => {
                Err(Objection::new("Invalid", "`subjectAltNames` is not supported"))
            }
            Err(objection) => Err(Objection::new("NoValidCACertificate", &objection.message)),
            Ok(bundles) if !bundles.is_empty() => {
                Ok(json!({"name": validation.hostname, "ca": bundles.join("\n")}))
            }
            Ok(_) if validation.well_known_ca_certificates.as_deref() == Some("System") => {
                Ok(json!({"name": validation.hostname}))
            }
            Ok(_) => {
                Err(Objection::new("Invalid", "expected `caCertificateRefs`, or the well-known CAs `System`"))
            }
        };
        let (gateways, routes) = (BTreeSet::new(), BTreeSet::new());
        Self { source, object, table, resolved: bundles.map(drop), gateways, routes, conflict: None }
    }

    fn targets(&self, service: &Name, section: Option<&String>) -> bool {
        self.source.name.namespace == service.namespace
            && self.object.spec.target_refs.iter().any(|target| {
                target.is("", "Service")
                    && target.name == service.name
                    && target.section_name.as_ref() == section
            })
    }
}

fn ca_bundle<'a>(
    reference: &Reference,
    policy: &Source,
    resources: &'a Resources,
) -> Result<&'a str, Objection> {
    let name = Name::new(&policy.name.namespace, &reference.name);
    let text = if reference.is("", "ConfigMap") {
        let data: Option<&BTreeMap<_, _>> =
            resources.config_maps.get(&name).and_then(|map| map.data.as_ref());
        data.and_then(|data| data.get("ca.crt")).map(String::as_str)
    } else if reference.is("", "Secret") {
        resources.secret_text(&name, "ca.crt")
    } else {
        return Err(Objection::new("InvalidKind", format!("{name} must be a ConfigMap or a Secret")));
    };
    // Documents reach all nodes and stay in the history.
    text.filter(|text| certificates(text).is_some() && !text.contains("PRIVATE KEY")).ok_or_else(|| {
        let message = format!("{name} must exist, and have only certificates in PEM in ca.crt");
        Objection::new("InvalidCACertificateRef", message)
    })
}
