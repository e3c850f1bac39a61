//! Says what would become of Ingresses and routes if their classes were the controller's.

mod adoption;
mod assumptions;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

pub use self::upgrade::withdrawals;
use crate::dry_run;
use crate::gateway_api::{GROUP, Route};
use crate::ingress::{DIFFERENT, NOT_SERVED, class_of, differences};
use crate::model::{Kind, Name, Table};
use crate::nginx::{NginxConfig, Support, annotation, flag};
use crate::report::{CONTESTED, Details, Key, Objection, Report};
use crate::resources::Resources;
use crate::salvage::Salvage;
use crate::settings::Settings;
use crate::tenant::Tenant;
use crate::translation::translate;

/// What is checked.
#[derive(Debug, Default)]
pub struct PreviewInput {
    pub resources: Resources,
    pub settings: Settings,
    /// The classes of Ingresses and Gateways; empty for all.
    pub classes: Vec<String>,
    /// The `ConfigMap` of ingress-nginx, if it does not have the usual name.
    pub config_map: Option<Name>,
    /// Other vendors' policies for a resource that are not known to restrict access, each as its kind and name.
    pub foreign_policies: BTreeMap<Key, BTreeSet<String>>,
}

#[derive(Debug, Default)]
pub struct Preview {
    /// One for each Ingress and route.
    pub subjects: BTreeMap<Key, Subject>,
    /// What the findings assume, and what concerns no single resource.
    pub remarks: BTreeSet<String>,
}

#[derive(Debug)]
pub struct Subject {
    pub class: Option<String>,
    pub findings: BTreeSet<Objection>,
}

impl Preview {
    pub fn of(mut input: PreviewInput) -> Self {
        let mut preview = Self::default();
        preview.select(&mut input);
        let PreviewInput { mut resources, mut settings, config_map, .. } = input;
        "local".clone_into(&mut settings.region);
        assumptions::complete(&mut resources);
        adoption::adopt_all(&mut resources, &mut settings, &mut preview.remarks);
        let translation = translate(&resources, &settings);
        for (key, report) in &translation.reports {
            preview.add_report(key, report);
        }
        for tenant in translation.tenants.values() {
            preview.add_refusals(tenant);
        }
        if resources.ingresses.values().any(asks_for_firewall) {
            preview.remarks.insert(
                "ModSecurity needs a firewall engine: set the chart's `waf.enabled`, or paths that block get 503."
                    .to_owned(),
            );
        }
        if !resources.ingresses.is_empty() {
            preview.compare_with_nginx(&resources, &settings, config_map.as_ref());
        }
        preview
    }

    /// Makes subjects of the resources of the wanted classes, and removes the others.
    fn select(&mut self, input: &mut PreviewInput) {
        let PreviewInput { resources, classes, foreign_policies, .. } = input;
        let is_wanted = |class: &str| classes.is_empty() || classes.iter().any(|wanted| wanted == class);
        if resources.is_partial && classes.is_empty() {
            assumptions::add_gateways(resources, &mut self.remarks);
        }
        resources.ingresses.retain(|_, ingress| class_of(ingress).is_none_or(is_wanted));
        resources.gateways.retain(|_, gateway| is_wanted(&gateway.spec.class));
        for (name, ingress) in &resources.ingresses {
            let subject = Subject { class: class_of(ingress).map(str::to_owned), findings: BTreeSet::new() };
            self.subjects.insert((Kind::Ingress, name.clone()), subject);
        }
        for (kind, routes) in &resources.routes {
            for (name, route) in routes {
                let key = (*kind, name.clone());
                let subject =
                    Subject::of_route(&key, &route.spec, resources, foreign_policies, classes.is_empty());
                self.subjects.extend(subject.map(|subject| (key, subject)));
            }
        }
    }

    fn add(&mut self, key: &Key, findings: impl IntoIterator<Item = Objection>) {
        if let Some(subject) = self.subjects.get_mut(key) {
            subject.findings.extend(findings);
        }
    }

