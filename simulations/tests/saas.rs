//! Webhooks and erasures in virtual time.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::cell::RefCell;
use std::future::{poll_fn, ready};
use std::net::Ipv4Addr;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_api::client;
use graticule_node_control::history::signing_key::SigningKey;
use graticule_node_runtime::world::Disk;
use graticule_sim::fleet::{Fleet, FleetPlan, Machine, RegionPlan, TenantPlan};
use graticule_sim::{Process, Simulation};
use http::Response;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);
/// The only voter.
const LEADER: &str = "eu-1";
const CONSUMER: &str = "app-of-acme";

#[test]
fn refused_event_is_retried_with_back_off_and_given_up_after_a_week() {
    story(1, async |fleet| {
        let receiver = FailingReceiver::start(fleet).await;
        receiver.until_attempts(16).await;
        let pauses: Vec<_> = receiver.attempts.borrow().windows(2).map(|pair| pair[1] - pair[0]).collect();
        assert!((SECOND..2 * SECOND).contains(&pauses[0]), "{pauses:?}");
        assert!(pauses[..7].is_sorted(), "{pauses:?}");
        assert!(pauses[6..].iter().all(|pause| (MINUTE..90 * SECOND).contains(pause)), "{pauses:?}");

        // Nothing expires in the first 30 s after a start, so the second attempt decides.
        restart_with_older_event(fleet, 6 * DAY).await;
        receiver.until_attempts(18).await;
        assert_eq!(pending_and_abandoned(fleet).await, (1, 0));
        restart_with_older_event(fleet, DAY).await;
        receiver.until_attempts(19).await;
        assert_eq!(pending_and_abandoned(fleet).await, (1, 0));
        receiver.until_attempts(20).await;
        assert_eq!(pending_and_abandoned(fleet).await, (0, 1));
        power_failure(fleet, SECOND).await;
        sleep(2 * MINUTE).await;
        assert_eq!(receiver.attempts.borrow().len(), 20);
    });
}

#[test]
fn old_event_is_not_given_up_before_it_has_failed_sixteen_times() {
    story(1, async |fleet| {
        let receiver = FailingReceiver::start(fleet).await;
        receiver.until_attempts(4).await;
        restart_with_older_event(fleet, 8 * DAY).await;
        receiver.until_attempts(15).await;
        assert_eq!(pending_and_abandoned(fleet).await, (1, 0));
        receiver.until_attempts(16).await;
        assert_eq!(pending_and_abandoned(fleet).await, (0, 1));
    });
}

#[test]
fn erasure_is_incomplete_until_a_node_returns_after_a_day() {
    story(2, async |fleet| {
        let [leader, absent] = [LEADER, "eu-2"].map(|name| fleet.machine(name).unwrap());
        // Otherwise it would get the only vote when the leader restarts.
        reconfigure(absent, |text| text.replace("[history]\n", "[history]\nreplace_voters = false\n")).await;
        sleep(10 * SECOND).await;
        // Nodes read their signing key from the real disk.
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("signup.key");
        let signer =
            format!("\n[signers.signup]\nkey = \"{}\"\n", SigningKey::create(&file).unwrap().public());
        fleet.edit_document(LEADER, "fleet.toml", |text| format!("{text}{signer}"), true).await.unwrap();
        reconfigure(leader, |text| {
            text.replace("[admin]", &format!("[admin]\nsigning_key = \"{}\"", file.display()))
        })
        .await;
        sleep(30 * SECOND).await;
        assert_eq!([leader, absent].map(has_consumer), [true, true]);

        absent.crash();
        sleep(MINUTE).await;
        delete(leader, "/v1/tenants/acme?adopt").await;
        delete(leader, "/v1/tenants/acme/texts?adopt").await;
        power_failure(fleet, DAY).await;
        sleep(MINUTE).await;
        let waiting = erasure(fleet).await;
        assert_eq!(waiting["complete"], false, "{waiting}");
        assert_eq!(waiting["unconfirmed_nodes"][0]["node"], absent.name(), "{waiting}");
        assert_eq!([leader, absent].map(has_consumer), [false, true]);

        absent.start().await.unwrap();
        sleep(MINUTE).await;
        assert_eq!(erasure(fleet).await["complete"], true);
        assert_eq!([leader, absent].map(has_consumer), [false, false]);
        assert_eq!(fleet.get(absent.name(), &fleet.plan().tenants[0].host(), "/").await.unwrap().status, 404);
    });
}

/// Runs a story in one region with the tenant `acme`, whose API key expires two days after the simulation begins.
fn story(nodes: u8, tell: impl AsyncFnOnce(&Fleet) + Send + 'static) {
    let region = RegionPlan::new("eu", "DE".parse().unwrap(), Coordinates::new(50.1, 8.7).unwrap());
    let key = format!("{{ digest = \"{}\", expires = \"2027-01-03T00:00:00Z\" }}", "5a".repeat(32));
    let tenant = TenantPlan {
        id: "acme".to_owned(),
        residency: "allow = [\"any\"]".to_owned(),
        pools: vec![region.name.clone()],
        gate: format!("access = \"consumers\"\nconsumers.{CONSUMER}.keys = [{key}]\n"),
        response_timeout: None,
        budget: None,
        shared_weight: None,
    };
    let plan = FleetPlan {
        tenants: vec![tenant],
        regions: vec![RegionPlan { nodes, ..region }],
        requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
        jitter: Duration::ZERO,
        dns: false,
        collector: None,
        detours: None,
        history_voters: 1,
        acme: false,
        stand_ins: None,
        issuers: Vec::new(),
    };
    crate::logging::init();
    let running = Simulation::run(1, move |simulation| async move {
        let fleet = Fleet::start(&simulation, &plan).await.unwrap();
        sleep(10 * SECOND).await;
        tell(&fleet).await;
    });
    running.unwrap();
}

