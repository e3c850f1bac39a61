//! The rules of a shared HTTP cache (RFC 9111), and the store of its responses.

mod absences;
mod arena;
mod block;
mod body;
mod conditions;
mod cookies;
mod credentials;
mod date;
mod directives;
mod entry;
mod freshness;
mod missed;
mod purge;
mod range;
mod request;
mod rules;
mod secret;
mod signature;
mod slices;
mod status;
mod store;
mod vary;

pub use absences::{Absences, Question};
pub use arena::{Arena, Extent, Memory};
pub use body::{Body, Effort, Encoded};
pub use conditions::{has_conditions, is_not_modified, remove_conditions, requested_range, to_not_modified};
pub use cookies::{KeptCookies, has_bypassing_cookie};
pub use directives::members;
pub use entry::{Entry, Head, Reply};
pub use freshness::{Exchange, Freshness, is_error};
pub use missed::{MissedPurge, MissedPurges};
pub use purge::{InvalidItem, Mark, Purge, Selection, Wildcard, invalidated_urls};
pub use range::{ByteRange, Part, unsatisfiable};
pub use request::{Caller, Profile, Request, bypass};
pub use secret::Secret;
pub use signature::Signature;
pub use slices::{Object, SLICE_BYTES, Version, whole_bytes_max};
pub use status::{CacheStatus, Forward, is_cache_hit};
pub use store::{Lookup, ReadAhead, Statistics, Store, Sweep, Ticket};
pub use vary::reduce_encodings;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
