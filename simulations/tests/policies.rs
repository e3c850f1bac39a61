//! Tests of request policies that the shipped scenarios do not use: a history, networks and header rules.

use graticule_node_reader::source::Source;
use graticule_sim::run::run;
use graticule_sim::scenario::Scenario;

const PUBLISHED: &str = r#"
title = "Stricter rules are published"
duration = "8s"
convergence = "5s"
fleet.history = { voters = 1 }
regions.eu = { country = "DE", latitude = 50.11, longitude = 8.68 }
regions.us = { country = "US", latitude = 39.04, longitude = -77.49 }
issuers.login = { region = "us" }
load.plain = { tenant = "shop", edges = ["any"], per_second = 9, consumer = "staff" }
load.scoped = { tenant = "shop", edges = ["any"], per_second = 9, consumer = "staff", scopes = ["a"] }
load.denied = { tenant = "shop", edges = ["us-1"], per_second = 9, consumer = "staff", country = "AD" }
fault = [{ kind = "publish", at = "2s", tenant = "shop", access = { scopes = ["a"] }, now = true }]
objective = [
  { kind = "availability", load = "scoped", least = 1 },
  { kind = "availability", load = "plain", until = "1s", least = 1 },
  { kind = "throughput", load = "plain", from = "4s", least = 0, most = 0 },
  { kind = "refusals", load = "denied", only = ["network-not-permitted"] },
]

[tenants.shop]
pools = ["region:eu"]
residency = { allow = ["set:EU"] }
access = "consumers"
consumers.staff = { issuer = "login", audience = ["shop"] }
networks.deny = ["20.3.2.0/24"]
cors.origins = ["https://shop.example"]
headers.request.x-shop = "1"
"#;

#[test]
fn policies_and_the_authorities_of_issuers_are_published_in_a_history() {
    assert_passes(PUBLISHED);
}

const RESTORED: &str = r#"
title = "A consumer with tokens is removed and restored"
duration = "22s"
convergence = "5s"
regions.eu = { country = "DE", latitude = 50.11, longitude = 8.68 }
issuers.login = { region = "eu" }
load.staff = { tenant = "shop", edges = ["any"], per_second = 9, consumer = "staff" }
fault = [{ kind = "document", at = "2s", for = "7s", nodes = ["eu-1"], tenant = "shop", consumers = { app = { keys = ["one"] } } }]
objective = [
  { kind = "throughput", load = "staff", from = "7s", until = "9s", least = 0, most = 0 },
  { kind = "availability", load = "staff", from = "15s", least = 1 },
]

[tenants.shop]
pools = ["region:eu"]
residency = { allow = ["set:EU"] }
access = "consumers"
consumers.staff = { issuer = "login", audience = ["shop"] }
"#;

#[test]
fn consumer_with_tokens_returns_when_the_fault_that_removed_it_ends() {
    assert_passes(RESTORED);
}

fn assert_passes(text: &str) {
    let (scenario, found) = Scenario::parse("policies", &Source::new("policies.toml", text));
    let scenario = scenario.unwrap_or_else(|| panic!("{found:?}"));
    let outcome = run(&scenario, 1).unwrap_or_else(|error| panic!("{error}"));
    assert!(outcome.passed, "{:#?} {:#?}", outcome.violations, outcome.objectives);
}
