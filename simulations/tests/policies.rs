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
    let (scenario, found) = Scenario::parse("published", &Source::new("published.toml", PUBLISHED));
    let outcome = run(&scenario.unwrap_or_else(|| panic!("{found:?}")), 1).unwrap();
    assert!(outcome.passed, "{:#?} {:#?}", outcome.violations, outcome.objectives);
}
