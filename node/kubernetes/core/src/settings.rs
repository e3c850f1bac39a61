//! What the operator of the cluster decides.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_policy::policy::ListenerName;

use crate::model::Name;
use crate::nginx::NginxConfig;
use crate::pool_defaults::PoolDefaults;

/// The settings of a translation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `spec.controllerName` of the gateway classes, and `spec.controller` of the ingress classes, that are served.
    pub controller_name: String,
    /// The region of this cluster's nodes.
    pub region: String,
    /// The plan of namespaces without [`PLAN_LABEL`].
    pub default_plan: String,
    /// How long a host waits for the rules of its namespace, or for its Secret.
    pub host_retention: Duration,
    /// Whether rules without a host also apply to the hosts of others with the same plan.
    pub allow_any_host: bool,
    /// Whether Services of the type `ExternalName` may be backends.
    pub allow_external_names: bool,
    /// Set if Ingresses get the defaults of ingress-nginx.
    pub nginx_defaults: Option<NginxConfig>,
    pub pool_defaults: PoolDefaults,
    /// Whether metrics and the access log name the resource and the Service of each request.
    pub request_labels: bool,
    /// The port on which clients reach the nodes' HTTP listener.
    pub http_port: u16,
    pub https_port: u16,
    /// Those of the default listener.
    pub addresses: Addresses,
    /// The named listeners of the nodes.
    pub listeners: BTreeMap<ListenerName, Addresses>,
    /// The listener whose resources are being translated; see [`Settings::at`].
    pub listener: Option<ListenerName>,
}

/// Where the addresses in statuses come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Addresses {
    Fixed(Vec<String>),
    OfService(Name),
}

impl Settings {
    /// Returns the settings for the resources and tenants of one listener.
    #[must_use]
    pub fn at(&self, listener: Option<ListenerName>) -> Self {
        Self { listener, ..self.clone() }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            controller_name: CONTROLLER_NAME.to_owned(),
            region: String::new(),
            default_plan: "default".to_owned(),
            host_retention: Duration::from_mins(10),
            allow_any_host: false,
            allow_external_names: false,
            nginx_defaults: None,
            pool_defaults: PoolDefaults::default(),
            request_labels: false,
            http_port: 80,
            https_port: 443,
            addresses: Addresses::Fixed(Vec::new()),
            listeners: BTreeMap::new(),
            listener: None,
        }
    }
}

pub const CONTROLLER_NAME: &str = "graticule.example/controller";
/// The label of a namespace that names the plan of its hosts.
pub const PLAN_LABEL: &str = "graticule.example/plan";
/// The annotation of a namespace that lists the hosts and wildcards that are reserved for it, separated by commas.
pub(crate) const HOSTS_ANNOTATION: &str = "graticule.example/hosts";
/// The annotation of an Ingress or route that lists the namespaces which may share its hosts, or is `*` for all.
pub(crate) const GUESTS_ANNOTATION: &str = "graticule.example/guests";
/// The annotation of a namespace that lists the regions in which its Services run, separated by commas.
pub const REGIONS_ANNOTATION: &str = "graticule.example/regions";
