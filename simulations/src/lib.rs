//! Deterministic simulation of the production node.
//!
//! [`Simulation::run`] builds a runtime with paused time on a thread of its own. [`Host::world`]
//! provides everything that a node needs from outside: sockets, clock, random numbers, files and DNS, in
//! memory, with latency based on geography. Time advances only when every task is waiting, so an hour of
//! waiting costs nothing, and the same seed results in the same run. A [`Process`] runs on a host, and
//! all its tasks end together; a [`fleet::Fleet`] is a complete mesh of processes.

pub mod cli;
mod clock;
mod credentials;
mod disk;
mod entropy;
pub mod fleet;
pub mod generated;
mod host;
mod imported;
pub mod judge;
pub mod live;
mod names;
mod net;
mod network;
pub mod outcome;
mod places;
mod plan;
mod process;
mod random;
mod rehearsal;
pub mod report;
pub mod run;
pub mod scale;
pub mod scenario;
pub mod shipped;
mod simulation;
#[cfg(test)]
mod testing;
mod tls;
mod words;

pub use disk::MemoryDisk;
pub use host::Host;
pub use network::{Link, Nat, NatFault, RecordedDatagram, Recording, SentTraffic};
pub use process::Process;
pub use simulation::Simulation;
