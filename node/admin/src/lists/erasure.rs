//! Removes erased tenants from the recent events and requests, which last as long as anybody watches them.

use std::collections::BTreeSet;

use graticule_node_telemetry::change_log::ChangeLog;
use serde::Deserialize;

/// The members by which a request or an event names a tenant.
#[derive(Deserialize)]
struct Record {
    tenant: Option<String>,
    topic: Option<String>,
    subject: Option<String>,
}

impl Record {
    fn tenant(&self) -> Option<&str> {
        match self.topic.as_deref() {
            Some("backend" | "primary") => self.subject.as_ref()?.split('/').next(),
            _ => self.tenant.as_deref(),
        }
    }
}

pub(super) fn remove_records(log: &mut ChangeLog, tenants: &BTreeSet<&str>) {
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
        remove_records(&mut log, &BTreeSet::from(["acme"]));
        assert_eq!(log.entries().map(|(key, _)| key).collect::<Vec<_>>(), ["1", "3", "5"]);
    }
}
