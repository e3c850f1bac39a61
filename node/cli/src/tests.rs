//! Tests of commands, and of settings from the environment.

use graticule_node_api::{Candidate, Why};

use super::*;

/// Runs a command line.
fn graticule(arguments: &[&str]) -> Result<(), Failure> {
    let arguments = std::iter::once("graticule").chain(arguments.iter().copied());
    dispatch(parse(arguments).unwrap_or_else(|error| panic!("{error}")), Wiring::UNUSED)
}

fn failed(result: Result<(), Failure>) -> String {
    match result {
        Err(Failure::Failed(text)) => text,
        other => panic!("it must fail: {other:?}"),
    }
}

#[test]
fn command_line_is_consistent_and_version_has_attribution() {
    program().debug_assert();
    assert!(Arguments::command().render_version().contains(graticule_geo::ATTRIBUTION));
    assert!(Arguments::try_parse_from(["graticule"]).is_err());
    assert!(Arguments::try_parse_from(["graticule", "why"]).is_err(), "a tenant is needed");
    assert!(Arguments::try_parse_from(["graticule", "why", "--tenant", "a", "--ip", "x"]).is_err());
}

#[test]
fn help_has_every_command_once_below_a_heading() {
    let help = program().render_long_help().to_string();
    let listing =
        help.split_once("\nCommands:\n Get started\n").unwrap().1.split_once("\n\nOptions:\n").unwrap().0;
    let mut listed: Vec<_> =
        listing.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
    let mut program = program();
    program.build();
    let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
    let mut existing: Vec<_> = visible.map(clap::Command::get_name).collect();
    listed.sort_unstable();
    existing.sort_unstable();
    assert_eq!(listed, existing);
}

#[test]
fn every_command_has_valid_examples() {
    assert_eq!(graticule_cli_common::help::faults(&program(), EXAMPLES), [""; 0]);
}