    fn add_report(&mut self, key: &Key, report: &Report) {
        self.add(key, report.notes().filter(|note| note.reason != CONTESTED).cloned());
        match &report.details {
            Details::Route(parents) => {
                for parent in parents.iter().cloned() {
                    self.add(
                        key,
                        [parent.accepted.err(), parent.resolved.err(), parent.partly_invalid]
                            .into_iter()
                            .flatten(),
                    );
                }
            }
            Details::Gateway { listeners, .. } => {
                let errors = listeners.iter().filter_map(|listener| listener.programmed.as_ref().err());
                self.remarks.extend(
                    errors
                        .chain(report.notes())
                        .map(|error| format!("{}: {}.", report.source, error.message)),
                );
            }
            Details::Ingress | Details::Class(_) | Details::Policy { .. } => {}
        }
    }

    /// Adds the rules that nodes would refuse whatever their plan. Returns the document in which those are closed.
    fn add_refusals(&mut self, tenant: &Tenant) -> Table {
        let mut salvage = Salvage::new(tenant);
        while let Some(document) = salvage.trial() {
            salvage.conclude(
                dry_run::read(with_assumed_users(document)).err().map(|refusal| refusal.to_string()),
            );
        }
        let document = salvage.document();
        for (source, reason) in salvage.into_refusals() {
            let message = format!("the nodes refuse a rule for {}: {reason}", tenant.host);
            self.add(&source.key(), [Objection::new("UnsupportedValue", message)]);
        }
        document
    }

    fn compare_with_nginx(&mut self, resources: &Resources, settings: &Settings, named: Option<&Name>) {
        let mut configs = Vec::new();
        for (name, map) in &resources.config_maps {
            if named.map_or_else(|| is_of_nginx(&map.metadata), |named| named == name) {
                let config = NginxConfig::new(map.data.clone().unwrap_or_default());
                let keys = config.keys(Support::Elsewhere).collect::<Vec<_>>().join(", ");
                if !keys.is_empty() {
                    self.remarks.insert(format!(
                        "Compare these keys of the ConfigMap {name} with your nodes and plans: {keys}."
                    ));
                }
                if config.trusts_proxies() {
                    self.remarks.insert(format!(
                        "The ConfigMap {name} takes the addresses of clients from a proxy. Unless your nodes trust that proxy, source ranges admit or refuse all its clients alike."
                    ));
                }
                configs.push((label(&map.metadata, INSTANCE), config));
            }
        }
        if configs.is_empty() {
            self.remarks.insert(
                "No ConfigMap of ingress-nginx was read; include it, or name it with --config-map."
                    .to_owned(),
            );
            configs.push((None, settings.nginx_defaults.clone().unwrap_or_default()));
        }
        // A class has the label of its release. If none matches, any of them may serve the Ingress.
        let configs_of = |ingress: &Ingress| {
            let class =
                class_of(ingress).and_then(|class| resources.ingress_classes.get(&Name::new("", class)));
            let release = class.and_then(|class| label(&class.metadata, INSTANCE));
            let is_known = release.is_some() && configs.iter().any(|(own, _)| *own == release);
            configs
                .iter()
                .filter(|(own, _)| !is_known || *own == release)
                .map(|(_, config)| config)
                .collect::<Vec<_>>()
        };
        for listener in settings.listeners.keys().copied().map(Some).chain([None]) {
            for note in differences(resources, &settings.at(listener), configs_of) {
                self.add(&note.source.key(), [Objection::new(note.reason, note.message)]);
            }
        }
        self.remarks.insert(GENERAL_DIFFERENCES.to_owned());
    }
}

