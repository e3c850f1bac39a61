//! A queue of jobs in which tenants take turns (round robin), each within its [share](crate::shares) of the permits.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_atomics::Moment;

use crate::shares::{Lane, ShareLimits, Shares, Standing};

/// The jobs `J` of tenants `T`, each with the time at which it is due.
///
/// The lane that has waited longest goes next, with its earliest job. It waits from when that job is due, or from its
/// last turn if that is later, so a backlog earns it nothing. No operation looks at all jobs or all lanes.
#[derive(Debug, Clone)]
pub struct Turns<T, J> {
    shares: Shares<T>,
    /// The lanes that have jobs waiting.
    backlogs: BTreeMap<Lane<T>, Backlog<J>>,
    /// The same lanes in the order of their turns. Those of one standing either all have room, or none has.
    order: BTreeMap<Standing, BTreeMap<Place, Lane<T>>>,
    /// Numbers the turns, which orders lanes that have waited equally long.
    numbers_issued: u64,
}

#[derive(Debug, Clone)]
struct Backlog<J> {
    jobs: BTreeSet<(Moment, J)>,
    last_start: Moment,
    turn: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    waits_from: Moment,
    turn: u64,
}

impl<T: Ord + Clone, J: Ord> Turns<T, J> {
    pub fn new(limits: ShareLimits) -> Self {
        Self {
            shares: Shares::new(limits),
            backlogs: BTreeMap::new(),
            order: BTreeMap::new(),
            numbers_issued: 0,
        }
    }

    pub fn push(&mut self, lane: &Lane<T>, due: Moment, job: J) {
        self.reorder(lane, |turns| {
            turns.numbers_issued += 1;
            let turn = turns.numbers_issued;
            let fresh = || Backlog { jobs: BTreeSet::new(), last_start: Moment::default(), turn };
            turns.backlogs.entry(lane.clone()).or_insert_with(fresh).jobs.insert((due, job));
        });
    }

    /// Removes a job, if it still waits.
    pub fn remove(&mut self, lane: &Lane<T>, due: Moment, job: J) {
        self.reorder(lane, |turns| {
            if let Some(backlog) = turns.backlogs.get_mut(lane) {
                backlog.jobs.remove(&(due, job));
            }
        });
    }

    /// Removes all jobs that wait. Running ones keep their permits.
    pub fn clear(&mut self) {
        self.backlogs.clear();
        self.order.clear();
    }

    /// Returns when the next job can start; `None` if none can before another has finished.
    pub fn poll_timeout(&self) -> Option<Moment> {
        self.next().map(|(place, _)| place.waits_from)
    }

    /// Returns the next job to start now. Pass its lane to [`finish`](Self::finish) when it has ended.
    pub fn pop(&mut self, now: Moment) -> Option<(Lane<T>, J)> {
        let lane = self.next().filter(|(place, _)| place.waits_from <= now)?.1.clone();
        let job = self.reorder(&lane, |turns| {
            let backlog = turns.backlogs.get_mut(&lane)?;
            let (_, job) = backlog.jobs.pop_first()?;
            turns.numbers_issued += 1;
            backlog.turn = turns.numbers_issued;
            backlog.last_start = now;
            turns.shares.try_take(&lane).then_some(job)
        })?;
        Some((lane, job))
    }

    pub fn finish(&mut self, lane: &Lane<T>) {
        self.reorder(lane, |turns| turns.shares.release(lane));
    }

    /// Returns the jobs that wait.
    pub fn waiting(&self) -> impl Iterator<Item = &J> {
        self.backlogs.values().flat_map(|backlog| &backlog.jobs).map(|(_, job)| job)
    }

    fn next(&self) -> Option<(&Place, &Lane<T>)> {
        let with_room = self.order.iter().filter(|(standing, _)| self.shares.has_room(**standing));
        with_room.filter_map(|(_, lanes)| lanes.first_key_value()).min_by_key(|(place, _)| **place)
    }

