//! Quotas with real processes: one count for three regions and across restarts, consumers, and the admin API.

use std::net::SocketAddr;
use std::time::Duration;

use graticule_node_api::{QuotaQuery, QuotaUsage, client};
use graticule_tests::{
    AP_SOUTHEAST, EU_CENTRAL, Fleet, FleetWithHistory, Node, Plan, Sha256, TestRequest, US_EAST, ask,
    eventually, run, run_test, run_timing_test,
};

const LIMIT: Duration = Duration::from_mins(4);
const SOON: Duration = Duration::from_secs(30);

fn tenant(keys: &str) -> String {
    format!("{keys}\n[[match]]\nhost = 'acme.test'\n[residency]\nallow = ['any']\n")
}

/// Sends requests to the edges in turn, and returns how many are admitted. All others must exceed a budget.
async fn admitted(edges: &[SocketAddr], request: &TestRequest, requests: usize) -> usize {
    let mut admitted = 0;
    for edge in edges.iter().cycle().take(requests) {
        match ask(*edge, request).await.refusal() {
            None => admitted += 1,
            Some(reason) => assert_eq!(reason, "budget-exceeded"),
        }
    }
    admitted
}

fn get(path: &str) -> TestRequest {
    TestRequest::get("acme.test", path)
}

/// Waits until a node reports these counts for the whole fleet, and returns them.
async fn until_used(node: &Node, expected: &[u64]) -> Vec<QuotaUsage> {
    let query = QuotaQuery { tenant: "acme".to_owned(), consumer: None };
    eventually("the counts are known", SOON, async || {
        let usage = node.call(&client::quotas(&query)).await.unwrap_or_default();
        let used = usage.iter().filter(|count| count.complete).map(|count| count.used);
        if used.eq(expected.iter().copied()) { Ok(usage) } else { Err(usage) }
    })
    .await
}

async fn until_serving(fleet: &Fleet) {
    for region in ["eu-central", "us-east", "ap-southeast"] {
        fleet.until_able(region, "acme", true).await;
    }
}

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn quota_of_ten_admits_exactly_ten_at_any_mix_of_three_nodes_and_after_restarts() {
    run_timing_test(LIMIT, async {
        let budgets = ["a", "b", "c", "d"]
            .map(|name| format!("budgets.{name} = {{ quota = '10/month', path_prefix = '/{name}' }}"));
        let plan =
            Plan::new([EU_CENTRAL, US_EAST, AP_SOUTHEAST]).tenant("acme", &tenant(&budgets.join("\n")));
        let mut published = FleetWithHistory::start(plan).await;
        published.add_voters().await;
        until_serving(&published.fleet).await;
        let edges: Vec<_> = published.fleet.nodes.iter().map(|node| node.http).collect();

        assert_eq!(admitted(&edges, &get("/a"), 30).await, 10);
        assert_eq!(admitted(&edges[2..], &get("/b"), 9).await + admitted(&edges, &get("/b"), 9).await, 10);
        let mut together = tokio::task::JoinSet::new();
        for edge in edges.iter().copied().cycle().take(30) {
            together.spawn_local(async move { admitted(&[edge], &get("/c"), 1).await });
        }
        assert_eq!(together.join_all().await.iter().sum::<usize>(), 10);

        for at in 0..3 {
            assert_eq!(admitted(&edges[at..=at], &get("/d"), 2).await, 2);
            published.fleet.nodes[at].restart().await;
            until_serving(&published.fleet).await;
        }
        until_used(&published.fleet.nodes[1], &[10, 10, 10, 6]).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        published.fleet.nodes.iter().for_each(|node| node.kill());
        published.fleet.nodes.iter_mut().for_each(Node::start);
        for node in &published.fleet.nodes {
            node.until_ready().await;
        }
        until_serving(&published.fleet).await;
        assert_eq!(admitted(&edges, &get("/d"), 12).await, 4);
        assert_eq!(admitted(&edges, &get("/a"), 6).await, 0);

        published.run("us-east-1", &["budget", "acme", "--reset", "a"]).await.succeeded();
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(admitted(&edges, &get("/a"), 15).await, 10);
        until_used(&published.fleet.nodes[2], &[10; 4]).await;
    });
}

