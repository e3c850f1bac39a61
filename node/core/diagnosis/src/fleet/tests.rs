//! Incidents, from the counters of nodes to the list of problems.

use graticule_node_api::{Pool, Status, Traffic};
use graticule_node_atomics::Moment;
use graticule_node_base::Reason;
use graticule_node_base::outcome::RequestResult;
use graticule_node_base::validity::Validity;
use serde_json::{from_value, json};

use super::*;
use crate::local::{self, Certificate};
use crate::traffic::{Counter, Counts, Cumulative, TrafficMonitor};
use crate::{ProblemSeries, SpilledTenant, TenantPool, degraded_region};

const SERVER_ERROR: Counter = Counter::Failed(RequestResult::ServerError);

/// Requests that one node receives each second.
#[derive(Clone)]
struct Load {
    node: &'static str,
    tenant: String,
    per_s: u64,
    counters: Vec<Counter>,
    /// Where they fail.
    endpoint: Option<&'static str>,
}

fn served(node: &'static str, tenant: &str, per_s: u64, ms: u32) -> Load {
    let counters = vec![
        Counter::Received,
        Counter::Served,
        Counter::AnsweredIn(ms * 1_000),
        Counter::ServedIn(ms * 1_000),
    ];
    Load { node, tenant: tenant.to_owned(), per_s, counters, endpoint: None }
}

fn refused(node: &'static str, tenant: &str, per_s: u64, reason: Reason) -> Load {
    let class = if reason.row().status >= 500 { SERVER_ERROR } else { Counter::Rejected };
    let counters = vec![Counter::Received, class, Counter::Refused(reason), Counter::AnsweredIn(50)];
    Load { node, tenant: tenant.to_owned(), per_s, counters, endpoint: None }
}

fn with(mut load: Load, counter: Counter) -> Load {
    load.counters.push(counter);
    load
}

type Counters = BTreeMap<Counter, u64>;

struct Sample<'s> {
    counters: &'s Counters,
    life: Option<&'s str>,
    version: u64,
    failed_endpoints: Vec<String>,
}

impl Cumulative for Sample<'_> {
    fn requests(&self) -> u64 {
        self.counters[&Counter::Received]
    }

    fn counts(&self) -> Counts {
        self.counters.clone().into_iter().collect()
    }

    fn life(&self) -> Option<&str> {
        self.life
    }

    fn version(&self) -> u64 {
        self.version
    }

    fn take_failed_endpoints(&self) -> Vec<String> {
        self.failed_endpoints.clone()
    }
}

#[derive(Default)]
struct Fleet {
    seconds: u64,
    /// Those of all tenants.
    life: Option<&'static str>,
    version: u64,
    /// What the nodes find themselves. All tenants have pools in `eu` and `us`, and those named `small` share `app`.
    findings: Vec<Reported<Finding>>,
    nodes: BTreeMap<&'static str, (TrafficMonitor, BTreeMap<String, Counters>)>,
}

impl Fleet {
    /// Returns the problems after that time.
    fn run(&mut self, seconds: u64, loads: &[Load]) -> Vec<Finding> {
        for _ in 0..seconds {
            self.seconds += 1;
            for load in loads {
                let counters =
                    self.nodes.entry(load.node).or_default().1.entry(load.tenant.clone()).or_default();
                for counter in &load.counters {
                    *counters.entry(*counter).or_default() += load.per_s;
                }
            }
            for (node, (monitor, tenants)) in &mut self.nodes {
                let tenants = tenants.iter().map(|(id, counters)| {
                    let own = loads.iter().filter(|load| load.node == *node && load.tenant == *id);
                    let failed_endpoints = own.filter_map(|load| load.endpoint).map(str::to_owned).collect();
                    (
                        id.as_str(),
                        Sample { counters, life: self.life, version: self.version, failed_endpoints },
                    )
                });
                monitor.sample(tenants, Moment::from_millis(self.seconds * 1_000));
            }
        }
        let traffic = self
            .nodes
            .iter()
            .flat_map(|(node, (monitor, _))| monitor.report().tenants.into_iter().map(|item| by(node, item)));
        let reports = Reports { traffic: traffic.collect(), findings: self.findings.clone(), ..healthy() };
        let pools = |id: &String| {
            let shared = id.starts_with("small").then(|| "app".to_owned());
            ["eu", "us"]
                .map(|region| TenantPool { region: region.to_owned(), shared: shared.clone() })
                .to_vec()
        };
        let pools = reports
            .traffic
            .iter()
            .map(|traffic| (traffic.item.tenant.clone(), pools(&traffic.item.tenant)))
            .collect();
        diagnose(&Reports { pools, ..reports })
    }

