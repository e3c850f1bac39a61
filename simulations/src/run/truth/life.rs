//! The expected state of a node's process: stopped, starting, stalled or draining, and its running time.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

/// The process of one node. Faults are identified by number; if several have the same effect, it ends
/// with the last of them.
///
/// The end of a process also ends its stalls and drains: the next process is neither stalled nor
/// draining.
#[derive(Debug, Default)]
pub(in crate::run) struct ProcessState {
    /// The faults that keep it down.
    holds: BTreeSet<u64>,
    /// Whether it has ended and has not been restarted.
    down: bool,
    /// How many times it was ended.
    deaths: u64,
    /// The faults that stall it.
    stalls: BTreeSet<u64>,
    /// The faults that drain it.
    leaves: BTreeSet<u64>,
    /// Since when it has been draining in a way that peers can observe.
    draining: Option<Duration>,
    /// When it last became healthy or unhealthy.
    turned: Option<Duration>,
    /// The periods during which it was stalled, in order.
    standstills: Vec<(Duration, Option<Duration>)>,
    /// The changes of its clock's drift in parts per million, in order.
    paces: Vec<(Duration, i32)>,
}

/// A change of a node's health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::run) enum HealthChange {
    Well,
    Ill,
}

impl ProcessState {
    pub(in crate::run) fn runs(&self) -> bool {
        !self.down
    }

    pub(in crate::run) fn stands_still(&self) -> bool {
        !self.stalls.is_empty()
    }

    pub(in crate::run) fn draining_since(&self) -> Option<Duration> {
        self.draining
    }

    /// Returns whether it is healthy at the moment.
    pub(in crate::run) fn is_well(&self) -> bool {
        self.runs() && !self.stands_still() && self.draining.is_none()
    }

    /// Returns whether it has been healthy since the given time.
    pub(in crate::run) fn is_sound(&self, since: Option<Duration>) -> bool {
        self.is_well() && self.turned.is_none_or(|turned| since.is_some_and(|since| turned < since))
    }

    /// Records a change, given whether the process was healthy before, and returns how its health has
    /// changed.
    pub(in crate::run) fn turn(&mut self, was_well: bool, now: Duration) -> Option<HealthChange> {
        if was_well == self.is_well() {
            return None;
        }
        self.turned = Some(now);
        Some(if was_well { HealthChange::Ill } else { HealthChange::Well })
    }

    /// Adds a fault that keeps it down. Returns whether that ends the process, or an attempt to start
    /// it.
    pub(in crate::run) fn hold(&mut self, fault: u64, now: Duration) -> bool {
        let first = self.holds.is_empty();
        self.holds.insert(fault);
        if first {
            self.end(now);
        }
        first
    }

    /// Records that the process has ended after a drain. The faults that drained it keep it down from
    /// now on. Returns whether `fault` is the first to report this.
    pub(in crate::run) fn leave_for_good(&mut self, fault: u64, now: Duration) -> bool {
        if !self.leaves.contains(&fault) {
            return false;
        }
        self.holds.append(&mut self.leaves);
        self.end(now);
        true
    }

    /// Removes a fault that keeps it down. If there is no other, returns a number that permits
    /// restarting it.
    pub(in crate::run) fn release(&mut self, fault: u64) -> Option<u64> {
        (self.holds.remove(&fault) && self.holds.is_empty()).then_some(self.deaths)
    }

    /// Returns whether the process should still be started by the holder of this number.
    pub(in crate::run) fn should_run(&self, number: u64) -> bool {
        self.holds.is_empty() && self.deaths == number
    }

    pub(in crate::run) fn start(&mut self) {
        self.down = false;
    }

    fn end(&mut self, now: Duration) {
        self.down = true;
        self.draining = None;
        self.deaths += 1;
        self.leaves.clear();
        if !mem::take(&mut self.stalls).is_empty() {
            self.go_on(now);
        }
    }

    /// Adds a fault that stalls it. Returns whether it was running until now, or `None` if there is no
    /// process.
    pub(in crate::run) fn stall(&mut self, fault: u64, now: Duration) -> Option<bool> {
        if !self.runs() {
            return None;
        }
        let first = self.stalls.is_empty();
        self.stalls.insert(fault);
        if first {
            self.standstills.push((now, None));
        }
        Some(first)
    }

    /// Removes a fault that stalls it. Returns whether it resumes.
    pub(in crate::run) fn unstall(&mut self, fault: u64, now: Duration) -> bool {
        let last = self.stalls.remove(&fault) && self.stalls.is_empty();
        if last {
            self.go_on(now);
            // Peers could not learn about the drain during the stall.
            self.draining = self.draining.map(|_| now);
        }
        last
    }

    fn go_on(&mut self, now: Duration) {
        if let Some((_, until)) = self.standstills.last_mut() {
            *until = Some(now);
        }
    }

    /// Adds a fault that drains it. Returns whether there is a process to drain.
    pub(in crate::run) fn leave(&mut self, fault: u64, now: Duration) -> bool {
        if self.runs() {
            self.leaves.insert(fault);
            self.draining.get_or_insert(now);
        }
        self.runs()
    }

    /// Returns whether this fault drains the process, which has not ended yet.
    pub(in crate::run) fn leaves_for(&self, fault: u64) -> bool {
        self.leaves.contains(&fault)
    }

    /// Returns whether other faults drain it too.
    pub(in crate::run) fn leaves_for_others(&self, fault: u64) -> bool {
        self.leaves_for(fault) && self.leaves.len() > 1
    }

    /// Removes a fault that drains it. If there is no other, the drain is cancelled.
    pub(in crate::run) fn keep(&mut self, fault: u64) {
        self.leaves.remove(&fault);
        if self.leaves.is_empty() {
            self.draining = None;
        }
    }

    /// Sets the drift of its clock from now on, in parts per million.
    pub(in crate::run) fn drift(&mut self, ppm: i32, now: Duration) {
        self.paces.push((now, ppm));
    }

    /// Returns the latest time from which the process has been running for `time` until `at`, not
    /// counting stalls.
    pub(in crate::run) fn had(&self, time: Duration, at: Duration) -> Duration {
        let mut until = at;
        let mut left = time;
        for (from, to) in self.standstills.iter().rev().filter(|(from, _)| *from < at) {
            let ran = until.saturating_sub(to.unwrap_or(at).min(at));
            if ran >= left {
                break;
            }
            until = *from;
            left = left.saturating_sub(ran);
        }
        until.saturating_sub(left)
    }

    /// Returns the time that has passed according to the node's own clock.
    pub(in crate::run) fn own_time(&self, from: Duration, to: Duration) -> Duration {
        let ends = self.paces.iter().skip(1).map(|(at, _)| *at).chain([Duration::MAX]);
        let wrong = self.paces.iter().zip(ends).map(|(&(at, ppm), end)| {
            let passed = end.min(to).saturating_sub(at.max(from));
            passed.as_secs_f64() * f64::from(ppm) / 1e6
        });
        let right = to.saturating_sub(from).as_secs_f64();
        Duration::try_from_secs_f64(right + wrong.sum::<f64>()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
