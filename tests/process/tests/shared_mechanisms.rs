//! Keeps further HTTP clients, back-offs and small parsers out of the production code.

use graticule_tests::sources;

/// Asserts that the lines of production code for which `is_match` holds are all in files with a `permitted` part of the path.
fn assert_only_in(permitted: &[&str], advice: &str, is_match: impl Fn(&str) -> bool) {
    let mut found = Vec::new();
    for source in sources() {
        // The console may not depend on a node's crates, and the simulator plays outside programs.
        let is_checked = source.path.starts_with("node/") || source.path.starts_with("gossip/");
        if is_checked && !source.is_test() && !permitted.iter().any(|part| source.path.contains(part)) {
            // Unlike `production`, this keeps the literals.
            let lines = source.text.lines().take_while(|line| *line != "mod tests {").map(str::trim);
            let matches = lines.filter(|line| !line.starts_with("//") && is_match(line));
            found.extend(matches.map(|line| format!("{}: {line}", source.path)));
        }
    }
    assert!(found.is_empty(), "{advice}: {found:#?}");
}

fn has_any(line: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| line.contains(part))
}

#[test]
fn servers_are_reached_through_the_http_client() {
    let permitted = [
        "tls/src/http_client",
        // Backends and providers, on the connections of pools.
        "proxy/src/upstream/checks/",
        "proxy/src/upstream/provider_proxy.rs",
        "proxy/src/upstream/transport.rs",
        // It sends many requests on a connection that the client has opened.
        "otlp/over_http.rs",
        // Callers of the admin API, which have no `World`.
        "cli/src/client/server.rs",
        "kubernetes/src/admin.rs",
        "local-fleet/src/admin.rs",
    ];
    assert_only_in(&permitted, "use `HttpClient`", |line| {
        has_any(
            line,
            &["hyper::client", "hyper_util::client", "TlsConnector", ".forward_proxy()", "connect_through"],
        ) || line.contains("http_client::") && has_any(line, &["send", "secure"])
    });
}

#[test]
fn retry_after_has_one_parser() {
    let permitted = ["base/src/retry_after.rs", "cache/core/src/date.rs", "tls/src/http_client"];
    assert_only_in(&permitted, "use `RetryAfter`", |line| {
        has_any(line, &["parse_http_date", "get(header::RETRY_AFTER"])
    });
}

#[test]
fn delays_are_doubled_by_backoff() {
    // The probe of a waiting client repeats nothing that has failed.
    assert_only_in(&["base/src/backoff.rs", "proxy/src/ingress/probe.rs"], "use `Backoff`", |line| {
        has_any(&line.to_lowercase(), &["pause", "delay", "backoff", "interval", "failures", "attempts"])
            && has_any(line, &["* 2).min(", ".min(2 * ", "*= 2;", "saturating_mul(2)", "pow(", " << "])
            && !line.contains("Backoff::new(")
    });
}

#[test]
fn json_pointers_are_escaped_by_the_library() {
    assert_only_in(&[], "use `jsonptr::Token`", |line| line.contains("\"~0\""));
}
