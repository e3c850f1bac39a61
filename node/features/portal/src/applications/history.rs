//! Whose calls a person may see: those of their applications, and of the ones that their teams have deleted.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_editing::key_id;
use graticule_node_policy::policy::ConsumerName;
use graticule_node_portal_core::names::Topic;
use graticule_node_portal_core::view::{KnownKey, KnownKeys};

use super::overview::Overview;
use crate::backend::CallSelection;

/// The present and deleted applications of an actor.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// By id. Applications that were deleted long ago may be missing.
    pub(crate) names: BTreeMap<String, String>,
    /// The keys of those applications. Of the revoked ones, only the last are known.
    pub(crate) keys: KnownKeys,
    is_admin: bool,
    present: BTreeSet<String>,
    /// The lineages that include deleted applications.
    lineages: BTreeSet<String>,
}

impl History {
    pub(super) fn of(overview: &Overview) -> Self {
        let Overview { actor, tenant, names: records, .. } = overview;
        let mut names = overview.names_by_id();
        let present: BTreeSet<_> = names.keys().cloned().collect();
        let mut lineages: BTreeSet<_> =
            records.lineages(actor.team_hashes(records).as_ref()).into_iter().collect();
        for consumer in tenant.gate.iter().flat_map(|gate| gate.consumers.all()) {
            let name = &consumer.name;
            // Either it is the first of its lineage, or an operator has given it to someone else.
            if name.lineage() == name.as_str() || !present.contains(name.as_str()) {
                lineages.remove(name.lineage());
            }
        }
        for (id, name) in records.applications() {
            if lineages.contains(ConsumerName::lineage_of(id)) {
                names.entry(id.to_owned()).or_insert_with(|| format!("{name} (deleted)"));
            }
        }
        Self { keys: keys_of(overview, &names), names, is_admin: actor.is_admin, present, lineages }
    }

    /// Returns whose calls a page shows; `None` for everyone's. `selected` can only narrow what a developer sees.
    pub(crate) fn select(&self, selected: Option<&str>) -> Option<CallSelection> {
        let Some(id) = selected else {
            return (!self.is_admin).then(|| CallSelection {
                consumers: self.present.iter().cloned().collect(),
                lineages: self.lineages.iter().cloned().collect(),
                ..CallSelection::default()
            });
        };
        let is_visible = self.is_admin
            || self.present.contains(id)
            || self.lineages.contains(ConsumerName::lineage_of(id));
        let consumers = if is_visible { vec![id.to_owned()] } else { Vec::new() };
        Some(CallSelection { consumers, ..CallSelection::default() })
    }

    /// Returns the ids of the revoked keys of the `selected` application, or of all.
    pub(crate) fn revoked_keys(&self, selected: Option<&str>) -> Vec<String> {
        let is_selected = |key: &KnownKey| selected.is_none_or(|id| id == key.application);
        self.keys
            .iter()
            .filter(|(_, key)| key.is_revoked && is_selected(key))
            .map(|(id, _)| id.clone())
            .collect()
    }
}

fn keys_of(overview: &Overview, applications: &BTreeMap<String, String>) -> KnownKeys {
    let mut keys = KnownKeys::new();
    for (digest, consumer) in overview.tenant.gate.iter().flat_map(|gate| gate.consumers.keys()) {
        if applications.contains_key(consumer.name.as_str()) {
            let id = key_id(digest);
            let label =
                overview.names.get(&Topic::Key(id.clone())).map_or_default(|record| record.name.clone());
            keys.insert(id, KnownKey { application: consumer.name.to_string(), label, is_revoked: false });
        }
    }
    let keys_max = keys.len() + REVOKED_KEYS_MAX;
    for (id, record) in overview.names.keys() {
        if keys.len() < keys_max && applications.contains_key(&record.description) {
            let key = KnownKey {
                application: record.description.clone(),
                label: record.name.clone(),
                is_revoked: true,
            };
            keys.entry(id.to_owned()).or_insert(key);
        }
    }
    keys
}

/// Their ids have to fit into a call between nodes.
const REVOKED_KEYS_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(history: &History, selected: Option<&str>) -> Option<String> {
        history.select(selected).map(|selection| [selection.consumers, selection.lineages].concat().join(" "))
    }

    #[test]
    fn only_an_admin_selects_consumers_beyond_the_own_applications() {
        let developer = History {
            present: ["app-1".to_owned()].into(),
            lineages: ["app-0123456789ab".to_owned()].into(),
            ..History::default()
        };
        assert_eq!(shown(&developer, None).as_deref(), Some("app-1 app-0123456789ab"));
        for own in ["app-1", "app-0123456789ab", "app-0123456789ab00000001"] {
            assert_eq!(shown(&developer, Some(own)).as_deref(), Some(own));
        }
        for foreign in ["app-3", "app-ffffffffffff*", "?"] {
            assert_eq!(shown(&developer, Some(foreign)).as_deref(), Some(""));
        }
        assert_eq!(shown(&History::default(), None).as_deref(), Some(""));
        let admin = History { is_admin: true, ..developer };
        assert_eq!(shown(&admin, Some("app-3")).as_deref(), Some("app-3"));
        assert_eq!(shown(&admin, None), None);
    }
}
