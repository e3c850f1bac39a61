//! Faults that replace the clock, the DNS name or a file of a node, and restore what they covered.

use std::io;

use super::ActiveFault;
use super::layers::Uncovered;
use crate::plan::FIRST_VERSION;
use crate::run::documents;
use crate::run::truth::{Component, DocumentChange};
use crate::scenario::{GeoFault, Rules};

impl ActiveFault {
    pub(super) fn replace_clock(&self, node: &String, drift_ppm: i32) -> io::Result<()> {
        self.replaced.clocks.cover(node, self.number, drift_ppm);
        self.drift(node, drift_ppm)
    }

    pub(super) fn replace_name(&self, node: &String, to: &[String]) -> io::Result<()> {
        self.replaced.names.cover(node, self.number, to.to_vec());
        self.context.driver.rename(node, to)
    }

    pub(super) fn replace_geo(&self, node: &String, how: GeoFault) -> io::Result<()> {
        self.replaced.geo.cover(node, self.number, how);
        self.context.driver.put_geo(node, Some(how))
    }

    pub(super) fn replace_document(&self, node: &str, tenant: &str, rules: &Rules) -> io::Result<()> {
        self.replaced.documents.cover(&(node.to_owned(), tenant.to_owned()), self.number, rules.clone());
        self.publish(node, tenant, rules)
    }

    fn drift(&self, node: &str, ppm: i32) -> io::Result<()> {
        self.context.driver.drift(node, ppm)?;
        self.update_process(node, |life, now| life.drift(ppm, now));
        Ok(())
    }

    pub(super) fn restore_clock(&self, node: &String) -> io::Result<()> {
        match self.replaced.clocks.uncover(node, self.number) {
            Uncovered::Nothing => Ok(()),
            Uncovered::Older(ppm) => self.drift(node, ppm),
            Uncovered::Bottom => self.drift(node, 0),
        }
    }

    pub(super) fn restore_name(&self, node: &String) -> io::Result<()> {
        match self.replaced.names.uncover(node, self.number) {
            Uncovered::Nothing => Ok(()),
            Uncovered::Older(to) => self.context.driver.rename(node, &to),
            Uncovered::Bottom => self.context.driver.rename(node, std::slice::from_ref(node)),
        }
    }

    pub(super) fn restore_geo(&self, node: &String) -> io::Result<()> {
        let how: Option<GeoFault> = match self.replaced.geo.uncover(node, self.number) {
            Uncovered::Nothing => return Ok(()),
            Uncovered::Older(how) => Some(how),
            Uncovered::Bottom => None,
        };
        self.context.driver.put_geo(node, how)
    }

    pub(super) fn restore_document(&self, node: &str, tenant: &str) -> io::Result<()> {
        let key = (node.to_owned(), tenant.to_owned());
        let rules = match self.replaced.documents.uncover(&key, self.number) {
            Uncovered::Nothing => None,
            Uncovered::Older(rules) => Some(rules),
            Uncovered::Bottom => self.context.scenario.rules.get(tenant).cloned(),
        };
        rules.map_or(Ok(()), |rules| self.publish(node, tenant, &rules))
    }

    /// Writes a tenant document to a node's disk, with a higher version than all earlier ones.
    fn publish(&self, node: &str, tenant: &str, rules: &Rules) -> io::Result<()> {
        let version = self.replaced.next_version();
        let Some(plan) = self.context.scenario.fleet.tenant(tenant) else { return Ok(()) };
        self.context.driver.put_document(node, &rules.applied_to(plan), version)?;
        let change = DocumentChange { node, tenant, version, rules, at: self.context.now() };
        self.context.truth.borrow_mut().document_replaced(&change);
        Ok(())
    }

    /// Resets a node's disk to the files that an operator created, without those that faults have
    /// replaced.
    pub(super) fn lose_disk(&self, node: &str) -> io::Result<()> {
        self.context.driver.lose_disk(node)?;
        let mut truth = self.context.truth.borrow_mut();
        let now = self.context.now();
        documents::forget(&self.context, node);
        self.replaced.geo.clear(&node.to_owned());
        truth.mark_repaired(&Component::Geo(node.to_owned()), now);
        for (tenant, rules) in &self.context.scenario.rules {
            self.replaced.documents.clear(&(node.to_owned(), tenant.clone()));
            truth.mark_repaired(&Component::Document(node.to_owned(), tenant.clone()), now);
            truth.document_replaced(&DocumentChange { node, tenant, version: FIRST_VERSION, rules, at: now });
        }
        Ok(())
    }
}
