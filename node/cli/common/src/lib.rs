//! What the programs share on the command line: how they find an admin API and notice that it is silent, how they read
//! files, their help, how they show requests, and the signals that stop them.

pub mod contexts;
pub mod help;
pub mod input;
pub mod node_token;
mod options;
pub mod request_story;
mod signals;
mod silence;

pub use graticule_node_base::terminal;
pub use options::{AccessOptions, Origin, Target};
pub use signals::stop_signal;
pub use silence::{Silent, unless_silent};
