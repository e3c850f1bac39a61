//! The announcements of nodes, and the view of the mesh that a node merges from them.
//!
//! Pure: announcements and views are values; `graticule-gossip` transfers them.

mod announcement;
mod name;
mod view;

pub use announcement::{
    Announcement, AnnouncementError, Generation, MeshAddress, RefusedDocuments, VALUE_BYTES_MAX, VALUES_MAX,
};
pub use name::{MeshName, NameError, NodeName, RegionName};
pub use view::{Member, MemberState, NODES_MAX, View, ViewBuilder};
