//! Builds the view of the mesh from chitchat's state.

use std::collections::HashSet;
use std::time::Duration;

use chitchat::{Chitchat, ChitchatId, NodeState};
use graticule_gossip_core::{
    Announcement, AnnouncementError, Generation, Member, NODES_MAX, View, ViewBuilder,
};
use tokio::time::Instant;

use crate::heartbeats::LastHeartbeats;
use crate::senders::VerifiedSenders;

/// The data against which chitchat's state is validated.
pub(crate) struct ViewContext<'a> {
    /// This node's own announcement, which gossip cannot override.
    pub(crate) own: &'a Announcement,
    /// The certified names that send from each address.
    pub(crate) senders: &'a VerifiedSenders,
    /// The previous view.
    pub(crate) held: &'a View,
    /// Whether failure detection is suspended. No node is then declared dead or removed.
    pub(crate) doubts_itself: bool,
    /// The times of the last heartbeats.
    pub(crate) last_heartbeats: &'a LastHeartbeats,
    /// Nodes with a heartbeat within this time are not declared dead.
    pub(crate) silence_max: Duration,
    /// The current time.
    pub(crate) now: Instant,
}

/// A view, and information about rejected announcements.
#[derive(Debug, Default)]
pub(crate) struct ViewUpdate {
    pub(crate) view: View,
    /// The number of rejected announcements.
    pub(crate) rejected: usize,
    /// One of them, for the log.
    pub(crate) example: Option<String>,
}

/// Builds the view from `chitchat`'s state.
pub(crate) fn build_view(chitchat: &Chitchat, context: &ViewContext<'_>) -> ViewUpdate {
    let mut builder = ViewBuilder::default();
    let mut update = ViewUpdate::default();
    builder.add_member(Member { announcement: context.own.clone(), alive: true });
    let live: HashSet<_> = chitchat.live_nodes().collect();
    for (id, state) in chitchat.node_states() {
        let alive = live.contains(id);
        if let Err(rejection) = context.add(&mut builder, id, state, alive) {
            update.rejected += 1;
            update.example.get_or_insert_with(|| format!("{}: {rejection}", written(id)));
        }
    }
    update.view = builder.build();
    if context.doubts_itself {
        keep(&mut update.view, context.held);
    }
    update
}

/// Adds the members of `held` that `view` lacks.
fn keep(view: &mut View, held: &View) {
    for (name, member) in &held.members {
        if view.members.len() < NODES_MAX && !view.members.contains_key(name) {
            view.members.insert(name.clone(), member.clone());
        }
    }
}

impl ViewContext<'_> {
    fn add(
        &self,
        builder: &mut ViewBuilder,
        id: &ChitchatId,
        state: &NodeState,
        alive: bool,
    ) -> Result<(), Rejection> {
        if *id.node_id == *self.own.node.as_str() {
            let newer = alive && id.generation_id > self.own.generation.0;
            return if newer { Err(Rejection::OwnName) } else { Ok(()) };
        }
        let unheard = state.key_values().next().is_none();
        if unheard {
            return Ok(());
        }
        let mut added = ViewBuilder::default();
        let generation = Generation(id.generation_id);
        added.add(&id.node_id, generation, |key| state.get(key), alive).map_err(Rejection::Unreadable)?;
        added.build().members.into_values().try_for_each(|mut member| {
            // Nobody dials the address of a dial-only node, and nodes at other sites may have the same.
            if !member.announcement.is_dial_only
                && self.senders.contradict(&id.node_id, id.gossip_advertise_addr, self.now)
            {
                return Err(Rejection::Contradicted);
            }
            if member.announcement.mesh.base != id.gossip_advertise_addr {
                return Err(Rejection::Unreadable(AnnouncementError::Malformed("mesh")));
            }
            let too_soon =
                self.doubts_itself || self.last_heartbeats.is_recent(id, self.silence_max, self.now);
            member.alive |= too_soon && self.held_alive(&member.announcement);
            builder.add_member(member);
            Ok(())
        })
    }

    fn held_alive(&self, announcement: &Announcement) -> bool {
        self.held
            .member(&announcement.node)
            .is_some_and(|held| held.alive && held.announcement.generation == announcement.generation)
    }
}

/// The reason why an announcement is not in the view.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Rejection {
    #[error(transparent)]
    Unreadable(AnnouncementError),
    #[error("another certificate speaks from its address")]
    Contradicted,
    #[error("another node has this node's name and a newer generation; names must be unique")]
    OwnName,
}

/// Formats an id for the log. Names are untrusted, so they are truncated and escaped.
fn written(id: &ChitchatId) -> String {
    let name: String = id.node_id.chars().take(NAME_CHARS_LOGGED_MAX).collect();
    format!("{name:?} generation {} at {}", id.generation_id, id.gossip_advertise_addr)
}

const NAME_CHARS_LOGGED_MAX: usize = 63;

#[cfg(test)]
mod tests;
