//! The status and the warnings that a resource should have.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::addresses::is_ip;
use crate::gateway_api::GROUP;
use crate::model::Kind;
use crate::placement::NOT_SEPARATED;
use crate::publish_results::{Outcome, PublishResults};
use crate::report::{Details, Key, ListenerReport, Objection, ParentReport, Report, Verdict};
use crate::translation::Translation;

/// All that statuses are derived from.
#[derive(Debug, Clone, Copy)]
pub struct Statuses<'a> {
    pub translation: &'a Translation,
    pub publish_results: &'a PublishResults,
    pub controller_name: &'a str,
    /// The IP addresses or names of the default listener. While there are none, statuses keep theirs.
    pub addresses: &'a [String],
    /// The time in RFC 3339.
    pub now: &'a str,
}

impl Statuses<'_> {
    /// Returns a merge patch for the status `current` of a resource, unless that is right or cannot be known yet.
    pub fn patch(&self, key: &Key, generation: Option<i64>, current: &Value) -> Option<Value> {
        let patch = match self.translation.reports.get(key) {
            Some(report) if report.generation == generation => {
                let named = report.listener.and_then(|listener| self.translation.addresses.get(&listener));
                Self { addresses: named.map_or(self.addresses, Vec::as_slice), ..*self }
                    .wanted(report, current)?
            }
            Some(_) => return None,
            None => {
                let list = match key.0 {
                    Kind::HttpRoute | Kind::GrpcRoute | Kind::TlsRoute => "parents",
                    Kind::BackendTlsPolicy => "ancestors",
                    _ => return None,
                };
                items(&current[list]).iter().find(|entry| self.is_own(entry))?;
                json!({list: items(&current[list]).iter().filter(|entry| !self.is_own(entry)).collect::<Vec<_>>()})
            }
        };
        let differs = patch.as_object()?.iter().any(|(field, value)| current[field] != *value);
        differs.then_some(patch)
    }

    /// Returns a merge patch that takes the nodes' addresses from an Ingress that has moved to another class.
    pub fn release(&self, current: &Value) -> Option<Value> {
        let mut all = self.translation.addresses.values().map(Vec::as_slice).chain([self.addresses]);
        let is_own = all.any(|addresses| {
            let statuses = Self { addresses, ..*self };
            !addresses.is_empty() && current["loadBalancer"] == statuses.load_balancer()
        });
        is_own.then(|| json!({"loadBalancer": {"ingress": null}}))
    }

    /// Returns the warnings about a resource.
    pub fn warnings(&self, key: &Key) -> BTreeSet<Objection> {
        let Some(report) = self.translation.reports.get(key) else { return BTreeSet::new() };
        let mut warnings = report.notes.clone();
        let certificates = self.publish_results.certificate_errors(report);
        warnings.extend(certificates.map(|(_, message)| Objection::new("CertificateRefused", message)));
        warnings.extend(match self.publish_results.outcome(report, self.translation) {
            Outcome::Refused(objection) => Some(objection),
            Outcome::Pending(message) | Outcome::Unverified(message) => {
                Some(Objection::new("Pending", message))
            }
            Outcome::Served | Outcome::Waiting => None,
        });
        warnings
    }

    fn wanted(&self, report: &Report, current: &Value) -> Option<Value> {
        let writer = Writer { generation: report.generation, now: self.now };
        let outcome = self.publish_results.outcome(report, self.translation);
        match &report.details {
            Details::Ingress if report.objection.as_ref().is_some_and(|one| one.reason == NOT_SEPARATED) => {
                self.release(current)
            }
            Details::Ingress => {
                // An Ingress has no conditions. It keeps an address when it fails, or its DNS records would be deleted.
                let is_served = |report: &Report| {
                    let admitted = Report { objection: None, ..report.clone() };
                    let mut tenants = report.tenants.iter().filter_map(|id| self.translation.tenants.get(id));
                    tenants.any(|tenant| tenant.serves(&report.source))
                        && self.publish_results.outcome(&admitted, self.translation) == Outcome::Served
                };
                let mut mains = report.mains.iter().filter_map(|key| self.translation.reports.get(key));
                let is_live = if report.mains.is_empty() { is_served(report) } else { mains.all(is_served) };
                let has_address = is_live && !self.addresses.is_empty();
                has_address.then(|| json!({"loadBalancer": self.load_balancer()}))
            }
            Details::Class(accepted) => Some(
                json!({"conditions": writer.conditions(current, vec![Condition::of("Accepted", accepted)])}),
            ),
            Details::Gateway { accepted, listeners } => {
                Some(self.gateway(report, accepted, listeners, current))
            }
            Details::Route(parents) => Some(
                json!({"parents": self.entries("parentRef", parents, &outcome, &current["parents"], writer)?}),
            ),
            Details::Policy { ancestors, .. } => {
                let entries =
                    self.entries("ancestorRef", ancestors, &outcome, &current["ancestors"], writer)?;
                Some(json!({"ancestors": entries}))
            }
        }
    }

    fn gateway(
        &self,
        report: &Report,
        accepted: &Verdict,
        listeners: &[ListenerReport],
        current: &Value,
    ) -> Value {
        let writer = Writer { generation: report.generation, now: self.now };
        let mut accepted = Condition::of("Accepted", accepted);
        let is_unseparated = accepted.reason == NOT_SEPARATED;
        if accepted.status == TRUE && listeners.iter().any(|listener| listener.programmed.is_err()) {
            accepted.status =
                if listeners.iter().any(|listener| listener.accepted.is_ok()) { TRUE } else { FALSE };
            accepted.reason = "ListenersNotValid";
            "see the conditions of the listeners".clone_into(&mut accepted.message);
        }
        let programmed = if accepted.status == FALSE {
            Err(Objection::new("Invalid", &accepted.message))
        } else if self.addresses.is_empty() && items(&current["addresses"]).is_empty() {
            Err(Objection::new("AddressNotAssigned", "the Service of the nodes has no address yet"))
        } else {
            Ok(())
        };
        let errors: Vec<_> = self.publish_results.certificate_errors(report).collect();
        let listeners = listeners.iter().map(|listener| {
            let error = errors.iter().find(|(secret, _)| listener.secrets.contains(secret));
            let uploaded = error.map_or(Ok(()), |(_, message)| Err(Objection::new("Invalid", message)));
            let served = if accepted.status == FALSE { programmed.clone() } else { uploaded };
            let conditions = vec![
                Condition::of("Accepted", &listener.accepted),
                Condition::of("ResolvedRefs", &listener.resolved),
                Condition::of("Programmed", &listener.programmed.clone().and(served)),
            ];
            let previous = items(&current["listeners"]).iter().find(|one| one["name"] == listener.name);
            let mut status = json!({
                "name": listener.name,
                "attachedRoutes": listener.attached_routes,
                "conditions": writer.conditions(previous.unwrap_or(&Value::Null), conditions),
            });
            status["supportedKinds"] =
                listener.kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind.name()})).collect();
            status
        });
        let mut status = json!({"listeners": listeners.collect::<Value>()});
        status["conditions"] =
            writer.conditions(current, vec![accepted, Condition::of("Programmed", &programmed)]);
        if !self.addresses.is_empty() && programmed.is_ok() {
            let typed = |address: &String| json!({"type": if is_ip(address) { "IPAddress" } else { "Hostname" }, "value": address});
            status["addresses"] = self.addresses.iter().map(typed).collect();
        } else if is_unseparated {
            status["addresses"] = Value::Null;
        }
        status
    }

    /// Returns the entries of a route or policy for its Gateways. Those of other controllers stay, in their places.
    fn entries(
        &self,
        field: &str,
        parents: &[ParentReport],
        outcome: &Outcome,
        current: &Value,
        writer: Writer<'_>,
    ) -> Option<Vec<Value>> {
        let mut own = Vec::new();
        for parent in parents {
            let reference = json!(parent.reference);
            let previous =
                items(current).iter().find(|entry| self.is_own(entry) && entry[field] == reference);
            let previous = previous.unwrap_or(&Value::Null);
            let accepted = match outcome {
                Outcome::Waiting => return None,
                _ if parent.accepted.is_err() => Condition::of("Accepted", &parent.accepted),
                Outcome::Served => Condition::of("Accepted", &Ok(())),
                Outcome::Unverified(_) if writer.has_decided(previous) => return None,
                Outcome::Unverified(message) | Outcome::Pending(message) => Condition {
                    kind: "Accepted",
                    status: UNKNOWN,
                    reason: "Pending",
                    message: message.clone(),
                },
                Outcome::Refused(objection) => Condition::of("Accepted", &Err(objection.clone())),
            };
            let partly_invalid = if accepted.status == TRUE { parent.partly_invalid.clone() } else { None };
            let mut conditions = vec![accepted, Condition::of("ResolvedRefs", &parent.resolved)];
            conditions.extend(partly_invalid.map(|Objection { reason, message }| Condition {
                kind: PARTIALLY_INVALID,
                status: TRUE,
                reason,
                message,
            }));
            let conditions = writer.conditions(previous, conditions);
            own.push(
                json!({field: reference, "controllerName": self.controller_name, "conditions": conditions}),
            );
        }
        let mut own = own.into_iter();
        let kept = items(current)
            .iter()
            .filter_map(|entry| if self.is_own(entry) { own.next() } else { Some(entry.clone()) });
        let mut entries: Vec<_> = kept.collect();
        entries.extend(own);
        entries.truncate(if field == "parentRef" { PARENTS_MAX } else { ANCESTORS_MAX });
        Some(entries)
    }

    fn is_own(&self, entry: &Value) -> bool {
        entry["controllerName"] == self.controller_name
    }

    fn load_balancer(&self) -> Value {
        let typed = |address: &String| json!({if is_ip(address) { "ip" } else { "hostname" }: address});
        json!({"ingress": self.addresses.iter().map(typed).collect::<Value>()})
    }
}