    fn restart(&mut self) {
        for node in self.nodes.values_mut() {
            let (before, _) = std::mem::take(node);
            for (id, life, usual) in before.baselines(10) {
                node.0.restore(id, life, usual, Moment::from_millis(self.seconds * 1_000));
            }
        }
    }
}

fn by<T>(node: &str, item: T) -> Reported<T> {
    Reported { reporter: node.parse().unwrap(), reporter_region: node[..2].parse().unwrap(), item }
}

/// Returns three regions on the equator, each 13,300 km and 150 ms from the others.
fn healthy() -> Reports {
    let names = ["ap-1", "eu-1", "eu-2", "us-1"];
    let mut reports = Reports::default();
    for name in names {
        let node = json!({
            "name": name, "region": name[..2], "state": "alive", "alive": true, "this": false, "draining": false, "generation": 1,
            "mesh": "192.0.2.1:1", "workers": 1, "software": "", "fleet_version": 1, "policy_digest": "",
        });
        reports.nodes.push(from_value(node).unwrap());
        reports.status.push(by(name, Status::default()));
        for peer in names.iter().filter(|peer| **peer != name) {
            let tunnel = json!({
                "node": peer, "region": peer[..2], "address": "192.0.2.1:1", "condition": "usable", "rtt_ms": 150, "loss": 0, "load": 0,
            });
            reports.tunnels.push(by(name, from_value(tunnel).unwrap()));
        }
    }
    for (name, longitude) in [("ap", 120), ("eu", 0), ("us", -120)] {
        let region = json!({
            "name": name, "country": "", "labels": [], "latitude": 0, "longitude": longitude, "distance_km": 0, "cost_ms": 0,
            "load": 0, "this": false, "peers_usable": 1, "peers": 1,
        });
        reports.regions.push(from_value(region).unwrap());
    }
    reports
}

fn lose(reports: &mut Reports, name: &str) {
    reports.nodes.iter_mut().find(|node| node.name.as_str() == name).unwrap().alive = false;
    for tunnel in reports.tunnels.iter_mut().filter(|tunnel| tunnel.item.node.as_str() == name) {
        tunnel.item.condition = "unreachable".to_owned();
        tunnel.item.loss = Some(1.0);
    }
}

fn keys(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(Finding::key).collect()
}

#[test]
fn tenants_are_named_by_how_their_requests_fail_worst_first() {
    let loads = [
        served("eu-1", "fine", 50, 9),
        refused("eu-1", "fine", 2, Reason::ConsumerUnknown),
        served("eu-1", "greedy", 10, 9),
        refused("us-1", "greedy", 30, Reason::BudgetExceeded),
        refused("eu-1", "locked", 1, Reason::ConsumerExpired),
        refused("eu-1", "unpaid", 9, Reason::TenantSuspended),
        refused("eu-1", Traffic::NO_TENANT, 90, Reason::UnknownTenant),
        with(served("eu-1", "broken", 5, 9), SERVER_ERROR),
        with(served("eu-1", "own-login", 5, 9), Counter::Rejected),
    ];
    let problems = Fleet::default().run(8, &loads);
    let expected = [
        "failing/broken",
        "rejected/own-login",
        "locked-out/locked",
        "locked-out/unpaid",
        "throttled/greedy",
    ];
    assert_eq!(keys(&problems), expected.map(|key| format!("tenant-{key}")));
    let severities: Vec<_> = problems.iter().map(|problem| problem.severity.as_str()).collect();
    assert_eq!(severities, ["critical", "warning", "notice", "notice", "notice"]);
    let causes = [
        "100 % get 5xx from its backends or fixed responses",
        "100 % get 4xx",
        "100 % get 401 consumer-expired",
        "100 % get 403",
        "75 % get 429",
    ];
    for (problem, cause) in problems.iter().zip(causes) {
        assert!(problem.cause.starts_with(cause), "{problem:?}");
    }
}

