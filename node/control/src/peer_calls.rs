//! Typed calls between nodes.
//!
//! A [`PeerCall`] says how it is written and who may make it. [`Peers`] sends it to one node or many, and the
//! [`CallRouter`] of each checks the caller before a handler runs. Other crates have no way to send a raw path.

mod call;
mod client;
mod error;
mod fan_out;
mod reply;
mod router;

pub(crate) use call::encode_call;
pub use call::{ANSWER_DELAY_MAX, Access, PeerCall, Replay, Signature};
pub use client::{Peers, RemoteCall};
pub use error::{CallError, CallRefusal, TransportError};
pub use fan_out::{
    Absent, Answers, Audience, CONFIRMATION_TIME_MAX, Deadline, Pace, Preference, first_reply,
};
pub use reply::{Empty, LargeJson, Opaque, Reply, body_of};
pub use router::CallRouter;

#[cfg(test)]
mod tests;
