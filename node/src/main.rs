//! The `graticule` command.

use std::process::ExitCode;

use graticule::daemon;
use graticule::node::Node;
use graticule_node_cli::Wiring;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    graticule_node_cli::main(Wiring { run_node: daemon::run, faults: Node::faults })
}