#[test]
fn what_a_customer_does_to_itself_is_a_notice_and_hides_nothing() {
    let found = |loads: &[Load]| {
        let mut fleet = Fleet::default();
        fleet.run(30, &[served("eu-1", "t0", 20, 9)]);
        let problems = fleet.run(6, loads);
        problems.iter().map(|problem| format!("{} {}", problem.severity, problem.summary)).collect::<Vec<_>>()
    };
    let all =
        |count, reason| Vec::from_iter((0..count).map(|at| refused("eu-1", &format!("t{at}"), 20, reason)));
    assert_eq!(found(&all(1, Reason::BudgetExceeded)), ["notice tenant t0 is throttled"]);
    assert_eq!(found(&all(9, Reason::BudgetExceeded)), ["notice 9 tenants are throttled"]);
    assert_eq!(found(&all(1, Reason::BudgetUnavailable)), ["critical tenant t0 is throttled"]);
    assert_eq!(found(&all(1, Reason::ConsumerUnknown)), ["notice tenant t0 is locked out"]);
    assert_eq!(found(&all(9, Reason::ConsumerUnknown)), ["critical 9 tenants are locked out"]);
    assert_eq!(found(&all(1, Reason::UnknownLocation)), ["critical tenant t0 is locked out"]);
    let wrong_key = refused("eu-1", "t0", 3, Reason::ConsumerUnknown);
    assert_eq!(
        found(&[served("eu-1", "t0", 17, 9), wrong_key.clone()]),
        ["notice tenant t0 is partly locked out"]
    );
    let not_found = with(served("eu-1", "t0", 17, 9), Counter::Rejected);
    assert_eq!(found(&[not_found, wrong_key]), ["warning tenant t0 is rejecting requests"]);
}

/// Returns what a node finds about a pool of `owner` whose only backend has these fields.
fn of_backend(node: &str, owner: &str, fields: &serde_json::Value) -> Reported<Finding> {
    let mut backend =
        json!({"address": "10.0.0.1:80", "weight": 1, "healthy": true, "condition": "usable", "failures": 0});
    backend.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let sharing =
        json!({"pool": "app", "limit": 9, "adaptive": true, "in_flight": 0, "waiting": 0, "held_back": []});
    let pool = json!({
        "tenant": owner, "panic": false, "requests": 0, "requests_max": 1, "connecting": 0, "connecting_max": 1,
        "backends": [backend], "sharing": (owner == "(shared)").then_some(sharing),
    });
    by(node, local::backends(&node[..2], &[from_value(pool).unwrap()], Vec::new()).remove(0))
}

fn spilling(tenant: &str) -> Reported<Finding> {
    let spilled = SpilledTenant { tenant, percent: 40, cause: "ill", is_recovering: false };
    by("eu-1", degraded_region("eu", &[spilled]).unwrap())
}

fn effects(problem: &Finding) -> Vec<&str> {
    problem.effects.iter().map(|effect| effect.kind.as_str()).collect()
}

#[test]
fn slow_shared_pool_is_one_problem_with_the_severity_of_its_worst_effect() {
    let slow = json!({"traffic": {"requests": 50, "p50_ms": 4_000, "usual_p50_ms": 20}});
    let mut fleet = Fleet {
        findings: vec![of_backend("eu-1", "(shared)", &slow), spilling("small-1")],
        ..Fleet::default()
    };
    let timed_out = |id: &str| with(served("eu-1", id, 1, 9), Counter::Failed(RequestResult::TimedOut));
    let mut loads: Vec<_> = (0..300).map(|at| timed_out(&format!("small-{at}"))).collect();
    let [problem] = &fleet.run(6, &loads)[..] else { panic!() };
    assert_eq!([&problem.severity, &problem.summary], ["critical", "the backend of pool app in eu is slow"]);
    assert_eq!(effects(problem), ["tenant-failing", "region-degraded"]);

    loads.truncate(2);
    loads.push(timed_out("own"));
    fleet.nodes.clear();
    assert_eq!(keys(&fleet.run(6, &loads)), ["backends-slow/eu", "tenant-failing/own"]);
}

#[test]
fn slow_links_do_not_hide_slow_backends() {
    let mut reports = healthy();
    for Reported { reporter_region, item, .. } in &mut reports.tunnels {
        if [reporter_region.as_str(), item.region.as_str()].contains(&"us") {
            item.rtt_ms = Some(500.0);
        }
    }
    let slow = json!({"traffic": {"requests": 50, "p50_ms": 4_000, "usual_p50_ms": 20}});
    reports.findings = vec![of_backend("us-1", "(shared)", &slow)];
    assert_eq!(keys(&diagnose(&reports)), ["backends-slow/us", "region-slow/network of us"]);
}

