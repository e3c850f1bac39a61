//! The resources of a cluster, and the references to Services and Secrets among them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Secret, Service};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::foreign_kind::ForeignKind;
use crate::gateway_api::{BackendTlsPolicy, GROUP, Gateway, GatewayClass, Object, ReferenceGrant, Route};
use crate::key_pair::{KeyPair, PairError};
use crate::model::{Kind, Name, Pool, Source, Table};
use crate::settings::{PLAN_LABEL, REGIONS_ANNOTATION, Settings};

/// All resources that a translation reads.
#[derive(Debug, Default)]
pub struct Resources {
    pub namespaces: BTreeMap<Name, Namespace>,
    pub services: BTreeMap<Name, Service>,
    pub secrets: BTreeMap<Name, Secret>,
    pub config_maps: BTreeMap<Name, ConfigMap>,
    pub ingress_classes: BTreeMap<Name, IngressClass>,
    pub ingresses: BTreeMap<Name, Ingress>,
    /// Whether the Services and Secrets that others refer to are assumed to exist if they are missing, for a check of files.
    pub is_partial: bool,
    pub(crate) gateway_classes: BTreeMap<Name, Object<GatewayClass>>,
    pub(crate) gateways: BTreeMap<Name, Object<Gateway>>,
    pub(crate) routes: BTreeMap<Kind, BTreeMap<Name, Object<Route>>>,
    pub(crate) backend_tls_policies: BTreeMap<Name, Object<BackendTlsPolicy>>,
    pub(crate) foreign_policies: BTreeMap<&'static ForeignKind, BTreeMap<Name, Object<Value>>>,
    grants: BTreeMap<Name, Object<ReferenceGrant>>,
    /// Each is read once, when its Secret changes.
    key_pairs: BTreeMap<Name, Result<Arc<KeyPair>, PairError>>,
}

/// A port of a Service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port<'a> {
    Number(i32),
    Name(&'a str),
}

/// Why a Service cannot be a backend.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    #[error("the Service {0} does not exist")]
    NoService(Name),
    #[error("the Service {0} has no such TCP port")]
    NoPort(Name),
    #[error("the Service {0} has the type ExternalName, which needs --allow-external-names")]
    ExternalName(Name),
}

impl Resources {
    /// Adds or replaces a resource, or removes it for `None`. Returns whether that has changed anything.
    /// An unreadable resource is removed.
    pub fn set(&mut self, kind: Kind, name: Name, object: Option<Value>) -> Result<bool, serde_json::Error> {
        match kind {
            Kind::Namespace => set(&mut self.namespaces, name, object),
            Kind::Service => set(&mut self.services, name, object),
            Kind::Secret => {
                let has_changed = set(&mut self.secrets, name.clone(), object);
                match self.secret_text(&name, "tls.crt").zip(self.secret_text(&name, "tls.key")) {
                    Some((certificate, key)) => {
                        let pair = KeyPair::parse(certificate, key).map(Arc::new);
                        self.key_pairs.insert(name, pair)
                    }
                    None => self.key_pairs.remove(&name),
                };
                has_changed
            }
            Kind::ConfigMap => set(&mut self.config_maps, name, object),
            Kind::IngressClass => set(&mut self.ingress_classes, name, object),
            Kind::Ingress => set(&mut self.ingresses, name, object),
            Kind::GatewayClass => set(&mut self.gateway_classes, name, object),
            Kind::Gateway => set(&mut self.gateways, name, object),
            Kind::HttpRoute | Kind::GrpcRoute | Kind::TlsRoute => {
                set(self.routes.entry(kind).or_default(), name, object)
            }
            Kind::ReferenceGrant => set(&mut self.grants, name, object),
            Kind::BackendTlsPolicy => set(&mut self.backend_tls_policies, name, object),
            Kind::Foreign(kind) => set(self.foreign_policies.entry(kind).or_default(), name, object),
        }
    }

    pub fn has_routes(&self) -> bool {
        self.routes.values().any(|routes| !routes.is_empty())
    }

