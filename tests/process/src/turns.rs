//! Decides which tests use the machine at the same time, and in which order.

use std::collections::BTreeSet;

use parking_lot::{Condvar, Mutex, MutexGuard};

/// How many other tests a test tolerates beside it. Kinds run in this order, and never together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Company {
    Many,
    Few,
    Nobody,
}

/// The tests that run, and those that wait.
#[derive(Debug)]
pub(crate) struct Turns {
    queue: Mutex<Queue>,
    changed: Condvar,
}

/// The right to run. The next test gets it on drop.
#[derive(Debug)]
pub(crate) struct Turn<'t>(&'t Turns, Ticket);

/// The kind of a test, and the number of its arrival.
type Ticket = (Company, usize);

#[derive(Debug)]
struct Queue {
    arrivals: usize,
    waiting: BTreeSet<Ticket>,
    running: BTreeSet<Ticket>,
}

impl Turns {
    pub(crate) const fn new() -> Self {
        Self { queue: Mutex::new(Queue::new()), changed: Condvar::new() }
    }

    /// Blocks until a test of this kind may run.
    pub(crate) fn take(&self, company: Company) -> Turn<'_> {
        let mut queue = self.lock();
        let ticket = queue.arrive(company);
        while !queue.start(ticket) {
            self.changed.wait(&mut queue);
        }
        self.changed.notify_all();
        Turn(self, ticket)
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.lock().running.remove(&self.1);
        self.0.changed.notify_all();
    }
}

impl Queue {
    const fn new() -> Self {
        Self { arrivals: 0, waiting: BTreeSet::new(), running: BTreeSet::new() }
    }

    fn arrive(&mut self, company: Company) -> Ticket {
        self.arrivals += 1;
        self.waiting.insert((company, self.arrivals));
        (company, self.arrivals)
    }

    /// Starts a test if it is the next one and there is room for it.
    fn start(&mut self, ticket: Ticket) -> bool {
        let (company, _) = ticket;
        let may_start = self.waiting.first() == Some(&ticket)
            && self.running.len() < company.running_max()
            && self.running.iter().all(|(other, _)| *other == company);
        if may_start {
            self.waiting.remove(&ticket);
            self.running.insert(ticket);
        }
        may_start
    }
}

impl Company {
    /// Process tests mostly wait, so these numbers suit a machine with two cores.
    fn running_max(self) -> usize {
        match self {
            Self::Many => 6,
            Self::Few => 3,
            Self::Nobody => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Company::{Few, Many, Nobody};
    use super::*;

    #[test]
    fn tolerant_tests_run_first_and_kinds_never_mix() {
        let mut queue = Queue::new();
        for (company, count) in [(Nobody, 2), (Few, 4), (Many, 7)] {
            for _ in 0..count {
                queue.arrive(company);
            }
        }
        let mut rounds = Vec::new();
        while !queue.waiting.is_empty() {
            let started = queue.waiting.clone().into_iter().filter(|ticket| queue.start(*ticket));
            rounds.push(started.map(|(company, _)| company).collect::<Vec<_>>());
            queue.running.clear();
        }
        assert_eq!(rounds, [&[Many; 6][..], &[Many], &[Few; 3], &[Few], &[Nobody], &[Nobody]]);
    }

    #[test]
    fn no_test_joins_one_that_runs_alone() {
        let mut queue = Queue::new();
        let alone = queue.arrive(Nobody);
        assert!(queue.start(alone));
        let later = queue.arrive(Many);
        assert!(!queue.start(later));
    }
}
