//! A node's view of the mesh: the newest announcement of every node, and whether the node is alive.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use crate::{Announcement, AnnouncementError, Generation, MeshAddress, NodeName, RegionName};

/// One node in a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The newest announcement of that name.
    pub announcement: Announcement,
    /// Whether the failure detector considers it alive.
    pub alive: bool,
}

/// The state of a node, as reported by metrics, events and the admin API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum MemberState {
    /// Its heartbeats arrive.
    Alive,
    /// Its heartbeats arrive, and it announces that it is draining.
    Draining,
    /// Its heartbeats have stopped after it announced that it was draining.
    Left,
    /// Its heartbeats have stopped unexpectedly.
    Dead,
}

impl MemberState {
    /// Every state.
    pub const ALL: [Self; 4] = [Self::Alive, Self::Draining, Self::Left, Self::Dead];
}

impl Member {
    /// Returns the state of the node.
    pub const fn state(&self) -> MemberState {
        match (self.alive, self.announcement.draining) {
            (true, false) => MemberState::Alive,
            (true, true) => MemberState::Draining,
            (false, true) => MemberState::Left,
            (false, false) => MemberState::Dead,
        }
    }
}

/// All known nodes, including this node itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    /// At most [`NODES_MAX`] members by name. Of several generations of a name, this is the highest live
    /// one, or the highest one if none is alive.
    pub members: BTreeMap<NodeName, Member>,
}

impl View {
    /// Returns the member `node`, alive or not.
    pub fn member(&self, node: &NodeName) -> Option<&Member> {
        self.members.get(node)
    }

    /// Returns the announcements of live nodes, ordered by name.
    pub fn live(&self) -> impl Iterator<Item = &Announcement> {
        self.members.values().filter(|member| member.alive).map(|member| &member.announcement)
    }

    /// Returns the announcements of live nodes in `region`, ordered by name.
    pub fn live_in<'a>(&'a self, region: &'a RegionName) -> impl Iterator<Item = &'a Announcement> {
        self.live().filter(move |announcement| announcement.region == *region)
    }

    /// Returns the address of `node`, even if it seems dead: it may still be reachable from this node.
    pub fn address(&self, node: &NodeName) -> Option<MeshAddress> {
        self.member(node).map(|member| member.announcement.mesh)
    }
}

/// Builds a [`View`] from gossip. The result does not depend on the order of the members.
#[derive(Debug)]
pub struct ViewBuilder {
    view: View,
    nodes_max: usize,
}

impl Default for ViewBuilder {
    fn default() -> Self {
        Self { view: View::default(), nodes_max: NODES_MAX }
    }
}

impl ViewBuilder {
    /// Decodes and adds the announcement of one generation of a node; `lookup` returns its values by
    /// key.
    ///
    /// On an error, the view is unchanged.
    pub fn add<'a>(
        &mut self,
        node: &str,
        generation: Generation,
        lookup: impl Fn(&str) -> Option<&'a str>,
        alive: bool,
    ) -> Result<(), AnnouncementError> {
        let node = node.parse().map_err(|_| AnnouncementError::Malformed("node"))?;
        let announcement = Announcement::from_values(node, generation, lookup)?;
        self.add_member(Member { announcement, alive });
        Ok(())
    }

    /// Adds a member, unless there is a preferred one with the same name. Over the limit, members are
    /// dropped: dead ones first, then the last ones by name.
    pub fn add_member(&mut self, member: Member) {
        let name = &member.announcement.node;
        if self.view.members.get(name).is_some_and(|held| prefer(held, &member) != Ordering::Less) {
            return;
        }
        self.view.members.insert(name.clone(), member);
        if self.view.members.len() > self.nodes_max {
            self.drop_least();
        }
    }

    /// Returns the view of all added members.
    pub fn build(self) -> View {
        self.view
    }

    fn drop_least(&mut self) {
        let members = &self.view.members;
        let dead = members.iter().rev().find(|(_, member)| !member.alive);
        if let Some(name) = dead.or_else(|| members.iter().next_back()).map(|(name, _)| name.clone()) {
            self.view.members.remove(&name);
        }
    }
}

/// Compares two members with the same name; the greater one is kept. Live ones are greater than any dead
/// one, so that a forged generation only takes effect while it has heartbeats.
fn prefer(a: &Member, b: &Member) -> Ordering {
    let rank = |member: &Member| (member.alive, member.announcement.generation, member.announcement.mesh);
    // Only a forgery has two announcements for one generation. Any choice works that does not depend on
    // the order.
    let words = || a.announcement.to_values().cmp(&b.announcement.to_values());
    rank(a).cmp(&rank(b)).then_with(words)
}

/// The maximum number of members of a view.
pub const NODES_MAX: usize = 1_024;

#[cfg(test)]
mod tests;
