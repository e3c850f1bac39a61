//! The path of a request through a worker, as named phases.
//!
//! ```text
//! edge:       parse -> route -> pin -> authenticate -> admit -> cache -> forward -> finish
//! forward:    attempt (in_region, or relay) -> fail over or replay -> route -> authenticate -> attempt ...
//! relayed:    check residency -> admit -> authenticate -> in_region -> finish
//! in_region:  authorize externally -> firewall -> validate -> cache -> rewrite request -> pool -> rewrite response
//! ```
//!
//! These four modules have the order of the phases, and the others their details. On routes to models, [`models`] takes
//! the place of `in_region`, and [`fields`] wraps both. For the host of a portal, [`portal`] takes that place.
//! What outlives a request belongs to the [`Gateway`](crate::gateway::Gateway).

use graticule_node_routing::retry::Failure;

use crate::message::Response;
use crate::response_body::ResponseBody;

// The paths.
mod connection;
mod edge;
mod forward;
mod in_region;
mod relayed;

// Their phases.
mod affinity;
mod authenticate;
mod budgets;
mod cache;
mod compression;
mod fields;
mod firewall;
mod guards;
mod models;
mod other_pools;
mod own_writes;
mod parse;
mod pin_recall;
mod pool;
mod portal;
mod primary;
mod replay;
mod request_pin;
mod route;
mod serving_pin;
mod shared_host;
mod spill;
mod validation;

// What the phases share.
mod edge_body;
mod edge_gate;
mod edge_request;
mod evidence;
mod failover;
mod idempotency;
mod json_work;
mod last_message;
mod regional;
pub(crate) mod responses;

/// The result of sending a request to a pool or another node.
type AttemptResult = Result<Response<ResponseBody>, Failure>;
