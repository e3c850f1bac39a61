//! Mirrors the endpoint slices of a namespace or cluster, and reports the services that they change.

use std::collections::BTreeSet;
use std::sync::Arc;

use graticule_node_policy::policy::{Registry, Service};
use graticule_node_routing::pool::SourceReport;

use crate::protocols::ResponseError;

mod messages;
mod slices;

pub(crate) use messages::{Event, EventLines, list_target, watch_target};
pub(crate) use slices::Slices;

/// The state of one list and watch. It has all slices, so that a further service needs no query.
#[derive(Debug, Default)]
pub(crate) struct Mirror {
    /// `None` until the first list is complete.
    slices: Option<Slices>,
    /// Why no watch is open.
    error: Option<Arc<str>>,
    services: BTreeSet<Arc<Service>>,
    unreported: BTreeSet<Arc<Service>>,
}

impl Mirror {
    pub(crate) fn add(&mut self, service: Arc<Service>) {
        self.unreported.insert(Arc::clone(&service));
        self.services.insert(service);
    }

    /// Returns whether other services remain.
    pub(crate) fn remove(&mut self, service: &Service) -> bool {
        self.unreported.remove(service);
        self.services.remove(service);
        !self.services.is_empty()
    }

    /// Replaces all slices by a complete list. Returns the previous ones, which take a while to free.
    pub(crate) fn handle_list(&mut self, slices: Slices) -> Option<Slices> {
        self.unreported.clone_from(&self.services);
        self.slices.replace(slices)
    }

    /// Applies an event of the watch. After an error, the slices must be listed again.
    pub(crate) fn handle_event(&mut self, event: Event) -> Result<(), ResponseError> {
        let Some(slices) = &mut self.slices else { return Ok(()) };
        for name in slices.apply(event)?.into_iter().flatten() {
            let first = Service { registry: Registry::Kubernetes, name, selector: None };
            let ports =
                self.services.range::<Service, _>(&first..).take_while(|service| service.name == first.name);
            self.unreported.extend(ports.cloned());
        }
        Ok(())
    }

    /// Records why the list or watch has failed, or with `None` that a watch is open. Returns whether that is new.
    pub(crate) fn set_error(&mut self, error: Option<Arc<str>>) -> bool {
        let is_new = self.error != error;
        if is_new {
            self.error = error;
            self.unreported.clone_from(&self.services);
        }
        is_new
    }

    /// Returns the resource version at which a watch continues.
    pub(crate) fn version(&self) -> &str {
        self.slices.as_ref().map_or("", Slices::version)
    }

    /// Returns the next service that may have changed.
    pub(crate) fn poll_report(&mut self) -> Option<(Arc<Service>, SourceReport)> {
        if self.slices.is_none() && self.error.is_none() {
            return None;
        }
        let service = self.unreported.pop_first()?;
        let mut report = match &self.slices {
            Some(slices) => slices.report(&service),
            None => SourceReport::default(),
        };
        report.error = self.error.clone().or(report.error);
        Some((service, report))
    }
}

#[cfg(test)]
mod tests;
