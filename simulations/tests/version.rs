//! Tests `--version`. Without this test, `cargo test` does not build the program.

use std::process::Command;

#[test]
fn version_is_that_of_the_package() {
    let output = Command::new(env!("CARGO_BIN_EXE_graticule-sim")).arg("--version").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.starts_with(concat!("graticule-sim ", env!("CARGO_PKG_VERSION"))), "{text}");
}
