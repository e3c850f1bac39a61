//! A seeded sweep of graded health over rates, capacities, and numbers of nodes and clients. Each run also checks the
//! simulator's invariants, such as residency and at-most-once.
//!
//! By default, each test runs one small fleet. `SPILL_SEEDS=6` covers all rates once, and more seeds vary the rest.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeMap;
use std::ops::Range;

use graticule_node_reader::source::Source;
use graticule_sim::outcome::{Bucket, Outcome, TraceLine};
use graticule_sim::run::run;
use graticule_sim::scenario::Scenario;

#[test]
fn traffic_leaves_a_failing_region() {
    for fleet in fleets() {
        for (keys, effect, reaction) in [
            ("", "errors = 1", fleet.reaction()),
            ("", "errors = 0.4", 3 * fleet.reaction()),
            ("", HANG, HANG_SECONDS + fleet.reaction()),
            (INTERCHANGEABLE, HANG, fleet.reaction()),
        ] {
            let settled = fleet.onset() + reaction;
            let period = settled..settled + fleet.period();
            let run = fleet.run(period.end, [AMPLE; 2], &[keys, &fleet.fault("region:de", effect)]);
            let moved = run.moved("de", period);
            assert!(moved >= 85.0, "{fleet:?}, {keys}, {effect}: {moved}");
        }
    }
}

#[test]
fn recovered_region_gets_its_traffic_back_gradually() {
    for fleet in moderate_fleets() {
        let end = fleet.onset() + 15;
        let run = fleet.run(end + 70, [AMPLE; 2], &[&fleet.fault("region:de", "errors = 1\nfor = '15s'")]);
        let moved = [0, 20, 65].map(|after| run.moved("de", end + after..end + after + 5));
        assert!(
            moved[0] > 75.0 && (10.0..90.0).contains(&moved[1]) && moved[2] == 0.0,
            "{fleet:?}: {moved:?}"
        );
    }
}

#[test]
fn overload_moves_the_surplus_without_oscillation() {
    for fleet in fleets().filter(|fleet| fleet.per_s >= 40) {
        // One of four backends is left.
        let capacity = [2.0, 3.0, 1.5][fleet.seed as usize / 2 % 3];
        let fault = fleet.fault("region:de", "down = true\nspared = 1");
        let run = fleet.run(70, [capacity, AMPLE], &[INTERCHANGEABLE, &fault]);
        let servable = 25.0 * capacity;
        for from in [40, 50, 60] {
            let kept = 100.0 - run.moved("de", from..from + 10);
            assert!(kept > servable / 2.0, "{fleet:?}: {kept} of {servable} from {from}");
        }
        assert!(run.percent("de", 25..70, is_bad) < 5.0, "{fleet:?}");
    }
}

#[test]
fn spilled_requests_cause_no_cascade() {
    for fleet in fleets().filter(|fleet| fleet.per_s >= 40) {
        let own = fleet.load("own", "ie", fleet.per_s, POSTS);
        let run =
            fleet.run(35, [AMPLE, 1.5], &[INTERCHANGEABLE, &own, &fleet.fault("region:de", "errors = 1")]);
        let figures = [run.moved("ie", 0..35), run.percent("ie", 0..35, is_bad), run.moved("de", 15..35)];
        assert!(figures[0] == 0.0 && figures[1] < 5.0 && figures[2] > 20.0, "{fleet:?}: {figures:?}");
    }
}

#[test]
fn fault_of_all_regions_moves_only_trials() {
    for fleet in fleets() {
        for effect in ["errors = 0.5", "latency = '1s'"] {
            let end = fleet.onset() + 4 * fleet.period();
            let moved = fleet
                .run(end, [20.0 * AMPLE; 2], &[INTERCHANGEABLE, &fleet.fault("any", effect)])
                .moved("de", fleet.onset()..end);
            assert!(moved < 10.0, "{fleet:?}, {effect}: {moved}");
        }
    }
}

