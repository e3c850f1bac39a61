//! Follows the services that the pools of this region name in their registries, and reports their endpoints.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use graticule_node_policy::policy::{Registry, Service};
use graticule_node_routing::pool::{Payer, ServiceChange, SourceReport};
use graticule_node_runtime::task::{self, Task};
use tokio::sync::mpsc;
use tokio::task::coop::consume_budget;

mod client;
mod context;
mod instances;
pub mod metrics;
mod protocols;
mod registries;

pub use client::file_faults;
pub use context::Discovery;
use registries::kubernetes::Watch;

/// Starts and stops tasks as services are added and removed. Without services, it does nothing.
pub async fn run(discovery: Discovery, mut changes: mpsc::Receiver<Vec<ServiceChange>>) {
    let mut followers =
        Followers { discovery: Rc::new(discovery), services: BTreeMap::new(), watches: BTreeMap::new() };
    while let Some(changes) = changes.recv().await {
        for change in changes {
            match change {
                ServiceChange::Added(service, payer) => followers.add(service, payer),
                ServiceChange::Removed(service) => followers.remove(&service),
            }
            consume_budget().await;
        }
    }
}

/// The running tasks. Only they wait for the queue of reports, because its receiver may be waiting to send changes.
struct Followers {
    discovery: Rc<Discovery>,
    /// The services that are queried one by one.
    services: BTreeMap<Arc<Service>, Task>,
    /// By namespace; `None` for the whole cluster.
    watches: BTreeMap<Option<Box<str>>, Watch>,
}

impl Followers {
    fn add(&mut self, service: Arc<Service>, payer: Payer) {
        let discovery = Rc::clone(&self.discovery);
        let key = Arc::clone(&service);
        if let Some(advice) = discovery.config.missing(service.registry) {
            let reporting = async move { discovery.report(service, SourceReport::unusable(&advice)).await };
            self.services.insert(key, task::spawn("discovery", reporting));
        } else if service.registry == Registry::Kubernetes {
            let watch = self.watches.entry(self.scope(&service));
            watch
                .or_insert_with_key(|namespace| Watch::start(discovery, namespace.clone(), payer))
                .add(service);
        } else {
            self.services
                .insert(key, task::spawn("discovery", registries::follow(discovery, service, payer)));
        }
    }

    fn remove(&mut self, service: &Service) {
        let scope = self.scope(service);
        if self.services.remove(service).is_none()
            && self.watches.get(&scope).is_some_and(|watch| !watch.remove(service))
        {
            self.watches.remove(&scope);
        }
    }

    fn scope(&self, service: &Service) -> Option<Box<str>> {
        self.discovery.config.kubernetes.as_ref().filter(|config| !config.all_namespaces)?;
        service.namespace().map(Box::from)
    }
}
