//! Model APIs without I/O: requests, their translation, event streams and counts of tokens.
//!
//! [`Endpoint::of`] names what a client calls, and [`ModelRequest::parse`] checks its body. For each
//! attempt, [`ModelRequest::for_target`] returns what to send, and a [`ResponseReader`] for the body of a
//! 2xx response. Any other response becomes an [`ApiError`].

mod adaptation;
mod conversation;
mod dispensable;
mod endpoint;
mod envelope;
mod error;
mod exchange;
mod failover;
mod fault;
mod formats;
mod json;
mod meter;
mod onset;
mod outline;
mod redaction;
mod request;
mod response;
mod sse;
pub mod stand_in;
mod stop;
#[cfg(test)]
mod tests;

pub use adaptation::{Adaptation, Lesson, Offer, Remedy};
pub use endpoint::{ANTHROPIC_VERSION, Endpoint, model_body, model_list_body};
pub use envelope::{Addressee, Sealed};
pub use error::{ApiError, ERROR_BODY_BYTES_MAX};
pub use failover::retry_after;
pub use fault::Fault;
pub use onset::Onset;
pub use outline::Outline;
pub use request::{ModelRequest, Profile, ProviderRequest, Target, permitted_betas, permitted_openai_betas};
pub use response::ResponseReader;
