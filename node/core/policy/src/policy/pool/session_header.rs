//! The header in which backends name their sessions, such as `Mcp-Session-Id`.

/// The header by which a pool keeps each session on the backend that has created it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionHeader {
    /// In lower case.
    pub name: Box<str>,
    /// Distinguishes the pool from the tenant's others. It depends only on the names of the pool and its region.
    pub pool_tag: u32,
}
