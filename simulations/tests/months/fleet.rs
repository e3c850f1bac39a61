//! The everyday life of a fleet: time, gossip, requests, checkpoints and reports.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use graticule_gossip_core::{Member, View};
use graticule_node_evidence::{Asker, part_of_stopped_node};
use graticule_node_evidence_core::{Authorities, Checkpoint, Period, Report, Subject};
use graticule_node_policy::document::testing::{loaded, tenant};
use graticule_node_policy::policy::Life;
use graticule_node_runtime::world::Clock;
use graticule_node_state::Handling;
use graticule_node_tls::identity::ca::Authority;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep};

use super::machine::{Documents, Machine, TrueTime, new_authority};
use super::truth::{Outcome, Request, Truth, UNTIL_HEALED};
use super::{DAY_S, HOUR_S, Pace, TENANT};

pub(super) struct Fleet {
    pub(super) random: SmallRng,
    pub(super) time: Arc<TrueTime>,
    pub(super) machines: Vec<Machine>,
    /// Those that have left in order, whose records are kept.
    pub(super) retired: Vec<Machine>,
    /// The machine that reaches no other.
    pub(super) cut_off: Option<usize>,
    pub(super) published: Documents,
    pub(super) authority: Authority,
    /// What the auditor has been given.
    pub(super) trusted: Authorities,
    pub(super) checkpoints: Vec<Checkpoint>,
    pub(super) truth: Truth,
    /// The incidents, for whoever reads a failure.
    pub(super) log: Vec<String>,
    pace: Pace,
}

impl Fleet {
    pub(super) async fn start(seed: u64, pace: Pace, start_s: u64) -> Self {
        let time = Arc::new(TrueTime { origin: Instant::now(), start_s, skipped_s: AtomicU64::new(0) });
        let (published, authority) = (documents(1, REGIONS), new_authority());
        let machines = REGIONS
            .iter()
            .map(|region| Machine::new(format!("{region}-0"), region, &time, published.clone()));
        let mut fleet = Self {
            random: SmallRng::seed_from_u64(seed),
            machines: machines.collect(),
            retired: Vec::new(),
            cut_off: None,
            trusted: Authorities::from_pem(authority.certificate().as_bytes()).unwrap(),
            checkpoints: Vec::new(),
            truth: Truth { rules: vec![(start_s, REGIONS)], ..Truth::default() },
            log: Vec::new(),
            time,
            published,
            authority,
            pace,
        };
        for machine in &fleet.machines {
            machine.certify(&fleet.authority);
        }
        fleet.start_stopped().await;
        fleet
    }

    /// Starts the machines that do not run, and waits for their first records.
    pub(super) async fn start_stopped(&mut self) {
        for machine in self.machines.iter_mut().filter(|machine| machine.process.is_none()) {
            machine.start().await;
        }
        self.tick().await;
        if self.cut_off.is_some() {
            sleep(Duration::from_secs(6)).await;
        }
    }

    /// Lets time pass without an incident.
    pub(super) async fn idle(&mut self, seconds: u64) {
        if self.pace == Pace::Nonstop {
            return self.run(seconds).await;
        }
        for machine in &mut self.machines {
            machine.stop().await;
        }
        self.time.skipped_s.fetch_add(seconds, Ordering::Relaxed);
        self.start_stopped().await;
    }

    /// Lets time pass, with requests at each full hour and at the end, and a checkpoint each day.
    pub(super) async fn run(&mut self, seconds: u64) {
        let end_s = self.time.now_s() + seconds;
        while self.time.now_s() < end_s {
            let next_s = (self.time.now_s() + 1).next_multiple_of(HOUR_S).min(end_s);
            self.time.skipped_s.fetch_add(next_s - self.time.now_s(), Ordering::Relaxed);
            self.tick().await;
            for at in 0..self.machines.len() {
                if self.random.random_ratio(2, 3) {
                    self.request(at);
                }
            }
            self.tick().await;
            if next_s.is_multiple_of(DAY_S) {
                self.checkpoint().await;
            }
        }
    }

    /// Runs until a month has ended, and all machines can be asked for its records.
    pub(super) async fn pass_midnight(&mut self, midnight_s: u64) {
        self.idle(midnight_s - 600 - self.time.now_s()).await;
        self.run(1_200).await;
        if self.cut_off.is_some() {
            self.truth.unconfirmed_s.push(midnight_s);
        }
        self.heal().await;
        for at in 0..self.machines.len() {
            self.request(at);
        }
        self.checkpoint().await;
    }

