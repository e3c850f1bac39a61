//! The web application firewall: what an engine gets to see, whose turn it is, and what follows from a score.

mod copy;
mod decision;
mod json;
pub mod protocol;
mod queue;
mod skipping;
mod suggestions;
mod tally;

pub use copy::RequestCopy;
pub use decision::{check_body, judge, refusal};
pub use queue::{Engine, EngineQueue, Health, Ticket};
pub use skipping::BodySkipping;
pub use suggestions::{Evidence, Exclusion, LogLine, Observations, Suggestion};
pub use tally::{Counts, Tally};
