//! The developer portal, at a node that has neither a signing key nor the backend.

use std::fs;

use graticule_tests::{EU_CENTRAL, EU_WEST, Fleet, Plan, TestRequest, US_EAST, run_test};
use serde_json::json;

use crate::saas::{LIMIT, NONE, Saas, call, until_read, until_status, write_pro_plan};

mod browser;

use browser::{Browser, between, link};

/// Signs changes, and serves the API.
const GERMAN: &str = "eu-central-1";
/// Has no signing key.
const FRENCH: &str = "eu-west-1";
/// Is outside the tenant's regions.
const AMERICAN: &str = "us-east-1";
const NAME: &str = "Lamp shop";
const PLAN: &str = r#"
access = "consumers"
portal = { host = "{id}.portal.localhost", approval = "admin", calls = "7d" }
route = [{ path_prefix = "/v1", openapi = { file = "apis/orders.json", scope = "orders" } }]
"#;

#[test]
fn developer_gets_a_key_and_finds_the_call_that_another_node_has_served() {
    run_test(LIMIT, async {
        let mut saas = start().await;
        let fleet = &mut saas.published.fleet;
        let [german, french, american] = [GERMAN, FRENCH, AMERICAN].map(|name| fleet.node(name));
        let developer = Browser::sign_in(german, french, "developer", "checkout").await;
        let application = create_application(&developer).await;
        let request = [("scope", "orders"), ("reason", "We sell lamps")];
        developer.submit(&application, "Request access", &request, 303).await;
        let issued = developer.submit(&application, "Issue key", &[], 200).await;
        let key = between(str::from_utf8(&issued.body).unwrap(), "id=\"key\">", "<");
        let order = TestRequest::get("acme.app.test", "/v1/orders").header("x-api-key", key);
        until_status(american, &order, 403).await;

        until_status(french, &developer.get("/access"), 403).await;
        let admin = Browser::sign_in(french, american, "admin", "staff").await;
        admin.until_shown("/access", &[NAME, "We sell lamps"]).await;
        admin.submit("/access", "Approve", &[], 303).await;
        until_status(american, &order.clone().header("x-request-id", "first-order"), 200).await;

        let row = [NAME, "listOrders", "eu-central (DE)", "first-order"];
        developer.until_shown("/calls", &row).await;
        let calls = "tenants/acme/calls?status=2xx";
        let log = until_read(french, calls, |log| log["calls"][0]["request_id"] == "first-order").await;
        assert_eq!(log["calls"][0]["receiving"], json!({ "region": "us-east", "country": "US" }));
        assert_eq!(log["calls"][0]["serving"], json!({ "region": "eu-central", "country": "DE" }));
        call(american, &[], &format!("GET {calls}"), NONE).await.has(409);
        let keys = format!("tenants/acme/consumers/{}/keys", application.rsplit('/').next().unwrap());
        until_read(french, &keys, |keys| keys["items"][0]["last_used"].is_string()).await;

        let stranger = Browser::sign_in(french, french, "developer", "marketing").await;
        until_status(french, &stranger.get(&application), 404).await;
        assert!(!stranger.until_shown("/calls", &[]).await.contains("first-order"));

        developer.submit(&application, "Revoke key", &[], 303).await;
        until_status(american, &order, 401).await;

        // The log says whose calls it lacks, and has them again when that node is back.
        german.until_stored("first-order", &["calls"]).await;
        assert_eq!(american.stores_with("first-order"), [""; 0]);
        german.kill();
        let log = until_read(french, calls, |log| log["missing_nodes"][0]["node"] == GERMAN).await;
        // A copy has only the calls before the last save.
        assert_eq!(log["complete"], json!(false));
        fleet.node_mut(GERMAN).start();
        developer.until_shown("/calls", &row).await;
    });
}