struct Condition {
    kind: &'static str,
    status: &'static str,
    reason: &'static str,
    message: String,
}

impl Condition {
    fn of(kind: &'static str, verdict: &Verdict) -> Self {
        match verdict.clone() {
            Ok(()) => Self { kind, status: TRUE, reason: kind, message: String::new() },
            Err(Objection { reason, message }) => Self { kind, status: FALSE, reason, message },
        }
    }
}

#[derive(Clone, Copy)]
struct Writer<'a> {
    generation: Option<i64>,
    now: &'a str,
}

impl Writer<'_> {
    /// Returns the conditions of `holder` with these in place of the controller's earlier ones.
    fn conditions(self, holder: &Value, conditions: Vec<Condition>) -> Value {
        let mut all = items(&holder["conditions"]).to_vec();
        all.retain(|old| {
            old["type"] != PARTIALLY_INVALID || conditions.iter().any(|new| new.kind == PARTIALLY_INVALID)
        });
        for Condition { kind, status, reason, message } in conditions {
            let place = all.iter().position(|old| old["type"] == kind);
            let unchanged = place.map(|index| &all[index]).filter(|old| old["status"] == status);
            let condition = json!({
                "type": kind,
                "status": status,
                "reason": reason,
                "message": message.chars().take(MESSAGE_CHARS_MAX).collect::<String>(),
                "observedGeneration": self.generation.unwrap_or_default(),
                "lastTransitionTime": unchanged.and_then(|old| old["lastTransitionTime"].as_str()).unwrap_or(self.now),
            });
            match place {
                Some(index) => all[index] = condition,
                None => all.push(condition),
            }
        }
        all.into()
    }

    /// Returns whether an entry says for this generation whether it is accepted.
    fn has_decided(self, entry: &Value) -> bool {
        items(&entry["conditions"]).iter().any(|old| {
            old["type"] == "Accepted"
                && old["status"] != UNKNOWN
                && old["observedGeneration"].as_i64() == self.generation
        })
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

const TRUE: &str = "True";
const FALSE: &str = "False";
const UNKNOWN: &str = "Unknown";
const PARTIALLY_INVALID: &str = "PartiallyInvalid";
const MESSAGE_CHARS_MAX: usize = 2_000;
/// The limits of the Gateway API's schemas.
const ANCESTORS_MAX: usize = 16;
const PARENTS_MAX: usize = 32;
