//! Slow budgets across restarts of a real process.

use std::fs;
use std::time::Duration;

use graticule_tests::{EU_CENTRAL, Fleet, Plan, TestRequest, ask, run_test};

const LIMIT: Duration = Duration::from_mins(3);
const TENANT: &str = "
budgets.each = { path_prefix = '/each', rate = '1/h', burst = 3, per = 'address' }
budgets.all = { path_prefix = '/all', rate = '1/h', burst = 3 }
[[match]]
host = 'acme.test'
[residency]
allow = ['any']
";

/// Returns how many of `requests` from one client pass each of the two budgets.
async fn admitted(fleet: &Fleet, client: u8, requests: usize) -> [usize; 2] {
    let mut counts = [0; 2];
    for (path, count) in ["/each", "/all"].into_iter().zip(&mut counts) {
        let request = TestRequest::get("acme.test", path).from([192, 0, 2, client].into());
        for _ in 0..requests {
            let status = ask(fleet.edge("eu-central"), &request).await.status.as_u16();
            assert!(matches!(status, 200 | 429), "{status} for {path}");
            *count += usize::from(status == 200);
        }
    }
    counts
}

#[test]
fn slow_budgets_stay_used_up_unless_their_file_is_damaged() {
    run_test(LIMIT, async {
        let mut fleet = Plan::new([EU_CENTRAL]).tenant("acme", TENANT).start().await;
        let file = fleet.nodes[0].home.join("data/buckets");
        fleet.nodes[0].restart().await;
        assert!(!file.exists(), "no bucket was used");
        fleet.until_able("eu-central", "acme", true).await;
        assert_eq!(admitted(&fleet, 1, 2).await, [2, 2]);

        fleet.nodes[0].restart().await;
        fleet.until_able("eu-central", "acme", true).await;
        assert_eq!(admitted(&fleet, 1, 5).await, [1, 1]);
        assert_eq!(admitted(&fleet, 2, 5).await, [3, 0]);
        assert!(fs::read(&file).unwrap().is_empty(), "a running node keeps no clients on its disk");

        let node = &mut fleet.nodes[0];
        node.signal("TERM");
        assert!(node.until_ended(Duration::from_secs(20)).await.success());
        let saved = fs::read(&file).unwrap();
        fs::write(&file, &saved[..saved.len() - 1]).unwrap();
        node.start();
        node.until_ready().await;
        fleet.until_able("eu-central", "acme", true).await;
        assert_eq!(admitted(&fleet, 1, 5).await, [3, 3]);
        let log = fleet.nodes[0].log();
        assert!(log.contains("cannot read rate limits"), "{log}");
    });
}
