//! Translates all resources of a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_policy::policy::ListenerName;

use crate::hosts::Hosts;
use crate::memory::Memory;
use crate::model::{Host, Kind, Routing, Routings, Source};
use crate::ownership::{Input, Ownership};
use crate::report::{Key, Objection, Report, Reports};
use crate::resources::Resources;
use crate::settings::Settings;
use crate::tenant::Tenant;
use crate::{certificates, gateway, ingress, installation};

#[derive(Debug, Default)]
pub struct Translation {
    /// By their ids.
    pub tenants: BTreeMap<String, Arc<Tenant>>,
    /// One for each resource that is the controller's.
    pub reports: BTreeMap<Key, Report>,
    /// Those of the named listeners.
    pub addresses: BTreeMap<ListenerName, Vec<String>>,
    /// For the next translation.
    pub memory: Memory,
}

impl Translation {
    /// Returns the canaries whose statuses depend on one of these resources.
    pub fn canaries_of(&self, mains: &[Key]) -> Vec<Key> {
        let depends = |report: &Report| report.mains.iter().any(|main| mains.contains(main));
        self.reports.iter().filter(|(_, report)| depends(report)).map(|(key, _)| key.clone()).collect()
    }
}

/// Translates resources of which nothing has been published.
pub fn translate(resources: &Resources, settings: &Settings) -> Translation {
    translate_after(resources, settings, &Memory::default(), Duration::ZERO)
}

/// Translates the resources of each listener separately, so that none gets a rule or a certificate of another.
pub fn translate_after(
    resources: &Resources,
    settings: &Settings,
    memory: &Memory,
    now: Duration,
) -> Translation {
    let input = Input { resources, settings, memory, now };
    let (mut routings, mut reports) = read(resources, settings, &BTreeMap::new());
    let mut ownership = Ownership::decide(input, &mut routings, &mut reports);
    // An Ingress changes the meaning of the others on its host, for example with `tls`. A refused one must not.
    if ownership.refused.values().flatten().any(|source| source.kind == Kind::Ingress) {
        (routings, reports) = read(resources, settings, &ownership.refused);
        ownership = Ownership::decide(input, &mut routings, &mut reports);
    }
    let mut tenants = BTreeMap::<String, Arc<Tenant>>::new();
    let mut memory = Memory::default();
    for (listener, routing) in routings {
        let settings = &settings.at(listener);
        let accepted = ownership.accepted.remove(&listener).unwrap_or_default();
        let mut hosts = Hosts::group(accepted, &ownership, settings, &mut reports);
        certificates::assign(&routing.certificates, &mut hosts, &mut memory, &mut reports);
        for tenant in hosts.tenants.values_mut() {
            ingress::separate_authorities(tenant, &mut reports);
        }
        installation::apply(hosts.tenants.values_mut(), resources, settings);
        tenants.extend(hosts.tenants.into_values().map(|tenant| (tenant.id.clone(), Arc::new(tenant))));
    }
    let unclosed: BTreeSet<_> = tenants.values().flat_map(|tenant| tenant.unclosed_sources()).collect();
    for source in unclosed {
        reports.amend(
            source,
            ingress::CLOSED,
            "; but requests that match a path of another namespace go there",
        );
    }
    memory.tenures = ownership.tenures;
    let addresses = settings.listeners.iter().map(|(name, addresses)| (*name, addresses.resolve(resources)));
    Translation { tenants, reports: reports.0, addresses: addresses.collect(), memory }
}

/// Returns what the resources ask for.
fn read(
    resources: &Resources,
    settings: &Settings,
    refused: &BTreeMap<Host, BTreeSet<Source>>,
) -> (Routings, Reports) {
    let listeners = settings.listeners.keys().copied().map(Some).chain([None]);
    let mut routings: Routings = listeners.map(|listener| (listener, Routing::default())).collect();
    let mut reports = Reports::default();
    gateway::translate(resources, settings, &mut routings, &mut reports);
    ingress::report_all(resources, settings, &mut reports);
    for (listener, routing) in &mut routings {
        routing.refused.clone_from(refused);
        ingress::translate(resources, &settings.at(*listener), routing);
        for (canary, main) in routing.canaries.drain(..) {
            reports.add_main(&canary, main);
        }
        for note in routing.notes.drain(..) {
            reports.note(&note.source, Objection::new(note.reason, note.message));
        }
    }
    (routings, reports)
}