#[test]
fn writes_that_fail_in_all_regions_are_one_problem_with_their_endpoints() {
    let errors = json!({"last_failure": "status 500", "traffic": {"requests": 50, "errors": 15}});
    let findings = ["eu-1", "us-1"].map(|node| of_backend(node, "shop", &errors)).into();
    let failing =
        |node, endpoint| Load { endpoint: Some(endpoint), ..with(served(node, "shop", 1, 9), SERVER_ERROR) };
    let mut loads =
        vec![served("eu-1", "shop", 8, 9), failing("eu-1", "POST /orders"), failing("us-1", "POST")];
    let mut fleet = Fleet { findings, ..Fleet::default() };
    let [problem] = &fleet.run(6, &loads)[..] else { panic!() };
    assert_eq!(problem.summary, "the backend of shop in eu fails; also in us");
    let details: Vec<_> = problem.details().take(2).collect();
    assert_eq!(
        details,
        [
            "failing: POST /orders",
            "tenant shop is failing: 20 % get 5xx from its backends or fixed responses; only writes fail"
        ]
    );

    loads.push(failing("eu-1", "GET /secret"));
    let problem = fleet.run(1, &loads).remove(0);
    assert_eq!(problem.endpoints, ["POST /orders", "GET"], "one request does not show its path");
    assert!(!problem.effects[0].cause.contains("only writes"), "{problem:?}");
    fleet.run(40, &loads[..1]);
    assert!(fleet.nodes["eu-1"].0.report().tenants[0].recent.failed_endpoints.is_empty());
}

#[test]
fn outage_explains_refusals_but_not_the_errors_of_other_backends() {
    let found = |load: Load| {
        let findings = vec![of_backend("us-1", "shop", &json!({"condition": "failed"}))];
        keys(&Fleet { findings, ..Fleet::default() }.run(6, &[load]))
    };
    assert_eq!(found(refused("eu-1", "shop", 9, Reason::NoCompliantRegion)), ["backends-down/us"]);
    assert_eq!(
        found(with(served("eu-1", "shop", 9, 9), SERVER_ERROR)),
        ["backends-down/us", "tenant-failing/shop"]
    );
}

#[test]
fn recovery_from_a_lockout_leaves_no_problem() {
    let mut fleet = Fleet::default();
    assert_eq!(fleet.run(60, &[refused("eu-1", "acme", 20, Reason::ConsumerUnknown)]).len(), 1);
    assert_eq!(fleet.run(6, &[served("eu-1", "acme", 20, 200)]), []);
}

#[test]
fn small_tenant_is_found_among_many_and_rates_add_up() {
    let mut loads: Vec<_> = (0..400).map(|number| served("eu-1", &format!("t{number}"), 10, 5)).collect();
    loads.push(refused("eu-1", "small", 1, Reason::ConsumerUnknown));
    let mut fleet = Fleet::default();
    assert_eq!(keys(&fleet.run(7, &loads)), ["tenant-locked-out/small"]);
    let report = fleet.nodes["eu-1"].0.report();
    let sum: f64 = report.tenants.iter().map(|traffic| traffic.received_per_s).sum();
    assert_eq!((report.tenants.len(), sum, report.total.unwrap().received_per_s), (202, 4_001.0, 4_001.0));
    assert_eq!((report.refusals[0].per_s, report.refusals[0].total), (1.0, 7));
}

#[test]
fn quiet_tenants_are_judged_together() {
    let problems = |timed_out: usize| {
        let load = |at: usize| {
            let load = served("eu-1", &format!("small-{at}"), 1, 9);
            if at < timed_out { with(load, Counter::Failed(RequestResult::TimedOut)) } else { load }
        };
        let mut fleet = Fleet::default();
        let busy = served("eu-1", "busy", 5_000, 9);
        fleet.run(2, std::slice::from_ref(&busy));
        fleet.run(1, &(0..500).map(load).chain([busy]).collect::<Vec<_>>())
    };
    assert_eq!(problems(10), []);
    let [problem] = &problems(500)[..] else { panic!("{:?}", problems(500)) };
    assert_eq!((problem.kind.as_str(), problem.severity.as_str()), ("tenant-failing", "critical"));
    assert!(problem.cause.contains("100 % time out"), "{problem:?}");
}

#[test]
fn many_tenants_with_one_problem_take_one_entry() {
    let loads: Vec<_> =
        (0..150).map(|number| refused("us-1", &format!("t{number}"), 2, Reason::NoCompliantRegion)).collect();
    let [problem] = &Fleet::default().run(6, &loads)[..] else { panic!() };
    assert_eq!((problem.summary.as_str(), problem.tenants.len()), ("150 tenants are failing", 100));
}

