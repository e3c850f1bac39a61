//! Gives the process tests more threads than cores. `src/turns.rs` decides how many of them run at once.

fn main() {
    // Cargo also sets this variable when it runs the tests of this package. `--test-threads` overrides it.
    // A test holds its thread while it waits for its turn, so there must be more threads than tests that run last.
    println!("cargo::rustc-env=RUST_TEST_THREADS=64");
    println!("cargo::rerun-if-changed=build.rs");
}
