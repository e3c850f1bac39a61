//! Rules for the repository itself: allowed imports, crates without I/O, and the form of files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use graticule_tests::{Source, sources, workspace};

/// All crates of the workspace, each with the crates of the workspace on which it may depend.
const CRATES: [(&str, &[&str]); 17] = [
    // The console has no privileges: it uses the admin API like any other client.
    ("admin-tui", &["graticule-node-api"]),
    ("geo", &[]),
    ("gossip/core", &["graticule-geo"]),
    ("node/time", &[]),
    ("node/raft", &["graticule-node-time"]),
    ("node/shared", &["graticule-node-time"]),
    (
        "node/core",
        &[
            "graticule-geo",
            "graticule-gossip-core",
            "graticule-node-raft",
            "graticule-node-shared",
            "graticule-node-time",
        ],
    ),
    ("node/compression", &["graticule-node-core"]),
    ("node/api", &["graticule-geo", "graticule-gossip-core"]),
    ("gossip", &["graticule-gossip-core"]),
    ("node/runtime", &["graticule-node-core"]),
    ("node/storage", &["graticule-node-api", "graticule-node-core", "graticule-node-runtime"]),
    ("node/identity", &["graticule-gossip-core", "graticule-node-core", "graticule-node-runtime"]),
    (
        "node/local-fleet",
        &[
            "graticule-geo",
            "graticule-node-api",
            "graticule-node-core",
            "graticule-node-identity",
            "graticule-node-runtime",
        ],
    ),
    (
        "node",
        &[
            "graticule-geo",
            "graticule-gossip",
            "graticule-gossip-core",
            "graticule-local-fleet",
            "graticule-node-api",
            "graticule-node-compression",
            "graticule-node-core",
            "graticule-node-identity",
            "graticule-node-runtime",
            "graticule-node-storage",
        ],
    ),
    (
        "simulations",
        &[
            "graticule",
            "graticule-geo",
            "graticule-gossip",
            "graticule-gossip-core",
            "graticule-node-api",
            "graticule-node-core",
        ],
    ),
    // It tests processes, and does not link the node.
    ("tests", &["graticule-local-fleet", "graticule-node-api", "graticule-node-identity"]),
];

/// Crates without I/O. Time and random numbers are arguments.
const PURE: [&str; 8] = [
    "geo",
    "gossip/core",
    "node/api",
    "node/compression",
    "node/core",
    "node/raft",
    "node/shared",
    "node/time",
];

#[test]
fn crates_depend_only_on_allowed_crates() {
    let members = manifest(".")["workspace"]["members"].as_array().unwrap().len();
    assert_eq!(members, CRATES.len(), "a crate is missing in the table above");
    for (directory, allowed) in CRATES {
        let dependencies = dependencies(directory);
        let ours = dependencies.iter().filter(|name| name.starts_with("graticule"));
        let odd: Vec<_> = ours.filter(|name| !allowed.contains(&name.as_str())).collect();
        assert!(odd.is_empty(), "{directory} must not depend on {odd:?}");
    }
}

#[test]
fn every_crate_uses_the_lints_of_the_workspace() {
    for (directory, _) in CRATES {
        let lints = manifest(directory).get("lints").and_then(|lints| lints["workspace"].as_bool());
        assert_eq!(lints, Some(true), "{directory}/Cargo.toml");
    }
}

#[test]
fn pure_crates_perform_no_io() {
    const IO_CRATES: [&str; 12] = [
        "async-std",
        "axum",
        "getrandom",
        "hyper",
        "hyper-util",
        "mio",
        "quinn",
        "rand",
        "rustix",
        "socket2",
        "tokio",
        "tracing",
    ];
    const IO_CALLS: [&str; 14] = [
        "Instant::now",
        "SystemTime",
        "TcpListener",
        "TcpStream",
        "UdpSocket",
        "thread::sleep",
        "thread::spawn",
        "std::env",
        "std::fs",
        "std::process",
        "Mutex",
        "RwLock",
        "Condvar",
        "RandomState",
    ];
    for directory in PURE {
        let io_crates: Vec<_> =
            dependencies(directory).into_iter().filter(|name| IO_CRATES.contains(&name.as_str())).collect();
        assert!(io_crates.is_empty(), "{directory} depends on {io_crates:?}");
        for source in production_of(directory) {
            let code = source.production();
            let calls: Vec<_> = IO_CALLS.iter().filter(|call| code.contains(*call)).collect();
            assert!(calls.is_empty(), "{} uses {calls:?}", source.path);
            assert!(!has_word(&code, "async"), "{} is asynchronous", source.path);
        }
    }
}

