//! The resources of a cluster, and the references to Services and Secrets among them.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Secret, Service};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::model::{Kind, Name, Pool, Table};
use crate::settings::Settings;

/// All resources that a translation reads.
#[derive(Debug, Default)]
pub struct Resources {
    pub namespaces: BTreeMap<Name, Namespace>,
    pub services: BTreeMap<Name, Service>,
    pub secrets: BTreeMap<Name, Secret>,
    pub config_maps: BTreeMap<Name, ConfigMap>,
    pub ingress_classes: BTreeMap<Name, IngressClass>,
    pub ingresses: BTreeMap<Name, Ingress>,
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
    pub fn set(&mut self, kind: Kind, name: Name, object: Option<Value>) -> Result<bool, serde_json::Error> {
        match kind {
            Kind::Namespace => set(&mut self.namespaces, name, object),
            Kind::Service => set(&mut self.services, name, object),
            Kind::Secret => set(&mut self.secrets, name, object),
            Kind::ConfigMap => set(&mut self.config_maps, name, object),
            Kind::IngressClass => set(&mut self.ingress_classes, name, object),
            Kind::Ingress => set(&mut self.ingresses, name, object),
            _ => Ok(false),
        }
    }

    /// Returns the pool for a port of a Service, with the protocol that its `appProtocol` asks for.
    pub fn pool(&self, name: &Name, port: Port<'_>, settings: &Settings) -> Result<Pool, BackendError> {
        let spec = self.services.get(name).and_then(|service| service.spec.as_ref());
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
}

fn set<T: DeserializeOwned + PartialEq>(
    all: &mut BTreeMap<Name, T>,
    name: Name,
    object: Option<Value>,
) -> Result<bool, serde_json::Error> {
    let Some(object) = object else { return Ok(all.remove(&name).is_some()) };
    let resource = serde_json::from_value(object)?;
    let has_changed = all.get(&name) != Some(&resource);
    all.insert(name, resource);
    Ok(has_changed)
}