    pub(super) async fn heal(&mut self) {
        self.cut_off = None;
        self.tick().await;
        for (_, time) in self.truth.faults.iter_mut().filter(|(_, time)| time.end == UNTIL_HEALED) {
            time.end = self.time.now_s();
        }
    }

    /// Sends a request to a machine, which handles it by the rules that it has.
    pub(super) fn request(&mut self, at: usize) {
        let machine = &self.machines[at];
        let is_permitted = machine.documents.regions.contains(&machine.region);
        self.handle(at, if is_permitted { Outcome::Served } else { Outcome::Refused });
    }

    pub(super) fn handle(&mut self, at: usize, outcome: Outcome) {
        let (machine, time_s) = (&self.machines[at], self.time.now_s());
        // Counts get their time when they are saved, so either verdict is right at the very end of the grace period.
        let is_borderline = self.truth.rules.iter().any(|(since_s, _)| time_s.abs_diff(since_s + 120) <= 2);
        if machine.process.is_some() && !is_borderline {
            machine.count(if outcome == Outcome::Refused { Handling::Refused } else { Handling::Served });
            self.truth.requests.push(Request {
                node: machine.name.clone(),
                region: machine.region,
                time_s,
                outcome,
            });
        }
    }

    pub(super) async fn publish(&mut self, regions: &'static [&'static str]) {
        self.truth.rules.push((self.time.now_s(), regions));
        if self.cut_off.is_some() {
            self.truth.unconfirmed_s.push(self.time.now_s());
        }
        self.published = documents(self.truth.rules.len(), regions);
        self.tick().await;
    }

    pub(super) async fn checkpoint(&mut self) {
        let reachable = self.machines.iter().enumerate().filter(|(at, _)| self.cut_off != Some(*at));
        let (mut heads, mut to_s) = (Vec::new(), None);
        for process in reachable.filter_map(|(_, machine)| machine.process.as_ref()) {
            let to_s = *to_s.get_or_insert_with(|| process.recorder.horizon_s(Asker::Operator));
            process.recorder.sign_until(to_s).await.unwrap();
            heads.extend(process.recorder.head().await.unwrap());
        }
        self.checkpoints.push(Checkpoint::new(heads, Vec::new()));
    }

    pub(super) fn report(&self, month: Period) -> Report {
        let subject = Subject::new(&TENANT.parse().unwrap(), &Life::UNNAMED);
        let machines = self.machines.iter().chain(&self.retired);
        let parts =
            machines.filter_map(|machine| part_of_stopped_node(&machine.data(), &subject, month).unwrap());
        Report::new(subject.clone(), month, parts.collect(), Vec::new())
    }

    /// Exchanges documents, members and clocks between the machines that reach each other, and lets each save.
    pub(super) async fn tick(&mut self) {
        let now = self.machines[0].clock.now();
        let mut peers = Vec::new();
        for machine in &mut self.machines {
            let reading = machine.process.as_mut().map(|process| {
                process.fleet_clock.observe_own(machine.clock.since_1970(), now);
                process.fleet_clock.reading(now)
            });
            peers.push((machine.announcement(), reading));
        }
        for (at, machine) in self.machines.iter_mut().enumerate() {
            if self.cut_off != Some(at) {
                machine.apply(&self.published);
            }
            let Some(process) = &mut machine.process else { continue };
            let mut view = View::default();
            for (other, (announcement, reading)) in peers.iter().enumerate() {
                let is_linked = other != at && self.cut_off.is_none_or(|cut| cut != at && cut != other);
                if is_linked && let Some(reading) = reading {
                    process.fleet_clock.observe_peer(&announcement.node, *reading, now..now);
                }
                let alive = other == at || (is_linked && reading.is_some());
                view.members
                    .insert(announcement.node.clone(), Member { announcement: announcement.clone(), alive });
            }
            process.view.send_replace(Arc::new(view));
            let clock = &mut process.fleet_clock;
            clock.decide(now);
            process.shared.time.publish(clock);
            process.shared.time.set_passed_s(if clock.is_compared() { clock.passed_s(now) } else { 0 });
        }
        sleep(Duration::from_millis(800)).await;
    }
}

fn documents(version: usize, regions: &'static [&'static str]) -> Documents {
    let places: Vec<String> =
        regions.iter().map(|region| format!("country:{}", region.to_uppercase())).collect();
    let mut source = tenant(TENANT, &format!("allow = {places:?}\nreceive = 'allowed'"));
    source.text =
        String::from_utf8_lossy(&source.text).replace("version = 1", &format!("version = {version}")).into();
    Documents { policy: Arc::new(loaded(&[source]).policy), regions }
}

/// Each has one machine, and is named after its country.
pub(super) const REGIONS: &[&str] = &["de", "fr", "us"];
