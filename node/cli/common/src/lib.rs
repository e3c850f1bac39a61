//! What the programs share on the command line: how they find an admin API and notice that it is silent, how they read
//! files, and their help.

pub mod contexts;
pub mod help;
pub mod input;
pub mod node_token;
mod options;
mod silence;

pub use options::{AccessOptions, Origin, Target};
pub use silence::{Silent, unless_silent};
