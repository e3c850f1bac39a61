//! The mesh and region that an archive records, so that no other uses it.

use minicbor::{Decode, Encode};

/// The mesh and the region to which an archive belongs.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Owner {
    #[n(0)]
    pub mesh: String,
    #[n(1)]
    pub region: String,
}
