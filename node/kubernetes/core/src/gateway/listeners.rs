//! The listeners of a Gateway: whether they can be served, and which routes they admit.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use crate::gateway_api::{GROUP, Gateway, Listener, Object, Reference, Route};
use crate::model::{Host, HostCertificate, Kind, ListenerHost, Name, Scheme, Source};
use crate::placement::Placement;
use crate::report::{Details, Key, ListenerReport, Objection, Reports, Verdict};
use crate::resources::Resources;
use crate::settings::Settings;

/// A Gateway of one of the controller's classes.
pub(super) struct ServedGateway<'a> {
    pub(super) source: Source,
    pub(super) placement: Placement,
    generation: Option<i64>,
    accepted: Verdict,
    listeners: Vec<ServedListener<'a>>,
}

/// A host for which a listener passes requests to a route.
pub(super) struct Attachment {
    pub(super) host: Host,
    pub(super) scheme: Scheme,
    pub(super) secrets: Vec<Name>,
}

struct ServedListener<'a> {
    spec: &'a Listener,
    host: Host,
    report: ListenerReport,
    routes: BTreeSet<Key>,
}

impl<'a> ServedGateway<'a> {
    pub(super) fn new(
        gateway: &'a Object<Gateway>,
        class: &Result<Placement, Objection>,
        resources: &Resources,
        settings: &Settings,
    ) -> Self {
        let source = Source::new(Kind::Gateway, &gateway.metadata);
        let spec = &gateway.spec;
        let placed = if spec.infrastructure.parameters_ref.is_some() {
            Err(Objection::new("InvalidParameters", "a Gateway cannot have parameters"))
        } else {
            class.clone().and_then(|class| Placement::of_gateway(gateway, &class, resources, settings))
        };
        let listeners = spec.listeners.iter().map(|listener| {
            let accepted = check(listener, spec, settings);
            ServedListener::new(listener, accepted, &source, resources)
        });
        Self {
            listeners: listeners.collect(),
            source,
            generation: gateway.metadata.generation,
            placement: placed.clone().unwrap_or_default(),
            accepted: placed.map(drop),
        }
    }

    /// Attaches a route to the listeners that its reference selects.
    pub(super) fn attach(
        &mut self,
        source: &Source,
        route: &Route,
        reference: &Reference,
        resources: &Resources,
    ) -> Result<Vec<Attachment>, Objection> {
        if let Err(Objection { message, .. }) = &self.accepted {
            return Err(Objection::new(
                "NoMatchingParent",
                format!("the Gateway is not accepted: {message}"),
            ));
        }
        let mut selected: Vec<_> = (0..self.listeners.len()).collect();
        selected.retain(|index| {
            let listener = self.listeners[*index].spec;
            reference.section_name.as_ref().is_none_or(|name| *name == listener.name)
                && reference.port.is_none_or(|port| port == listener.port)
        });
        if selected.is_empty() {
            return Err(Objection::new("NoMatchingParent", "the Gateway has no such listener"));
        }
        selected.retain(|index| self.listeners[*index].admits(source, &self.source, resources));
        if selected.is_empty() {
            let message = "no accepted listener admits this kind of route from this namespace";
            return Err(Objection::new("NotAllowedByListeners", message));
        }
        let mut attachments = Vec::new();
        for index in selected {
            for host in self.hosts(&self.listeners[index], route) {
                let listener = &mut self.listeners[index];
                listener.routes.insert(source.key());
                let scheme = if listener.spec.protocol == "HTTP" { Scheme::Http } else { Scheme::Https };
                attachments.push(Attachment { host, scheme, secrets: listener.report.secrets.clone() });
            }
        }
        if attachments.is_empty() {
            let message =
                "the listeners have none of the route's hosts, or a more specific listener has them";
            return Err(Objection::new("NoMatchingListenerHostname", message));
        }
        Ok(attachments)
    }

    /// Returns the hosts of a route that belong to a listener, and not to a more specific one.
    fn hosts(&self, listener: &ServedListener<'_>, route: &Route) -> Vec<Host> {
        let wanted = route.hostnames.iter().map(|name| Host::new(name));
        let wanted = wanted.chain(route.hostnames.is_empty().then_some(Host::ANY));
        let is_taken = |host: &Host| {
            self.listeners.iter().any(|other| {
                other.spec.port == listener.spec.port
                    && other.report.accepted.is_ok()
                    && other.host.covers(host)
                    && !other.host.covers(&listener.host)
            })
        };
        wanted.filter_map(|host| host.intersection(&listener.host)).filter(|host| !is_taken(host)).collect()
    }

    /// Returns the hosts that its accepted listeners name.
    pub(super) fn listener_hosts(&self, resources: &Resources) -> Vec<ListenerHost> {
        let accepted =
            self.listeners.iter().filter(|one| self.accepted.is_ok() && one.report.accepted.is_ok());
        let hosts = accepted.filter(|one| !one.host.is_any()).map(|listener| {
            let namespaces = resources.namespaces.keys().map(|name| &name.name);
            let admitted =
                namespaces.filter(|namespace| listener.admits_namespace(namespace, &self.source, resources));
            ListenerHost {
                gateway: self.source.clone(),
                host: listener.host.clone(),
                has_tls: listener.spec.protocol != "HTTP",
                namespaces: (listener.spec.allowed_routes.namespaces.from != "All")
                    .then(|| admitted.cloned().collect()),
            }
        });
        hosts.collect()
    }

    pub(super) fn certificates_for_any_host(&self) -> impl Iterator<Item = HostCertificate> {
        let listeners = self.listeners.iter().filter(|one| self.accepted.is_ok() && one.host.is_any());
        listeners.flat_map(|listener| &listener.report.secrets).map(|secret| HostCertificate {
            source: self.source.clone(),
            host: Host::ANY,
            secret: secret.clone(),
            claimant: None,
        })
    }