#[test]
fn slowness_is_flagged_each_time_until_it_is_accepted() {
    let mut fleet = Fleet::default();
    let loads = |ms| [served("eu-1", "acme", 10, ms), served("eu-1", "reports", 10, 900)];
    for _ in 0..2 {
        assert_eq!(fleet.run(30, &loads(20)), []);
        assert_eq!(keys(&fleet.run(5, &loads(200))), ["tenant-slow/acme"]);
        assert_eq!(keys(&fleet.run(600, &loads(200))), ["tenant-slow/acme"]);
    }
    fleet.version += 1;
    assert_eq!(keys(&fleet.run(3_600, &loads(200))), ["tenant-slow/acme"], "a change early in an incident");
    fleet.version += 1;
    assert_eq!(fleet.run(1, &loads(200)), []);
}

#[test]
fn slowness_and_errors_outlast_pauses_and_restarts_but_not_the_tenant() {
    let healthy = [served("eu-1", "acme", 100, 20)];
    let impaired = [served("eu-1", "acme", 98, 200), with(served("eu-1", "acme", 2, 200), SERVER_ERROR)];
    let warnings = |fleet: &mut Fleet, seconds, loads: &[Load]| {
        let mut problems = fleet.run(seconds, loads);
        problems.retain(|problem| problem.severity != "notice");
        keys(&problems)
    };
    let both = ["tenant-failing/acme", "tenant-slow/acme"];
    let mut fleet = Fleet::default();
    fleet.run(60, &healthy);
    assert_eq!(warnings(&mut fleet, 2_000, &impaired), both);
    fleet.run(2_000, &[]);
    assert_eq!(warnings(&mut fleet, 60, &impaired), both);
    fleet.restart();
    assert_eq!(warnings(&mut fleet, 60, &impaired), both);
    assert!(warnings(&mut fleet, 6, &healthy).is_empty());
    fleet.life = Some("next");
    assert!(warnings(&mut fleet, 60, &impaired).is_empty());
}

#[test]
fn loss_of_traffic_is_a_warning_only_for_many_tenants_at_once() {
    for (tenants, severity) in [(1, "notice"), (6, "warning")] {
        let loads: Vec<_> = (0..tenants).map(|number| served("eu-1", &format!("t{number}"), 50, 5)).collect();
        let mut fleet = Fleet::default();
        fleet.run(60, &loads);
        assert_eq!(fleet.run(30, &[])[0].severity, severity);
    }
}

#[test]
fn region_whose_nodes_have_left_is_a_warning_while_tenants_have_pools_there() {
    let mut reports = healthy();
    reports.nodes.retain(|node| node.region.as_str() != "us");
    let severity = |reports: &Reports| diagnose(reports).remove(0).severity;
    assert_eq!(severity(&reports), "notice");
    reports.departed = vec![("us-1".to_owned(), "us".to_owned())];
    assert_eq!(severity(&reports), "warning");
    reports.unused_regions = vec!["us".to_owned()];
    assert_eq!(severity(&reports), "notice");
}

#[test]
fn node_keeps_restarting_also_while_it_is_down() {
    let mut crashing = healthy();
    crashing.status[1].item.crash_loop = Some(3);
    let earlier = diagnose(&crashing);
    assert_eq!(keys(&earlier), ["node-restarting/eu-1"]);
    let mut reports = Reports { earlier, ..healthy() };
    assert_eq!(diagnose(&reports), [], "it says that it has recovered");
    lose(&mut reports, "eu-1");
    assert_eq!(keys(&diagnose(&reports)), ["node-restarting/eu-1", "node-down/eu-1"]);
}

#[test]
fn node_without_evidence_is_a_problem_only_if_another_has_it() {
    let mut reports = healthy();
    reports.status[1].item.records_evidence = Some(false);
    assert_eq!(diagnose(&reports), []);
    reports.status[0].item.records_evidence = Some(true);
    let findings = diagnose(&reports);
    assert_eq!(keys(&findings), ["evidence-missing/fleet"]);
    assert_eq!(findings[0].nodes, ["eu-1"], "nodes that do not say are not named");
}

/// Returns a fleet whose nodes `ap-1`, `eu-1`, `eu-2` and `us-1` have these fingerprints of a setting.
fn with_setting(setting: &str, fingerprints: [Option<&str>; 4]) -> Reports {
    let mut reports = healthy();
    for (status, fingerprint) in reports.status.iter_mut().zip(fingerprints) {
        status.item.fleet_settings.insert(setting.to_owned(), fingerprint.map(str::to_owned));
    }
    reports
}

