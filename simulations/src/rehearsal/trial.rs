//! Runs one incident in a simulated fleet, and sends a request of each class to each region.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::num::NonZero;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{io, thread};

use graticule_geo::Country;
use graticule_node_api::client;
use graticule_node_policy::policy::ClientCountry;
use graticule_node_runtime::task;
use http_body_util::Full;
use tokio::time::{sleep, timeout};

use super::findings::Detour;
use super::setting::{Incident, Setting};
use crate::fleet::client::ask_over;
use crate::fleet::{Fleet, Machine, calls};
use crate::imported::{Call, Directory, Flow, Limits, Presented, UNCONFIRMED_MAX, stand_ins, validate};
use crate::judge::Fate;
use crate::plan::{FleetPlan, RegionPlan};
use crate::{Simulation, run};

/// What the simulations of all incidents have in common.
pub(super) struct Stage {
    setting: Setting,
    plan: FleetPlan,
    /// The nodes that vote: the leader first, and those that are dead last.
    voters: Vec<String>,
    probes: Vec<Probe>,
}

/// The request of one class.
struct Probe {
    call: Call,
    country: Option<Country>,
    is_fixed: bool,
    needs_leader: bool,
}

/// What one trial does.
#[derive(Clone)]
pub(super) struct Script {
    pub(super) incident: Incident,
    /// The classes that are also sent once a second, from [`LEAD_S`] before the incident until the fleet has settled.
    pub(super) watched: Vec<usize>,
}

/// The clients of a trial, which all wait for their replies at once.
struct Clients {
    stage: Arc<Stage>,
    fleet: Rc<Fleet>,
    tasks: Vec<task::Task>,
}

/// Whether another request goes first, which opens connections, and asks for leases and allowances.
#[derive(Clone, Copy, PartialEq)]
enum Warming {
    First,
    No,
}

/// The replies to a class by region of the edge; `None` where no node accepts clients.
pub(super) type Replies = Vec<Option<Reply>>;

