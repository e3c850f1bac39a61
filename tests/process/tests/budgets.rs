//! Budgets with real processes: responses, limits of single nodes, and limits that regions share.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use graticule_node_api::{Budget, BudgetQuery, Reported, client};
use graticule_tests::{
    AP_SOUTHEAST, Connection, EU_CENTRAL, Fleet, FleetWithHistory, Load, Outcome, Plan, Step, TestRequest,
    US_EAST, ask, eventually, run, run_test, run_test_alone,
};
use http::Method;

const LIMIT: Duration = Duration::from_mins(3);
const SOON: Duration = Duration::from_secs(30);

fn tenant(id: &str, budgets: &str) -> String {
    format!("budgets = {{ {budgets} }}\n[[match]]\nhost = \"{id}.test\"\n[residency]\nallow = [\"any\"]\n")
}

async fn single_node(budgets: &str) -> Fleet {
    Plan::new([EU_CENTRAL]).tenant("acme", &tenant("acme", budgets)).start().await
}

fn client_address(number: u8) -> IpAddr {
    [192, 0, 2, number].into()
}

#[test]
fn rejection_names_the_budget_and_leaves_the_connection_usable() {
    run_test(LIMIT, async {
        let fleet =
            single_node("logins = { rate = '2/h', burst = 1, path_prefix = '/login', per = 'address' }")
                .await;
        let edge = fleet.edge("eu-central");
        for (client, connection) in
            [(1, Connection::open(edge).await), (2, Connection::open_http2(edge).await)]
        {
            let mut connection = connection.unwrap();
            let login = TestRequest::with(Method::POST, "acme.test", "/login", vec![b'x'; 20_000])
                .from(client_address(client));
            assert_eq!(connection.ask(&login).await.unwrap().status, 200);
            let rejected = connection.ask(&login.clone().named("a\"b")).await.unwrap();
            assert_eq!(
                (rejected.status.as_u16(), rejected.refusal().as_deref()),
                (429, Some("budget-exceeded"))
            );
            let seconds: u32 = rejected.header("retry-after").unwrap().parse().unwrap();
            assert!((1_700..=1_800).contains(&seconds), "{seconds}");
            assert_eq!(rejected.header("ratelimit"), Some(&*format!("\"logins\";r=0;t={seconds}")));
            assert_eq!(rejected.header("ratelimit-policy"), Some("\"logins\";q=2;w=3600"));
            let grpc = connection.ask(&login.header("content-type", "application/grpc")).await.unwrap();
            assert_eq!(grpc.header("grpc-status"), Some("8"));
            assert_eq!(connection.ask(&TestRequest::get("acme.test", "/")).await.unwrap().status, 200);
        }
        for (path, budgets) in [("/login", 1), ("/", 0)] {
            assert_eq!(fleet.why("eu-central-1", "acme", None, path).await.budgets.len(), budgets);
        }
    });
}

#[test]
fn single_node_enforces_a_budget_without_any_setup() {
    run_test(LIMIT, async {
        let fleet =
            single_node("all = { rate = '1/h', burst = 3 }, trial = { rate = '1/h', shadow = true }").await;
        for status in [200, 200, 200, 429] {
            assert_eq!(
                ask(fleet.edge("eu-central"), &TestRequest::get("acme.test", "/")).await.status,
                status
            );
        }
        let admin = fleet.nodes[0].admin;
        let metrics = ask(admin, &TestRequest::get("localhost", "/metrics")).await;
        let metrics = String::from_utf8_lossy(&metrics.body);
        for (budget, exceeded) in [("all", 1), ("trial", 2)] {
            let line = format!("{{tenant=\"acme\",budget=\"{budget}\",result=\"exceeded\"}} {exceeded}\n");
            assert!(metrics.contains(&line), "{metrics}");
        }
        let shown = run(["budget", "acme", "--admin", &admin.to_string()]).await.succeeded().stdout;
        assert!(shown.contains("1/h, burst 1, 0 left (shadow)") && shown.contains("whole"), "{shown}");
        let unknown = run(["budget", "acne", "--admin", &admin.to_string()]).await;
        assert!(
            !unknown.status.success() && unknown.stderr.contains("no document has id `acne`"),
            "{unknown:?}"
        );
    });
}

#[test]
fn each_key_gets_the_amount_of_its_period_once_at_all_nodes_together() {
    run_test(LIMIT, async {
        let document = tenant("acme", "keys = { rate = '10/h', per = 'header:x-app-key' }");
        let fleet = Plan::new([EU_CENTRAL, US_EAST]).tenant("acme", &document).start().await;
        let admitted = async |region: &str, key: &str, requests: usize| {
            let request = TestRequest::get("acme.test", "/").header("x-app-key", key);
            let mut count = 0;
            for _ in 0..requests {
                count += usize::from(ask(fleet.edge(region), &request).await.status == 200);
            }
            count
        };
        assert_eq!(admitted("eu-central", "first", 7).await, 7);
        eventually("the other node knows what is left", SOON, async || {
            let budgets = fleet.why("us-east-1", "acme", None, "/").await.budgets;
            if budgets[0].remaining == Some(3) { Ok(()) } else { Err(budgets) }
        })
        .await;
        assert_eq!(admitted("us-east", "first", 12).await, 3);
        assert_eq!(admitted("us-east", "second", 12).await, 10);
    });
}

