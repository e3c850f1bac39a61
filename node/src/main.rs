//! The `graticule` command.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    graticule_node_cli::main(graticule::daemon::WIRING)
}
