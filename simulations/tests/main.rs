//! The program `simulator`: tests that run nodes in simulations. They need an optimised build.

mod acme;
mod cache;
mod cli;
mod clients;
mod collector;
mod console;
mod dns;
mod fair;
mod forty_nodes;
mod history;
mod history_conflicts;
mod history_store;
mod leaving;
mod logging;
mod models;
mod partitions;
mod passing_on;
mod planted;
mod planted_policies;
mod policies;
mod quotas;
mod regressions;
mod schema;
mod sharing;
mod tenant_isolation;
mod three_nodes;
