//! All lists of the whole fleet: one for each combination of list and token that is watched.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use super::super::AdminState;
use super::fleet::{FleetKey, FleetList, Token};
use super::{ListKey, collector};
use crate::task;

/// All lists that are watched, or were until recently.
#[derive(Debug, Default)]
pub struct FleetLists(Mutex<BTreeMap<FleetKey, Weak<FleetList>>>);

impl FleetLists {
    /// Returns a list for clients with `token`, and starts to collect it.
    pub(in crate::admin) fn open(
        &self,
        state: &Arc<AdminState>,
        list: ListKey,
        token: Option<&str>,
    ) -> Arc<FleetList> {
        let key = FleetKey { list, token: token.map(|token| Token(token.into())) };
        // The lock guards pointers, which are valid even if its holder has panicked.
        let mut lists = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        lists.retain(|_, list| list.strong_count() > 0);
        if let Some(list) = lists.get(&key).and_then(Weak::upgrade) {
            return list;
        }
        let list = Arc::new(FleetList::new(state));
        lists.insert(key.clone(), Arc::downgrade(&list));
        task::spawn_detached("fleet list", collector::run(Arc::clone(state), key, Arc::clone(&list)));
        list
    }
}
