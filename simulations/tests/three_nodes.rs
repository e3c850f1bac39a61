//! Tests of three production nodes in one runtime, in virtual time.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::future::{Future, poll_fn};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use graticule_geo::Coordinates;
use graticule_node_mesh::mesh::Condition;
use graticule_sim::Simulation;
use graticule_sim::fleet::{Answer, DetourPlan, Fleet, FleetPlan, ReceivedRequest, RegionPlan, TenantPlan};
use http::{Method, Request};
use http_body_util::Full;
use tokio::time::{Instant, sleep, sleep_until};

const EU: &str = "eu-central-1";
const US: &str = "us-east-1";
const AP: &str = "ap-southeast-1";
const UK: &str = "uk-south-1";
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const MS: Duration = Duration::from_millis(1);

/// Round trips from Frankfurt to Ashburn, 6,566.4 km, and to Singapore, 10,268.9 km, by Vincenty's
/// formula, at 199,861.6 km/s.
const EU_US_RTT: Duration = Duration::from_micros(65_710);
const EU_AP_RTT: Duration = Duration::from_micros(102_760);
/// Ashburn to Singapore, by the haversine formula on a sphere of 6,371 km: 15,527 km.
const US_AP_RTT: Duration = Duration::from_micros(155_380);

/// Returns a plan with three regions. The third one is either Singapore or London.
pub(crate) fn plan(third: &str) -> FleetPlan {
    let region = |name: &str, country: &str, latitude, longitude| {
        RegionPlan::new(name, country.parse().unwrap(), Coordinates::new(latitude, longitude).unwrap())
    };
    let tenant = |id: &str, residency: &str, pools: &[&str]| TenantPlan {
        id: id.to_owned(),
        residency: residency.to_owned(),
        pools: pools.iter().map(|&region| region.to_owned()).collect(),
        gate: String::new(),
        response_timeout: None,
        budget: None,
        shared_weight: None,
    };
    let third_region = match third {
        "ap-southeast" => region(third, "SG", 1.29, 103.85),
        _ => region(third, "GB", 51.51, -0.13),
    };
    FleetPlan {
        regions: vec![
            region("eu-central", "DE", 50.11, 8.68),
            region("us-east", "US", 39.04, -77.49),
            third_region,
        ],
        requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
        jitter: Duration::ZERO,
        dns: false,
        collector: None,
        detours: None,
        history_voters: 0,
        acme: false,
        stand_ins: None,
        issuers: Vec::new(),
        tenants: vec![
            tenant("berlin", "allow = [\"set:EU\"]", &["eu-central"]),
            tenant(
                "zurich",
                "allow = [\"set:EU\"]\nfallback = [[\"country:CH\", \"country:GB\"]]",
                &["eu-central", "uk-south"],
            ),
            tenant("globe", "allow = [\"any\"]", &["eu-central", "us-east", third]),
            tenant(
                "careful",
                "allow = [\"any\"]\nunknown = \"refuse\"\n\n[[residency.client]]\nwhen = [\"set:EU\"]\nallow = [\"set:EU\"]",
                &["eu-central"],
            ),
        ],
    }
}

/// Returns the fleet with Singapore, in which a cut link separates its ends.
fn without_detours() -> FleetPlan {
    FleetPlan {
        detours: Some(DetourPlan { enabled: false, ..DetourPlan::default() }),
        ..plan("ap-southeast")
    }
}

/// Runs a test with this fleet, starting when all nodes are connected.
fn story<T: Send + 'static>(
    seed: u64,
    third: &'static str,
    tell: impl AsyncFnOnce(Simulation, Fleet) -> T + Send + 'static,
) -> T {
    story_in(seed, plan(third), tell)
}

fn story_in<T: Send + 'static>(
    seed: u64,
    plan: FleetPlan,
    tell: impl AsyncFnOnce(Simulation, Fleet) -> T + Send + 'static,
) -> T {
    crate::logging::init();
    Simulation::run(seed, move |simulation| async move {
        let fleet = Fleet::start(&simulation, &plan).await.unwrap();
        let connected = fleet.wait_until_connected(10 * SECOND).await.unwrap();
        assert!(connected < 2 * SECOND, "the nodes were connected after {connected:?}");
        tell(simulation, fleet).await
    })
    .unwrap()
}

