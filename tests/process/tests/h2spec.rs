//! Runs the h2spec suite against a node. `.ci/suite h2spec` starts this test.

use std::ffi::OsStr;
use std::process::Stdio;
use std::time::Duration;

use graticule_tests::{EU_CENTRAL, Plan, run_test_alone};
use tokio::process::Command;

#[test]
#[ignore = "needs h2spec; run .ci/suite h2spec"]
fn h2spec_suite_passes() {
    let h2spec = std::env::var_os("H2SPEC").expect("H2SPEC names the program");
    run_test_alone(Duration::from_mins(5), async {
        // h2spec sends the IP address as the host.
        let rules = "[[match]]\nhost = \"127.0.0.1\"\n[residency]\nallow = [\"any\"]";
        let fleet = Plan::new([EU_CENTRAL]).tenant("suite", rules).certificate(&["localhost"]).start().await;
        // It sends no server name, so the certificate must be the default one.
        for ending in ["pem", "key"] {
            let from = format!("localhost.{ending}");
            let to = format!("default.{ending}");
            std::fs::rename(fleet.certificates().join(from), fleet.certificates().join(to)).expect("a file");
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        let http = fleet.edge("eu-central");
        let https = fleet.tls_edge("eu-central");
        suite(&h2spec, &["--port", &http.port().to_string()]).await;
        suite(&h2spec, &["--port", &https.port().to_string(), "--tls", "--insecure"]).await;
    });
}

/// Runs the suite once.
async fn suite(h2spec: &OsStr, more: &[&str]) {
    let mut command = Command::new(h2spec);
    command.args(["--host", "127.0.0.1", "--strict", "--timeout", "5"]).args(more);
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output().await.expect("h2spec runs");
    let report = String::from_utf8_lossy(&output.stdout);
    let summary = report.lines().rev().find(|line| line.contains("tests,")).unwrap_or_default();
    eprintln!("{summary}");
    assert!(output.status.success() && summary.contains(" 0 failed"), "{report}");
    // A suite without any tests has no failures either.
    let passed = summary.split(", ").find_map(|part| part.strip_suffix(" passed"));
    let passed: u32 = passed.and_then(|count| count.parse().ok()).expect("a count of tests");
    assert!(passed >= TESTS_MIN, "{summary}");
}

/// The suite has 146 tests, including strict ones.
const TESTS_MIN: u32 = 140;