/// A destination of the leader's webhooks that always responds with 500.
struct FailingReceiver {
    attempts: Rc<RefCell<Vec<Instant>>>,
    _process: Process,
}

impl FailingReceiver {
    async fn start(fleet: &Fleet) -> Self {
        let host = fleet.client("eu").unwrap();
        let listener = host.world().net.listen((Ipv4Addr::UNSPECIFIED, 80).into(), false).unwrap();
        let attempts = Rc::<RefCell<Vec<_>>>::default();
        let recorded = Rc::clone(&attempts);
        let process = Process::spawn(host.name(), async move {
            while let Ok(arrival) = poll_fn(|context| listener.poll_accept(context)).await {
                let service = service_fn(|_| {
                    recorded.borrow_mut().push(Instant::now());
                    ready(Response::builder().status(500).body(String::new()))
                });
                let mut server = http1::Builder::new();
                server.auto_date_header(false).keep_alive(false);
                server.serve_connection(TokioIo::new(arrival.stream), service).await.unwrap();
            }
        });
        let leader = fleet.machine(LEADER).unwrap();
        leader.host().disk().put("/etc/secret", format!("whsec_{}", "c2Vj".repeat(8)));
        let url = format!("http://{}", host.addresses()[0]);
        let destination = format!(
            "name = 'billing'\nurl = '{url}'\nsecret_file = '/etc/secret'\nevents = ['key.expiring']"
        );
        reconfigure(leader, |text| format!("{text}\n[[webhooks.destinations]]\n{destination}\n")).await;
        Self { attempts, _process: process }
    }

    /// Waits for this number of attempts, and gives the node time to save the result of the last one.
    async fn until_attempts(&self, count: usize) {
        let deadline = Instant::now() + 20 * MINUTE;
        while self.attempts.borrow().len() < count {
            assert!(Instant::now() < deadline, "{} of {count} attempts", self.attempts.borrow().len());
            sleep(SECOND).await;
        }
        sleep(3 * SECOND).await;
    }
}

async fn pending_and_abandoned(fleet: &Fleet) -> (u64, u64) {
    let status = fleet.call(LEADER, &client::webhooks()).await.unwrap().remove(0);
    (status.pending, status.abandoned)
}

/// Keeps the leader down for a time.
async fn power_failure(fleet: &Fleet, duration: Duration) {
    let leader = fleet.machine(LEADER).unwrap();
    leader.crash();
    sleep(duration).await;
    leader.start().await.unwrap();
}

/// Crashes the leader, and adds to the age of its only saved event, because a simulation cannot last a week.
async fn restart_with_older_event(fleet: &Fleet, age: Duration) {
    let leader = fleet.machine(LEADER).unwrap();
    leader.crash();
    let disk = leader.host().disk();
    let [file] = <[_; 1]>::try_from(disk.list(Path::new("/var/lib/graticule/webhooks")).unwrap()).unwrap();
    let mut saved: Value = serde_json::from_slice(&disk.read(&file, usize::MAX).unwrap()).unwrap();
    let noticed_s = saved.pointer_mut("/books/0/1/events/0/noticed_s").unwrap();
    *noticed_s = (noticed_s.as_u64().unwrap() - age.as_secs()).into();
    disk.put(file, saved.to_string());
    leader.start().await.unwrap();
}

/// Restarts a node with another `node.toml`.
async fn reconfigure(machine: &Machine, edit: impl FnOnce(&str) -> String) {
    let file = Path::new("/etc/graticule/node.toml");
    let disk = machine.host().disk();
    disk.put(file, edit(str::from_utf8(&disk.read(file, usize::MAX).unwrap()).unwrap()));
    machine.upgrade().await.unwrap();
}

/// Sends a DELETE request to the admin API, which must accept it. While a node is down, the status is 202.
async fn delete(machine: &Machine, path: &str) {
    let mut stream = machine.host().world().net.connect((Ipv4Addr::LOCALHOST, 9_901).into()).await.unwrap();
    let request = format!("DELETE {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 20"), "{path}: {response}");
}

async fn erasure(fleet: &Fleet) -> Value {
    serde_json::from_slice(&fleet.admin(LEADER, "/v1/tenants/acme/erasure").await.unwrap().body).unwrap()
}

/// Returns whether the file of the history has the consumer's name, even in a free page.
fn has_consumer(machine: &Machine) -> bool {
    let contents = machine.host().disk().read(&Machine::history_file(), usize::MAX).unwrap();
    String::from_utf8_lossy(&contents).contains(CONSUMER)
}