/// Returns the reason from a refusal's problem+json, which must match its `Proxy-Status`.
#[track_caller]
pub(crate) fn reason(answer: &Answer) -> String {
    assert_eq!(answer.headers["content-type"], "application/problem+json");
    let problem: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
    let reason = problem["reason"].as_str().unwrap().to_owned();
    let status = answer.headers["proxy-status"].to_str().unwrap();
    assert!(status.contains(&reason), "{status}");
    reason
}

#[test]
fn requests_are_served_in_the_nearest_allowed_region() {
    story(1, "ap-southeast", async |_, fleet| {
        // Tenant, edge, the region that serves, and the round trip between edge and region.
        let cases = [
            ("berlin", EU, "eu-central", Duration::ZERO),
            ("berlin", US, "eu-central", EU_US_RTT),
            ("berlin", AP, "eu-central", EU_AP_RTT),
            ("zurich", EU, "eu-central", Duration::ZERO),
            ("zurich", US, "eu-central", EU_US_RTT),
            ("zurich", AP, "eu-central", EU_AP_RTT),
            ("globe", EU, "eu-central", Duration::ZERO),
            ("globe", US, "us-east", Duration::ZERO),
            ("globe", AP, "ap-southeast", Duration::ZERO),
        ];
        for (tenant, edge, region, rtt) in cases {
            let target = format!("/{edge}/{tenant}?x=1");
            let answer = fleet.get(edge, &format!("{tenant}.example"), &target).await.unwrap();
            assert_eq!((answer.status.as_u16(), answer.text()), (200, region.to_owned()), "{target}");
            assert_eq!(answer.headers["x-graticule-region"], region, "{target}");
            // There are at most ten hops within a city, each with a timer resolution of 1 ms; the sphere
            // differs from the ellipsoid by up to 0.6 %.
            let expected = rtt.mul_f64(0.994)..rtt.mul_f64(1.006) + 10 * MS;
            assert!(expected.contains(&answer.took), "{target} took {:?}, not {expected:?}", answer.took);

            let receipt = fleet.received().pop().unwrap();
            assert_eq!((&*receipt.region, &*receipt.target), (region, &*target));
            let server = format!("{region}-1");
            let relayed = [format!("1.1 {edge}"), format!("1.1 {server}")];
            assert_eq!(receipt.via, relayed[usize::from(edge == server)..], "{target}");

            let why = fleet.why(edge, tenant).await.unwrap();
            let decision = if edge == server { "local" } else { "relay" };
            assert_eq!((&*why.decision, why.region.unwrap().as_str()), (decision, region), "{target}");
            assert_eq!(why.candidates.len(), 3, "{target}");
        }
        assert_eq!(fleet.received().len(), cases.len(), "each request reached exactly one backend");
    });
}

#[test]
fn forbidden_requests_are_refused_and_reach_no_backend() {
    story(2, "ap-southeast", async |_, fleet| {
        for edge in [EU, US, AP] {
            // The location of 10.0.0.0/8 is unknown, and this tenant's rules depend on the location.
            let answer = fleet.get(edge, "careful.example", "/").await.unwrap();
            assert_eq!((answer.status.as_u16(), &*reason(&answer)), (403, "unknown-location"), "{edge}");
            assert!(answer.took < 10 * MS, "{:?}", answer.took);
            let why = fleet.why(edge, "careful").await.unwrap();
            assert_eq!((&*why.decision, why.reason.as_deref()), ("refuse", Some("unknown-location")));
            assert_eq!((why.status, &*why.client_country), (Some(403), "unknown"));

            let answer = fleet.get(edge, "unknown.example", "/").await.unwrap();
            assert_eq!((answer.status.as_u16(), &*reason(&answer)), (404, "unknown-tenant"), "{edge}");
        }
        assert_eq!(fleet.received(), []);
    });
}

/// A request from a series: when it was sent, and the response.
#[derive(Debug, PartialEq)]
struct TimedResponse {
    after: Duration,
    answer: Answer,
}

/// Sends requests for `span`, every 10 ms for at most two seconds or else every 100 ms, and waits for
/// all responses.
async fn request_steadily(
    fleet: &Fleet,
    edge: &str,
    method: &Method,
    tenant: &str,
    span: Duration,
) -> Vec<TimedResponse> {
    let began = Instant::now();
    let host = format!("{tenant}.example");
    let pause = if span > 2 * SECOND { 100 * MS } else { 10 * MS };
    let count = span.as_millis() / pause.as_millis();
    let responses = (0..count as u32).map(|number| {
        let host = &host;
        async move {
            let after = pause * number;
            sleep_until(began + after).await;
            TimedResponse { after, answer: fleet.send(edge, request(method, host)).await.unwrap() }
        }
    });
    join_all(responses).await
}

