//! Decides between Ingresses whose rules are for the same requests.

use std::collections::{BTreeMap, BTreeSet};

use super::annotations::{CLOSED, NOT_SERVED};
use super::paths::CHALLENGES;
use crate::model::{Action, Host, Note, Passthrough, PathMatch, Rule, Source};

/// A restricted path that cannot be translated. Its requests must not get to a backend by a rule without the restriction.
pub(super) struct Guard {
    pub(super) source: Source,
    pub(super) host: Host,
    pub(super) path: PathMatch,
}

/// Returns the rules that stay. They are given in the order of their Ingresses.
pub(super) fn resolve(
    rules: &[Rule],
    guards: &[Guard],
    passthroughs: &[Passthrough],
    notes: &mut Vec<Note>,
) -> Vec<Rule> {
    let solving: BTreeSet<_> =
        passthroughs.iter().filter(|one| one.challenges.is_some()).map(|one| &one.host).collect();
    let mut owners = BTreeMap::<_, Vec<&Rule>>::new();
    let mut staying = Vec::new();
    for rule in rules {
        let (kind, path) = match &rule.condition.path {
            PathMatch::Exact(path) => ("exact path", path.as_str()),
            PathMatch::Prefix(path) => ("prefix", path.as_str()),
            PathMatch::Rest => ("default backend", ""),
        };
        let host = &rule.host;
        if path.starts_with(CHALLENGES) && solving.contains(host) {
            continue;
        }
        let mut note = |reason, message| notes.push(Note { source: rule.source.clone(), reason, message });
        if !rule.yields {
            let owned = owners.entry((host, kind, path)).or_default();
            if let Some(owner) = owned.first().filter(|owner| owner.source != rule.source) {
                let is_same = |own: &&Rule| {
                    (&own.condition, &own.action, &own.policies)
                        == (&rule.condition, &rule.action, &rule.policies)
                };
                if !owned.iter().any(is_same) {
                    note(
                        NOT_SERVED,
                        format!("the older {} has the same {kind} for {host}{path}", owner.source),
                    );
                } else if matches!(rule.action, Action::Forward(_)) && rule.condition.path != PathMatch::Rest
                {
                    // Unlike a repeated `app-root` or default backend, it may be all that the Ingress has.
                    staying.push(rule.clone());
                }
                continue;
            }
            owned.push(rule);
        }
        staying.push(match guards.iter().find(|guard| guard.is_bypassed_by(rule)) {
            Some(Guard { source, .. }) => {
                note(CLOSED, format!("{host}{path} gets 503: it would serve what {source} restricts with an untranslatable path"));
                rule.closed()
            }
            None => rule.clone(),
        });
    }
    staying
}

impl Guard {
    /// Only an Ingress of the same namespace can have the same backends.
    fn is_bypassed_by(&self, rule: &Rule) -> bool {
        rule.host == self.host
            && rule.condition.path == self.path
            && rule.source != self.source
            && rule.source.name.namespace == self.source.name.namespace
            && matches!(rule.action, Action::Forward(_))
    }
}