    pub(super) fn report(self, reports: &mut Reports) {
        let listeners = self.listeners.into_iter();
        let listeners =
            listeners.map(|one| ListenerReport { attached_routes: one.routes.len(), ..one.report });
        let details = Details::Gateway { accepted: self.accepted, listeners: listeners.collect() };
        reports.add(self.source.clone(), self.generation, details);
        reports.place(&self.source, self.placement.listener);
    }
}

impl<'a> ServedListener<'a> {
    fn new(spec: &'a Listener, accepted: Verdict, gateway: &Source, resources: &Resources) -> Self {
        let possible: &[Kind] = match spec.protocol.as_str() {
            _ if accepted.is_err() => &[],
            "TLS" => &[Kind::TlsRoute],
            _ => &[Kind::HttpRoute, Kind::GrpcRoute],
        };
        let wanted = &spec.allowed_routes.kinds;
        let is_wanted =
            |kind: &Kind| wanted.is_empty() || wanted.iter().any(|one| one.is(GROUP, kind.name()));
        let is_possible = |one: &Reference| possible.iter().any(|kind| one.is(GROUP, kind.name()));
        let mut secrets = Vec::new();
        let mut resolved = Ok(());
        if spec.protocol == "HTTPS" && accepted.is_ok() {
            for reference in &spec.tls.certificate_refs {
                match secret(reference, gateway, resources) {
                    Ok(name) => secrets.push(name),
                    Err(objection) => resolved = resolved.and(Err(objection)),
                }
            }
        }
        let programmed = accepted.clone().and(resolved.clone());
        if accepted.is_ok() && !wanted.iter().all(is_possible) {
            let message =
                format!("a listener for {} cannot have all of these kinds of routes", spec.protocol);
            resolved = resolved.and(Err(Objection::new("InvalidRouteKinds", message)));
        }
        let report = ListenerReport {
            name: spec.name.clone(),
            kinds: possible.iter().copied().filter(is_wanted).collect(),
            attached_routes: 0,
            secrets,
            accepted,
            resolved,
            programmed: programmed.map_err(|objection| Objection { reason: "Invalid", ..objection }),
        };
        Self { spec, host: Host::new(&spec.hostname), report, routes: BTreeSet::new() }
    }

    fn admits(&self, route: &Source, gateway: &Source, resources: &Resources) -> bool {
        self.report.kinds.contains(&route.kind)
            && self.admits_namespace(route.namespace(), gateway, resources)
    }

    fn admits_namespace(&self, namespace: &str, gateway: &Source, resources: &Resources) -> bool {
        let allowed = &self.spec.allowed_routes.namespaces;
        match allowed.from.as_str() {
            "All" => true,
            "" | "Same" => namespace == gateway.namespace(),
            "Selector" => {
                allowed.selector.as_ref().zip(resources.namespace(namespace)).is_some_and(
                    |(selector, namespace)| selects(selector, namespace.metadata.labels.as_ref()),
                )
            }
            _ => false,
        }
    }
}

fn check(listener: &Listener, gateway: &Gateway, settings: &Settings) -> Verdict {
    let protocol = listener.protocol.as_str();
    let is_passthrough = |listener: &Listener| listener.tls.mode == "Passthrough";
    let is_mixed = gateway.listeners.iter().any(|other| {
        other.protocol == "TLS"
            && other.port == listener.port
            && is_passthrough(other) != is_passthrough(listener)
    });
    let port = match protocol {
        "HTTP" => settings.http_port,
        "TLS" if is_mixed => {
            let message = "the TLS listeners of a port must all have the mode Passthrough";
            return Err(Objection::new("ProtocolConflict", message));
        }
        "TLS" if !is_passthrough(listener) => {
            return Err(Objection::unsupported("TLS with the mode Terminate"));
        }
        "HTTPS" if gateway.tls.frontend.is_some() => {
            return Err(Objection::unsupported("the validation of client certificates"));
        }
        "HTTPS" | "TLS" => settings.https_port,
        _ => return Err(Objection::new("UnsupportedProtocol", "expected the protocol HTTP, HTTPS or TLS")),
    };
    if listener.port == port {
        Ok(())
    } else {
        Err(Objection::new("PortUnavailable", format!("the nodes accept {protocol} only on port {port}")))
    }
}

fn secret(reference: &Reference, gateway: &Source, resources: &Resources) -> Result<Name, Objection> {
    let name = reference.name_from(&gateway.name.namespace);
    if !reference.is("", "Secret") {
        return Err(Objection::new("InvalidCertificateRef", format!("{name} must be a Secret")));
    }
    if !resources.may_refer(gateway, Kind::Secret, &name) {
        return Err(Objection::new(
            "RefNotPermitted",
            format!("no ReferenceGrant permits the Secret {name}"),
        ));
    }
    match resources.key_pair(&name) {
        Ok(_) => Ok(name),
        Err(error) => Err(Objection::new("InvalidCertificateRef", format!("the Secret {name} {error}"))),
    }
}

pub(super) fn selects(selector: &LabelSelector, labels: Option<&BTreeMap<String, String>>) -> bool {
    let label = |key: &String| labels.and_then(|labels| labels.get(key));
    selector.match_labels.iter().flatten().all(|(key, value)| label(key) == Some(value))
        && selector.match_expressions.iter().flatten().all(|expression| {
            let value = label(&expression.key);
            let is_listed = expression.values.iter().flatten().any(|listed| Some(listed) == value);
            match expression.operator.as_str() {
                "In" => is_listed,
                "NotIn" => !is_listed,
                "Exists" => value.is_some(),
                "DoesNotExist" => value.is_none(),
                _ => false,
            }
        })
}
