//! Translates all resources of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_policy::policy::ListenerName;

use crate::hosts::Hosts;
use crate::model::{Routing, Routings};
use crate::report::{Key, Objection, Report, Reports};
use crate::resources::Resources;
use crate::settings::Settings;
use crate::tenant::Tenant;
use crate::{certificates, gateway, ingress};

#[derive(Debug, Default)]
pub struct Translation {
    /// By their ids.
    pub tenants: BTreeMap<String, Arc<Tenant>>,
    /// One for each resource that is the controller's.
    pub reports: BTreeMap<Key, Report>,
    /// Those of the named listeners.
    pub addresses: BTreeMap<ListenerName, Vec<String>>,
}

impl Translation {
    /// Returns the canaries whose statuses depend on one of these resources.
    pub fn canaries_of(&self, mains: &[Key]) -> Vec<Key> {
        let depends = |report: &Report| report.mains.iter().any(|main| mains.contains(main));
        self.reports.iter().filter(|(_, report)| depends(report)).map(|(key, _)| key.clone()).collect()
    }
}

/// Translates the resources of each listener separately, so that none gets a rule or a certificate of another.
pub fn translate(resources: &Resources, settings: &Settings) -> Translation {
    let listeners = settings.listeners.keys().copied().map(Some).chain([None]);
    let mut routings: Routings = listeners.map(|listener| (listener, Routing::default())).collect();
    let mut reports = Reports::default();
    gateway::translate(resources, settings, &mut routings, &mut reports);
    ingress::report_all(resources, settings, &mut reports);
    for (listener, routing) in &mut routings {
        ingress::translate(resources, &settings.at(*listener), routing);
        for (canary, main) in routing.canaries.drain(..) {
            reports.add_main(&canary, main);
        }
        for note in routing.notes.drain(..) {
            reports.note(&note.source, Objection::new(note.reason, note.message));
        }
    }
    let mut tenants = BTreeMap::new();
    for (listener, mut routing) in routings {
        let settings = &settings.at(listener);
        let mut hosts = Hosts::group(&mut routing, resources, settings, &mut reports);
        certificates::assign(&routing.certificates, &mut hosts, resources, settings, &mut reports);
        tenants.extend(hosts.tenants.into_values().map(|tenant| (tenant.id.clone(), Arc::new(tenant))));
    }
    let addresses = settings.listeners.iter().map(|(name, addresses)| (*name, addresses.resolve(resources)));
    Translation { tenants, reports: reports.0, addresses: addresses.collect() }
}