    /// Returns the pool for a port of a Service, with the protocol that its `appProtocol` asks for.
    pub fn pool(&self, name: &Name, port: Port<'_>, settings: &Settings) -> Result<Pool, BackendError> {
        let spec = self.services.get(name).and_then(|service| service.spec.as_ref());
        if spec.is_none() && self.is_partial {
            return Ok(Pool { backend: format!("kubernetes:{name}"), settings: Table::new() });
        }
        let spec = spec.ok_or_else(|| BackendError::NoService(name.clone()))?;
        let external = spec.external_name.as_ref();
        if external.is_some() && !settings.allow_external_names {
            return Err(BackendError::ExternalName(name.clone()));
        }
        let found = spec.ports.iter().flatten().find(|own| {
            own.protocol.as_deref().is_none_or(|protocol| protocol == "TCP")
                && match port {
                    Port::Number(number) => own.port == number,
                    Port::Name(wanted) => own.name.as_deref() == Some(wanted),
                }
        });
        // A number after `kubernetes:` would be the port of the pods, not that of the Service.
        let backend = match (external, found, port) {
            (Some(host), _, Port::Number(number)) => format!("{host}:{number}"),
            (Some(host), Some(found), _) => format!("{host}:{}", found.port),
            (None, Some(found), _) => match found.name.as_deref() {
                None | Some("") => format!("kubernetes:{name}"),
                Some(port) => format!("kubernetes:{name}:{port}"),
            },
            (_, None, _) => return Err(BackendError::NoPort(name.clone())),
        };
        let mut settings = Table::new();
        if matches!(found.and_then(|port| port.app_protocol.as_deref()), Some("kubernetes.io/h2c" | "grpc")) {
            settings.insert("protocol".to_owned(), "http2".into());
        }
        Ok(Pool { backend, settings })
    }

    /// Returns a value of a Secret, if it is text and not empty.
    pub fn secret_text(&self, secret: &Name, key: &str) -> Option<&str> {
        let bytes = &self.secrets.get(secret)?.data.as_ref()?.get(key)?.0;
        str::from_utf8(bytes).ok().filter(|text| !text.is_empty())
    }

    /// Returns whether any class selects a controller.
    pub fn has_class_of(&self, controller_name: &str) -> bool {
        let of_ingresses =
            self.ingress_classes.values().filter_map(|class| class.spec.as_ref()?.controller.as_ref());
        let of_gateways = self.gateway_classes.values().map(|class| &class.spec.controller_name);
        of_ingresses.chain(of_gateways).any(|name| name == controller_name)
    }

    pub(crate) fn key_pair(&self, secret: &Name) -> Result<&Arc<KeyPair>, PairError> {
        self.key_pairs.get(secret).ok_or(PairError::Missing)?.as_ref().map_err(|error| *error)
    }

    pub(crate) fn namespace(&self, name: &str) -> Option<&Namespace> {
        self.namespaces.get(&Name::new("", name))
    }

    /// Returns the plan of a namespace. One that has not been seen yet has none, because its label may restrict it.
    pub(crate) fn plan<'a>(&'a self, namespace: &str, settings: &'a Settings) -> Option<&'a str> {
        let labels = self.namespace(namespace)?.metadata.labels.as_ref();
        Some(labels.and_then(|labels| labels.get(PLAN_LABEL)).unwrap_or(&settings.default_plan))
    }

    /// Returns the regions in which the Services of a namespace run.
    pub(crate) fn regions<'a>(&'a self, namespace: &str, settings: &'a Settings) -> BTreeSet<&'a str> {
        let annotations = self.namespace(namespace).and_then(|found| found.metadata.annotations.as_ref());
        let list = annotations.and_then(|all| all.get(REGIONS_ANNOTATION)).map_or("", String::as_str);
        let listed: BTreeSet<_> = list.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
        if listed.is_empty() { [settings.region.as_str()].into() } else { listed }
    }

    /// Returns the items of an annotation of an Ingress or route, which are separated by commas.
    pub(crate) fn listed(&self, source: &Source, key: &str) -> impl Iterator<Item = &str> {
        let metadata = match self.routes.get(&source.kind) {
            Some(routes) => routes.get(&source.name).map(|route| &route.metadata),
            None => self.ingresses.get(&source.name).map(|ingress| &ingress.metadata),
        };
        let list = metadata.and_then(|metadata| metadata.annotations.as_ref()?.get(key));
        list.map_or("", String::as_str).split(',').flat_map(str::split_whitespace)
    }

    /// Returns whether a resource may refer to a Service or Secret.
    pub(crate) fn may_refer(&self, from: &Source, kind: Kind, to: &Name) -> bool {
        let group = if from.kind == Kind::Ingress { "networking.k8s.io" } else { GROUP };
        let grants = self.grants.range(Name::new(&to.namespace, "")..);
        from.name.namespace == to.namespace
            || grants.take_while(|(name, _)| name.namespace == to.namespace).any(|(_, grant)| {
                let is_from = grant.spec.from.iter().any(|one| {
                    one.is(group, from.kind.name()) && one.namespace.as_ref() == Some(&from.name.namespace)
                });
                let mut targets = grant.spec.to.iter().filter(|one| one.is("", kind.name()));
                is_from && targets.any(|one| one.name.is_empty() || one.name == to.name)
            })
    }
}

fn set<T: DeserializeOwned + PartialEq>(
    all: &mut BTreeMap<Name, T>,
    name: Name,
    object: Option<Value>,
) -> Result<bool, serde_json::Error> {
    let previous = all.remove(&name);
    let resource = object.map(serde_json::from_value).transpose()?;
    let has_changed = previous != resource;
    all.extend(resource.map(|resource| (name, resource)));
    Ok(has_changed)
}
