//! Decides from DNS records who owns a customer's domain, and what the customer must still do.

mod destination;
mod name;
mod observation;
mod schedule;
mod status;
#[cfg(test)]
mod testing;
mod verdict;

pub(crate) use name::parse_domain;
pub(crate) use observation::{Aliases, Observation, probe_name, text_name};
pub(crate) use schedule::Schedule;
pub(crate) use status::{DomainFacts, FleetAddresses};
pub(crate) use verdict::{Claimant, Holder, Obstacle, Verdict, new_token};
