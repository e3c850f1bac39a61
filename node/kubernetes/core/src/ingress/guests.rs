//! Limits the responses of a `server-snippet` to the paths of its own namespace, if another namespace owns the host.
//!
//! In nginx, such a snippet applies to all paths of the host, so a guest could answer the requests of the owner.

use std::collections::BTreeMap;

use super::annotations::{CLOSED, DIFFERENT};
use super::expressions;
use crate::claim::Claim;
use crate::model::{Action, Condition, Kind, PathMatch, Rule, Stage};
use crate::report::{Objection, Reports};
use crate::tenant::precedence;

impl Condition {
    /// Returns whether it is that of a response in a `server-snippet`, which is for all paths of the host.
    pub(crate) fn is_of_server(&self) -> bool {
        let is_for_all = matches!(&self.path, PathMatch::Prefix(path) if path == "/");
        self.stage == Stage::Server || is_for_all && self.path_filter.is_some() && self.written_path.is_some()
    }
}

/// Replaces each host-wide response of a guest with a copy before each of that guest's paths. A path for which this is
/// impossible is closed with 503. `claims` are those of one tenant.
pub(crate) fn confine_guests(claims: &mut [Claim], owner: Option<&str>, reports: &mut Reports) {
    let mut by_namespace = BTreeMap::<String, Vec<Rule>>::new();
    for claim in claims.iter_mut().filter(|claim| owner.is_some_and(|owner| owner != claim.namespace())) {
        for exit in claim.rules.extract_if(.., |rule| rule.condition.is_of_server()) {
            let message = format!(
                "`server-snippet` responds only for the paths of this namespace, because another owns {}",
                exit.host
            );
            reports.note(&exit.source, Objection::new(DIFFERENT, message));
            by_namespace.entry(exit.source.namespace().to_owned()).or_default().push(exit);
        }
    }
    for claim in claims.iter_mut().filter(|claim| claim.source.kind == Kind::Ingress) {
        let Some(exits) = by_namespace.get(claim.namespace()) else { continue };
        let mut rules = Vec::new();
        let is_path = |rule: &Rule| matches!(rule.action, Action::Forward(_)) && !rule.is_challenge();
        for rule in claim.rules.iter_mut().filter(|rule| is_path(rule)) {
            if rules.len() + exits.len() <= EXITS_MAX
                && let Some(narrowed) = exits_before(rule, exits)
            {
                rules.extend(narrowed);
            } else {
                let message = format!(
                    "paths of {} get 503: `server-snippet` cannot be limited to them; use `configuration-snippet`",
                    rule.host
                );
                reports.note(&rule.source, Objection::new(CLOSED, message));
                *rule = rule.closed();
            }
        }
        rules.append(&mut claim.rules);
        claim.rules = rules;
    }
}

/// Returns the responses for the requests of one rule, or `None` if no rules can select these.
fn exits_before(rule: &Rule, exits: &[Rule]) -> Option<Vec<Rule>> {
    let own = &rule.condition;
    let mut narrowed = Vec::new();
    for exit in exits.iter().filter(|exit| precedence(exit) < precedence(rule)) {
        let mut condition = Condition {
            path: own.path.clone(),
            path_regex: own.path_regex.clone(),
            written_path: own.written_path.clone(),
            scheme: exit.condition.scheme.or(own.scheme),
            stage: Stage::Location,
            ..exit.condition.clone()
        };
        if let PathMatch::Exact(path) = &own.path
            && let Some(filter) = condition.path_filter.take()
            && !expressions::is_match(&filter, path)?
        {
            continue;
        }
        let replaces_prefix =
            matches!(&exit.action, Action::Respond(respond) if respond["redirect"].get("prefix").is_some());
        if replaces_prefix || condition.path_regex.is_some() && condition.path_filter.is_some() {
            return None;
        }
        narrowed.push(Rule { source: rule.source.clone(), condition, ..exit.clone() });
    }
    Some(narrowed)
}

/// For all paths of one Ingress at one host.
const EXITS_MAX: usize = 256;
