//! The JSON types of the admin API and a client for it, which nodes and the console share.
//!
//! The crate performs no I/O: the client creates requests and parses responses, and its caller manages
//! the connection.

mod budgets;
pub mod client;
mod fleet;
mod forecast;
pub mod history;
mod openapi;
mod routes;
mod tls;
mod types;
mod usage;

pub use budgets::{Budget, BudgetQuery};
pub use client::{Call, ClientError, Method};
pub use fleet::{
    Event, List, ListUpdate, LoggedRequest, Reported, Session, Status, Traffic, Update, WatchEnd, WatchQuery,
};
pub use forecast::{Forecast, ForecastMove, ForecastQuery, ForecastRegion};
pub use openapi::openapi;
pub use routes::Route;
pub use tls::{client_tls, connection_advice};
pub use types::{
    Candidate, Change, DrainQuery, Drained, Health, Node, Pool, PoolBackend, Problem, Ready, Region, Reload,
    Tenant, Tunnel, Why, WhyQuery, WhyStage,
};
pub use usage::{
    Usage, UsageAcknowledgeQuery, UsageAcknowledged, UsagePage, UsagePageQuery, UsageQuery, UsageRecord,
    UsageTotals,
};