#[test]
fn tenant_is_the_first_argument_or_a_flag() {
    let parsed =
        |line: &str| parse(format!("graticule {line}").split(' ')).map(|command| format!("{command:?}"));
    for (command, rest) in [
        ("budget", " --reset monthly"),
        ("usage", " --csv"),
        ("domains", ""),
        ("purge", " --all"),
        ("history show", " --diff"),
        ("history rollback", " --key k"),
        ("tenant set", " weight=2"),
        ("tenant key revoke", " app first"),
    ] {
        let positional = parsed(&format!("{command} acme{rest}")).unwrap();
        for line in [format!("{command} --tenant acme{rest}"), format!("{command}{rest} --tenant=acme")] {
            assert_eq!(parsed(&line).unwrap(), positional, "{line}");
        }
    }
    assert!(parsed("usage --tenant export").unwrap().contains("tenant: Some(\"export\")"));
    for wrong in ["purge a --all --tenant b", "purge --all --tenant a --tenant b", "purge --all --tenant"] {
        assert!(parsed(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn check_reports_errors_and_fails_for_missing_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    assert!(matches!(graticule(&["check", path]), Err(Failure::Found)), "there is no fleet document");
    graticule(&["init", path]).unwrap();
    std::fs::write(directory.path().join("tenants/eu-only.toml"), "version = ").unwrap();
    assert!(matches!(graticule(&["check", path]), Err(Failure::Found)));
    assert!(matches!(graticule(&["check", "--json", path]), Err(Failure::Found)));
    let node = directory.path().join("node.toml");
    std::fs::write(&node, "name = 3").unwrap();
    assert!(matches!(graticule(&["check", node.to_str().unwrap()]), Err(Failure::Found)));
    let text = failed(graticule(&["check", "/nowhere/at/all"]));
    assert!(text.contains("cannot read /nowhere/at/all"), "{text}");
}

#[test]
fn check_recognizes_kind_of_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    graticule(&["init", directory.path().to_str().unwrap()]).unwrap();
    for name in ["fleet.toml", "tenants/anywhere.toml", "node.toml"] {
        graticule(&["check", "--written-only", &path(name)])
            .unwrap_or_else(|error| panic!("{name}: {error:?}"));
    }
    std::fs::write(
        path("fleet.toml"),
        "version = 1\nmesh = \"a\"\n[regions.x]\ncountry = \"DE\"\nlatitude = 1\nlongitude = 1",
    )
    .unwrap();
    let tenant = graticule(&["check", &path("tenants/anywhere.toml")]);
    assert!(matches!(tenant, Err(Failure::Found)), "the fleet has none of its regions");
    std::fs::remove_file(path("fleet.toml")).unwrap();
    graticule(&["check", &path("tenants/anywhere.toml")]).expect("it is valid without a fleet document");
}

#[test]
fn issuing_certificate_requires_authority() {
    let directory = tempfile::tempdir().unwrap();
    let ca = directory.path().join("ca");
    let out = directory.path().join("out");
    let ca = ca.to_str().unwrap();
    let out = out.to_str().unwrap();
    let issue = ["ca", "issue", "--ca", ca, "--region", "eu", "--node", "node-1", "--out", out];
    assert!(failed(graticule(&issue)).contains("ca.pem"));
    graticule(&["ca", "init", ca, "--mesh", "atlas"]).unwrap();
    graticule(&issue).unwrap();
    for file in ["node-1.pem", "node-1.key", "ca.pem"] {
        assert!(std::path::Path::new(out).join(file).exists(), "{file}");
    }
    failed(graticule(&issue));
    graticule(&[&issue[..], &["--force"]].concat()).unwrap();
    assert!(Arguments::try_parse_from(["graticule", "ca", "init", ca, "--mesh", "At las"]).is_err());
}

#[test]
fn unreachable_node_is_reported_with_advice() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    for arguments in [vec!["status"], vec!["why", "--tenant", "acme"]] {
        let text = failed(graticule(&[&arguments[..], &["--admin", &free]].concat()));
        assert!(text.contains(&free) && text.contains("is the node running"), "{text}");
    }
}

#[test]
fn only_node_settings_are_read_from_environment() {
    use std::os::unix::ffi::OsStringExt;
    let variables = [
        ("GRATICULE_INGRESS__HTTP".into(), "0.0.0.0:80".into()),
        ("GRATICULE_ADMIN".into(), "127.0.0.1:1".into()),
        ("HOME".into(), OsString::from_vec(vec![0xff])),
    ];
    let expected = vec![("GRATICULE_INGRESS__HTTP".to_owned(), "0.0.0.0:80".to_owned())];
    assert_eq!(overrides(variables.into_iter()).unwrap(), expected);
    let unreadable = [
        ("GRATICULE_NAME".into(), OsString::from_vec(vec![0xff])),
        (OsString::from_vec(b"GRATICULE_N\xff".to_vec()), "a".into()),
    ];
    for variable in unreadable {
        let text = match overrides(std::iter::once(variable)) {
            Err(Failure::Failed(text)) => text,
            other => panic!("a setting must not be ignored: {other:?}"),
        };
        assert!(text.contains("the variable GRATICULE_N") && text.contains("not UTF-8"), "{text}");
    }
}

#[test]
fn why_names_the_node_of_a_detour() {
    let mut detoured = why();
    detoured.candidates[0].via = "ap-1".parse().ok();
    let text = super::why::explain(&detoured);
    assert!(text.contains(": relayed to eu via ap-1\n") && text.contains("chosen, via ap-1"), "{text}");
}

fn why() -> Why {
    let candidate = |region: &str, tier, cost_ms, verdict: &str| Candidate {
        region: region.parse().unwrap(),
        tier,
        cost_ms,
        verdict: verdict.to_owned(),
        via: None,
        dial_only: false,
        moved: Vec::new(),
    };
    Why {
        dns: None,
        refused_backends: Vec::new(),
        sources: Vec::new(),
        plan: None,
        shared_pool: None,
        shared_pool_region: None,
        matched: None,
        decryption: None,
        cordoned: false,
        edge: "edge-1".parse().unwrap(),
        edge_region: "us".parse().unwrap(),
        tenant: "acme".to_owned(),
        path: "/x".to_owned(),
        client_country: "DE".to_owned(),
        decision: "relay".to_owned(),
        region: Some("eu".parse().unwrap()),
        reason: None,
        status: None,
        record_here: false,
        budgets: Vec::new(),
        stages: Vec::new(),
        candidates: vec![
            candidate("eu", Some(0), 91.25, "chosen"),
            candidate("us", None, 0.0, "not-permitted"),
        ],
    }
}

#[test]
fn relay_decision_is_explained_with_every_candidate() {
    let expected = "acme /x at edge-1 (us): relayed to eu\n\
                    the client is in DE; edge-1 may not record the request\n\n\
                    REGION  TIER  COST MS  VERDICT\n\
                    eu      0     91.2     chosen\n\
                    us      -     0.0      not-permitted";
    assert_eq!(super::why::explain(&why()), expected);
}

#[test]
fn local_and_refused_decisions_are_explained() {
    let local = Why { edge_region: "eu".parse().unwrap(), record_here: true, ..why() };
    let text = super::why::explain(&local);
    assert!(text.contains("served here, in eu") && text.contains("edge-1 may record"), "{text}");
    let refused = Why {
        region: None,
        reason: Some("unknown-location".to_owned()),
        status: Some(403),
        client_country: "unknown".to_owned(),
        ..why()
    };
    let text = super::why::explain(&refused);
    assert!(text.contains("refused: unknown-location (status 403)"), "{text}");
    assert!(text.contains("the client's country is unknown"), "{text}");
    let not_asked = super::why::explain(&Why { client_country: "not-asked".to_owned(), ..why() });
    assert!(not_asked.contains("no rule asks"), "{not_asked}");
}