#[test]
fn nodes_that_lack_a_setting_or_have_a_rare_value_are_named() {
    assert_eq!(diagnose(&with_setting("archive", [None; 4])), []);
    assert_eq!(diagnose(&with_setting("archive", [Some(""); 4])), []);

    let findings = diagnose(&with_setting("archive", [None, Some(""), None, None]));
    assert_eq!(keys(&findings), ["settings-differ/archive"]);
    assert_eq!(findings[0].severity, "warning");
    assert_eq!(findings[0].nodes, ["ap-1", "eu-2", "us-1"], "also if they are the majority");

    let findings = diagnose(&with_setting("admin.tokens", [Some("a"), Some("a"), Some("b"), Some("a")]));
    assert_eq!((&*findings[0].severity, &*findings[0].summary), ("notice", "`admin.tokens` differs at eu-2"));
}

#[test]
fn rolling_upgrade_is_no_difference_of_settings() {
    let mut reports = with_setting("usage", [None, None, Some(""), Some("")]);
    reports.status[0].item.fleet_settings.clear();
    reports.nodes[1].software = "earlier".to_owned();
    assert_eq!(diagnose(&reports), []);
}

#[test]
fn setting_of_a_region_is_compared_only_there() {
    let found = |fingerprints| {
        let mut reports = with_setting("archive.url", fingerprints);
        for status in &mut reports.status {
            status.item.region_settings = std::mem::take(&mut status.item.fleet_settings);
        }
        keys(&diagnose(&reports))
    };
    assert_eq!(found([Some("a"), Some("e"), Some("e"), Some("u")]), [""; 0]);
    assert_eq!(found([Some("a"), Some("e"), Some("u"), Some("u")]), ["settings-differ/archive.url in eu"]);
}

#[test]
fn series_name_what_is_affected_but_not_who_has_noticed() {
    let mut reports = healthy();
    lose(&mut reports, "us-1");
    reports.findings = vec![by("eu-2", local::provider("p", "eu", String::new(), vec!["acme".to_owned()]))];
    let mut problems = diagnose(&reports);
    problems.extend(with_tunnels(&[["ap-1", "us-1"]], |tunnel| tunnel.loss = Some(0.2)));
    let failing = ["a", "b"].map(|tenant| refused("eu-1", tenant, 9, Reason::BackendFailed));
    problems.extend(Fleet::default().run(8, &failing));
    let shown = |series: &ProblemSeries| {
        series.counts().map(|(labels, count)| format!("{} {count}", labels.join("|"))).collect::<Vec<_>>()
    };
    let series = ProblemSeries::of(&problems);
    let expected = [
        "link-lossy|warning|ap,us|||link-lossy-or-slow 1",
        "provider-failing|warning|eu|||provider-fails 1",
        "region-down|critical|us|us-1||region-lost 1",
        "tenant-failing|critical|||a|tenant-failing 1",
        "tenant-failing|critical|||b|tenant-failing 1",
    ];
    assert_eq!(shown(&series), expected);
    assert_eq!(shown(&series.without_tenants())[3..], ["tenant-failing|critical||||tenant-failing 2"]);
}

#[test]
fn slow_region_stands_for_its_tenants() {
    let loads =
        |ms| [served("us-1", "acme", 10, ms), served("us-1", "beta", 10, ms), served("eu-1", "acme", 10, 5)];
    let mut fleet = Fleet::default();
    fleet.run(30, &loads(5));
    let became_slow = fleet.run(6, &loads(400));
    let always_slow =
        Fleet::default().run(40, &[served("us-1", "acme", 10, 400), served("eu-1", "acme", 10, 5)]);
    for (problems, severity) in [(became_slow, "warning"), (always_slow, "notice")] {
        assert_eq!(keys(&problems), ["region-slow/us"]);
        assert_eq!(problems[0].severity, severity);
    }
}

#[test]
fn rates_and_errors_are_compared_with_the_past_of_the_whole_fleet() {
    let after = |loads: &[Load]| {
        let mut fleet = Fleet::default();
        fleet.run(60, &[served("eu-1", "acme", 100, 5), served("eu-2", "acme", 2, 5)]);
        keys(&fleet.run(120, loads)).concat()
    };
    assert_eq!(after(&[]), "traffic-dropped/acme");
    assert_eq!(after(&[served("eu-1", "acme", 600, 5)]), "traffic-surged/acme");
    assert_eq!(after(&[served("eu-2", "acme", 102, 5)]), "", "its clients have only moved");
    assert_eq!(
        after(&[served("eu-1", "acme", 98, 5), with(served("eu-1", "acme", 2, 5), SERVER_ERROR)]),
        "tenant-failing/acme"
    );
}