impl Subject {
    /// Returns what a translation passes over, or `None` if the route is only for a mesh or for other classes.
    fn of_route(
        key: &Key,
        route: &Route,
        resources: &Resources,
        policies: &BTreeMap<Key, BTreeSet<String>>,
        has_all_classes: bool,
    ) -> Option<Self> {
        let namespace = &key.1.namespace;
        let (mut class, mut findings) = (None, BTreeSet::new());
        let mut targets = vec![key.clone()];
        for parent in route.parent_refs.iter().filter(|parent| parent.kind.as_deref() != Some("Service")) {
            let name = parent.name_from(namespace);
            if !parent.is(GROUP, "Gateway") {
                findings.insert(Objection::new(NOT_SERVED, format!("the parent {name} must be a Gateway")));
            } else if let Some(gateway) = resources.gateways.get(&name) {
                class = Some(gateway.spec.class.clone());
                targets.push((Kind::Gateway, name));
            } else if has_all_classes {
                findings.insert(Objection::new(NOT_SERVED, format!("the Gateway {name} does not exist")));
            }
        }
        if class.is_none() && (findings.is_empty() || !has_all_classes) {
            return None;
        }
        let mut ignored = Vec::<&str>::new();
        for rule in &route.rules {
            targets.extend(
                rule.backend_refs.iter().map(|backend| (Kind::Service, backend.target.name_from(namespace))),
            );
            ignored.extend(rule.retry.is_some().then_some("`retry`"));
            ignored.extend(rule.session_persistence.is_some().then_some("`sessionPersistence`"));
        }
        // A policy with a selector has a target without a name.
        let selected: Vec<_> =
            targets.iter().map(|(kind, name)| (*kind, Name::new(&name.namespace, ""))).collect();
        ignored.extend(
            targets
                .iter()
                .chain(&selected)
                .filter_map(|target| policies.get(target))
                .flatten()
                .map(String::as_str),
        );
        findings
            .extend(ignored.into_iter().map(|what| Objection::new(DIFFERENT, format!("{what} is ignored"))));
        Some(Self { class: class.filter(|class| !class.is_empty()), findings })
    }
}

/// Returns a document in which each Secret that was not read has a user.
fn with_assumed_users(mut document: Table) -> Table {
    for (name, consumer) in document.get_mut("consumers").and_then(Value::as_object_mut).into_iter().flatten()
    {
        if consumer.get("users").and_then(Value::as_array).is_some_and(Vec::is_empty) {
            consumer["users"] = json!([format!("{name}:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0")]);
        }
    }
    document
}

fn asks_for_firewall(ingress: &Ingress) -> bool {
    let is_set = |name: &str| annotation(&ingress.metadata, name).and_then(flag);
    let has_snippet = annotation(&ingress.metadata, "modsecurity-snippet").is_some();
    is_set("enable-modsecurity").unwrap_or(has_snippet || is_set("enable-owasp-core-rules") == Some(true))
}

fn is_of_nginx(config_map: &ObjectMeta) -> bool {
    let name = config_map.name.as_deref().unwrap_or_default();
    let has_label =
        label(config_map, "app.kubernetes.io/name").is_some_and(|own| own.ends_with("ingress-nginx"));
    name == "nginx-configuration"
        || name.ends_with("-controller") && (has_label || name.contains("ingress-nginx"))
}

fn label<'m>(metadata: &'m ObjectMeta, key: &str) -> Option<&'m str> {
    metadata.labels.as_ref()?.get(key).map(String::as_str)
}

const INSTANCE: &str = "app.kubernetes.io/instance";
const GENERAL_DIFFERENCES: &str = "Unlike nginx, nodes stream request bodies above 1 MiB, pass on `Server` and headers with \
    underscores, send neither `X-Original-Forwarded-*` nor `X-Auth-Request-Redirect`, keep the query and a final slash \
    in redirects, apply `add_header` to all responses, send only browsers to sign in, treat an invalid client \
    certificate like none, and have their own error responses, balancing, retries and idle timeouts. They refuse \
    ambiguous paths, restrict other spellings of a restricted path too, and keep a client's `Authorization` and \
    `Cookie` unless the authorizer sends its own.";
