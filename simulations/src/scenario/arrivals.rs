//! The rate of a load, and the distribution of its arrival times.

use std::time::Duration;

use graticule_node_reader::diagnostics::Located;
use graticule_node_reader::toml_tree::Node;
use rand::RngExt;

use super::context::{Context, entry};
use super::form::{Form, table};
use super::period::time_at;
use super::table::{Table, Written, written};
use super::values::{moment, number, one_of};

/// The distribution of arrival times.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Arrivals {
    /// Evenly spaced.
    Constant {
        /// Requests per second.
        per_second: f64,
    },
    /// Random and independent.
    Poisson {
        /// Average requests per second.
        per_second: f64,
    },
    /// Random, with a temporary increase of the rate.
    Surge {
        /// Average requests per second before and after the surge.
        per_second: f64,
        /// Average requests per second at the peak.
        peak_per_second: f64,
        /// When the rate starts to rise.
        at: Duration,
        /// How long the rate rises, and later falls.
        ramp: Duration,
        /// How long the rate stays at its peak.
        hold: Duration,
    },
}

written! {
    /// How many requests are sent.
    struct Rate {
        /// Requests per second.
        per_second: f64 = rate().required("10"),
        /// Whether requests arrive randomly or evenly spaced.
        arrivals: bool = one_of(ARRIVALS).or("poisson"),
        /// A temporary increase of the request rate, with random arrivals.
        surge: Option<Surge> = table::<Surge>().optional().check(check_surge),
    }
}

written! {
    /// A temporary increase of the request rate.
    struct Surge {
        /// When the rate starts to rise; before the load ends.
        at: Duration = moment().required("\"10s\""),
        /// Requests per second at the peak.
        per_second: f64 = rate().required("200"),
        /// How long the rate rises, and later falls.
        ramp: Duration = moment().optional(),
        /// How long the rate stays at its peak.
        hold: Duration = moment().required("\"20s\""),
    }
}

pub(super) fn arrivals(table: &mut Table<'_>) -> Option<Arrivals> {
    let Rate { per_second, arrivals: is_constant, surge } = Rate::visit(table)?;
    Some(match surge {
        Some(Surge { at, per_second: peak_per_second, ramp, hold }) => {
            Arrivals::Surge { per_second, peak_per_second, at, ramp, hold }
        }
        None if is_constant => Arrivals::Constant { per_second },
        None => Arrivals::Poisson { per_second },
    })
}

fn check_surge(context: &Context<'_>, load: &Node, surge: &Located<Option<Surge>>) {
    let Some(Surge { at, .. }) = surge.value else { return };
    let arrivals = entry(load, "arrivals").filter(|arrivals| arrivals.node.as_text() == Some("constant"));
    if let Some(arrivals) = arrivals {
        let help = "leave `arrivals` or `surge` out";
        context.diagnostics.error_with(arrivals.location, "a surge comes by chance", help);
    }
    let end = time_at(load, "until").map_or(context.duration, |end| end.min(context.duration));
    if at >= end {
        let location =
            entry(load, "surge").and_then(|surge| entry(&surge.node, "at")).map(|at| at.node.location);
        let message = format!("it never begins: the load ends at {end:?}");
        let help = "let it begin earlier, or the load end later";
        context.diagnostics.error_with(location.unwrap_or(surge.location), message, help);
    }
}

fn rate() -> Form<f64> {
    number(0.001..=100_000.0)
}

impl Arrivals {
    /// Returns the delay until the next candidate for an arrival.
    pub(super) fn pause(&self, random: &mut dyn rand::Rng) -> Duration {
        let unit: f64 = random.random();
        let exponential = -(1.0 - unit).ln();
        let seconds = match self {
            Self::Constant { per_second } => 1.0 / per_second,
            _ => exponential / self.rate_max(),
        };
        Duration::from_secs_f64(seconds.clamp(PAUSE_SECONDS_MIN, PAUSE_SECONDS_MAX))
    }

    /// Returns whether a candidate is an actual arrival. A varying rate is sampled at its maximum and
    /// thinned out, because the long delays drawn at a low rate could skip the start of a surge.
    pub(super) fn is_one(&self, at: Duration, random: &mut dyn rand::Rng) -> bool {
        match self {
            Self::Surge { .. } => random.random::<f64>() * self.rate_max() < self.rate(at),
            _ => true,
        }
    }

    /// Returns the maximum rate in requests per second.
    pub(crate) fn rate_max(&self) -> f64 {
        match *self {
            Self::Constant { per_second } | Self::Poisson { per_second } => per_second,
            Self::Surge { per_second, peak_per_second, .. } => per_second.max(peak_per_second),
        }
    }

    /// Returns the average rate at a given time in requests per second.
    pub fn rate(&self, moment: Duration) -> f64 {
        match *self {
            Self::Constant { per_second } | Self::Poisson { per_second } => per_second,
            Self::Surge { per_second, peak_per_second, at, ramp, hold } => {
                let rising = share(moment.saturating_sub(at), ramp);
                let falling = share(moment.saturating_sub(at + ramp + hold), ramp);
                let height = if moment < at { 0.0 } else { rising - falling };
                per_second + (peak_per_second - per_second) * height
            }
        }
    }
}

fn share(passed: Duration, whole: Duration) -> f64 {
    if whole.is_zero() {
        f64::from(u8::from(!passed.is_zero()))
    } else {
        passed.div_duration_f64(whole).min(1.0)
    }
}

const PAUSE_SECONDS_MIN: f64 = 1e-6;
const PAUSE_SECONDS_MAX: f64 = 1e6;
/// Values of `arrivals`, and whether they mean a constant rate.
const ARRIVALS: &[(&str, bool)] = &[("constant", true), ("poisson", false)];

#[cfg(test)]
mod tests {
    use crate::testing::{assert_error, ms, scenario};

    #[track_caller]
    fn assert_rates(surge: &str, expected: &[(u64, f64)]) {
        let arrivals = scenario(&[&format!("load.web.surge = {{ at = '10s', hold = '5s', {surge} }}")]).loads
            [0]
        .arrivals;
        for (at_ms, expected) in expected {
            let rate = arrivals.rate(ms(*at_ms));
            assert!((rate - expected).abs() < 1e-9, "{rate} at {at_ms} ms");
        }
    }

    #[test]
    fn surge_rises_stays_and_falls() {
        let expected = [
            (10_000, 10.0),
            (11_000, 35.0),
            (14_000, 110.0),
            (19_000, 110.0),
            (21_000, 60.0),
            (23_000, 10.0),
            (99_000, 10.0),
        ];
        assert_rates("per_second = 110, ramp = '4s'", &expected);
    }

    #[test]
    fn surge_without_a_ramp_is_a_step_and_may_lower_the_rate() {
        assert_rates("per_second = 2", &[(9_999, 10.0), (10_001, 2.0), (14_999, 2.0), (15_001, 10.0)]);
    }

    #[test]
    fn surge_cannot_have_constant_arrivals() {
        let surge = "load.web.surge = { at = '10s', hold = '5s', per_second = 20 }";
        assert_error(&[surge, "load.web.arrivals = 'constant'"], "leave `arrivals` or `surge` out");
    }
}
