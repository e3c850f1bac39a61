//! A sliding window of the latest results of requests in one region, by which its health is judged.
//!
//! One client and one endpoint can be left out as outliers if they fail while others succeed, so that neither can make the
//! whole region look degraded.

use std::collections::VecDeque;
use std::time::Duration;

use graticule_node_atomics::Moment;

use super::sample::{Kind, Source};

/// The results of as many whole ticks as it takes to have [`RESULTS_MIN`].
#[derive(Debug, Default)]
pub(super) struct Window {
    results: VecDeque<Entry>,
    /// The two clients, and the two endpoints, that have last succeeded. A flood pushes them out of `results`.
    successes: [[Option<(u16, Moment)>; 2]; 2],
    /// The client and the endpoint that do not count.
    outliers: [Option<u16>; 2],
}

/// How well a request was served.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Grade {
    /// It has succeeded in time, with a strain from 0 to 1.
    Served(f32),
    Late,
    Failed,
    /// It has failed in the way in which backends shed load.
    Shed,
}

/// The sums of some results.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally {
    pub(super) all: f32,
    /// Includes `shed`.
    pub(super) failed: f32,
    pub(super) shed: f32,
    pub(super) late: f32,
    /// Includes 1 for each late result.
    pub(super) strain: f32,
}

/// A tally for each [`Kind`] of request.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tallies([Tally; 3]);

#[derive(Debug, Clone, Copy)]
struct Entry {
    tick: Moment,
    /// Indexed by [`CLIENT`] and [`ENDPOINT`].
    keys: [u16; 2],
    kind: Kind,
    grade: Grade,
}

impl Window {
    /// Returns an empty window for a part of the traffic, such as one endpoint. It inherits which clients have succeeded
    /// lately.
    pub(super) fn of_part(&self) -> Self {
        Self { successes: [self.successes[CLIENT], [None; 2]], ..Self::default() }
    }

    pub(super) fn push(&mut self, source: Source, grade: Grade, tick: Moment) {
        let keys = [source.client, source.endpoint];
        if self.results.len() < RESULTS_MAX {
            self.results.push_back(Entry { tick, keys, kind: source.kind(), grade });
        }
        if let Grade::Served(_) = grade {
            for ([last, other], key) in self.successes.iter_mut().zip(keys) {
                if last.is_some_and(|(known, _)| known != key) {
                    *other = *last;
                }
                *last = Some((key, tick));
            }
        }
    }

    /// Finds the outliers, and returns the sums of the tick `now`.
    pub(super) fn close_tick(&mut self, now: Moment) -> Tallies {
        let mut fresh = Tallies::default();
        if self.results.back().is_none_or(|entry| entry.tick != now) {
            return fresh;
        }
        let oldest = self.results[self.results.len().saturating_sub(RESULTS_MIN)].tick;
        self.results.drain(..self.results.partition_point(|entry| entry.tick < oldest));
        self.outliers = [None; 2];
        if self.results.iter().any(|entry| entry.grade.harm() > 0.0) {
            // An endpoint can hide a client that does less harm, and the other way round.
            for by in [CLIENT, ENDPOINT, CLIENT] {
                self.outliers[by] = self.outliers[by].or_else(|| self.outlier(by, now));
            }
        }
        for entry in self.counted().take_while(|entry| entry.tick == now) {
            fresh.add(entry.kind, entry.grade);
        }
        self.results.drain(..self.results.len().saturating_sub(RESULTS_MAX / 2));
        self.results.shrink_to(4 * self.results.len());
        fresh
    }

    pub(super) fn is_outlier(&self, source: Source) -> bool {
        self.excludes([source.client, source.endpoint])
    }

    pub(super) fn leaves_out(&self, endpoint: u16) -> bool {
        self.outliers[ENDPOINT] == Some(endpoint)
    }

    pub(super) fn total(&self) -> Tally {
        self.counted().collect()
    }

    /// Returns the sums of the fewest latest ticks that satisfy `test`. So strong evidence needs few requests.
    pub(super) fn latest(&self, now: Moment, test: impl Fn(Tally) -> bool) -> Option<Tally> {
        let mut entries = self.counted().take_while(|entry| now.since(entry.tick) < AGE_MAX).peekable();
        let mut tally = Tally::default();
        while let Some(entry) = entries.next() {
            tally.add(entry.grade);
            if entries.peek().is_none_or(|next| next.tick != entry.tick) && test(tally) {
                return Some(tally);
            }
        }
        None
    }

    /// Returns whether the latest results, including those of outliers, are many, recent and nearly all good.
    pub(super) fn is_clean(&self, now: Moment) -> bool {
        let recent = self.results.iter().rev().take_while(|entry| now.since(entry.tick) < AGE_MAX / 2);
        let good_among = |count| recent.clone().take(count).filter(|entry| !entry.grade.is_bad()).count();
        good_among(CLEAN_RESULTS) == CLEAN_RESULTS || good_among(2 * CLEAN_RESULTS) >= 2 * CLEAN_RESULTS - 2
    }