/// What became of a request: where it was served, or why it was refused.
pub(super) type Reply = Result<Served, String>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Served {
    pub(super) region: usize,
    pub(super) took: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Trial {
    /// By class, once the fleet has settled.
    pub(super) replies: Vec<Replies>,
    /// The watched classes, with their replies in each second.
    pub(super) watched: Vec<(usize, Vec<Replies>)>,
    pub(super) detours: BTreeSet<Detour>,
    /// Whether the fleet has a history, but no leader outside of the failed region.
    pub(super) is_frozen: bool,
}

impl Stage {
    pub(super) fn new(directory: &Directory, setting: &Setting, flows: &[&Flow]) -> io::Result<Self> {
        if setting.sites.len() > REGIONS_MAX {
            return Err(io::Error::other(format!("at most {REGIONS_MAX} regions can be simulated")));
        }
        let mut regions: Vec<_> = setting
            .sites
            .iter()
            .map(|site| RegionPlan { nodes: 0, backends: 1, ..site.plan.clone() })
            .collect();
        let add_node = |region: &mut RegionPlan| {
            region.nodes += 1;
            format!("{}-{}", region.name, region.nodes)
        };
        let mut voters: Vec<_> =
            setting.voters.iter().map(|region| add_node(&mut regions[*region])).collect();
        // Nodes of a region route alike. A second one matters only where the leader fails alone.
        for (at, (region, site)) in regions.iter_mut().zip(&setting.sites).enumerate() {
            let needed = if setting.voters.first() == Some(&at) { 2 } else { 1 };
            region.nodes = region.nodes.max(site.nodes.min(needed) as u8);
        }
        if let Some(&leader) = setting.voters.first() {
            voters.extend((0..setting.dead_voters).map(|_| add_node(&mut regions[leader])));
            // The first node of the first region begins the history, and leads it.
            regions.swap(0, leader);
        }
        let probes = flows.iter().map(|flow| Probe::new(directory, flow)).collect::<io::Result<Vec<_>>>()?;
        let tenants = flows.iter().map(|flow| flow.request.tenant).collect();
        let calls: Vec<_> = probes.iter().map(|probe| &probe.call).collect();
        let stand_ins = stand_ins(directory, &regions, &tenants, &calls, Limits::Lifted)?;
        validate(&stand_ins.documents).map_err(io::Error::other)?;
        let plan = FleetPlan {
            dns: false,
            collector: None,
            detours: None,
            regions,
            tenants: Vec::new(),
            requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
            jitter: Duration::ZERO,
            history_voters: u8::from(!voters.is_empty()),
            issuers: Vec::new(),
            acme: false,
            stand_ins: Some(Arc::new(stand_ins)),
        };
        Ok(Self { setting: setting.clone(), plan, voters, probes })
    }

    async fn run(self: Arc<Self>, simulation: Simulation, script: Script) -> io::Result<Trial> {
        let Script { incident, watched } = script;
        if self.probes.is_empty() {
            return Ok(Trial::default());
        }
        let fleet = Rc::new(self.start(&simulation).await?);
        let mut clients = Clients { stage: Arc::clone(&self), fleet: Rc::clone(&fleet), tasks: Vec::new() };
        let watched: Vec<_> = watched.into_iter().map(|class| (class, clients.watch(class))).collect();
        sleep(run::SETTLING).await;
        for dead in &self.voters[self.setting.voters.len()..] {
            fleet.machine(dead)?.crash();
        }
        self.cause(&fleet, incident).await?;
        sleep(FAILOVER_TIME).await;
        let mut settled = Vec::new();
        for (class, probe) in self.probes.iter().enumerate() {
            let warming =
                if class < WARMING_CLASSES || probe.needs_leader { Warming::First } else { Warming::No };
            settled.push(clients.send(class, REPETITION_DELAY, warming));
            sleep(PROBE_INTERVAL).await;
        }
        while !clients.tasks.iter().all(task::Task::has_ended) {
            sleep(PROBE_INTERVAL).await;
        }
        let detours = detours(&fleet);
        let is_frozen = Box::pin(self.is_frozen(&fleet, incident)).await?;
        let received = |rounds: Vec<Rc<RefCell<Replies>>>| rounds.iter().map(|round| round.take()).collect();
        let watched = watched.into_iter().map(|(class, rounds)| (class, received(rounds))).collect();
        Ok(Trial { replies: received(settled), watched, detours, is_frozen })
    }

    async fn is_frozen(&self, fleet: &Fleet, incident: Incident) -> io::Result<bool> {
        if self.voters.is_empty() {
            return Ok(false);
        }
        for machine in fleet.machines() {
            if machine.is_running()
                && incident != Incident::RegionCutOff(self.region_of(machine))
                && fleet.call(machine.name(), &client::history()).await?.leader.is_some()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn start(&self, simulation: &Simulation) -> io::Result<Fleet> {
        let fleet = Fleet::start_shaped(simulation, &self.plan, |fleet| {
            for (from, to) in self.crossings(fleet) {
                let latency = self.setting.sites[self.region_of(from)].round_trips[self.region_of(to)] / 2;
                simulation.change_link(from.host(), to.host(), |link| link.latency = latency);
            }
            // The real fleet has not replaced them, and their stand-ins are in a region where this one would.
            if self.setting.dead_voters > 0 {
                fleet.keep_voters();
            }
        })
        .await?;
        fleet.wait_until_connected(START_TIME_MAX).await?;
        fleet.wait_until_agreed(START_TIME_MAX).await?;
        for voter in self.voters.iter().skip(1) {
            fleet.add_voter(&self.voters[0], voter).await?;
        }
        Ok(fleet)
    }

    async fn cause(&self, fleet: &Fleet, incident: Incident) -> io::Result<()> {
        match incident {
            Incident::Nothing | Incident::RegionSlow(_) | Incident::RegionFailing(_) => {}
            Incident::RegionLost(region) => {
                fleet.machines().filter(|machine| self.region_of(machine) == region).for_each(Machine::crash);
            }
            Incident::RegionCutOff(region) => {
                for (from, to) in self.crossings(fleet).filter(|(from, _)| self.region_of(from) == region) {
                    fleet.simulation().change_links(from.host(), to.host(), |link| link.cut = true);
                }
            }
            Incident::LinkCut(one, other) => {
                let is_cut = |(from, to): &(&Machine, &Machine)| {
                    [from, to].map(|end| self.region_of(end)) == [one, other]
                };
                for (from, to) in self.crossings(fleet).filter(is_cut) {
                    fleet.simulation().change_links(from.host(), to.host(), |link| link.cut = true);
                }
            }
            Incident::LeaderLost(_) => {
                let leader = fleet.call(&self.voters[0], &client::history()).await?.leader;
                fleet.machine(leader.as_ref().unwrap_or(&self.voters[0]))?.crash();
            }
        }
        Ok(())
    }

    async fn probe(&self, fleet: &Fleet, class: usize, region: usize, number: u8) -> Option<Reply> {
        if self.setting.sites[region].plan.nat.is_some() {
            return None;
        }
        let edge = fleet
            .machines()
            .find(|machine| machine.region() == self.setting.name(region) && machine.is_running())?;
        let probe = &self.probes[class];
        Some(match timeout(ANSWER_TIME_MAX, probe.send(fleet, edge, number)).await {
            Ok(Ok((Fate::Answered { .. }, took))) if probe.is_fixed => Ok(Served { region, took }),
            Ok(Ok((Fate::Answered { status, region }, took))) => {
                let region = self.setting.find(&region).filter(|_| status == 200);
                region.map(|region| Served { region, took }).ok_or_else(|| format!("status-{status}"))
            }
            Ok(Ok((Fate::Refused { reason, .. }, _))) => Err(reason),
            Ok(Err(_)) => Err("connection-closed".to_owned()),
            Ok(Ok((Fate::NoAnswer, _))) | Err(_) => Err("no-answer".to_owned()),
        })
    }

    /// Returns all ordered pairs of nodes in different regions.
    fn crossings<'f>(&self, fleet: &'f Fleet) -> impl Iterator<Item = (&'f Machine, &'f Machine)> {
        let pairs = fleet.machines().flat_map(|from| fleet.machines().map(move |to| (from, to)));
        pairs.filter(|(from, to)| self.region_of(from) != self.region_of(to))
    }

    fn region_of(&self, machine: &Machine) -> usize {
        self.setting.find(machine.region()).unwrap_or_default()
    }
}

impl Clients {
    /// Sends a class once a second. The fleet has just started, and the incident begins after [`run::SETTLING`].
    fn watch(&mut self, class: usize) -> Vec<Rc<RefCell<Replies>>> {
        let first = run::SETTLING.saturating_sub(Duration::from_secs(LEAD_S)) + WATCH_OFFSET;
        // Otherwise, the first second would show the time for connections and leases.
        self.send(class, Duration::ZERO, Warming::No);
        let seconds = 0..LEAD_S + FAILOVER_TIME.as_secs();
        seconds.map(|second| self.send(class, first + Duration::from_secs(second), Warming::No)).collect()
    }

    /// Sends a class to each region after a delay. The replies are complete when all tasks have ended.
    fn send(&mut self, class: usize, delay: Duration, warming: Warming) -> Rc<RefCell<Replies>> {
        let regions = self.stage.setting.sites.len();
        let replies = Rc::new(RefCell::new(vec![None; regions]));
        for region in 0..regions {
            let stage = Arc::clone(&self.stage);
            let fleet = Rc::clone(&self.fleet);
            let replies = Rc::clone(&replies);
            self.tasks.push(task::spawn("probe", async move {
                if warming == Warming::First {
                    stage.probe(&fleet, class, region, 1).await;
                }
                sleep(delay).await;
                let reply = stage.probe(&fleet, class, region, 2).await;
                replies.borrow_mut()[region] = reply;
            }));
        }
        replies
    }
}

impl Probe {
    fn new(directory: &Directory, flow: &Flow) -> io::Result<Self> {
        let call = Call::new(directory, &flow.request, flow.caller.as_ref(), Presented::Valid)?;
        let country = if let ClientCountry::Known(country) = flow.client { Some(country) } else { None };
        let outlook = flow.class.outlook;
        Ok(Self {
            call,
            country,
            is_fixed: outlook.is_fixed,
            needs_leader: outlook.has_quota || outlook.has_strict_budget,
        })
    }

    /// Returns the result, and the time from request to response on an open connection.
    async fn send(&self, fleet: &Fleet, edge: &Machine, number: u8) -> io::Result<(Fate, Duration)> {
        let world = fleet.client_in_country(edge.region(), self.country, 0)?.world();
        let stream = world.net.connect((edge.host().addresses()[0], self.call.edge_port()).into()).await?;
        let stream = calls::secure(&world, stream, &self.call).await?;
        let body = Full::new(self.call.prompt().unwrap_or_default());
        let request = self.call.head(&format!("probe={number}")).body(body).map_err(io::Error::other)?;
        let answer = ask_over(stream, request, |_, _| {}).await?;
        Ok((run::fate(&answer), answer.took))
    }
}

/// Returns the detours between running nodes by their regions, because simulated nodes stand for all of their region.
/// Those between sites behind NAT are left out, because they bypass no failure.
fn detours(fleet: &Fleet) -> BTreeSet<Detour> {
    let region = |node: &str| {
        Some(fleet.machine(node).ok().filter(|machine| machine.is_running())?.region().to_owned())
    };
    let of_node = |machine: &Machine| {
        let own = machine.region().to_owned();
        let mut detours = machine.detours();
        detours.retain(|peer, _| fleet.plan().has_link(machine.name(), peer));
        detours.into_iter().filter_map(move |(peer, via)| {
            let mut between = [own.clone(), region(&peer)?];
            between.sort();
            Some(Detour { between, via: region(&via)? })
        })
    };
    fleet.machines().flat_map(of_node).collect()
}

/// Runs each incident in a fleet of its own, on several cores.
pub(super) fn run_all(stage: &Arc<Stage>, scripts: &[Script]) -> io::Result<Vec<Trial>> {
    run::warm_up();
    let next = AtomicUsize::new(0);
    let trials: Vec<_> = scripts.iter().map(|_| OnceLock::new()).collect();
    let work = || {
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(script) = scripts.get(at).cloned() else { return };
            let stage = Arc::clone(stage);
            trials[at].get_or_init(|| {
                Simulation::run(SEED, move |simulation| stage.run(simulation, script)).flatten()
            });
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX) {
            scope.spawn(work);
        }
    });
    trials.into_iter().filter_map(OnceLock::into_inner).collect()
}

/// The seconds of a timeline before the incident.
pub(super) const LEAD_S: u64 = 2;
/// Keeps a watched request from coinciding with the beginning of the incident.
const WATCH_OFFSET: Duration = Duration::from_millis(50);
const SEED: u64 = 1;
const REGIONS_MAX: usize = 64;
/// Each thread has a whole fleet in memory.
const THREADS_MAX: usize = 8;
const START_TIME_MAX: Duration = Duration::from_mins(1);
/// By then, leases and confirmations have run out, and a new leader grants others.
const FAILOVER_TIME: Duration = UNCONFIRMED_MAX.saturating_add(Duration::from_secs(5));
/// Keeps requests from waiting for each other.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// Later classes find the connections to backends open.
const WARMING_CLASSES: usize = 32;
const REPETITION_DELAY: Duration = Duration::from_secs(2);
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);
