//! A tenant with a cache in a fleet of two regions, the versions of its rules, and its requests.

use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_node_policy::policy::Digest;
use graticule_node_runtime::world::sha256;
use graticule_sim::Simulation;
use graticule_sim::fleet::{Answer, Fleet, FleetPlan, RegionPlan, TenantPlan};
use graticule_sim::scenario::{BackendFault, Checks};
use http_body_util::Full;

/// One version of the tenant's document.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Rules {
    pub(super) is_eu_only: bool,
    /// Whether the key `bob` is revoked.
    pub(super) is_revoked: bool,
    /// A request header that backends get. It never decreases.
    pub(super) release: u32,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) edge: &'static str,
    pub(super) country: &'static str,
    pub(super) path: &'static str,
    pub(super) key: Option<&'static str>,
}

impl Rules {
    pub(super) fn tenant(self) -> TenantPlan {
        let [ann, bob] =
            ["ann", if self.is_revoked { "other" } else { "bob" }].map(|key| Digest(sha256(key.as_bytes())));
        let gate = format!(
            "access = 'anyone'
consumers = {{ ann.keys = ['{ann}'], bob.keys = ['{bob}'] }}
headers.request.x-release = '{}'
cache = {{ stale_while_revalidate = '5s', stale_if_error = '10m' }}
route = [
  {{ path_prefix = '/eu', residency = {{ allow = ['country:DE'], receive = 'any' }} }},
  {{ path_prefix = '/members', access = 'consumers' }},
  {{ path_prefix = '/me', access = 'consumers', cache.per = 'caller' }},
]",
            self.release
        );
        let allow = if self.is_eu_only { "country:DE" } else { "any" };
        TenantPlan {
            id: "shop".to_owned(),
            residency: format!(
                "allow = ['{allow}']\nunknown = 'refuse'\nclient = [{{ when = ['country:DE'], allow = ['country:DE'] }}]"
            ),
            pools: vec!["eu".to_owned(), "us".to_owned()],
            gate,
            response_timeout: None,
            budget: None,
            shared_weight: None,
        }
    }

    /// `place` is a region or one of its nodes.
    pub(super) fn permit(self, request: &Request, place: &str) -> bool {
        place.starts_with("eu")
            || !(self.is_eu_only || request.country == "DE" || request.path.starts_with("/eu"))
    }

    pub(super) fn admit(self, request: &Request) -> bool {
        !request.path.starts_with("/me") || request.key.is_some_and(|key| key == "ann" || !self.is_revoked)
    }
}

impl Request {
    /// Returns the last segment of the path.
    pub(super) fn tag(&self) -> &'static str {
        self.path.rsplit('/').next().unwrap()
    }

    /// A backend puts `number` into `x-fetched-by`, so that each response names the request that has fetched it.
    pub(super) async fn send(&self, fleet: &Fleet, number: usize) -> Option<Answer> {
        let sharing = match self.path {
            path if path.starts_with("/members") => "public, ",
            path if path.starts_with("/me") => "private, ",
            _ => "",
        };
        let mut request = http::Request::get(self.path)
            .header("host", "shop.example")
            .header("x-number", number)
            .header("x-response-header", format!("x-fetched-by: {number}"))
            .header("x-response-header", format!("cache-control: {sharing}max-age=20"))
            .header("x-response-header", format!("cache-tag: {}", self.tag()));
        if let Some(key) = self.key {
            request = request.header("x-api-key", key);
        }
        fleet
            .send_from(self.country.parse().unwrap(), self.edge, request.body(Full::default()).unwrap())
            .await
            .ok()
    }
}

pub(super) fn fetched_by(answer: &Answer) -> Option<usize> {
    answer.headers.get("x-fetched-by")?.to_str().ok()?.parse().ok()
}

/// Runs a test once the nodes know each other.
pub(super) fn simulate<T: Send + 'static>(
    seed: u64,
    test: impl AsyncFnOnce(Fleet) -> T + Send + 'static,
) -> T {
    let region = |name, country: &str, latitude, longitude, nodes| RegionPlan {
        nodes,
        backend_latency: Duration::from_millis(400),
        ..RegionPlan::new(name, country.parse().unwrap(), Coordinates::new(latitude, longitude).unwrap())
    };
    let plan = FleetPlan {
        regions: vec![region("eu", "DE", 50.11, 8.68, 2), region("us", "US", 39.04, -77.49, 1)],
        requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
        jitter: Duration::ZERO,
        history_voters: 0,
        acme: false,
        dns: false,
        collector: None,
        detours: None,
        stand_ins: None,
        issuers: Vec::new(),
        tenants: vec![Rules::default().tenant()],
    };
    crate::logging::init();
    let run = Simulation::run(seed, move |simulation| async move {
        let fleet = Fleet::start(&simulation, &plan).await.unwrap();
        fleet.wait_until_connected(10 * SECOND).await.unwrap();
        tokio::time::sleep(3 * SECOND).await;
        test(fleet).await
    });
    run.unwrap()
}

/// Cuts one node off from the others, and restores all other links.
pub(super) fn isolate(fleet: &Fleet, node: Option<&str>) {
    for one in fleet.machines() {
        for other in fleet.machines().filter(|other| other.name() < one.name()) {
            let is_cut = node.is_some_and(|node| node == one.name() || node == other.name());
            fleet.simulation().change_links(one.host(), other.host(), |link| link.cut = is_cut);
        }
    }
}

/// Stops the backends of these regions, and starts all others.
pub(super) fn stop_backends(fleet: &Fleet, regions: &[&str]) {
    let down = BackendFault {
        latency: Duration::ZERO,
        errors: 0.0,
        status: None,
        down: true,
        spared: None,
        path_prefix: None,
        checks: Checks::AsRequests,
    };
    fleet.start_backend_fault(0, &regions.iter().map(ToString::to_string).collect::<Vec<_>>(), None, down);
}

pub(super) fn entries(fleet: &Fleet, node: &str) -> usize {
    fleet.machine(node).unwrap().shared().unwrap().cache.read().statistics().entries
}

pub(super) const NODES: [&str; 3] = ["eu-1", "eu-2", "us-1"];
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// Between the regions, rounded down.
pub(super) const ROUND_TRIP: Duration = Duration::from_millis(65);
