//! Routing of real nodes, in cases that the rules decide. `simulations/tests/routing.rs` has the cases that latency decides.

use std::time::Duration;

use graticule_node_api::Why;
use graticule_tests::{
    Connection, EU_WEST, Fleet, Plan, TestRequest, UK, US_EAST, UnsentBody, ask, eventually, run_test,
};
use http::Method;
use tokio::time::timeout;

#[test]
fn requests_are_served_only_where_the_rules_allow_and_why_agrees() {
    run_test(Duration::from_mins(2), async {
        let mut fleet = fleet().await;
        for edge in ["eu-west", "us-east"] {
            expect(&fleet, edge, "eu-only", US, Ok("eu-west")).await;
            expect(&fleet, edge, "by-country", US, Ok("us-east")).await;
            expect(&fleet, edge, "by-country", DE, Ok("eu-west")).await;
            expect(&fleet, edge, "by-country", NOWHERE, Err((403, "unknown-location"))).await;
        }
        for backend in fleet.backends_in("eu-west") {
            backend.stop();
        }
        fleet.until_able("eu-west", "eu-only", false).await;
        fleet.until_able("eu-west", "fallback", false).await;
        expect(&fleet, "us-east", "eu-only", US, Err((503, "no-compliant-region"))).await;
        expect(&fleet, "us-east", "fallback", US, Ok("uk")).await;
    });
}

#[test]
fn edge_that_may_not_receive_a_request_refuses_it_before_the_body() {
    run_test(Duration::from_mins(1), async {
        let fleet = fleet().await;
        for edge in ["us-east", "uk"] {
            let upload = TestRequest::with(Method::POST, "sealed.example", "/upload", "").named("withheld");
            let mut connection = Connection::open(fleet.edge(edge)).await.unwrap();
            let request = upload.request_with(UnsentBody { length: 10 << 20 });
            let answered = timeout(Duration::from_secs(5), connection.start(request)).await;
            let answer = answered.expect("an answer without a byte of the body").unwrap();
            assert_eq!(answer.status(), 421, "{edge}");
        }
        assert!(fleet.seen("withheld").is_empty());
    });
}

#[test]
fn proxies_are_listed_and_hop_by_hop_headers_are_removed() {
    run_test(Duration::from_mins(1), async {
        let fleet = fleet().await;
        let asked = TestRequest::get("eu-only.example", "/way")
            .from(US.parse().unwrap())
            .header("traceparent", &format!("00-{TRACE}-00f067aa0ba902b7-01"))
            .header("x-request-id", "asked-by-the-client")
            .header("connection", "x-of-one-hop")
            .header("x-of-one-hop", "1")
            .named("way");
        let answer = eventually("the nearest region answers", Duration::from_secs(10), async || {
            let answer = ask(fleet.edge("us-east"), &asked).await;
            if answer.region() == Some("eu-west") { Ok(answer) } else { Err(answer) }
        })
        .await;
        assert_eq!(answer.status, 200);
        let proxies = answer.header("proxy-status").unwrap();
        assert!(proxies.contains("us-east-1"), "{proxies}");

        let (_, received) = fleet.seen("way").into_iter().rfind(|(region, _)| region == "eu-west").unwrap();
        let received = |name: &str| {
            let values = received.headers.get_all(name).iter().map(|value| value.to_str().unwrap());
            values.collect::<Vec<_>>().join(", ")
        };
        assert_eq!(received("via"), "1.1 us-east-1, 1.1 eu-west-1");
        assert!(received("x-forwarded-for").contains(US), "{}", received("x-forwarded-for"));
        assert!(received("traceparent").starts_with(&format!("00-{TRACE}-")), "{}", received("traceparent"));
        assert_eq!(received("x-request-id"), "asked-by-the-client");
        assert_eq!((received("host").as_str(), received("x-of-one-hop").as_str()), ("eu-only.example", ""));
    });
}

/// Checks the response, the backends and `graticule why` against a region, or the status and reason of a refusal.
async fn expect(fleet: &Fleet, edge: &str, tenant: &str, client: &str, expected: Result<&str, (u16, &str)>) {
    let case = format!("{tenant} from {client} at {edge}: {expected:?}");
    let request =
        TestRequest::get(&format!("{tenant}.example"), "/").header("x-forwarded-for", client).named(&case);
    // A busy machine makes nodes suspect each other for a moment. That may refuse a request, but never moves it.
    eventually(&case, Duration::from_secs(20), async || {
        let answer = ask(fleet.edge(edge), &request).await;
        assert!(fleet.seen(&case).iter().all(|(region, _)| expected == Ok(region.as_str())), "{case}");
        let why = fleet.why_by_command(&format!("{edge}-1"), tenant, client.parse().ok(), "/").await;
        let why: Why = why.succeeded().json();
        let as_expected = match expected {
            Ok(region) => {
                (answer.status.as_u16(), answer.region()) == (200, Some(region))
                    && why.region.as_ref().is_some_and(|chosen| chosen.as_str() == region)
            }
            Err((status, reason)) => {
                (answer.status.as_u16(), answer.refusal().as_deref()) == (status, Some(reason))
                    && (why.status, why.reason.as_deref()) == (Some(status), Some(reason))
            }
        };
        if as_expected { Ok(()) } else { Err(format!("{answer:?}, {why:?}")) }
    })
    .await;
}

async fn fleet() -> Fleet {
    let mut plan = Plan::new([EU_WEST, UK, US_EAST]);
    for (id, rules) in [
        ("eu-only", ""),
        ("fallback", "fallback = [['country:GB']]"),
        ("by-country", "unknown = 'refuse'\nclient = [{ when = ['country:US'], allow = ['country:US'] }]"),
        ("sealed", "receive = 'allowed'"),
    ] {
        plan = plan.tenant(
            id,
            &format!("[[match]]\nhost = '{id}.example'\n[residency]\nallow = ['set:EU']\n{rules}"),
        );
    }
    plan.start().await
}

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const DE: &str = "134.76.10.46";
const US: &str = "18.9.22.69";
/// An address reserved for documentation, which is in no country.
const NOWHERE: &str = "192.0.2.7";
