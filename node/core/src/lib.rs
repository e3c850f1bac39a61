//! The decisions and state machines of a Graticule node.
//!
//! The crate has no side effects: it uses no runtime, sockets, clock, randomness or locks. Time and
//! random numbers are arguments.

pub mod access_log;
pub mod backlog;
pub mod budget;
pub mod change_log;
mod codec;
pub mod compression;
pub mod config;
pub mod congestion;
pub mod decide;
pub mod destination;
pub mod document;
pub mod fair_queue;
pub mod forecast;
pub mod frame_meter;
pub mod framing;
pub mod gate;
pub mod headers;
pub mod history;
pub mod http1;
pub mod http2_windows;
pub mod lease;
pub mod mesh;
pub mod metrics;
pub mod otlp;
pub mod outcome;
pub mod path;
pub mod policy;
pub mod pool;
pub mod proxy_protocol;
mod refusal;
mod region_set;
pub mod retry;
pub mod shared;
pub mod shutdown;
pub mod slots;
mod text;
pub mod usage;

pub use decide::{Snapshot, decide};
pub use graticule_node_time::Moment;
pub use policy::Policy;
pub use refusal::Reason;
pub use region_set::{RegionIndex, RegionSet};
