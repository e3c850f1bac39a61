//! Reuses the allocations of evicted entries for new ones. If they were freed, the allocator would give the memory back only to
//! the worker that has allocated it.

use std::sync::Arc;

use crate::body::Body;
use crate::entry::{Entry, Head};

#[derive(Debug, Default)]
pub(super) struct SpareEntries(Vec<Arc<Entry>>);

impl SpareEntries {
    /// Empties an entry and keeps it, unless a request still uses it.
    pub(super) fn keep(&mut self, mut evicted: Arc<Entry>) {
        if self.0.len() < ENTRIES_MAX
            && let Some(entry) = Arc::get_mut(&mut evicted)
            && let Some(body) = Arc::get_mut(&mut entry.body)
        {
            *body = Body::default();
            entry.head.clear();
            self.0.push(evicted);
        }
    }

    pub(super) fn new_entry(&mut self, head: Head, body: &mut Arc<Body>) -> Arc<Entry> {
        if let Some(mut spare) = self.0.pop()
            && let Some(entry) = Arc::get_mut(&mut spare)
            && let Some(place) = Arc::get_mut(&mut entry.body)
            && let Some(contents) = Arc::get_mut(body)
        {
            std::mem::swap(place, contents);
            entry.head = head;
            *body = Arc::clone(&entry.body);
            return spare;
        }
        Arc::new(Entry { head, body: Arc::clone(body) })
    }
}

const ENTRIES_MAX: usize = 1_024;