#[test]
fn endpoint_that_has_always_been_bad_moves_nothing() {
    for fleet in fleets() {
        for (path, effect) in [("/poll", "latency = '3s'"), ("/report", "errors = 1")] {
            let other = fleet.load("other", "de", fleet.per_s.min(200), &format!("{POSTS}\npath = '{path}'"));
            let fault = fault_at(0, "region:de", &format!("{effect}\npath_prefix = '{path}'"));
            let end = fleet.onset() + 2 * fleet.reaction();
            let moved = fleet.run(end, [AMPLE; 2], &[INTERCHANGEABLE, &other, &fault]).moved("de", 0..end);
            assert!(moved == 0.0, "{fleet:?}, {path}: {moved}");
        }
    }
}

#[test]
fn endpoint_that_begins_to_fail_moves_alone() {
    for fleet in moderate_fleets() {
        // GraphQL beside static files, and one kind of write beside others.
        for healthy in [GETS, POSTS] {
            let loads = fleet.load("healthy", "de", fleet.per_s, healthy)
                + &fleet.load("broken", "de", fleet.per_s, &format!("{POSTS}\npath = '/graphql'"));
            let fault = fleet.fault("region:de", "errors = 1\npath_prefix = '/graphql'");
            let settled = fleet.onset() + 2 * fleet.reaction();
            let end = settled + 2 * fleet.period();
            let run = fleet.simulate(end, [AMPLE; 2], &[SHOP, &loads, &fault]);
            let moved = [
                run.load_moved("healthy", 0..end),
                run.load_moved("broken", settled..settled + fleet.period()),
                run.load_moved("broken", settled + fleet.period()..end),
            ];
            assert!(
                moved[0] == 0.0 && moved[1] >= 80.0 && moved[2] >= 80.0,
                "{fleet:?}, {healthy}: {moved:?}"
            );
        }
    }
}

#[test]
fn flood_of_a_neighbour_moves_nothing() {
    for fleet in moderate_fleets() {
        let neighbour =
            "[tenants.noisy]\npools = ['any']\nshared_weight = 1\nresidency = { allow = ['country:DE'] }\n";
        let flood =
            fleet.load("flood", "de", 10 * fleet.per_s, &(POSTS.replace("shop", "noisy") + "\nfrom = '10s'"));
        let moved =
            fleet.run(25, [4.0, AMPLE], &[INTERCHANGEABLE, SHARED, neighbour, &flood]).moved("de", 0..25);
        assert!(moved == 0.0, "{fleet:?}: {moved}");
    }
}

#[test]
fn small_tenants_leave_failing_backends_together() {
    for fleet in fleets_of_small_tenants() {
        for pool in [SHARED, ""] {
            let settled = fleet.onset() + 2 * fleet.reaction();
            let fault = fleet.fault("region:de", "errors = 1");
            let run = fleet.simulate(settled + 30, [AMPLE; 2], &[&fleet.small_tenants(pool), &fault]);
            let moved = [0, 10, 20].map(|after| run.moved("de", settled + after..settled + after + 10));
            assert!(moved.iter().all(|moved| *moved >= 80.0), "{fleet:?}, {pool}: {moved:?}");
        }
    }
}

#[test]
fn failing_tenant_moves_none_of_its_small_neighbours() {
    for fleet in fleets_of_small_tenants() {
        for pool in [SHARED, ""] {
            let noisy = SHOP.replace("shop", "noisy")
                + pool
                + &fleet.load("noisy", "de", 2 * fleet.per_s, &POSTS.replace("shop", "noisy"));
            let fault = fleet.fault("region:de", "tenant = 'noisy'\nerrors = 1");
            let settled = fleet.onset() + fleet.reaction();
            let end = settled + 15;
            let run = fleet.simulate(end, [2.0 * AMPLE; 2], &[&fleet.small_tenants(pool), &noisy, &fault]);
            let moved = [run.moved("de", 0..end), run.load_moved("noisy", settled..end)];
            assert!(moved[0] == 0.0 && moved[1] >= 80.0, "{fleet:?}, {pool}: {moved:?}");
        }
    }
}

