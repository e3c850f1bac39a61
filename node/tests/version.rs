//! Tests `--version`. Without an integration test in this package, `cargo test` does not build the
//! program.

use std::process::Command;

#[test]
fn version_includes_source_of_geo_data() {
    let output = Command::new(env!("CARGO_BIN_EXE_graticule")).arg("--version").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.starts_with(concat!("graticule ", env!("CARGO_PKG_VERSION"))), "{text}");
    assert!(text.contains("db-ip.com"), "{text}");
}
