//! Tests of request policies in scenarios: the documents that result, and errors.

use graticule_node_reader::source::Source;

use crate::credentials;
use crate::scenario::Scenario;

const SHOP: &str = r#"title = "t"
duration = "60s"
regions.a = { country = "DE", latitude = 1, longitude = 1 }
issuers.login = { region = "a" }
[tenants.shop]
pools = ["any"]
residency = { allow = ["any"] }
access = "consumers"
consumers.app = { keys = ["one"] }
consumers.staff = { issuer = "login", audience = ["shop"] }
cors = { origins = ["https://shop.example"] }
headers.response = { server = false }
[load.l]
tenant = "shop"
edges = ["any"]
per_second = 1
consumer = "app"
[[fault]]
kind = "document"
at = "1s"
nodes = ["any"]
tenant = "shop"
access = { scopes = ["read"] }
[[fault]]
kind = "issuer"
at = "1s"
issuer = "login"
how = "down"
"#;

fn parse(text: &str) -> (Option<Scenario>, Vec<String>) {
    let (scenario, found) = Scenario::parse("s", &Source::new("s", text));
    (scenario, found.iter().map(ToString::to_string).collect())
}

#[test]
fn documents_contain_digests_and_urls_and_faults_keep_other_keys() {
    let (scenario, found) = parse(SHOP);
    let scenario = scenario.unwrap_or_else(|| panic!("{found:?}"));
    let documents: Vec<toml::Table> =
        scenario.gates("shop").map(|gate| gate.document().parse().unwrap()).collect();
    let [first, second] = &documents[..] else { panic!("{documents:?}") };
    let digest = credentials::digest(&credentials::api_key("app", "one"));
    assert_eq!(first["consumers"]["app"]["keys"][0].as_str(), Some(&*digest));
    assert_eq!(first["consumers"]["staff"]["issuer"].as_str(), Some("https://login.issuers.example"));
    assert_eq!(first["headers"]["response"]["server"].as_bool(), Some(false));
    assert_eq!(second["access"]["scopes"][0].as_str(), Some("read"));
    assert_eq!((&first["consumers"], &first["cors"]), (&second["consumers"], &second["cors"]));
}

#[test]
fn errors_are_reported_once_at_their_key() {
    let app = "consumer = \"app\"";
    for (from, to, expected) in [
        (app, "consumer = \"ap\"", "s:17:1: error: no document of `shop` has the consumer `ap`"),
        (app, "shows = \"expired\"\nconsumer = \"app\"", "s:17:1: error: API keys do not expire"),
        (app, "scopes = [\"a\"]\nconsumer = \"app\"", "s:17:1: error: API keys have the scopes"),
        (app, "key = \"one\"\nconsumer = \"staff\"", "s:17:1: error: this consumer has tokens"),
        (app, "shows = \"forged\"", "s:13:7: error: these credentials belong to no consumer"),
        (app, "path = \"/A.b\"", "s:17:1: error: a tenant with request policies needs a plain path"),
        ("{ issuer = \"login\"", "{ issuer = \"logon\"", "s:10:30: error: unknown issuer `logon`"),
        ("server = false", "traceparent = false", "s:12:22: error: the simulator needs the header"),
        ("{ scopes = [\"read\"] }", "{ consumers = [\"x\"] }", "s:23:10: error: nodes refuse this tenant"),
        ("access = { scopes = [\"read\"] }", "", "s:18:1: error: the new document changes nothing"),
        ("how = \"down\"", "how = \"down\"\nlatency = \"1s\"", "s:29:1: error: `latency` has no effect"),
    ] {
        let (scenario, found) = parse(&SHOP.replacen(from, to, 1));
        assert!(scenario.is_none() && found.len() == 1 && found[0].starts_with(expected), "{to}: {found:?}");
    }
}