    /// Returns whether a recent result is bad, even that of an outlier.
    pub(super) fn has_bad_results(&self, now: Moment) -> bool {
        self.results.iter().any(|entry| entry.grade.is_bad() && now.since(entry.tick) < AGE_MAX)
    }

    /// Returns the results that count, the latest first.
    fn counted(&self) -> impl Iterator<Item = &Entry> {
        self.results.iter().rev().filter(|entry| !self.excludes(entry.keys))
    }

    fn excludes(&self, keys: [u16; 2]) -> bool {
        self.outliers.iter().zip(keys).any(|(outlier, key)| *outlier == Some(key))
    }

    /// Returns the client or endpoint with most of the harm, if there are others and they fare much better.
    fn outlier(&self, by: usize, now: Moment) -> Option<u16> {
        // This is the majority vote of Boyer and Moore, with weights.
        let (worst, _) = self.counted().fold((0, 0.0), |(leader, lead), entry| {
            let harm = entry.grade.harm();
            let lead = if entry.keys[by] == leader { lead + harm } else { lead - harm };
            if lead < 0.0 { (entry.keys[by], -lead) } else { (leader, lead) }
        });
        let harm = |is_worst: bool| {
            let tally: Tally = self.counted().filter(|entry| (entry.keys[by] == worst) == is_worst).collect();
            tally.share(tally.failed + tally.strain)
        };
        let mut successes = self.successes[by].iter().flatten();
        let has_other = successes.any(|(key, at)| *key != worst && now.since(*at) < SUCCESS_AGE_MAX);
        (has_other && harm(true) > OUTLIER_FACTOR * harm(false)).then_some(worst)
    }
}

impl Grade {
    pub(super) fn is_bad(self) -> bool {
        !matches!(self, Self::Served(_))
    }

    fn harm(self) -> f32 {
        match self {
            Self::Served(strain) => strain,
            Self::Late | Self::Failed | Self::Shed => 1.0,
        }
    }
}

impl Tally {
    pub(super) fn bad(self) -> f32 {
        self.failed + self.late
    }

    /// Returns `part` divided by the number of results; 0 without any.
    pub(super) fn share(self, part: f32) -> f32 {
        part / self.all.max(1.0)
    }

    pub(super) fn add(&mut self, grade: Grade) {
        self.all += 1.0;
        match grade {
            Grade::Served(strain) => self.strain += strain,
            Grade::Late => {
                self.late += 1.0;
                self.strain += 1.0;
            }
            Grade::Failed => self.failed += 1.0,
            Grade::Shed => {
                self.failed += 1.0;
                self.shed += 1.0;
            }
        }
    }

    /// Adds `fresh`, and lets the earlier results count as at most [`RESULTS_MIN`].
    pub(super) fn absorb(&mut self, fresh: Self) {
        *self = self.blend(self.kept_share(), fresh);
    }

    fn kept_share(self) -> f32 {
        (RESULTS_MIN as f32 / self.all.max(1.0)).min(1.0)
    }

    fn blend(self, kept: f32, fresh: Self) -> Self {
        Self {
            all: self.all * kept + fresh.all,
            failed: self.failed * kept + fresh.failed,
            shed: self.shed * kept + fresh.shed,
            late: self.late * kept + fresh.late,
            strain: self.strain * kept + fresh.strain,
        }
    }
}

impl Tallies {
    pub(super) fn of(self, kind: Kind) -> Tally {
        self.0[kind as usize]
    }

    pub(super) fn total(self) -> Tally {
        self.0.into_iter().fold(Tally::default(), |sum, tally| sum.blend(1.0, tally))
    }

    pub(super) fn add(&mut self, kind: Kind, grade: Grade) {
        self.0[kind as usize].add(grade);
    }

    /// Like [`Tally::absorb`]. All kinds fade together, so that their mix is that of the latest results.
    pub(super) fn absorb(&mut self, fresh: Self) {
        let kept = self.total().kept_share();
        self.0 = Kind::ALL.map(|kind| self.of(kind).blend(kept, fresh.of(kind)));
    }
}

impl<'e> FromIterator<&'e Entry> for Tally {
    fn from_iter<I: IntoIterator<Item = &'e Entry>>(entries: I) -> Self {
        let mut tally = Self::default();
        for entry in entries {
            tally.add(entry.grade);
        }
        tally
    }
}

const CLIENT: usize = 0;
const ENDPOINT: usize = 1;
const RESULTS_MIN: usize = 64;
const RESULTS_MAX: usize = 2_048;
const CLEAN_RESULTS: usize = 8;
const OUTLIER_FACTOR: f32 = 4.0;
/// Older results raise no suspicion, so a few requests a minute never do.
pub(super) const AGE_MAX: Duration = Duration::from_secs(20);
const SUCCESS_AGE_MAX: Duration = Duration::from_secs(5);
