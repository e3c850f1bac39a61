//! The rules of a shared HTTP cache (RFC 9111), and the store of its responses.

mod arena;
mod block;
mod body;
mod conditions;
mod date;
mod directives;
mod entry;
mod freshness;
mod purge;
mod request;
mod rules;
mod secret;
mod status;
mod store;
mod vary;

pub use arena::{Arena, Extent, Memory};
pub use body::Body;
pub use conditions::{is_not_modified, remove_conditions, to_not_modified};
pub use entry::{Entry, Head, Reply};
pub use freshness::{Exchange, Freshness, is_error};
pub use purge::{Mark, Purge, invalidated_urls};
pub use request::{Caller, Profile, Request, bypass};
pub use secret::Secret;
pub use status::{CacheStatus, Forward};
pub use store::{Lookup, Statistics, Store, Sweep, Ticket};
pub use vary::reduce_encodings;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
