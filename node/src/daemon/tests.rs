//! Tests of the commands that need the wiring of a node.

use std::path::Path;

use graticule_node_cli::source;
use graticule_node_reader::source::Source;

use super::*;

/// Runs a command line.
fn graticule(arguments: &[&str]) -> Result<(), Failure> {
    graticule_node_cli::execute(["graticule"].iter().chain(arguments), WIRING)
}

fn failed(result: Result<(), Failure>) -> String {
    match result {
        Err(Failure::Failed(text)) => text,
        other => panic!("it must fail: {other:?}"),
    }
}

#[test]
fn initial_files_pass_check_and_are_not_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    let new = directory.path().join("new");
    let path = new.to_str().unwrap();
    let node = new.join("node.toml");
    graticule(&["init", path]).unwrap();
    graticule(&["check", path]).unwrap();
    graticule(&["check", "--json", path]).unwrap();
    graticule(&["check", "--written-only", node.to_str().unwrap()]).unwrap();
    let without_certificates = graticule(&["check", node.to_str().unwrap()]);
    assert!(matches!(without_certificates, Err(Failure::Found)), "a node would not start with it");
    std::fs::remove_file(new.join("fleet.toml")).unwrap();
    let text = failed(graticule(&["init", path]));
    assert!(text.contains("exists; nothing was written"), "{text}");
    assert!(!new.join("fleet.toml").exists());
}

#[test]
fn endless_file_is_read_up_to_size_limit() {
    assert_eq!(source(Path::new("/dev/zero")).unwrap().text.len(), Source::BYTES_MAX + 1);
    for arguments in [["check", "/dev/zero"], ["node", "--config=/dev/zero"]] {
        assert!(matches!(graticule(&arguments), Err(Failure::Found)), "{arguments:?}");
    }
}

#[test]
fn invalid_node_options_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("node.toml");
    let text = failed(graticule(&["node", "--config", file.to_str().unwrap()]));
    assert!(text.contains("cannot read"), "{text}");
    std::fs::write(&file, "").unwrap();
    let text = failed(graticule(&["node", "--config", file.to_str().unwrap(), "--set", "workers"]));
    assert!(text.contains("expected KEY=VALUE"), "{text}");
    let unknown = graticule(&["node", "--config", file.to_str().unwrap(), "--set", "workres=2"]);
    assert!(matches!(unknown, Err(Failure::Found)));
}
