//! Tests of the protocol, with real replicas, holders and buckets in virtual time.

mod cluster;
mod faults;
mod lifecycle;
mod messages;
mod pulses;
mod rules;
mod tokens;