#[test]
fn names_stay_in_the_permitted_regions_and_survive_a_lost_copy_until_the_erasure() {
    run_test(LIMIT, async {
        let mut saas = start().await;
        let fleet = &mut saas.published.fleet;
        let developer =
            Browser::sign_in(fleet.node(FRENCH), fleet.node(FRENCH), "developer", "checkout").await;
        let application = create_application(&developer).await;
        for name in [GERMAN, FRENCH] {
            fleet.node(name).until_stored(NAME, &["portal-names"]).await;
        }

        let french = fleet.node_mut(FRENCH);
        french.kill();
        fs::remove_dir_all(french.home.join("data/portal-names")).unwrap();
        french.start();
        french.until_stored(NAME, &["portal-names"]).await;
        fleet.until_connected().await;
        developer.until_shown(&application, &[NAME, "checkout"]).await;
        assert_eq!(fleet.node(AMERICAN).stores_with(NAME), [""; 0]);

        saas.change("DELETE tenants/acme", NONE).await;
        saas.change("DELETE tenants/acme/texts?require_all", NONE).await;
        for node in &saas.published.fleet.nodes {
            assert_eq!(node.stores_with(NAME), [""; 0], "{}", node.name);
            assert!(!node.log().contains(NAME), "{}", node.name);
        }
    });
}

#[test]
fn ended_session_and_used_link_are_refused_at_all_nodes_also_after_a_restart() {
    run_test(LIMIT, async {
        let mut saas = start().await;
        let fleet = &mut saas.published.fleet;
        let [german, french, american] = [GERMAN, FRENCH, AMERICAN].map(|name| fleet.node(name));
        let once = link(german, "developer", "checkout").await;
        let first = until_status(german, &once, 303).await;
        let (cookie, _) = first.header("set-cookie").unwrap().split_once(';').unwrap();
        let second_click = until_status(german, &once.clone().header("cookie", cookie), 303).await;
        assert_eq!(second_click.header("set-cookie"), None);
        let leaving = Browser::sign_in(german, french, "developer", "checkout").await;
        let staying = Browser::sign_in(german, french, "developer", "checkout").await;
        leaving.submit("/apis", "Sign out", &[], 303).await;
        for node in [german, french, american] {
            until_status(node, &once, 401).await;
            until_status(node, &leaving.get("/apis"), 401).await;
            until_status(node, &staying.get("/apis"), 200).await;
        }

        german.kill();
        french.kill();
        for name in [GERMAN, FRENCH] {
            fleet.node_mut(name).start();
        }
        for node in &fleet.nodes {
            node.until_ready().await;
            until_status(node, &staying.get("/apis"), 200).await;
            until_status(node, &leaving.get("/apis"), 401).await;
        }
    });
}

/// Starts a fleet, and signs up the European tenant `acme`.
async fn start() -> Saas {
    let saas =
        Saas::start_with(Plan::new([EU_CENTRAL, EU_WEST, US_EAST]), async |fleet| prepare(fleet)).await;
    let tenant = json!({ "plan": "pro", "residency": { "allow": ["country:DE", "country:FR"] } });
    saas.change("PUT tenants/acme?require_all", tenant).await;
    saas
}

fn prepare(fleet: &Fleet) {
    write_pro_plan(fleet, "eu-central", PLAN);
    let description = json!({
        "openapi": "3.1.0",
        "info": { "title": "Orders", "version": "1" },
        "paths": { "/orders": { "get": { "operationId": "listOrders" } } },
    });
    fs::create_dir(fleet.documents().join("apis")).unwrap();
    fs::write(fleet.documents().join("apis/orders.json"), description.to_string()).unwrap();
    fs::create_dir_all(fleet.scratch("secrets/fleet")).unwrap();
    fs::write(fleet.scratch("secrets/fleet/portal"), "0123456789abcdef".repeat(4)).unwrap();
    for node in &fleet.nodes {
        node.configure_also("[calls]\n[backends]\nsecrets = \"../secrets\"");
    }
    fleet.node(FRENCH).reconfigure("signing_key", "# signing_key");
}

/// Returns the path of the new application's page.
async fn create_application(developer: &Browser) -> String {
    let fields = [("name", NAME), ("team", "checkout")];
    let created = developer.submit("/applications", "Create application", &fields, 303).await;
    created.header("location").unwrap().split(['?', '#']).next().unwrap().to_owned()
}