fn request(method: &Method, host: &str) -> Request<Full<Bytes>> {
    let body = if *method == Method::GET { Bytes::new() } else { Bytes::from_static(b"an order") };
    Request::builder().method(method).uri("/").header("host", host).body(body.into()).unwrap()
}

/// Runs futures concurrently and returns their outputs in order.
pub(crate) async fn join_all<F: Future>(futures: impl Iterator<Item = F>) -> Vec<F::Output> {
    let mut running: Vec<_> = futures.map(|future| (Box::pin(future), None)).collect();
    poll_fn(|cx| {
        let mut all = true;
        for (future, output) in running.iter_mut().filter(|(_, output)| output.is_none()) {
            match future.as_mut().poll(cx) {
                Poll::Ready(ready) => *output = Some(ready),
                Poll::Pending => all = false,
            }
        }
        if all { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    running.into_iter().filter_map(|(_, output)| output).collect()
}

#[test]
fn a_crashed_region_gets_no_requests_and_its_tenants_fail_over_where_allowed() {
    story(3, "uk-south", async |_, fleet| {
        // By now, preferences have settled and every round trip is known.
        sleep(3 * SECOND).await;
        fleet.machine(EU).unwrap().crash();
        // 3 x RTT is shorter than this for both remaining nodes.
        let promised = 250 * MS;
        let (dead_end, spread, posted, global) = tokio::join!(
            request_steadily(&fleet, US, &Method::GET, "berlin", 2 * SECOND),
            request_steadily(&fleet, US, &Method::GET, "zurich", 2 * SECOND),
            request_steadily(&fleet, UK, &Method::POST, "zurich", SECOND),
            request_steadily(&fleet, US, &Method::GET, "globe", 2 * SECOND),
        );
        let us_uk_rtt = 60 * MS;
        // The crashed node cannot prove that it has not processed the POSTs that were sent to it.
        let (in_doubt, posted): (Vec<_>, Vec<_>) =
            posted.into_iter().partition(|one| one.answer.status != 200);
        for TimedResponse { after, answer } in &in_doubt {
            assert_eq!((answer.status.as_u16(), &*reason(answer)), (502, "tunnel-lost"), "after {after:?}");
            assert!(*after < promised, "sent to the crashed node {after:?} after the crash");
        }
        for TimedResponse { after, answer } in spread.iter().chain(&posted) {
            assert_eq!((answer.status.as_u16(), &*answer.text()), (200, "uk-south"), "after {after:?}");
            let late = answer.took > us_uk_rtt + 15 * MS;
            assert!(!late || *after < promised, "waited for the crashed node {after:?} after the crash");
            assert!(answer.took < promised + us_uk_rtt, "{:?} after {after:?}", answer.took);
        }
        for TimedResponse { after, answer } in &dead_end {
            assert_eq!((answer.status.as_u16(), &*reason(answer)), (503, "no-compliant-region"), "{after:?}");
            // Requests wait for their only region during the first 8 s in which it is suspect.
            let refused_at = (promised + 8 * SECOND).max(*after) + 15 * MS;
            assert!(*after + answer.took < refused_at, "{:?} after {after:?}", answer.took);
        }
        for TimedResponse { after, answer } in &global {
            assert_eq!((answer.status.as_u16(), &*answer.text()), (200, "us-east"), "after {after:?}");
        }
        for receipt in fleet.received() {
            assert!(receipt.host != "berlin.example", "{receipt:?}");
        }
        let why = fleet.why(US, "berlin").await.unwrap();
        assert_eq!(why.reason.as_deref(), Some("no-compliant-region"));
        let verdicts: Vec<_> = why.candidates.iter().map(|candidate| &*candidate.verdict).collect();
        assert!(
            matches!(verdicts[..], ["suspect" | "unreachable", "forbidden", "forbidden"]),
            "{verdicts:?}"
        );
    });
}

#[test]
fn every_peer_suspects_a_crashed_node_within_three_round_trips() {
    for (seed, dead) in [(4, EU), (5, US), (6, AP)] {
        story(seed, "ap-southeast", async move |_, fleet| {
            sleep(3 * SECOND).await;
            fleet.machine(dead).unwrap().crash();
            let crashed = Instant::now();
            for other in [EU, US, AP].into_iter().filter(|node| *node != dead) {
                // Based on the distances: 65.7 ms, 102.8 ms and, from Ashburn to Singapore over the
                // Pole, 155.4 ms.
                let rtt = match (other, dead) {
                    (EU | US, EU | US) => EU_US_RTT,
                    (EU | AP, EU | AP) => EU_AP_RTT,
                    _ => US_AP_RTT,
                };
                let promised = (250 * MS).max(3 * rtt);
                sleep_until(crashed + promised).await;
                assert_eq!(
                    fleet.condition(other, dead).unwrap(),
                    Some(Condition::Suspect),
                    "{other} of {dead}"
                );
            }
        });
    }
}

#[test]
fn a_restarted_node_is_used_again_within_seconds() {
    for (seed, down) in [(7, 500 * MS), (8, 3 * SECOND), (9, 20 * SECOND), (10, 90 * SECOND)] {
        story(seed, "ap-southeast", async move |_, fleet| {
            let machine = fleet.machine(EU).unwrap();
            let generation = async |fleet: &Fleet| {
                let view = fleet.view(US).await.unwrap();
                view.into_iter().find(|node| node.name.as_str() == EU).map(|node| node.generation)
            };
            let before = generation(&fleet).await.unwrap();
            machine.crash();
            sleep(down).await;
            machine.start().await.unwrap();
            let started = Instant::now();
            for edge in [EU, US, AP] {
                loop {
                    let answer = fleet.get(edge, "berlin.example", "/").await.unwrap();
                    if answer.status == 200 {
                        break;
                    }
                    sleep(10 * MS).await;
                }
            }
            // Peers close a connection 5 s after the last packet, and only then dial the restarted node.
            let promised = SECOND + (5 * SECOND + SECOND).saturating_sub(down);
            assert!(started.elapsed() < promised, "after {:?}, {down:?} down", started.elapsed());
            sleep(SECOND).await;
            assert!(generation(&fleet).await > Some(before), "the restart has a higher generation");
            let served = request_steadily(&fleet, US, &Method::GET, "berlin", SECOND).await;
            assert!(served.iter().all(|timed| timed.answer.status == 200));
        });
    }
}

/// Waits until `is_so` returns true, and returns how long that took.
async fn until(limit: Duration, is_so: impl AsyncFn() -> bool) -> Duration {
    let began = Instant::now();
    while !is_so().await {
        assert!(began.elapsed() < limit, "condition not met within {limit:?}");
        sleep(10 * MS).await;
    }
    began.elapsed()
}

/// Returns whether the gossip views of all nodes show all three as alive.
async fn all_see_all_alive(fleet: &Fleet) -> bool {
    for node in [EU, US, AP] {
        let view = fleet.view(node).await.unwrap();
        if view.len() != 3 || view.iter().any(|node| !node.alive) {
            return false;
        }
    }
    true
}

/// Cuts or restores the link from one node to another, in this direction only.
fn cut(simulation: &Simulation, fleet: &Fleet, from: &str, to: &str, cut: bool) {
    let host = |node| fleet.machine(node).unwrap().host();
    simulation.change_link(host(from), host(to), |link| link.cut = cut);
}

/// Returns the conditions that nodes assign to each other: EU to US, US to EU, EU to AP, AP to EU.
fn conditions(fleet: &Fleet) -> [Condition; 4] {
    [(EU, US), (US, EU), (EU, AP), (AP, EU)].map(|(node, peer)| fleet.condition(node, peer).unwrap().unwrap())
}

#[test]
fn detour_is_shown_by_the_admin_api_and_remains_a_problem() {
    story(11, "ap-southeast", async |simulation, fleet| {
        sleep(3 * SECOND).await;
        cut(&simulation, &fleet, EU, US, true);
        sleep(3 * SECOND).await;
        assert_eq!(fleet.get(US, "berlin.example", "/").await.unwrap().text(), "eu-central");
        assert_eq!(fleet.why(US, "berlin").await.unwrap().via().unwrap().as_str(), AP);
        for (node, expected) in [(EU, 1), (US, 1), (AP, 0)] {
            let tunnels = fleet.admin(node, "/v1/tunnels").await.unwrap().text();
            let detour = format!(r#""via":"{AP}","detour_cause":"broken""#);
            assert_eq!(tunnels.matches(&detour).count(), expected, "{tunnels}");
            let problems = fleet.admin(node, "/v1/problems").await.unwrap().text();
            assert_eq!(problems.matches(r#""kind":"link-detoured""#).count(), 1, "{problems}");
        }
        let metrics = fleet.admin(US, "/metrics").await.unwrap().text();
        assert!(
            metrics.contains(&format!("graticule_peer_detoured{{peer=\"{EU}\",region=\"eu-central\"}} 1\n"))
        );
        let metrics = fleet.admin(AP, "/metrics").await.unwrap().text();
        let forwarded =
            metrics.lines().find_map(|line| line.strip_prefix("graticule_detour_forwarded_bytes_total "));
        assert_ne!(forwarded.unwrap(), "0");
    });
}

#[test]
fn a_link_cut_in_one_direction_makes_both_nodes_suspect_until_it_is_restored() {
    use Condition::{Suspect, Usable};
    story_in(11, without_detours(), async |simulation, fleet| {
        sleep(3 * SECOND).await;
        cut(&simulation, &fleet, EU, US, true);
        let suspected = until(SECOND, async || conditions(&fleet)[..2] == [Suspect; 2]).await;
        assert!(suspected < 300 * MS, "suspected after {suspected:?}");
        // Responses between these two nodes are lost, but Singapore receives messages from both, so
        // gossip keeps both alive.
        sleep(2 * SECOND).await;
        assert_eq!(conditions(&fleet), [Suspect, Suspect, Usable, Usable]);
        assert!(all_see_all_alive(&fleet).await);
        assert_eq!(fleet.get(AP, "berlin.example", "/").await.unwrap().text(), "eu-central");

        let (waiting, trusted) = tokio::join!(fleet.get(US, "berlin.example", "/"), async {
            sleep(SECOND).await;
            cut(&simulation, &fleet, EU, US, false);
            until(SECOND, async || conditions(&fleet) == [Usable; 4]).await
        });
        assert!(trusted < 300 * MS, "trusted after {trusted:?}");
        assert_eq!(waiting.unwrap().text(), "eu-central");
    });
}

#[test]
fn views_agree_again_after_a_partition() {
    use Condition::{Suspect, Unreachable, Usable};
    story(12, "ap-southeast", async |simulation, fleet| {
        sleep(3 * SECOND).await;
        let ways = [(EU, US), (US, EU), (EU, AP), (AP, EU)];
        for way in ways {
            cut(&simulation, &fleet, way.0, way.1, true);
        }
        let suspected = until(SECOND, async || conditions(&fleet) == [Suspect; 4]).await;
        assert!(suspected < 350 * MS, "suspected after {suspected:?}");
        sleep(MINUTE).await;
        assert_eq!(conditions(&fleet), [Unreachable; 4], "no connection outlives a minute of silence");
        assert_eq!(fleet.condition(US, AP).unwrap(), Some(Usable));
        let alive =
            |view: Vec<graticule_node_api::Node>| view.iter().map(|node| node.alive).collect::<Vec<_>>();
        assert_eq!(alive(fleet.view(EU).await.unwrap()), [false, true, false]);
        assert_eq!(alive(fleet.view(US).await.unwrap()), [true, false, true]);
        let local = fleet.get(EU, "berlin.example", "/").await.unwrap();
        assert_eq!(local.text(), "eu-central", "tenants continue to be served in their own region");

        for way in ways {
            cut(&simulation, &fleet, way.0, way.1, false);
        }
        // The backoff between connection attempts had grown to 10 s, and an attempt takes 3 s. A
        // successful attempt ends the backoff of the other node.
        until(14 * SECOND, async || fleet.is_fully_connected().unwrap()).await;
        until(2 * SECOND, async || all_see_all_alive(&fleet).await).await;
    });
}

/// Sets the packet loss between all three nodes, in both directions.
fn lose(simulation: &Simulation, fleet: &Fleet, share: f64) {
    for (one, other) in [(EU, US), (EU, AP), (US, AP)] {
        let host = |node| fleet.machine(node).unwrap().host();
        simulation.change_links(host(one), host(other), |link| link.loss = share);
    }
}

/// Returns the number of successful requests and the median of their durations.
fn answered(responses: &[TimedResponse]) -> (usize, Duration) {
    let mut took: Vec<_> =
        responses.iter().filter(|timed| timed.answer.status == 200).map(|timed| timed.answer.took).collect();
    took.sort_unstable();
    (took.len(), took.get(took.len() / 2).copied().unwrap_or_default())
}

#[test]
fn packet_loss_of_a_fifth_for_a_minute_fails_requests_but_evicts_no_node() {
    story(13, "ap-southeast", async |simulation, fleet| {
        sleep(3 * SECOND).await;
        lose(&simulation, &fleet, 0.2);
        let (us, ap, posted, local) = tokio::join!(
            request_steadily(&fleet, US, &Method::GET, "berlin", MINUTE),
            request_steadily(&fleet, AP, &Method::GET, "berlin", MINUTE),
            request_steadily(&fleet, AP, &Method::POST, "berlin", MINUTE),
            request_steadily(&fleet, US, &Method::GET, "globe", MINUTE),
        );
        println!("of {}: {:?} {:?} {:?}", us.len(), answered(&us), answered(&ap), answered(&posted));
        assert_eq!(answered(&local).0, local.len(), "requests served locally do not fail");
        for relayed in [&us, &ap, &posted] {
            // A tenant with only one region is refused whenever that region is suspect.
            assert!(
                answered(relayed).0 * 10 > relayed.len() * 6,
                "{:?} of {}",
                answered(relayed),
                relayed.len()
            );
        }
        for node in [EU, US, AP] {
            assert_eq!(fleet.view(node).await.unwrap().len(), 3, "no node is forgotten");
        }
        lose(&simulation, &fleet, 0.0);
        until(15 * SECOND, async || fleet.is_fully_connected().unwrap() && all_see_all_alive(&fleet).await)
            .await;
        sleep(SECOND).await;
        let after = request_steadily(&fleet, AP, &Method::POST, "berlin", SECOND).await;
        assert_eq!(answered(&after).0, after.len());
    });
}

/// Runs 15 seconds with a crash after 2 s, a restart after 5 s, and a cut from 10 s to 12 s. Returns the
/// requests that backends received and the responses that clients received.
fn eventful(seed: u64) -> (Vec<ReceivedRequest>, Vec<TimedResponse>) {
    story_in(seed, without_detours(), async |simulation, fleet| {
        // The time until all nodes are connected depends on the peers that gossip selects.
        sleep(BEGIN.saturating_sub(simulation.elapsed())).await;
        let events = async {
            sleep(2 * SECOND).await;
            fleet.machine(EU).unwrap().crash();
            sleep(3 * SECOND).await;
            fleet.machine(EU).unwrap().start().await.unwrap();
            sleep(5 * SECOND).await;
            cut(&simulation, &fleet, AP, EU, true);
            sleep(2 * SECOND).await;
            cut(&simulation, &fleet, AP, EU, false);
        };
        let (mut responses, posted, global, ()) = tokio::join!(
            request_steadily(&fleet, US, &Method::GET, "berlin", 15 * SECOND),
            request_steadily(&fleet, AP, &Method::POST, "berlin", 15 * SECOND),
            request_steadily(&fleet, EU, &Method::GET, "globe", SECOND),
            events,
        );
        responses.extend(posted.into_iter().chain(global));
        (fleet.received(), responses)
    })
}

/// Returns the part of the results that is determined by the seed. This excludes effects of chitchat's
/// own random numbers and of hash maps: included are all events before the crash, with millisecond
/// precision, and later the results of requests that were not sent while views were changing.
fn decided_by_seed(
    (received, responses): &(Vec<ReceivedRequest>, Vec<TimedResponse>),
) -> (Vec<ReceivedRequest>, Vec<(Duration, u16, String)>) {
    let early = received.iter().take_while(|receipt| receipt.at < BEGIN + 2 * SECOND).cloned().collect();
    let settled = [2_500..5_000, 9_000..10_000, 10_500..12_000, 12_500..15_000];
    let is_settled =
        |timed: &&TimedResponse| settled.iter().any(|span| span.contains(&timed.after.as_millis()));
    let outcome = |TimedResponse { after, answer }: &TimedResponse| {
        let what = if answer.status == 200 { answer.text() } else { reason(answer) };
        (*after, answer.status.as_u16(), what)
    };
    (early, responses.iter().filter(is_settled).map(outcome).collect())
}

const BEGIN: Duration = Duration::from_secs(3);

#[test]
fn results_are_reproducible_by_seed() {
    let first = decided_by_seed(&eventful(14));
    let (early, later) = &first;
    assert!(early.len() > 100 && later.len() > 100, "{} and {}", early.len(), later.len());
    assert!(
        later.iter().any(|(_, status, _)| *status == 503)
            && later.iter().any(|(_, status, _)| *status == 200)
    );
    assert_eq!(decided_by_seed(&eventful(14)), first);
    assert_ne!(decided_by_seed(&eventful(15)).0, *early, "at least the request IDs differ");
}