#[test]
fn request_is_in_flight_until_its_response_ends() {
    run_test(LIMIT, async {
        let fleet = single_node("exports = { in_flight_max = 1 }").await;
        let edge = fleet.edge("eu-central");
        let short = TestRequest::get("acme.test", "/");
        let mut connection = Connection::open(edge).await.unwrap();
        let unread =
            connection.start(TestRequest::get("acme.test", "/?bytes=100000000").request()).await.unwrap();
        assert_eq!(ask(edge, &short).await.status, 429);
        drop((unread, connection));
        eventually("the next request is admitted", SOON, async || {
            ask(edge, &short).await.refusal().map_or(Ok(()), Err)
        })
        .await;
    });
}

#[test]
fn flood_from_many_addresses_leaves_slots_for_another_tenant() {
    run_test(LIMIT, async {
        let plan =
            Plan::new([EU_CENTRAL]).tenant("acme", &tenant("acme", "")).tenant("beta", &tenant("beta", ""));
        let mut fleet = Fleet::prepare(plan).await;
        fleet.nodes[0].set("workers=1");
        fleet.nodes[0].set("limits.requests_in_flight_max=64");
        fleet.nodes[0].start();
        fleet.until_connected().await;
        let edge = fleet.edge("eu-central");
        let mut flood = tokio::task::JoinSet::new();
        for client in 0..70 {
            let slow = TestRequest::get("acme.test", "/?wait_ms=25000").from(client_address(client));
            flood.spawn_local(async move { ask(edge, &slow).await });
        }
        // Two of 64 slots are reserved.
        for _ in 62..70 {
            assert_eq!(flood.join_next().await.unwrap().unwrap().refusal().as_deref(), Some("overloaded"));
        }
        assert_eq!(ask(edge, &TestRequest::get("beta.test", "/")).await.status, 200);
    });
}

#[test]
fn three_regions_share_one_strict_budget_also_without_their_first_leader() {
    run_test_alone(LIMIT, async {
        let document = tenant("acme", "all = { rate = '500/s', burst = 100, strict = true }");
        let published =
            FleetWithHistory::start(Plan::new([EU_CENTRAL, US_EAST, AP_SOUTHEAST]).tenant("acme", &document))
                .await;
        published.add_voters().await;
        let fleet = &published.fleet;
        let first = until_shared(fleet, "us-east-1", 3).await;
        let get = Step { host: "acme.test", method: Method::GET, path: "/", body_bytes: 0 };
        let edges: Vec<_> = fleet.nodes.iter().map(|node| node.http).collect();
        let load = Load::start(&edges, 12, [get], Duration::from_millis(5));
        tokio::time::sleep(Duration::from_secs(3)).await;
        fleet.node(&first).kill();
        let survivor = fleet.nodes.iter().find(|node| node.name != first).unwrap();
        assert_ne!(until_shared(fleet, &survivor.name, 2).await, first);
        load.until_served(1_000).await;
        let outcomes = load.stop().await;
        let refusals: Vec<_> =
            outcomes.iter().filter_map(|outcome| outcome.answer.as_ref().ok()?.refusal()).collect();
        assert!(
            refusals.contains(&"budget-exceeded".to_owned())
                && !refusals.contains(&"budget-unavailable".to_owned())
        );
        assert_within_bound(outcomes);
    });
}

/// Waits until this many `nodes` hold the whole budget from one leader, and returns its name.
async fn until_shared(fleet: &Fleet, asked: &str, nodes: usize) -> String {
    let query = BudgetQuery { tenant: Some("acme".to_owned()) };
    eventually("the nodes share the budget", SOON, async || {
        let states: Vec<Reported<Budget>> =
            fleet.node(asked).call(&client::budgets(&query)).await.unwrap_or_default();
        let total: f64 = states.iter().filter_map(|state| state.item.share).sum();
        let is_shared = states.len() == nodes
            && total > 0.95
            && states.iter().all(|state| state.item.enforcement == "exact");
        let leader = states.first().and_then(|state| state.item.steward.as_ref()).filter(|_| is_shared);
        leader.map(ToString::to_string).ok_or(states)
    })
    .await
}

/// Checks every window. A request counts if it began and ended in it.
fn assert_within_bound(mut outcomes: Vec<Outcome>) {
    outcomes.retain(Outcome::is_served);
    outcomes.sort_by_key(|outcome| outcome.ended);
    assert!(outcomes.len() > 1_000, "{}", outcomes.len());
    let starts: Vec<Instant> = outcomes.iter().map(|outcome| outcome.started).collect();
    for start in starts {
        for (admitted, outcome) in (1..).zip(outcomes.iter().filter(|outcome| outcome.started >= start)) {
            let window = outcome.ended - start;
            assert!(
                f64::from(admitted) <= 500.0 * 1.001 * window.as_secs_f64() + 100.0,
                "{admitted} in {window:?}"
            );
        }
    }
}