    /// Changes the jobs or permits of one lane, and moves it to its new place.
    fn reorder<R>(&mut self, lane: &Lane<T>, change: impl FnOnce(&mut Self) -> R) -> R {
        let standing = self.shares.standing(lane);
        if let Some(place) = self.place(lane)
            && let Some(lanes) = self.order.get_mut(&standing)
        {
            lanes.remove(&place);
            if lanes.is_empty() {
                self.order.remove(&standing);
            }
        }
        let result = change(self);
        if let Some(place) = self.place(lane) {
            self.order.entry(self.shares.standing(lane)).or_default().insert(place, lane.clone());
        } else {
            self.backlogs.remove(lane);
        }
        result
    }

    fn place(&self, lane: &Lane<T>) -> Option<Place> {
        let Backlog { jobs, last_start, turn } = self.backlogs.get(lane)?;
        Some(Place { waits_from: jobs.first()?.0.max(*last_start), turn: *turn })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::seeded;

    const LIMITS: ShareLimits = ShareLimits { permits: 16, reserved: 8 };

    fn at(millis: u64) -> Moment {
        Moment::from_millis(millis)
    }

    #[test]
    fn older_backlog_gets_no_more_turns_than_a_newer_one() {
        let mut turns = Turns::new(LIMITS);
        for job in 0..100 {
            turns.push(&Lane::of("old"), at(0), job);
            turns.push(&Lane::of("new"), at(50), job);
        }
        let run = |now| {
            let (lane, job) = turns.pop(at(now)).unwrap();
            turns.finish(&lane);
            (lane.tenant, job)
        };
        assert_eq!(
            [10, 20, 60, 60, 60, 60].map(run),
            [("old", 0), ("old", 1), ("old", 2), ("new", 0), ("old", 3), ("new", 1)]
        );
    }

    #[test]
    fn job_starts_when_it_is_due_although_those_of_another_tenant_hang() {
        let mut turns = Turns::new(LIMITS);
        (0..1_000).for_each(|job| turns.push(&Lane::of("stuck"), at(0), job));
        assert_eq!((std::iter::from_fn(|| turns.pop(at(0))).count(), turns.poll_timeout()), (4, None));
        turns.push(&Lane::of("other"), at(7), 0);
        assert_eq!((turns.pop(at(6)), turns.poll_timeout()), (None, Some(at(7))));
        assert_eq!(turns.pop(at(7)), Some((Lane::of("other"), 0)));
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn every_job_that_is_not_removed_runs_once(
            steps in prop::collection::vec((0..5_u8, 0..12_u8, any::<bool>(), 0..9_u64), 0..200),
        ) {
            let mut turns = Turns::new(LIMITS);
            let mut waiting = BTreeMap::new();
            let mut running = Vec::new();
            for (number, (action, tenant, is_failing, due)) in steps.into_iter().enumerate() {
                match action {
                    0 | 1 => {
                        turns.push(&Lane { tenant, is_failing }, at(due), number);
                        waiting.insert(number, (Lane { tenant, is_failing }, at(due)));
                    }
                    2 => while let Some((lane, job)) = turns.pop(at(due)) {
                        prop_assert!(waiting.remove(&job).is_some_and(|(of, from)| of == lane && from <= at(due)));
                        running.push(lane);
                    },
                    3 => running.pop().iter().for_each(|lane| turns.finish(lane)),
                    _ => waiting.pop_last().into_iter().for_each(|(job, (lane, due))| turns.remove(&lane, due, job)),
                }
                prop_assert!(running.len() <= LIMITS.permits);
            }
            for lane in &running {
                turns.finish(lane);
            }
            while let Some((lane, job)) = turns.pop(at(9)) {
                prop_assert!(waiting.remove(&job).is_some());
                turns.finish(&lane);
            }
            prop_assert!(waiting.is_empty() && turns.backlogs.is_empty() && turns.order.is_empty());
        }
    }
}
