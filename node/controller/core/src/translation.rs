//! Translates all resources of a cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::hosts::Hosts;
use crate::model::Routing;
use crate::report::{Details, Key, Objection, Report, Reports};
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
}

impl Translation {
    /// Returns the canaries whose statuses depend on one of these resources.
    pub fn canaries_of(&self, mains: &[Key]) -> Vec<Key> {
        let depends = |report: &Report| report.mains.iter().any(|main| mains.contains(main));
        self.reports.iter().filter(|(_, report)| depends(report)).map(|(key, _)| key.clone()).collect()
    }
}

pub fn translate(resources: &Resources, settings: &Settings) -> Translation {
    let mut routing = Routing::default();
    let mut reports = Reports::default();
    gateway::translate(resources, settings, &mut routing, &mut reports);
    ingress::translate(resources, settings, &mut routing);
    for source in &routing.ingresses {
        let generation =
            resources.ingresses.get(&source.name).and_then(|ingress| ingress.metadata.generation);
        reports.add(source.clone(), generation, Details::Ingress);
    }
    for (canary, main) in routing.canaries.drain(..) {
        reports.add_main(&canary, main);
    }
    for note in routing.notes.drain(..) {
        reports.note(&note.source, Objection::new(note.reason, note.message));
    }
    let mut hosts = Hosts::group(&mut routing, resources, settings, &mut reports);
    certificates::assign(&routing.certificates, &mut hosts, resources, settings, &mut reports);
    let tenants = hosts.tenants.into_values().map(|tenant| (tenant.id.clone(), Arc::new(tenant)));
    Translation { tenants: tenants.collect(), reports: reports.0 }
}
