//! The web application firewall: what an engine gets to see, whose turn it is, and what follows from a score.

mod blocks;
mod body_type;
mod copy;
mod decision;
mod division;
mod explanation;
mod grpc;
mod json;
mod multipart;
pub mod protocol;
mod queue;
mod scores;
mod skipping;
mod suggestions;
mod tally;

pub use blocks::{Block, RecentBlocks};
pub use body_type::{BodyType, Contents};
pub use copy::RequestCopy;
pub use decision::{is_encoded, judge, refusal};
pub use division::JsonDivision;
pub use explanation::explain;
pub use grpc::GrpcFrames;
pub use multipart::{Batch, Upload};
pub use queue::{Engine, EngineQueue, Health, Ticket};
pub use scores::Scores;
pub use skipping::BodySkipping;
pub use suggestions::{Evidence, Exclusion, LogLine, Observations, Suggestion};
pub use tally::{Counts, Tally};