#[test]
fn slowness_moves_neither_sessions_nor_writes() {
    for fleet in moderate_fleets() {
        let loads = [("reads", GETS), ("sessions", SESSIONS), ("writes", POSTS)]
            .map(|(name, keys)| fleet.load(name, "de", fleet.per_s, &format!("{keys}\npath = '/{name}'")));
        let settled = fleet.onset() + 2 * fleet.reaction();
        let end = settled + fleet.period();
        // The backends have room for the slower requests, so no queue makes them hang.
        let fault = fleet.fault("region:de", "latency = '1s'");
        let run = fleet.simulate(end, [20.0 * AMPLE; 2], &[SHOP, &loads.concat(), &fault]);
        let moved = [
            run.load_moved("sessions", 0..end),
            run.load_moved("writes", 0..end),
            run.load_moved("reads", settled..end),
        ];
        assert!(moved[0] == 0.0 && moved[1] == 0.0 && moved[2] > 50.0, "{fleet:?}: {moved:?}");
    }
}

#[test]
fn sessions_leave_a_failing_region_and_return_without_oscillation() {
    for fleet in busy_fleets().map(|fleet| Fleet { clients: 40, ..fleet }) {
        let repair = fleet.onset() + 15;
        let sessions = fleet.load("sessions", "de", fleet.per_s, SESSIONS);
        let fault = fleet.fault("region:de", "errors = 1\nfor = '15s'");
        let run = fleet.simulate(repair + 70, [AMPLE; 2], &[SHOP, &sessions, &fault]);
        let moved = [run.moved("de", repair - 5..repair), run.moved("de", repair + 65..repair + 70)];
        assert!(moved[0] >= 80.0 && moved[1] == 0.0, "{fleet:?}: {moved:?}");

        let mut regions = BTreeMap::new();
        let mut changes = 0;
        for answer in run.answers("sessions") {
            // Each node judges by itself, so a client is followed at each of them.
            let client_at_node = answer.number % (fleet.clients * fleet.nodes);
            let before = regions.insert(client_at_node, answer.region);
            changes += u32::from(before.is_some_and(|before| before != answer.region));
        }
        // A client leaves and returns, and a few also take part in a trial.
        assert!(changes <= 3 * fleet.clients * fleet.nodes, "{fleet:?}: {changes}");
    }
}

#[test]
fn small_region_survives_a_failover() {
    for fleet in busy_fleets() {
        // `ie` has room for half of the requests of `de`, and `pt` is farther away.
        for third in [String::new(), fleet.region("pt", [38.7, -9.1], 1, AMPLE)] {
            let own = fleet.load("own", "ie", fleet.per_s, POSTS);
            let run = fleet.run(50, [AMPLE, 1.5], &[&own, &third, &fleet.fault("region:de", "down = true")]);
            for from in [20, 30, 40] {
                let figures = [
                    run.percent("ie", from..from + 10, is_bad),
                    run.moved("ie", from..from + 10),
                    run.percent("de", from..from + 10, |bucket| bucket.served_by.as_deref() == Some("ie")),
                    run.percent("de", from..from + 10, |bucket| {
                        is_bad(bucket) && !(third.is_empty() && is_refused_at_once(bucket))
                    }),
                ];
                let [own_bad, own_moved, admitted, bad] = figures;
                assert!(
                    own_bad < 5.0 && own_moved == 0.0 && admitted > 15.0 && bad < 10.0,
                    "{fleet:?}, {third}, from {from}: {figures:?}"
                );
            }
        }
    }
}

