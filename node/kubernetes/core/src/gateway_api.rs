//! The parts of the Gateway API's resources that a translation reads.
//!
//! One type stands for all three kinds of routes and all their versions. Enumerations are text, so that a value of a
//! later release refuses one rule instead of making its resource unreadable.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::model::Name;

pub(crate) const GROUP: &str = "gateway.networking.k8s.io";

#[derive(Debug, PartialEq, Deserialize)]
pub(crate) struct Object<Spec> {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: Spec,
}

macro_rules! specs {
    ($($name:ident { $($(#[$about:meta])* $field:ident: $type:ty,)* })*) => {$(
        #[derive(Debug, Clone, Default, PartialEq, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(crate) struct $name { $($(#[$about])* pub(crate) $field: $type,)* }
    )*};
}

specs! {
    GatewayClass { controller_name: String, parameters_ref: Option<Value>, }
    Gateway {
        #[serde(rename = "gatewayClassName")]
        class: String,
        listeners: Vec<Listener>,
        addresses: Vec<Address>,
        infrastructure: Infrastructure,
        tls: GatewayTls,
    }
    Address { value: String, }
    Infrastructure {
        parameters_ref: Option<Value>,
        annotations: BTreeMap<String, String>,
        labels: BTreeMap<String, String>,
    }
    GatewayTls { frontend: Option<Value>, }
    Listener {
        name: String,
        hostname: String,
        port: u16,
        protocol: String,
        tls: ListenerTls,
        allowed_routes: AllowedRoutes,
    }
    ListenerTls { mode: String, certificate_refs: Vec<Reference>, }
    AllowedRoutes { namespaces: AllowedNamespaces, kinds: Vec<Reference>, }
    AllowedNamespaces { from: String, selector: Option<LabelSelector>, }
    Route { parent_refs: Vec<Reference>, hostnames: Vec<String>, rules: Vec<RouteRule>, }
    RouteRule {
        matches: Vec<Match>,
        filters: Vec<Filter>,
        backend_refs: Vec<BackendRef>,
        timeouts: Timeouts,
        retry: Option<Value>,
        session_persistence: Option<Value>,
    }
    Match {
        path: Option<Comparison>,
        method: Option<Method>,
        headers: Vec<Comparison>,
        query_params: Vec<Comparison>,
    }
    Comparison { r#type: String, name: String, value: String, }
    Timeouts { request: Option<String>, backend_request: Option<String>, }
    BackendRef { #[serde(flatten)] target: Reference, weight: Option<u32>, filters: Vec<Value>, }
    Filter {
        r#type: String,
        request_header_modifier: HeaderModifier,
        response_header_modifier: HeaderModifier,
        request_redirect: UrlChange,
        url_rewrite: UrlChange,
        cors: Cors,
    }
    HeaderModifier { set: Vec<Header>, add: Vec<Header>, remove: Vec<String>, }
    Header { name: String, value: String, }
    UrlChange {
        scheme: Option<String>,
        hostname: Option<String>,
        port: Option<u16>,
        path: PathChange,
        status_code: Option<u16>,
    }
    PathChange { replace_full_path: Option<String>, replace_prefix_match: Option<String>, }
    Cors {
        allow_origins: Vec<String>,
        allow_methods: Vec<String>,
        allow_headers: Vec<String>,
        expose_headers: Vec<String>,
        allow_credentials: bool,
        max_age: Option<u32>,
    }
    ReferenceGrant { from: Vec<Reference>, to: Vec<Reference>, }
    BackendTlsPolicy { target_refs: Vec<Reference>, validation: Validation, }
    Validation {
        hostname: String,
        ca_certificate_refs: Vec<Reference>,
        #[serde(rename = "wellKnownCACertificates")]
        well_known_ca_certificates: Option<String>,
        subject_alt_names: Vec<Value>,
    }
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(untagged)]
pub(crate) enum Method {
    Http(String),
    Grpc { r#type: Option<String>, service: Option<String>, method: Option<String> },
}

/// A reference of any kind. Statuses repeat it as it was written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Reference {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) section_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) port: Option<u16>,
}

impl Reference {
    /// Returns what it names, if a resource of this namespace has it.
    pub(crate) fn name_from(&self, namespace: &str) -> Name {
        Name::new(self.namespace.as_deref().unwrap_or(namespace), &self.name)
    }

    /// Returns whether it has this group and kind, which are also the defaults.
    pub(crate) fn is(&self, group: &str, kind: &str) -> bool {
        self.group.as_deref().is_none_or(|own| own == group)
            && self.kind.as_deref().is_none_or(|own| own == kind)
    }
}
