//! The authoritative name server of the fleet's zone. A response is a function of the query and an [`Authority`].
//!
//! Usual queries are read in place, and responses are written into the caller's buffer: the messages of
//! `hickory-proto` allocate for each section and record. The library reads unusual records, and checks ours in tests.

mod authority;
mod challenges;
mod directory;
mod edges;
mod https_record;
mod messages;
mod ports;
mod query;
mod rate_limit;
mod reach;
mod response;
#[cfg(test)]
mod tests;
mod zone;

pub use authority::{Arrival, Authority, Outcome, ServedZone, Transport};
pub use challenges::{Challenge, Challenges};
pub use directory::{Directory, Edge, Observation, Standing};
pub use edges::{ExplainedEdge, Explanation};
pub use messages::{Answer, Call, Description};
pub use ports::Ports;
pub use rate_limit::{RateLimiter, Verdict};
pub use reach::{Reach, RegionKey};
pub use response::Code;
pub use zone::Zone;
