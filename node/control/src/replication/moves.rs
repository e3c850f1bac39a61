//! Publishes in the snapshot which tenants a change is moving between regions. While a tenant is listed there, its writes are
//! held, and its certificate keys may be copied to the new regions.
//!
//! A move applies from before its documents are presented until those that end it are in use. Otherwise a node could
//! serve a write in the new region too early, or in the old one too late.

use std::rc::Rc;
use std::sync::Arc;

use graticule_node_consensus::history::{Catalogue, DocumentsInForce, moving_tenants};
use graticule_node_policy::document::changes::Moves;

use super::context::Context;

/// Keeps the moves in the snapshot in step with the catalogue, and removes each only once its outcome is in use.
pub(super) struct MoveFollower {
    context: Rc<Context>,
    /// The moves that the history has not ended.
    current: Moves,
    /// The presentation of the documents that has ended the last one, until it is in use.
    ending: Option<u64>,
}

impl MoveFollower {
    pub(super) fn new(context: Rc<Context>) -> Self {
        Self { context, current: Moves::default(), ending: None }
    }

    /// Applies the new moves of a catalogue whose documents are, or are about to be, this `presentation`.
    pub(super) async fn follow(
        &mut self,
        catalogue: &Arc<Catalogue>,
        in_force: &Arc<DocumentsInForce>,
        presentation: u64,
    ) {
        let moving = catalogue.changes().filter(|change| change.is_moving == Some(true));
        let mut changes: Vec<_> = moving.map(|change| change.index).collect();
        if self.current.0.keys().any(|change| !changes.contains(change)) {
            self.current.0.retain(|change, _| changes.contains(change));
            self.ending = Some(presentation);
        }
        changes.retain(|change| !self.current.0.contains_key(change));
        for change in changes {
            let (catalogue, in_force) = (Arc::clone(catalogue), Arc::clone(in_force));
            let keys = Arc::clone(&self.context.keys);
            let find =
                move || moving_tenants(&catalogue, change, &keys.rights(&in_force), &in_force.rejected);
            let Ok(Some(tenants)) = self.context.background.run(find).await else {
                tracing::error!(change, "cannot hold the writes of a move: its documents are rejected");
                continue;
            };
            self.current.0.insert(change, Arc::clone(&tenants));
            self.context.mesh.shared().update(|snapshot| {
                Arc::make_mut(&mut snapshot.placements).moves.0.insert(change, tenants);
            });
        }
    }

    /// Takes the ended moves out of the snapshot once that has their outcome. Returns whether it still waits for that.
    pub(super) fn release(&mut self) -> bool {
        let shared = self.context.mesh.shared();
        if self.ending.is_some_and(|presentation| shared.documents_in_use.include(presentation)) {
            self.ending = None;
            shared.update(|snapshot| Arc::make_mut(&mut snapshot.placements).moves.clone_from(&self.current));
        }
        self.ending.is_some()
    }
}
