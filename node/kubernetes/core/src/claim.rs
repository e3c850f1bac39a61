//! Groups rules into claims, and resolves conflicts between the claims to one host.
//!
//! A claim is all that one Ingress or route asks for one host. Where two claims have a rule for the same requests, the
//! one with lower precedence gives way.

use std::collections::BTreeMap;

use graticule_node_policy::policy::ListenerName;

use crate::model::{
    Action, Condition, Host, Kind, Passthrough, PathMatch, Routings, Rule, Scheme, Source, Stage,
};
use crate::report::{Objection, Reports};
use crate::tenant::shadows;

pub(crate) struct Claim {
    pub(crate) source: Source,
    pub(crate) listener: Option<ListenerName>,
    pub(crate) rules: Vec<Rule>,
    pub(crate) passthrough: Option<Passthrough>,
}

impl Claim {
    /// Returns the claims of each host, the oldest first.
    pub(crate) fn take_all(routings: &mut Routings) -> BTreeMap<Host, Vec<Self>> {
        let mut hosts = BTreeMap::<Host, Vec<Self>>::new();
        for (listener, routing) in routings {
            let mut parts = BTreeMap::<(Host, Source), (Vec<Rule>, Option<Passthrough>)>::new();
            for rule in routing.rules.drain(..) {
                parts.entry((rule.host.clone(), rule.source.clone())).or_default().0.push(rule);
            }
            for passthrough in routing.passthroughs.drain(..) {
                let key = (passthrough.host.clone(), passthrough.source.clone());
                parts.entry(key).or_default().1.get_or_insert(passthrough);
            }
            for ((host, source), (rules, passthrough)) in parts {
                hosts.entry(host).or_default().push(Self { source, listener: *listener, rules, passthrough });
            }
        }
        for claims in hosts.values_mut() {
            claims.sort_by(|one, other| one.source.cmp(&other.source));
        }
        hosts
    }

    pub(crate) fn namespace(&self) -> &str {
        self.source.namespace()
    }

    /// Returns whether it has only redirects to HTTPS and challenges, and so cannot own the host.
    pub(crate) fn is_auxiliary(&self) -> bool {
        self.passthrough.is_none()
            && self.rules.iter().all(|rule| rule.is_https_redirect() || rule.is_challenge())
    }

    /// Returns whether nodes would have to decrypt the connections for one of the two, and not for the other.
    pub(crate) fn excludes(&self, other: &Self) -> bool {
        self.listener == other.listener && (self.passthrough.is_some() || other.passthrough.is_some())
    }

    /// Gives up the rules that one of `seniors` has too, and tells both. Returns whether anything is left.
    pub(crate) fn give_way(&mut self, seniors: &[Self], owner: Option<&str>, reports: &mut Reports) -> bool {
        let seniors = seniors.iter().filter(|senior| senior.listener == self.listener);
        let rivals: Vec<_> = seniors.flat_map(|senior| &senior.rules).filter(|rule| !rule.yields).collect();
        self.split_by_scheme(&rivals, owner);
        let is_ingress = self.source.kind == Kind::Ingress;
        let mut has_lost = false;
        self.rules.retain_mut(|rule| {
            let Some(winner) = rivals.iter().find(|rival| displaces(rival, rule, owner)) else { return true };
            let is_foreign = winner.source.namespace() != rule.source.namespace();
            // Ingresses often repeat `app-root` or a snippet, which is no conflict.
            if !(is_ingress && matches!(rule.action, Action::Respond(_)) && winner.action == rule.action) {
                let message = format!(
                    "a rule for {} gets no requests, because {} has the same",
                    rule.host, winner.source
                );
                reports.note(&rule.source, Objection::new("Shadowed", message));
                reports.contest(&winner.source, &rule.source, &rule.host);
            }
            has_lost |= is_foreign;
            rule.yields |= is_foreign;
            // A shadowed route is still accepted, so its status must follow the tenant.
            !(is_foreign && is_ingress)
        });
        let is_path = |rule: &Rule| !rule.yields && !rule.condition.is_of_server();
        let is_displaced = has_lost && !self.rules.iter().any(is_path);
        if is_displaced && is_ingress {
            // Its `server-snippet` also protects the other Ingresses of its namespace.
            self.rules.retain(|rule| rule.condition.is_of_server());
        }
        !is_displaced
    }

    /// Splits the rules that another namespace has for only one scheme, so that this half can give way.
    fn split_by_scheme(&mut self, rivals: &[&Rule], owner: Option<&str>) {
        let mut foreign = rivals.to_vec();
        foreign.retain(|rival| rival.source.namespace() != self.namespace());
        if foreign.is_empty() {
            return;
        }
        let is_lost = |rule: &Rule| foreign.iter().any(|rival| displaces(rival, rule, owner));
        for rule in std::mem::take(&mut self.rules) {
            let halves = [Scheme::Http, Scheme::Https].map(|scheme| {
                let mut half = rule.clone();
                half.condition.scheme.get_or_insert(scheme);
                half
            });
            if !is_lost(&rule) && halves.iter().any(is_lost) {
                self.rules.extend(halves);
            } else {
                self.rules.push(rule);
            }
        }
    }
}

fn displaces(senior: &Rule, junior: &Rule, owner: Option<&str>) -> bool {
    let namespace = senior.source.namespace();
    let is_foreign = namespace != junior.source.namespace();
    if is_foreign && (senior.is_closed() || senior.condition.is_of_server()) && owner != Some(namespace) {
        return false;
    }
    let (first, second) = (&senior.condition, &junior.condition);
    if is_foreign
        && junior.source.kind == Kind::Ingress
        && first.stage == Stage::Content
        && !second.is_of_server()
    {
        // The redirect, the canary and the snippet of a path go with it.
        if senior.source.kind == Kind::Ingress {
            return first.path == second.path && first.path_regex == second.path_regex;
        }
        let Condition { path, host_labels, scheme, path_regex, .. } = second.clone();
        return path != PathMatch::Rest
            && shadows(first, &Condition { path, host_labels, scheme, path_regex, ..Condition::default() });
    }
    first.stage == second.stage
        && shadows(first, second)
        && (first.path == PathMatch::Rest) == (second.path == PathMatch::Rest)
}