/// Modules that the stages of a decision share: types, and a selection algorithm.
const SHARED_BY_STAGES: [&str; 2] = ["rationale", "two_choices"];

#[test]
fn decision_stages_do_not_import_each_other() {
    let stages: Vec<_> =
        files_in("node/core/src/decide/").into_iter().filter(|(_, source)| !source.is_test()).collect();
    let names: BTreeSet<_> = stages.iter().map(|(name, _)| name.clone()).collect();
    assert!(names.len() >= 6, "the stages have moved: {names:?}");
    for (name, source) in stages {
        let mut seen = source.names_after("super::");
        seen.extend(source.names_after("crate::decide::"));
        let odd = seen.iter().filter(|seen| names.contains(*seen) && **seen != name);
        let odd: Vec<_> = odd.filter(|seen| !SHARED_BY_STAGES.contains(&seen.as_str())).collect();
        assert!(odd.is_empty(), "{name} imports {odd:?}: only decide.rs sees all stages");
    }
}

/// Modules that every module of the node may import.
const GROUND: [&str; 8] =
    ["body", "http1", "http2", "informational", "message", "node_state", "response_body", "tunnel"];

/// Modules that connect others: the node itself, and the command line.
const JOINS: [&str; 3] = ["cli", "main", "node"];

/// Allowed imports between the other modules, each with its reason.
const AGREED: [(&str, &str, &str); 13] = [
    ("admin", "history", "shows the history of documents, and submits changes"),
    ("admin", "usage", "provides the usage records for export"),
    ("gateway", "ingress", "implements its handler"),
    ("gateway", "relay", "or through a tunnel"),
    ("gateway", "upstream", "sends requests to backends of this region"),
    ("ingress", "certificates", "selects the TLS configuration for each handshake"),
    ("leases", "peers", "asks the steward through their tunnels"),
    ("peers", "history", "passes on what other nodes send about it"),
    ("replication", "history", "maintains it"),
    ("replication", "peers", "sends its messages through their tunnels"),
    ("response_body", "upstream", "a response body is read from a backend's connection"),
    ("telemetry", "certificates", "exports when certificates for clients expire"),
    ("telemetry", "history", "exports its state"),
];

#[test]
fn node_modules_import_only_allowed_modules() {
    let imports = imports_of_parts();
    let agreed = |from: &str, to: &str| AGREED.iter().any(|(a, b, _)| (*a, *b) == (from, to));
    let joined = imports.iter().filter(|(part, _)| !JOINS.contains(&part.as_str()));
    let mut odd = Vec::new();
    for (part, imported) in joined {
        let others = imported.iter().filter(|other| *other != part && !GROUND.contains(&other.as_str()));
        odd.extend(
            others.filter(|other| !agreed(part, other)).map(|other| format!("{part} imports {other}")),
        );
    }
    assert!(odd.is_empty(), "only node.rs connects modules: {odd:?}");
}

#[test]
fn every_allowed_import_is_used() {
    let imports = imports_of_parts();
    for (from, to, reason) in AGREED {
        let made = imports.get(from).is_some_and(|imported| imported.contains(to));
        assert!(made, "{from} does not import {to} ({reason}); remove it from the list");
    }
}

#[test]
fn only_the_random_numbers_of_the_simulator_are_unsafe() {
    let unsafe_files: Vec<_> = sources()
        .into_iter()
        .filter(|source| has_word(&source.code(), "unsafe"))
        .map(|source| source.path)
        .collect();
    assert_eq!(unsafe_files, ["simulations/src/entropy.rs"]);
    let hook = sources().into_iter().find(|source| source.path == unsafe_files[0]).unwrap();
    let uses = hook.code().lines().filter(|line| has_word(line, "unsafe")).count();
    assert_eq!(uses, 2, "one exported symbol, and one slice of its caller's buffer");
    for (directory, _) in CRATES.iter().filter(|(directory, _)| *directory != "simulations") {
        assert!(!dependencies(directory).contains("graticule-sim"), "{directory} links the simulator");
    }
}

