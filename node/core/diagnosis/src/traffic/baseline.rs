//! Learns what is usual for a tenant, without learning an incident that still lasts.

use std::collections::VecDeque;
use std::time::Duration;

use graticule_node_api::{RecentTraffic, UsualTraffic};

use super::counts::rounded;
use crate::departure::{has_more_errors, has_more_rejections, is_slower, is_unusual_rate};

#[derive(Debug, Default)]
pub(super) struct Baseline {
    pub(super) usual: UsualTraffic,
    rate: Series,
    error_share: Series,
    rejected_share: Series,
    p50_ms: Series,
    served_p50_ms: Series,
}

/// One figure in each period, the newest last.
#[derive(Debug, Default)]
struct Series {
    past: VecDeque<f32>,
    /// The latest periods, which depart from the past. They replace it if they are accepted.
    departing: VecDeque<f32>,
    /// How long the departure has lasted, in periods with requests.
    departed_for: Duration,
}

impl Baseline {
    /// Adds a period, and keeps at most `periods_max`.
    pub(super) fn learn(&mut self, period: &RecentTraffic, periods_max: usize) {
        let usual = &mut self.usual;
        let received = f64::from(period.received);
        let rate = received / period.seconds;
        let is_unusual = usual.received_per_s.is_some_and(|range| is_unusual_rate(rate, range));
        if !is_unusual {
            // Bursts and pauses that end are a habit of the tenant. Errors and slowness never are.
            self.rate.past.append(&mut self.rate.departing);
        }
        let length = Duration::try_from_secs_f64(period.seconds).unwrap_or_default();
        self.rate.push(rate, is_unusual, length, periods_max);
        // Clients come and go, and move between nodes, without any fault.
        if self.rate.departing.len() >= periods_max {
            self.rate.accept();
        }
        usual.received_per_s = self.rate.percentile(10).zip(self.rate.percentile(90)).map(Into::into);

        let learn = |series: &mut Series,
                     usual: &mut Option<f64>,
                     value: Option<f64>,
                     departs: fn(f64, f64) -> bool| {
            if let Some(value) = value {
                series.push(value, usual.is_some_and(|usual| departs(value, usual)), length, periods_max);
                if series.departed_for >= DEPARTURE_TIME_MAX {
                    series.accept();
                }
                *usual = series.percentile(49);
            }
        };
        let share = |count| (period.received > 0).then(|| f64::from(count) / received);
        learn(&mut self.error_share, &mut usual.error_share, share(period.errors), has_more_errors);
        learn(
            &mut self.rejected_share,
            &mut usual.rejected_share,
            share(period.rejected),
            has_more_rejections,
        );
        // Refusals take no time, and would make the recovery from them look slow.
        let is_mostly_served = f64::from(period.errors) + f64::from(period.rejected) < received / 2.0;
        learn(&mut self.p50_ms, &mut usual.p50_ms, period.p50_ms.filter(|_| is_mostly_served), is_slower);
        learn(&mut self.served_p50_ms, &mut usual.served_p50_ms, period.served_p50_ms, is_slower);
    }

    /// Accepts an error rate or latency as the new usual value, once it has been abnormal for at least `time_min`.
    pub(super) fn accept(&mut self, time_min: Duration) {
        for (series, usual) in self.qualities() {
            if series.departed_for >= time_min {
                series.accept();
                *usual = series.percentile(49);
            }
        }
    }

    /// Continues with the errors and durations that were usual before a restart.
    pub(super) fn restore(&mut self, usual: UsualTraffic) {
        self.usual = UsualTraffic { received_per_s: self.usual.received_per_s, ..usual };
        for (series, usual) in self.qualities() {
            series.past = usual.iter().flat_map(|usual| [*usual as f32; PERIODS_MIN]).collect();
        }
    }

    /// Returns whether errors or durations depart from the past.
    pub(super) fn is_departing(&self) -> bool {
        let all = [&self.error_share, &self.rejected_share, &self.p50_ms, &self.served_p50_ms];
        all.iter().any(|series| !series.departing.is_empty())
    }

    fn qualities(&mut self) -> [(&mut Series, &mut Option<f64>); 4] {
        [
            (&mut self.error_share, &mut self.usual.error_share),
            (&mut self.rejected_share, &mut self.usual.rejected_share),
            (&mut self.p50_ms, &mut self.usual.p50_ms),
            (&mut self.served_p50_ms, &mut self.usual.served_p50_ms),
        ]
    }
}

impl Series {
    fn push(&mut self, value: f64, departs: bool, length: Duration, periods_max: usize) {
        if departs {
            if self.departing.is_empty() && self.past.len() > PERIODS_MIN {
                // The departure may have begun at the end of that period.
                self.departing.extend(self.past.pop_back());
            }
            self.departing.push_back(value as f32);
            self.departed_for += length;
        } else {
            self.departing.clear();
            self.departed_for = Duration::ZERO;
            self.past.push_back(value as f32);
        }
        for periods in [&mut self.past, &mut self.departing] {
            periods.drain(..periods.len().saturating_sub(periods_max));
        }
    }

    fn accept(&mut self) {
        self.past = std::mem::take(&mut self.departing);
        self.departed_for = Duration::ZERO;
    }

    /// Returns a percentile of the past periods, or `None` if there are too few. With 49, this is the lower median.
    fn percentile(&self, percent: usize) -> Option<f64> {
        (self.past.len() >= PERIODS_MIN).then(|| {
            let mut values = Vec::from(self.past.clone());
            let (_, value, _) =
                values.select_nth_unstable_by(self.past.len() * percent / 100, f32::total_cmp);
            rounded(f64::from(*value))
        })
    }
}

pub(super) const PERIODS_MIN: usize = 2;
/// What nobody has mended in this time is intended.
const DEPARTURE_TIME_MAX: Duration = Duration::from_hours(7 * 24);