#[test]
fn restarted_node_avoids_the_region_that_its_neighbour_avoids() {
    for fleet in busy_fleets().map(|fleet| Fleet { nodes: 2, ..fleet }) {
        let crash = fleet.onset() + HANG_SECONDS + 2 * fleet.reaction();
        let restart = format!("[[fault]]\nkind = 'crash'\nat = '{crash}s'\nfor = '1s'\nnodes = ['de-1']\n");
        // The node gets half of the requests, and none that hangs has ended by then.
        let period = crash + 3..crash + 7;
        let run = fleet.run(period.end, [AMPLE; 2], &[&fleet.fault("region:de", HANG), &restart]);
        let moved = run.moved("de", period);
        assert!(moved >= 85.0, "{fleet:?}: {moved}");
    }
}

#[test]
fn reads_that_fail_are_repeated_in_the_next_region() {
    for fleet in moderate_fleets() {
        for status in [500, 503] {
            let reads = fleet.load("reads", "de", fleet.per_s, GETS);
            let fault = fleet.fault("region:de", &format!("errors = 1\nstatus = {status}"));
            let settled = fleet.onset() + fleet.reaction();
            let period = settled..settled + 20;
            let run = fleet.simulate(period.end, [AMPLE; 2], &[SHOP, &reads, &fault]);
            let failed = run.percent("de", period.clone(), |bucket| bucket.fate != "served");
            let attempts = run.attempts_per_request(period);
            // Each node sends a probe a second, which its pool tries three times before it is repeated.
            let probing = 3.0 * f64::from(fleet.nodes) / f64::from(fleet.per_s);
            assert!(failed < 1.0 && attempts < 1.2 + probing, "{fleet:?}, {status}: {failed}, {attempts}");
        }
    }
}

#[test]
fn reads_that_fail_everywhere_cause_no_storm_of_retries() {
    for fleet in busy_fleets() {
        for effect in ["errors = 1\nstatus = 503", "errors = 0.5\nstatus = 503", "errors = 0.5"] {
            let reads = fleet.load("reads", "de", fleet.per_s, GETS);
            let period = fleet.onset()..fleet.onset() + 20;
            let run = fleet.simulate(period.end, [AMPLE; 2], &[SHOP, &reads, &fleet.fault("any", effect)]);
            let attempts = run.attempts_per_request(period);
            assert!(attempts < 1.5, "{fleet:?}, {effect}: {attempts}");
        }
    }
}

/// The tenant `shop` gets requests in `de`, and may also be served in `ie`, but not in the nearer `ch`.
#[derive(Debug, Clone, Copy)]
struct Fleet {
    seed: u64,
    per_s: u32,
    /// In each permitted region.
    nodes: u32,
    /// The addresses of each load.
    clients: u32,
}

struct Run(Outcome);

/// A successful response.
struct Answer<'r> {
    /// The number of the request within its load.
    number: u32,
    at_us: i64,
    region: &'r str,
}

fn fleets() -> impl Iterator<Item = Fleet> {
    let seeds: u32 = std::env::var("SPILL_SEEDS").map_or(1, |seeds| seeds.parse().unwrap());
    (0..seeds).zip(RATES.into_iter().cycle()).map(|(seed, per_s)| {
        let nodes = 1 + (seed + seed / 6) % 4;
        // All requests of some fleets come through one proxy.
        let clients = if seed % 5 == 4 { 1 } else { 250 };
        Fleet { seed: seed.into(), per_s, nodes: nodes.min(per_s.div_ceil(5)), clients }
    })
}

/// Returns the fleets that are quick to judge, and cheap to simulate.
fn moderate_fleets() -> impl Iterator<Item = Fleet> {
    fleets().filter(|fleet| (10..=200).contains(&fleet.per_s))
}

/// Returns those of them that have enough requests to measure a share in a few seconds.
fn busy_fleets() -> impl Iterator<Item = Fleet> {
    moderate_fleets().filter(|fleet| fleet.per_s >= 40)
}