#[test]
fn regular_bursts_are_usual() {
    let mut fleet = Fleet::default();
    for minute in 0..8 {
        let problems = [
            fleet.run(40, &[served("eu-1", "cron", 3, 5)]),
            fleet.run(20, &[served("eu-1", "cron", 200, 5)]),
        ];
        assert_eq!(problems.concat().len(), usize::from(minute == 0), "minute {minute}");
    }
}

#[test]
fn lost_node_does_not_hide_dead_backends_and_is_no_link_fault() {
    let mut reports = healthy();
    lose(&mut reports, "eu-1");
    lose(&mut reports, "us-1");
    reports.regions[1].tenants_down = 1;
    let expected = ["region-down/region us", "backends-down/eu", "node-down/eu-1"];
    assert_eq!(keys(&diagnose(&reports)), expected, "probes alone show it");

    let pool: Pool = from_value(json!({
        "tenant": "acme", "panic": true, "requests": 0, "requests_max": 1, "connecting": 0, "connecting_max": 1,
        "backends": [{"address": "10.0.0.1:80", "weight": 1, "healthy": true, "condition": "ejected", "failures": 5,
            "last_failure": "connection\u{1b}refused"}],
    })).unwrap();
    reports.findings =
        local::backends("eu", &[pool], Vec::new()).into_iter().map(|item| by("eu-2", item)).collect();
    let problems = diagnose(&reports);
    assert_eq!(keys(&problems), expected);
    assert!(problems[1].cause.starts_with("connection refused: 10.0.0.1:80"), "{problems:?}");
}

#[test]
fn backends_are_not_blamed_for_the_firewall_of_their_region() {
    let mut reports = healthy();
    reports.regions[1].tenants_down = 1;
    for (node, region, is_blamed) in [("eu-1", "eu", false), ("us-1", "us", true)] {
        reports.findings =
            vec![by(node, local::firewall(node, region, &[], vec!["acme".to_owned()]).unwrap())];
        assert_eq!(diagnose(&reports).iter().any(|finding| Kind::BackendsDown.is_of(finding)), is_blamed);
    }
}

#[test]
fn maintenance_of_cordoned_nodes_is_only_a_notice() {
    let mut reports = healthy();
    lose(&mut reports, "eu-1");
    lose(&mut reports, "us-1");
    for node in &mut reports.nodes {
        node.cordoned = !node.alive;
    }
    let severities: Vec<_> = diagnose(&reports).into_iter().map(|problem| problem.severity).collect();
    assert_eq!(severities, ["notice", "notice"]);
}

#[test]
fn links_are_judged_by_loss_and_distance() {
    let after = |regions: &[&str], loss, rtt_ms, condition: &str| {
        let mut reports = healthy();
        for Reported { reporter_region, item, .. } in &mut reports.tunnels {
            if regions.iter().all(|region| [reporter_region.as_str(), item.region.as_str()].contains(region))
            {
                item.loss = Some(loss);
                item.rtt_ms = Some(rtt_ms);
                item.condition = condition.to_owned();
            }
        }
        keys(&diagnose(&reports)).concat()
    };
    assert_eq!(after(&["ap", "us"], 0.02, 300.0, "usable"), "", "one packet in each direction, and a detour");
    assert_eq!(after(&["ap", "us"], 0.06, 150.0, "usable"), "link-lossy/ap - us");
    assert_eq!(after(&["ap", "us"], 0.0, 500.0, "usable"), "link-slow/ap - us");
    assert_eq!(after(&["ap", "us"], 0.0, 150.0, "unreachable"), "link-down/ap - us");
    assert_eq!(after(&["ap", "us"], 0.0, 150.0, "suspect"), "");
    assert_eq!(after(&["us"], 0.0, 500.0, "usable"), "region-slow/network of us");
}

/// Returns the problems after a change of the tunnels between these nodes, in both directions.
fn with_tunnels(pairs: &[[&str; 2]], change: impl Fn(&mut graticule_node_api::Tunnel)) -> Vec<Finding> {
    let mut reports = healthy();
    for Reported { reporter, item, .. } in &mut reports.tunnels {
        if pairs.iter().any(|pair| pair.contains(&reporter.as_str()) && pair.contains(&item.node.as_str())) {
            change(item);
        }
    }
    diagnose(&reports)
}

