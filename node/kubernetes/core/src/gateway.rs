//! Translates the resources of the Gateway API: which routes attach to which listeners, and for which hosts.

mod backends;
mod filters;
mod foreign_policies;
mod listeners;
mod rules;

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_policy::policy::ListenerName;

use self::backends::Backends;
use self::listeners::{Attachment, ServedGateway};
use crate::gateway_api::{GROUP, Object, Route};
use crate::model::{Host, HostCertificate, Kind, Name, Passthrough, Routings, Scheme, Source, Table};
use crate::placement::Placement;
use crate::report::{Details, Objection, ParentReport, Reports};
use crate::resources::Resources;
use crate::settings::Settings;

pub(crate) fn translate(
    resources: &Resources,
    settings: &Settings,
    routings: &mut Routings,
    reports: &mut Reports,
) {
    let classes = translate_classes(resources, settings, reports);
    let gateways = resources.gateways.iter().filter_map(|(name, gateway)| {
        let class = classes.get(gateway.spec.class.as_str())?;
        Some((name, ServedGateway::new(gateway, class, resources, settings)))
    });
    let mut translator =
        Translator { resources, gateways: gateways.collect(), backends: Backends::new(resources, settings) };
    for (kind, routes) in &resources.routes {
        for route in routes.values() {
            translator.translate_route(&Source::new(*kind, &route.metadata), route, routings, reports);
        }
    }
    translator.backends.report(reports);
    for gateway in translator.gateways.into_values() {
        let routing = routings.entry(gateway.placement.listener).or_default();
        routing.listener_hosts.extend(gateway.listener_hosts(resources));
        if settings.allow_any_host {
            routing.certificates.extend(gateway.certificates_for_any_host());
        }
        gateway.report(reports);
    }
}

/// Returns where each class of this controller is served, or why it is not accepted.
fn translate_classes<'a>(
    resources: &'a Resources,
    settings: &Settings,
    reports: &mut Reports,
) -> BTreeMap<&'a str, Result<Placement, Objection>> {
    let mut classes = BTreeMap::new();
    for (name, class) in &resources.gateway_classes {
        if class.spec.controller_name == settings.controller_name {
            let accepted = match class.spec.parameters_ref {
                Some(_) => Err(Objection::new("InvalidParameters", "the class cannot have parameters")),
                None => Placement::of_class(&class.metadata, settings),
            };
            let source = Source::new(Kind::GatewayClass, &class.metadata);
            reports.add(source, class.metadata.generation, Details::Class(accepted.clone().map(drop)));
            classes.insert(name.name.as_str(), accepted);
        }
    }
    classes
}

struct Translator<'a> {
    resources: &'a Resources,
    gateways: BTreeMap<&'a Name, ServedGateway<'a>>,
    backends: Backends<'a>,
}

impl Translator<'_> {
    fn translate_route(
        &mut self,
        source: &Source,
        route: &Object<Route>,
        routings: &mut Routings,
        reports: &mut Reports,
    ) {
        let mut parents = Vec::new();
        let mut gateways = BTreeSet::new();
        let mut hosts = BTreeMap::<(Option<ListenerName>, Host), BTreeSet<Scheme>>::new();
        for reference in route.spec.parent_refs.iter().filter(|parent| parent.is(GROUP, "Gateway")) {
            let name = reference.name_from(&source.name.namespace);
            let Some(gateway) = self.gateways.get_mut(&name) else { continue };
            let attached = gateway.attach(source, &route.spec, reference, self.resources);
            let listener = gateway.placement.listener;
            let routing = routings.entry(listener).or_default();
            for Attachment { host, scheme, secrets } in attached.iter().flatten() {
                hosts.entry((listener, host.clone())).or_default().insert(*scheme);
                gateways.insert(name.clone());
                routing.attached_namespaces.push((name.namespace.clone(), source.name.namespace.clone()));
                routing.certificates.extend(secrets.iter().map(|secret| HostCertificate {
                    source: gateway.source.clone(),
                    host: host.clone(),
                    secret: secret.clone(),
                    claimant: Some(source.name.namespace.clone()),
                }));
            }
            parents.push((reference, attached.map(drop)));
        }
        if parents.is_empty() {
            return;
        }
        let mut translated = rules::translate(source, &route.spec, &gateways, &mut self.backends);
        let objection = foreign_policies::objection(source, route, self.resources);
        if objection.is_some() {
            translated.close();
        }
        for ((listener, host), schemes) in hosts {
            let routing = routings.entry(listener).or_default();
            if source.kind == Kind::TlsRoute {
                let (source, shares) = (source.clone(), translated.shares.clone());
                routing.passthroughs.push(Passthrough {
                    source,
                    host,
                    shares,
                    challenges: None,
                    tenant: Table::new(),
                });
                continue;
            }
            routing.rules.extend(translated.rules.iter().cloned().map(|mut rule| {
                rule.host = host.clone();
                rule.condition.scheme = if schemes.len() == 1 { schemes.first().copied() } else { None };
                rule
            }));
        }
        let parents = parents.into_iter().map(|(reference, attached)| ParentReport {
            reference: reference.clone(),
            accepted: attached.and_then(|()| translated.accepted.clone()),
            resolved: translated.resolved.clone(),
            partly_invalid: translated.partly_invalid.clone(),
        });
        reports.add(source.clone(), route.metadata.generation, Details::Route(parents.collect()));
        if let Some(objection) = objection {
            reports.refuse(source, objection);
        }
    }
}
