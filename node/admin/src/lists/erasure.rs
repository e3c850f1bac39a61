//! Removes erased tenants from the recent events and requests, which last as long as anybody watches them.

use std::collections::BTreeSet;

use graticule_node_consensus::history::Erasures;
use graticule_node_state::NodeState;
use graticule_node_telemetry_core::change_log::ChangeLog;
use serde::Deserialize;

/// The members by which a request or an event names a tenant.
#[derive(Deserialize)]
struct Record {
    tenant: Option<String>,
    topic: Option<String>,
    subject: Option<String>,
    /// A list of the fleet wraps each record.
    item: Option<Box<Record>>,
}

impl Record {
    fn tenant(&self) -> Option<&str> {
        match self.topic.as_deref() {
            Some("backend" | "primary") => self.subject.as_ref()?.split('/').next(),
            _ => self.tenant.as_deref().or_else(|| self.item.as_ref()?.tenant()),
        }
    }
}

/// Returns the erasures that this node has carried out.
pub(super) fn done(node: &NodeState) -> Erasures {
    node.erasure.progress.borrow().done.clone()
}

/// Removes the records of the tenants that were erased since `earlier`.
pub(super) fn apply(log: &mut ChangeLog, erasures: &Erasures, earlier: &Erasures) {
    if erasures.digest() != earlier.digest() {
        remove_records(log, &erasures.since(earlier).map(|(id, _)| id).collect());
    }
}

fn remove_records(log: &mut ChangeLog, tenants: &BTreeSet<&str>) {
    let is_erased = |record: Record| record.tenant().is_some_and(|id| tenants.contains(id));
    let erased = log.entries().filter(|(_, json)| serde_json::from_str(json).is_ok_and(is_erased));
    for key in erased.map(|(key, _)| key.to_owned()).collect::<Vec<_>>() {
        log.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_api::{Change, Event};

    use super::*;

    #[test]
    fn only_records_of_erased_tenants_are_removed() {
        let mut log = ChangeLog::new(1);
        let events = [
            ("backend", "acme/default/10.0.0.1:80"),
            ("backend", "acme-2/default/10.0.0.1:80"),
            ("primary", "acme"),
            ("node", "acme"),
        ];
        for (at, (topic, subject)) in events.into_iter().enumerate() {
            let change = Change { topic: topic.into(), subject: subject.into(), was: None, is: None };
            log.set(&at.to_string(), &serde_json::to_string(&Event { time_ms: 0, change }).unwrap());
        }
        log.set("4", r#"{"tenant":"acme"}"#);
        log.set("5", r#"{"tenant":null}"#);
        log.set("6", r#"{"reporter":"eu-1","item":{"tenant":"acme"}}"#);
        remove_records(&mut log, &BTreeSet::from(["acme"]));
        assert_eq!(log.entries().map(|(key, _)| key).collect::<Vec<_>>(), ["1", "3", "5"]);
    }
}