/// Every node checks the backends of each tenant, which takes most of the time.
fn fleets_of_small_tenants() -> impl Iterator<Item = Fleet> {
    busy_fleets().map(|fleet| Fleet { per_s: 10, nodes: fleet.nodes.min(2), ..fleet })
}

impl Fleet {
    /// Returns the second in which faults begin.
    fn onset(self) -> u32 {
        8 + 10 / self.per_s
    }

    /// Returns the seconds in which traffic must have moved. Each node needs some dozens of requests.
    fn reaction(self) -> u32 {
        5.max(60 * self.nodes / self.per_s)
    }

    /// Returns the seconds that it takes to measure a share.
    fn period(self) -> u32 {
        3.max(200 / self.per_s)
    }

    fn fault(self, regions: &str, effect: &str) -> String {
        fault_at(self.onset(), regions, effect)
    }

    /// `keys` must name the tenant.
    fn load(self, name: &str, region: &str, per_s: impl Into<f64>, keys: &str) -> String {
        format!(
            "[load.{name}]\nedges = ['region:{region}']\nclients = {}\nper_second = {}\ntimeout = '4s'\n{keys}\n",
            self.clients,
            per_s.into()
        )
    }

    /// Returns tenants that share the rate, each with one POST in five seconds, which is too few to judge it alone.
    fn small_tenants(self, keys: &str) -> String {
        let tenant = |number: u32| {
            let id = format!("shop-{number}");
            SHOP.replace("shop", &id) + keys + &self.load(&id, "de", 0.2, &POSTS.replace("shop", &id))
        };
        (0..5 * self.per_s).map(tenant).collect()
    }

    /// `capacity` is a multiple of the rate.
    fn region(self, name: &str, [latitude, longitude]: [f64; 2], nodes: u32, capacity: f64) -> String {
        // Four backends with one place each serve 20 requests a second.
        let places = (capacity * f64::from(self.per_s) / 20.0).ceil().min(10_000.0);
        format!(
            "[regions.{name}]\ncountry = '{}'\nlatitude = {latitude}\nlongitude = {longitude}\nnodes = {nodes}\n\
             backends = 4\nbackend_latency = '200ms'\nbackend_concurrency = {places}\n",
            name.to_uppercase()
        )
    }

    /// Simulates `shop` with POSTs at the fleet's rate. `more` continues the table of the tenant.
    fn run(self, seconds: u32, capacities: [f64; 2], more: &[&str]) -> Run {
        self.simulate(
            seconds,
            capacities,
            &[&self.load("shop", "de", self.per_s, POSTS), SHOP, &more.concat()],
        )
    }

    /// `capacities` are those of `de` and `ie`. `tables` have the tenants, loads and faults.
    fn simulate(self, seconds: u32, capacities: [f64; 2], tables: &[&str]) -> Run {
        let text = [
            format!("title = 'Graded health'\nduration = '{}s'\n", seconds + IDLE_SECONDS),
            self.region("de", [50.1, 8.7], self.nodes, capacities[0]),
            self.region("ie", [53.3, -6.3], self.nodes, capacities[1]),
            self.region("ch", [47.4, 8.5], 1, AMPLE),
            tables.concat().replace("per_second =", &format!("until = '{seconds}s'\nper_second =")),
        ];
        let (scenario, found) = Scenario::parse("spill", &Source::new("spill.toml", text.concat()));
        let outcome = run(&scenario.unwrap_or_else(|| panic!("{found:?}")), self.seed).unwrap();
        assert_eq!(outcome.violations.first(), None, "{self:?}: {tables:?}");
        Run(outcome)
    }
}

impl Run {
    /// Returns the percentage of the requests to edges in `region` that another region has answered.
    fn moved(&self, region: &str, seconds: Range<u32>) -> f64 {
        self.percent(region, seconds, |bucket| bucket.served_by.as_ref().is_some_and(|by| by != region))
    }

