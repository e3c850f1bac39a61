//! What can happen to a fleet. A partition can last, so that other incidents meet it.

use std::sync::atomic::Ordering;

use graticule_node_evidence_core::{Authorities, Period};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::HOUR_S;
use super::fleet::{Fleet, REGIONS};
use super::machine::{Machine, new_authority};
use super::truth::{Fault, Outcome, UNTIL_HEALED};

#[derive(Debug, Clone, Copy)]
pub(super) enum Incident {
    Move,
    /// A move that one machine learns of late.
    SlowMove,
    /// It begins, or the current one ends.
    Partition,
    Restart,
    Replacement,
    NewCa,
    /// A machine serves a request whatever its rules say.
    Misrouting,
    Crash,
    LostDisk,
    Snapshot,
    WrongClock,
}

impl Incident {
    /// Those that matter most in combination are listed twice.
    pub(super) const ALL: &[Self] = &[
        Self::Move,
        Self::Move,
        Self::SlowMove,
        Self::SlowMove,
        Self::Partition,
        Self::Partition,
        Self::Restart,
        Self::Replacement,
        Self::NewCa,
        Self::Misrouting,
        Self::Crash,
        Self::LostDisk,
        Self::Snapshot,
        Self::WrongClock,
        Self::WrongClock,
    ];
}

impl Fleet {
    pub(super) async fn undergo(&mut self, incident: Incident) {
        let at = self.random.random_range(0..self.machines.len());
        let seconds = *[1, 20, 100, 140, 900, 3 * HOUR_S].choose(&mut self.random).unwrap();
        let period = Period { from: self.time.now_s(), to: self.time.now_s() + seconds };
        let cut_off = self.cut_off.map(|cut| &self.machines[cut].name);
        self.log.push(format!("{period}: {incident:?} at {}, cut off: {cut_off:?}", self.machines[at].name));
        match incident {
            Incident::Move => self.move_tenant().await,
            Incident::SlowMove => {
                self.cut_off = Some(at);
                self.move_tenant().await;
                self.run(seconds).await;
                self.heal().await;
            }
            Incident::Partition if self.cut_off.is_some() => self.heal().await,
            Incident::Partition => self.cut_off = Some(at),
            Incident::Restart => self.restart(at, seconds).await,
            Incident::Replacement => {
                self.heal().await;
                self.machines[at].stop().await;
                let retired = self.replace(at, seconds).await;
                self.retired.push(retired);
            }
            Incident::NewCa => {
                self.authority = new_authority();
                self.trusted.extend(Authorities::from_pem(self.authority.certificate().as_bytes()).unwrap());
                for at in 0..self.machines.len() {
                    self.machines[at].certify(&self.authority);
                    self.restart(at, 1).await;
                }
            }
            Incident::Misrouting => {
                let is_forbidden = |machine: &Machine| !machine.documents.regions.contains(&machine.region);
                if let Some(at) = self.machines.iter().position(is_forbidden) {
                    self.handle(at, Outcome::Misrouted);
                }
            }
            Incident::Crash => {
                self.crash(at);
                self.run(seconds).await;
                self.truth.faults.push((Fault::Crash, period.from..self.time.now_s()));
                self.start_stopped().await;
            }
            Incident::LostDisk => {
                self.heal().await;
                self.crash(at);
                self.truth.faults.push((Fault::LostDisk, period.from..period.to));
                self.replace(at, seconds).await;
            }
            Incident::Snapshot => self.return_to_snapshot(at, seconds).await,
            Incident::WrongClock => self.run_with_wrong_clock(at, seconds).await,
        }
        self.tick().await;
        self.run(seconds.min(900)).await;
        if self.random.random() {
            self.checkpoint().await;
        }
    }

    async fn move_tenant(&mut self) {
        let choices: [&[&str]; 5] = [REGIONS, &["de", "fr"], &["de", "us"], &["de"], &["us"]];
        let regions = *choices.choose(&mut self.random).unwrap();
        self.log.push(format!("  to {regions:?}"));
        self.publish(regions).await;
    }

    async fn restart(&mut self, at: usize, down_s: u64) {
        self.machines[at].stop().await;
        self.run(down_s).await;
        self.start_stopped().await;
    }

    /// Loses a request that was not saved yet. No verifier could find a violation in it, so it is none.
    fn crash(&mut self, at: usize) {
        if self.published.regions.contains(&self.machines[at].region) {
            self.request(at);
        }
        self.machines[at].process = None;
        self.machines[at].disk.crash(&mut self.random);
    }

    /// Starts an empty machine, with the same name or another, in place of one that does not run. Returns the old one.
    async fn replace(&mut self, at: usize, down_s: u64) -> Machine {
        self.run(down_s).await;
        let Machine { name, region, .. } = &self.machines[at];
        let name = if self.random.random() { name.clone() } else { format!("{region}-{}", self.log.len()) };
        self.log.push(format!("  replaced by {name}"));
        let new = Machine::new(name, region, &self.time, self.published.clone());
        new.certify(&self.authority);
        let old = std::mem::replace(&mut self.machines[at], new);
        self.start_stopped().await;
        old
    }

    async fn return_to_snapshot(&mut self, at: usize, age_s: u64) {
        // Nothing can reveal a run that no other node has seen, and whose disk is gone.
        self.heal().await;
        let taken_s = self.time.now_s();
        if self.random.random() {
            self.machines[at].stop().await;
        }
        let snapshot = (self.machines[at].copy_of_disk(), self.machines[at].generation);
        self.start_stopped().await;
        self.run(age_s).await;
        if self.random.random() {
            self.checkpoint().await;
        }
        let machine = &mut self.machines[at];
        machine.stop().await;
        (machine.disk, machine.generation) = snapshot;
        self.start_stopped().await;
        self.truth.faults.push((Fault::Fork, taken_s..self.time.now_s()));
    }

    /// The clock changes while the node runs or at a start, and so does its correction.
    async fn run_with_wrong_clock(&mut self, at: usize, seconds: u64) {
        let at = self.cut_off.unwrap_or(at);
        let amount_s: i64 = *[30, 600, 5 * 3_600, 40 * 86_400].choose(&mut self.random).unwrap();
        let wrong_s = if self.random.random() { amount_s } else { -amount_s };
        let from_s = self.time.now_s();
        for (ahead_s, lasting_s) in [(wrong_s, seconds), (0, 1)] {
            let restarts: bool = self.random.random();
            self.log.push(format!("  {} is {ahead_s} s ahead, restarts: {restarts}", self.machines[at].name));
            if restarts {
                self.machines[at].stop().await;
            }
            self.machines[at].clock.ahead_s.store(ahead_s, Ordering::Relaxed);
            self.start_stopped().await;
            self.run(lasting_s).await;
        }
        // Two peers outvote a wrong clock, so that is no excuse for a gap. Alone, a node cannot tell which time was right.
        if self.cut_off.is_some() {
            self.truth.faults.push((Fault::WrongClock, from_s..UNTIL_HEALED));
        }
    }
}
