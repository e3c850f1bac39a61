//! What the programs share on the command line: how they find an admin API and notice that it is silent, and their help.

pub mod contexts;
pub mod help;
pub mod node_token;
mod options;
mod silence;

pub use options::{AccessOptions, Origin, Target};
pub use silence::{Silent, unless_silent};
