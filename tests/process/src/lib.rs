//! Black-box tests: real binaries, real clients.
//!
//! A test describes a [`Plan`], starts it as a [`Fleet`] of processes, sends requests, and checks what
//! arrived at the [`Backend`]s, which run inside the test. [`run_test`] runs tests side by side,
//! [`run_timing_test`] those that depend on timing, and [`run_test_alone`] those that need the whole machine.

mod backend;
mod binary;
mod certificates;
mod client;
mod clock;
mod configurable_backend;
mod fleet;
mod fleet_with_history;
pub mod frames;
mod issuer;
mod load;
mod node;
mod pattern;
mod plan;
mod ports;
mod readiness_aware_clients;
mod recorder;
mod sha256;
mod signal;
mod single_backend_fleet;
mod source;
mod timed_test;
mod turns;
mod upgrading;

pub use backend::{Backend, BodySeen, Received};
pub use binary::{CommandOutput, graticule, graticule_sim, run, run_program};
pub use certificates::{self_signed, tls_server};
pub use client::{
    Connection, Multiplexed, RequestError, TestRequest, TestResponse, Tls, UnansweredRequest, ask,
};
pub use clock::{now, wall};
pub use configurable_backend::{BackendBehaviour, BackendProtocol, ConfigurableBackend};
pub use fleet::{AdditionalNode, Fleet};
pub use fleet_with_history::FleetWithHistory;
pub use graticule_local_fleet::{AP_SOUTHEAST, EU_CENTRAL, Region, US_EAST};
pub use graticule_node_tls::identity::IdentityFiles as Certificate;
pub use issuer::Issuer;
pub use load::{Load, Outcome, Step, expect_all_served};
pub use node::{Node, resident_bytes};
pub use pattern::{Pattern, UnsentBody, fingerprint_of_pattern};
pub use plan::{ATLANTIS, EU_WEST, Plan, UK};
pub use ports::consecutive as consecutive_ports;
pub use readiness_aware_clients::ReadinessAwareClients;
pub use recorder::{Record, Recorded, Recorder};
pub use sha256::Sha256;
pub use signal::send_signal;
pub use single_backend_fleet::{SingleBackendFleet, raw_backend, read_head};
pub use source::{Source, sources, workspace};
pub use timed_test::{eventually, run_test, run_test_alone, run_timing_test};
pub use upgrading::{UpgradedStream, Upgrading};