#[test]
fn single_node_counts_each_consumer_and_tells_clients_and_operators() {
    run_test(LIMIT, async {
        let key = |consumer: &str| consumer.repeat(10);
        let document = tenant(&format!(
            "access = 'consumers'\nconsumers.free.keys = ['{}']\nconsumers.gold.keys = ['{}']
            budgets.monthly = {{ quota = '3/month', per = 'consumer', expose = true }}",
            Sha256::hex(key("free")),
            Sha256::hex(key("gold")),
        ));
        let mut fleet = Plan::new([EU_CENTRAL]).tenant("acme", &document).start().await;
        let edge = fleet.edge("eu-central");
        let [free, gold] = ["free", "gold"].map(|consumer| get("/").header("x-api-key", &key(consumer)));

        let first = ask(edge, &gold).await;
        assert!(first.header("ratelimit").unwrap().starts_with("\"monthly\";r=2;t="), "{first:?}");
        assert_eq!(admitted(&[edge], &free, 5).await, 3);
        let usage = until_used(&fleet.nodes[0], &[0, 3, 1]).await;
        let refused = ask(edge, &free).await;
        let seconds: u64 = refused.header("retry-after").unwrap().parse().unwrap();
        let window_s = usage[1].resets_s - usage[1].began_s;
        assert!(seconds <= window_s && usage[1].consumer.as_deref() == Some("free"), "{usage:?}");
        assert_eq!(refused.header("ratelimit"), Some(&*format!("\"monthly\";r=0;t={seconds}")));
        assert_eq!(refused.header("ratelimit-policy"), Some(&*format!("\"monthly\";q=3;w={window_s}")));

        let admin = fleet.nodes[0].admin;
        let metrics = ask(admin, &TestRequest::get("localhost", "/metrics")).await;
        let metrics = String::from_utf8_lossy(&metrics.body);
        let line =
            "graticule_quota_requests_total{tenant=\"acme\",budget=\"monthly\",result=\"exceeded\"} 3\n";
        assert!(metrics.contains(line), "{metrics}");
        assert_eq!(fleet.why("eu-central-1", "acme", None, "/").await.budgets[0].remaining, Some(0));
        let admin = admin.to_string();
        let shown = run(["budget", "acme", "--admin", &admin]).await.succeeded().stdout;
        assert!(shown.contains("quota 3/month per consumer") && shown.contains("RESETS"), "{shown}");
        let unknown = run(["budget", "acme", "--reset", "weekly", "--admin", &admin]).await;
        assert!(!unknown.status.success() && unknown.stderr.contains("has no quota `weekly`"), "{unknown:?}");

        fleet.nodes[0].restart().await;
        fleet.until_able("eu-central", "acme", true).await;
        assert_eq!(admitted(&[edge], &free, 2).await, 0);
        run(["budget", "acme", "--reset", "monthly", "--consumer", "free", "--admin", &admin])
            .await
            .succeeded();
        assert_eq!((admitted(&[edge], &free, 5).await, admitted(&[edge], &gold, 5).await), (3, 2));
    });
}

#[test]
fn request_that_one_budget_rejects_uses_up_no_quota() {
    run_test(LIMIT, async {
        let budgets = "budgets.all.quota = '5/month'
            budgets.few = { quota = '1/month', path_prefix = '/few' }
            budgets.slow = { rate = '1/h', burst = 1, path_prefix = '/slow' }
            budgets.trial = { quota = '1/month', shadow = true }";
        let fleet = Plan::new([EU_CENTRAL]).tenant("acme", &tenant(budgets)).start().await;
        for (path, expected) in [("/few", 1), ("/slow", 1), ("/", 3)] {
            assert_eq!(admitted(&[fleet.edge("eu-central")], &get(path), 6).await, expected, "{path}");
        }
        until_used(&fleet.nodes[0], &[5, 1, 5]).await;
    });
}