    /// Considers the requests of all tenants but `noisy`.
    fn percent(&self, region: &str, seconds: Range<u32>, test: impl Fn(&Bucket) -> bool) -> f64 {
        let buckets = self.0.requests.iter().filter(|bucket| {
            bucket.tenant != "noisy"
                && bucket.edge.starts_with(region)
                && is_during(&seconds, 1_000 * bucket.at_ms)
        });
        let all: u64 = buckets.clone().map(|bucket| bucket.count).sum();
        100.0 * buckets.filter(|bucket| test(bucket)).map(|bucket| bucket.count).sum::<u64>() as f64
            / all as f64
    }

    /// Returns the successful responses that a load gets from other regions than `de`, in percent of all its results.
    fn load_moved(&self, load: &str, seconds: Range<u32>) -> f64 {
        let all = self.results(load).filter(|(_, line)| is_during(&seconds, line.at_us)).count();
        let moved =
            self.answers(load).filter(|answer| answer.region != "de" && is_during(&seconds, answer.at_us));
        100.0 * moved.count() as f64 / all as f64
    }

    /// Returns how many requests reach backends for each that clients send.
    fn attempts_per_request(&self, seconds: Range<u32>) -> f64 {
        let count = |kind: &str| {
            self.0.trace.iter().filter(|line| line.kind == kind && is_during(&seconds, line.at_us)).count()
                as f64
        };
        count("serve") / count("ask")
    }

    fn answers<'r>(&'r self, load: &'r str) -> impl Iterator<Item = Answer<'r>> {
        self.results(load).filter_map(|(number, line)| {
            let (region, _) = line.what.strip_prefix("200 served by ")?.split_once(' ')?;
            Some(Answer { number, at_us: line.at_us, region })
        })
    }

    /// Returns the lines of the trace that end the requests of a load, each after the number of its request.
    fn results<'r>(&'r self, load: &'r str) -> impl Iterator<Item = (u32, &'r TraceLine)> {
        self.0.trace.iter().filter(|line| line.kind == "answer").filter_map(move |line| {
            Some((line.who.strip_prefix(load)?.strip_prefix('/')?.parse().ok()?, line))
        })
    }
}

fn fault_at(second: u32, regions: &str, effect: &str) -> String {
    let checks = if effect.starts_with("down") { "as-requests" } else { "healthy" };
    format!(
        "[[fault]]\nkind = 'backends'\nat = '{second}s'\nregions = ['{regions}']\nchecks = '{checks}'\n{effect}\n"
    )
}

fn is_during(seconds: &Range<u32>, at_us: i64) -> bool {
    u32::try_from(at_us / 1_000_000).is_ok_and(|second| seconds.contains(&second))
}

fn is_bad(bucket: &Bucket) -> bool {
    bucket.served_by.is_none() || bucket.slowest_ms > 1_500
}

fn is_refused_at_once(bucket: &Bucket) -> bool {
    bucket.fate == "overloaded" && bucket.slowest_ms < 200
}

const RATES: [u32; 6] = [40, 1, 200, 10, 1_000, 5_000];
/// After the load, queues empty and idle connections to backends expire, which `nothing-grows` would take for leaks.
const IDLE_SECONDS: u32 = 90;
const AMPLE: f64 = 5.0;
/// Without `spill`, writes leave a region that hangs only after this time without an answer.
const HANG_SECONDS: u32 = 5;
const HANG: &str = "latency = '60s'";

const SHOP: &str = "[tenants.shop]\npools = ['any']\nresidency = { allow = ['set:EU'] }\n";
const INTERCHANGEABLE: &str = "spill = true\n";
const SHARED: &str = "shared_weight = 1\n";

const POSTS: &str = "tenant = 'shop'\nmethod = 'POST'\nbody_bytes = 100";
const GETS: &str = "tenant = 'shop'";
const SESSIONS: &str = "tenant = 'shop'\nheaders = ['cookie: session=1']";