#[test]
fn every_file_begins_with_a_module_comment() {
    let silent = sources().into_iter().filter(|source| !source.text.starts_with("//! "));
    let silent: Vec<_> = silent.map(|source| source.path).collect();
    assert!(silent.is_empty(), "no first line that begins with `//! `: {silent:?}");
}

#[test]
fn no_file_is_too_long() {
    const LINES_MAX: usize = 600;
    let lines = |source: &Source| source.production().lines().count();
    let long = sources().into_iter().filter(|source| lines(source) > LINES_MAX);
    let long: Vec<_> = long.map(|source| source.path).collect();
    assert!(long.is_empty(), "more than {LINES_MAX} lines without tests: {long:?}");
}

#[test]
fn no_file_is_called_mod_rs() {
    let old: Vec<_> =
        sources().into_iter().map(|source| source.path).filter(|path| path.ends_with("/mod.rs")).collect();
    assert!(old.is_empty(), "put the module `foo` into foo.rs, and its submodules into foo/: {old:?}");
}

/// Cargo does not discover these files, so one that `main.rs` lacks would never run.
#[test]
fn every_test_file_is_part_of_its_program() {
    for (directory, programs) in
        [("tests/tests/", &["main"][..]), ("simulations/tests/", &["main", "determinism", "version"])]
    {
        let main = fs::read_to_string(workspace().join(directory).join("main.rs")).unwrap();
        for (name, _) in files_in(directory) {
            let is_run = programs.contains(&name.as_str()) || main.contains(&format!("\nmod {name};"));
            assert!(is_run, "add `mod {name};` to {directory}main.rs");
        }
    }
}

/// Returns the imports between the top-level modules of the node.
fn imports_of_parts() -> BTreeMap<String, BTreeSet<String>> {
    let mut imports = BTreeMap::<_, BTreeSet<_>>::new();
    for (part, source) in files_in("node/src/") {
        imports.entry(part).or_default().extend(source.names_after("crate::"));
    }
    let parts: BTreeSet<_> = imports.keys().cloned().collect();
    assert!(parts.contains("gateway") && parts.contains("node"), "the modules have moved: {parts:?}");
    for imported in imports.values_mut() {
        imported.retain(|name| parts.contains(name));
    }
    imports
}

/// Returns the files in a directory of modules, each with the name of its top-level module.
fn files_in(directory: &str) -> Vec<(String, Source)> {
    let named = |source: Source| {
        let within = source.path.strip_prefix(directory)?;
        let name = within.split('/').next()?.trim_end_matches(".rs").to_owned();
        (name != "lib").then_some((name, source))
    };
    sources().into_iter().filter_map(named).collect()
}

fn production_of(directory: &str) -> Vec<Source> {
    let prefix = format!("{directory}/src/");
    let found: Vec<_> = sources()
        .into_iter()
        .filter(|source| source.path.starts_with(&prefix) && !source.is_test())
        .collect();
    assert!(!found.is_empty(), "nothing in {prefix}");
    found
}

fn has_word(code: &str, word: &str) -> bool {
    code.split(|character: char| !character.is_alphanumeric() && character != '_').any(|found| found == word)
}

fn manifest(directory: &str) -> toml::Table {
    let path = workspace().join(directory).join("Cargo.toml");
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the dependencies of a crate for all targets, except those of its tests.
fn dependencies(directory: &str) -> BTreeSet<String> {
    let manifest = manifest(directory);
    let mut tables: Vec<_> = manifest.get("dependencies").into_iter().collect();
    let targets = manifest.get("target").and_then(toml::Value::as_table);
    tables.extend(
        targets.into_iter().flat_map(toml::Table::values).filter_map(|target| target.get("dependencies")),
    );
    tables.extend(manifest.get("build-dependencies"));
    tables.into_iter().filter_map(toml::Value::as_table).flat_map(|table| table.keys().cloned()).collect()
}
