//! Makes the linker place the functions that requests pass side by side, in the order of `hot-functions.txt`.
//!
//! Spread over the whole program, they lie on more pages than a processor has translations for. A pattern matches every
//! copy of a generic function, so the section is larger than the code that requests run. Names that no longer exist are
//! ignored, and so is a linker that lacks the feature.

use std::error::Error;
use std::ffi::OsString;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    // With a profile, the compiler and the linker know better.
    if env::var("PROFILE")? != "release" || flags.contains("profile-use") {
        return Ok(());
    }
    let directory = PathBuf::from(env::var_os("OUT_DIR").ok_or("Cargo has not set OUT_DIR")?);
    let script = directory.join("hot-functions.ld");
    fs::write(&script, linker_script(include_str!("packaging/hot-functions.txt"))?)?;
    let argument = format!("-T{}", script.display());
    if can_link_with(&argument, &flags, &directory)? {
        println!("cargo::rustc-link-arg-bins={argument}");
    }
    Ok(())
}

/// Returns a script that adds one section to the linker's own layout. Each function is in an input section with its name.
fn linker_script(functions: &str) -> Result<String, std::fmt::Error> {
    let mut script = String::from("SECTIONS {\n  .text.hot : {\n");
    for pattern in functions.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        writeln!(script, "    *(.text.{pattern})")?;
    }
    Ok(script + "  }\n} INSERT BEFORE .text;\n")
}

/// Returns whether an empty program links with `argument`. LLD and GNU ld accept the script, but gold and mold do not.
fn can_link_with(argument: &str, flags: &str, directory: &Path) -> Result<bool, Box<dyn Error>> {
    fs::write(directory.join("probe.rs"), "fn main() {}")?;
    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.arg(directory.join("probe.rs")).arg("--out-dir").arg(directory);
    rustc.args(["--target", &env::var("TARGET")?, &format!("-Clink-arg={argument}")]);
    if let Some(linker) = env::var_os("RUSTC_LINKER") {
        let mut option = OsString::from("-Clinker=");
        option.push(linker);
        rustc.arg(option);
    }
    rustc.args(flags.split('\x1f').filter(|flag| !flag.is_empty()));
    Ok(rustc.output().is_ok_and(|output| output.status.success()))
}