#[test]
fn missing_link_between_dial_only_nodes_is_no_problem() {
    let mut reports = healthy();
    for tunnel in reports
        .tunnels
        .iter_mut()
        .filter(|it| it.reporter.as_str() == "eu-1" && it.item.node.as_str() == "eu-2")
    {
        tunnel.item.condition = "unreachable".to_owned();
        tunnel.item.reason = Some("no answer".to_owned());
    }
    assert_eq!(keys(&diagnose(&reports)), ["link-down/nodes"]);
    for node in &mut reports.nodes {
        node.dial_only = node.region.as_str() == "eu";
    }
    assert_eq!(keys(&diagnose(&reports)), [""; 0]);
}

#[test]
fn link_with_detours_is_one_problem_and_not_judged_by_their_figures() {
    let detoured = |pairs: &[[&str; 2]], condition: &str| {
        with_tunnels(pairs, |tunnel| {
            tunnel.via = "ap-1".parse().ok();
            tunnel.detour_cause = Some("broken".to_owned());
            tunnel.rtt_ms = Some(600.0);
            tunnel.loss = Some(0.1);
            tunnel.condition = condition.to_owned();
        })
    };
    let atlantic = [["eu-1", "us-1"], ["eu-2", "us-1"]];
    let problems = detoured(&atlantic, "usable");
    assert_eq!(keys(&problems), ["link-detoured/eu - us"]);
    assert_eq!(
        [&problems[0].severity, &problems[0].summary, &problems[0].cause],
        ["warning", "link eu - us takes a detour via ap-1", "the direct path is broken for eu-1, eu-2, us-1"]
    );
    assert_eq!(keys(&detoured(&[["eu-1", "eu-2"]], "usable")), ["link-detoured/within eu"]);
    assert_eq!(keys(&detoured(&atlantic, "unreachable")), ["link-down/eu - us"]);
}

#[test]
fn blocked_port_means_a_missing_tunnel_only_if_no_other_port_works() {
    for (workers_without_tunnel, expected) in [(Some(0), "link-down/ports"), (Some(1), "link-down/nodes")] {
        let problems = with_tunnels(&[["eu-1", "us-1"]], |tunnel| {
            tunnel.unreachable_ports = vec![7_402];
            tunnel.workers_without_tunnel = workers_without_tunnel;
        });
        assert_eq!(keys(&problems), [expected]);
    }
}

#[test]
fn certificate_on_several_nodes_is_listed_once_by_urgency() {
    let certificate = |(first, day): (u64, u64)| Certificate {
        name: day.to_string(),
        verifiers: "clients",
        validity: Validity { begins_s: first * 86_400, expires_s: day * 86_400 },
    };
    let days = [(0, 160), (0, 120), (0, 105), (0, 99)].into_iter().chain([(97, 103); 20]);
    let found = local::certificates(days.map(certificate).collect(), 100 * 86_400);
    let findings = found.into_iter().flat_map(|item| [by("eu-1", item.clone()), by("us-1", item)]).collect();
    let problems = diagnose(&Reports { findings, ..healthy() });
    let shown: Vec<_> =
        problems.iter().map(|problem| (&*problem.severity, &*problem.summary, problem.nodes.len())).collect();
    assert_eq!(
        shown,
        [
            ("critical", "99 has expired", 2),
            ("warning", "105 expires in 5 d", 2),
            ("notice", "120 expires in 20 d", 2)
        ]
    );
}

#[test]
fn fleet_that_cannot_lose_one_machine_says_so() {
    let problems = |voters: &[&str]| {
        let voters = voters.iter().map(|voter| (*voter).to_owned()).collect();
        let history = History { leader: Some("eu-1".to_owned()), voters, ..History::default() };
        diagnose(&Reports { history: Some(history), ..healthy() })
    };
    assert_eq!(keys(&problems(&["eu-1"])), ["few-voters/fleet"]);
    assert!(problems(&["eu-1", "us-1"])[0].cause.contains("without eu-1 or us-1"));
    assert!(problems(&["eu-1", "eu-2", "us-1"]).is_empty());
}

#[test]
fn silent_voter_is_a_problem_whether_or_not_it_is_a_member() {
    let problems = |silent: &str| {
        let leader = Some("eu-1".to_owned());
        let history = History { leader, silent_voters: vec![silent.to_owned()], ..History::default() };
        diagnose(&Reports { history: Some(history), ..healthy() })
    };
    assert_eq!(keys(&problems("us-1")), ["voter-silent/us-1"]);
    let forgotten = problems("ap-9");
    assert_eq!(keys(&forgotten), ["history-impaired/voters"]);
    assert!(forgotten[0].action.contains("`graticule voter remove ap-9`"), "{forgotten:?}");
}
