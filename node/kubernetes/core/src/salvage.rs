//! Finds the rules for which the tenant API refuses a document, so that all others can be published.
//!
//! It tries halves of the rules with dry runs, the oldest first. That needs no knowledge of what documents and plans
//! permit, and blames the later of two rules that cannot be together.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::model::{Source, Table};
use crate::tenant::{Extent, Tenant};

#[derive(Debug)]
pub struct Salvage<'a> {
    tenant: &'a Tenant,
    /// These make a document that is known to be accepted.
    extents: Vec<Extent>,
    /// The last is next.
    trials: Vec<(Range<usize>, Extent)>,
    refused: BTreeMap<Source, String>,
}

impl<'a> Salvage<'a> {
    /// Begins without any rule. The caller must check that [`Self::document`] is accepted.
    pub fn new(tenant: &'a Tenant) -> Self {
        let rules = tenant.sources().count();
        let trials = if rules == 0 { Vec::new() } else { vec![(0..rules, Extent::Whole)] };
        Self { tenant, extents: vec![Extent::Absent; rules], trials, refused: BTreeMap::new() }
    }

    /// Returns the next document to try, unless the search has ended.
    pub fn trial(&self) -> Option<Table> {
        let (rules, extent) = self.trials.last()?;
        let mut extents = self.extents.clone();
        extents[rules.clone()].fill(*extent);
        Some(self.tenant.partial_document(&extents))
    }

    /// Takes the reason for which the last trial was refused, or `None` if it was accepted.
    pub fn conclude(&mut self, refusal: Option<String>) {
        let Some((rules, extent)) = self.trials.pop() else { return };
        let Some(reason) = refusal else { return self.extents[rules].fill(extent) };
        if rules.len() > 1 {
            let middle = rules.start.midpoint(rules.end);
            return self.trials.extend([(middle..rules.end, extent), (rules.start..middle, extent)]);
        }
        if let Some(source) = self.tenant.sources().nth(rules.start) {
            self.refused.entry(source.clone()).or_insert(reason);
        }
        match extent {
            Extent::Whole => self.trials.push((rules, Extent::Closed)),
            Extent::Closed => self.trials.push((rules, Extent::ClosedPath)),
            Extent::ClosedPath | Extent::Absent => {}
        }
    }

    /// Returns the document with all that has been accepted.
    pub fn document(&self) -> Table {
        self.tenant.partial_document(&self.extents)
    }

    /// Returns why the rules of some sources are closed.
    pub fn into_refusals(self) -> BTreeMap<Source, String> {
        self.refused
    }
}
