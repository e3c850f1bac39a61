//! Test of the console with a simulated fleet: its screens while a region crashes, and the replay of the
//! recording.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use graticule_geo::Coordinates;
use graticule_sim::Simulation;
use graticule_sim::fleet::{Fleet, FleetPlan, Machine, RegionPlan, TenantPlan};
use graticule_tui::connection::{Message, Messages};
use graticule_tui::fleet::Answer;
use graticule_tui::recording::{Player, Recorder};
use graticule_tui::state::{Event, Link, State};
use graticule_tui::theme::Theme;
use graticule_tui::view;
use http::Request;
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, sleep, sleep_until};

const SCREENS: [&str; 3] = ["fleet", "nodes", "tunnels"];
const SIZE: (u16, u16) = (120, 40);

/// The recording of a crash, and the screens shown during it.
struct Seen {
    recording: Vec<u8>,
    /// The text of each screen after each event.
    frames: Vec<[String; 3]>,
}

fn plan() -> FleetPlan {
    let region = |name: &str, country: &str, latitude, longitude| {
        RegionPlan::new(name, country.parse().unwrap(), Coordinates::new(latitude, longitude).unwrap())
    };
    FleetPlan {
        regions: vec![region("eu-central", "DE", 50.11, 8.68), region("us-east", "US", 39.04, -77.49)],
        requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
        jitter: Duration::ZERO,
        dns: false,
        collector: None,
        detours: None,
        history_voters: 0,
        acme: false,
        stand_ins: None,
        issuers: Vec::new(),
        tenants: vec![TenantPlan {
            id: "globe".to_owned(),
            residency: "allow = [\"any\"]".to_owned(),
            pools: vec!["eu-central".to_owned(), "us-east".to_owned()],
            gate: String::new(),
            response_timeout: None,
            budget: None,
            shared_weight: None,
        }],
    }
}

fn states() -> [State; 3] {
    SCREENS.map(|screen| {
        let mut state = State::new(Theme::None);
        state.go(screen).unwrap();
        state
    })
}

/// Watches the fleet from one of its nodes, as the console does, while all nodes of `us-east` crash.
async fn lose_region(simulation: Simulation) -> Seen {
    let fleet = Fleet::start(&simulation, &plan()).await.unwrap();
    fleet.wait_until_connected(Duration::from_mins(1)).await.unwrap();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 9901));
    let world = fleet.machine("eu-central-1").unwrap().host().world();
    let stream = world.net.connect(address).await.unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    let _connection = graticule_node_runtime::task::spawn("console", async move { drop(connection.await) });
    let path = "/v1/watch?lists=nodes,regions,status,tunnels";
    let request = Request::get(path).header("host", "localhost").body(Empty::<Bytes>::new()).unwrap();
    let mut messages = Messages::new(sender.send_request(request).await.unwrap().into_body());

    let start = Instant::now();
    let mut states = states();
    let mut seen = Seen { recording: Vec::new(), frames: Vec::new() };
    let mut recorder = Recorder::new(&mut seen.recording).unwrap();
    let mut next = Event::Link(Link::Connected("http://eu-central-1:9901".to_owned()));
    let crash = async {
        sleep(Duration::from_secs(5)).await;
        fleet.machines().filter(|machine| machine.region() == "us-east").for_each(Machine::crash);
        std::future::pending::<()>().await;
    };
    let watch = async {
        loop {
            recorder.record(&next, start.elapsed()).unwrap();
            // Recordings have millisecond precision.
            let now = Duration::from_millis(start.elapsed().as_millis() as u64);
            seen.frames.push(states.each_mut().map(|state| {
                let _ = state.handle(next.clone(), now);
                view::as_text(state, SIZE)
            }));
            next = match messages.next().await.unwrap() {
                Message::Update { update, .. } => Event::Answer(Box::new(Answer::List(*update))),
                Message::Nothing => Event::KeepAlive,
                Message::End => panic!("the node closed the stream"),
            };
        }
    };
    tokio::select! {
        () = crash => {}
        () = watch => {}
        () = sleep_until(start + Duration::from_secs(20)) => {}
    }
    seen
}

#[test]
fn recording_of_a_lost_region_is_replayed_to_the_same_frames() {
    crate::logging::init();
    let Seen { recording, frames } = Simulation::run(7, lose_region).unwrap();
    let first = &frames[8];
    let last = &frames[frames.len() - 1];
    assert!(
        first[0].contains("o us-east") && last[0].contains("x us-east down"),
        "{}\n{}",
        first[0],
        last[0]
    );
    assert!(last[1].lines().any(|line| line.contains("us-east-1") && line.contains("dead")), "{}", last[1]);

    let mut replayed = states();
    for (at, state) in replayed.iter_mut().enumerate() {
        let mut player = Player::read(&recording[..]).unwrap();
        for frame in &frames {
            player.step(state);
            assert_eq!(view::as_text(state, SIZE), frame[at]);
        }
        assert!(player.has_ended());
    }
}
