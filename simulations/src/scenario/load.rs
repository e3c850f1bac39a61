//! Load: the requests of a tenant's clients, with their locations, edges and arrival times.

use std::ops::RangeInclusive;
use std::time::Duration;

use graticule_geo::Country;
use graticule_node_core::document::reading::{Entry, Located, Node, shortened};
use http::Method;
use rand::Rng;

use super::context::{Context, entry};
use super::form::{Flat, Form, table};
use super::period::{begin, end, time_at};
use super::table::{Table, Written, written};
use super::values::{boolean, country, integer, moment, name_in, number, one_of, text, time};
use super::{Caller, select};

written! {
    /// A series of similar requests.
    #[derive(Debug, Clone, PartialEq)]
    pub struct Load {
        /// The name of the load, which is the name of its table.
        // `load` adds it, because it is not in the table.
        pub name: String = Flat(|_| Some(String::new())),
        /// The tenant that receives the requests.
        pub tenant: String = name_in("tenants", "tenant").required("\"berlin\""),
        /// The nodes that clients connect to, in round-robin order.
        pub edges: Vec<String> = select::nodes().required("[\"region:eu-central\"]"),
        /// The country of the clients; unknown if absent.
        pub country: Option<Country> = country().optional(),
        /// Whether a client that cannot connect within a second tries the next edge.
        pub tries_others: bool = boolean().optional(),
        /// The method.
        pub method: Method = one_of(METHODS).then(|_, _, method| Some(method.clone())).or("GET"),
        /// The path, with or without a query.
        pub path: String = text().then(check_path).or("/"),
        /// The credentials of the clients.
        pub caller: Caller = Flat(Caller::visit),
        /// The length of each request's body in bytes.
        pub body_bytes: u32 = integer(0..=BODY_BYTES_MAX).or("0"),
        /// The distribution of arrival times.
        pub arrivals: Arrivals = Flat(arrivals),
        /// The clients' timeout for connection and complete response together.
        pub timeout: Duration = time(TIMEOUTS).or("10s"),
        /// When the load starts.
        pub from: Duration = begin(),
        /// When the load ends: after `from`, and with the scenario at the latest.
        pub until: Duration = end(),
    }
}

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

/// Checks the name of a load, and adds it.
pub(super) fn load(context: &Context<'_>, entry: &Entry, written: Option<Load>) -> Option<Load> {
    let name = entry.key.clone();
    // The name is part of the query of every request.
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        let message = format!("a load cannot be called `{}`", shortened(&name));
        context.diagnostics.error_with(entry.location, message, "use letters, digits, `-` and `_`");
    }
    Some(Load { name, ..written? })
}

fn check_path(context: &Context<'_>, node: &Node, path: String) -> Option<String> {
    let legal = |byte: u8| byte.is_ascii_alphanumeric() || URI_SIGNS.contains(&byte);
    if !path.starts_with('/') || !path.bytes().all(legal) {
        let message = "expected a path that begins with `/`, with a query or without, of what a URI may have";
        let help = "write other characters as `%` and two hexadecimal digits";
        context.diagnostics.error_with(node.location, message, help);
        return None;
    }
    if path.contains(MARK) {
        let message = format!("`{MARK}` is reserved for identifying requests");
        context.diagnostics.error_with(node.location, message, "rename the parameter");
        return None;
    }
    Some(path)
}

fn arrivals(table: &mut Table<'_>) -> Option<Arrivals> {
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

impl Load {
    /// Returns the arrival times in order, drawn from `chance`. They are the same in every run with the
    /// same seed.
    pub fn moments<'l>(&'l self, chance: &'l mut dyn rand::RngCore) -> impl Iterator<Item = Duration> + 'l {
        let mut at = self.from;
        std::iter::from_fn(move || {
            loop {
                at += self.arrivals.pause(chance);
                if at >= self.until {
                    return None;
                }
                if self.arrivals.is_one(at, chance) {
                    return Some(at);
                }
            }
        })
    }

    /// Returns the approximate maximum number of random draws, assuming the highest rate all the time.
    pub(crate) fn draws_max(&self) -> f64 {
        self.arrivals.rate_max() * self.until.saturating_sub(self.from).as_secs_f64()
    }

    /// Returns the approximate maximum number of requests.
    pub fn requests_max(&self) -> f64 {
        let whole = self.until.saturating_sub(self.from).as_secs_f64();
        match self.arrivals {
            Arrivals::Constant { per_second } | Arrivals::Poisson { per_second } => per_second * whole,
            Arrivals::Surge { per_second, peak_per_second, ramp, hold, .. } => {
                let surge = (ramp * 2 + hold).as_secs_f64().min(whole);
                per_second * whole + peak_per_second * surge
            }
        }
    }
}

impl Arrivals {
    /// Returns the delay until the next candidate for an arrival.
    fn pause(&self, chance: &mut dyn rand::RngCore) -> Duration {
        let unit: f64 = chance.random();
        let exponential = -(1.0 - unit).ln();
        let seconds = match self {
            Self::Constant { per_second } => 1.0 / per_second,
            _ => exponential / self.rate_max(),
        };
        Duration::from_secs_f64(seconds.clamp(PAUSE_SECONDS_MIN, PAUSE_SECONDS_MAX))
    }

    /// Returns whether a candidate is an actual arrival. A varying rate is sampled at its maximum and
    /// thinned out, because the long delays drawn at a low rate could skip the start of a surge.
    fn is_one(&self, at: Duration, chance: &mut dyn rand::RngCore) -> bool {
        match self {
            Self::Surge { .. } => chance.random::<f64>() * self.rate_max() < self.rate(at),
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

/// Returns load and number of a request, from its path.
pub(crate) fn marked(target: &str) -> Option<(&str, u64)> {
    let (_, mark) = target.split_once(MARK)?;
    let (load, number) = mark.split_once('/')?;
    Some((load, number.parse().ok()?))
}

/// The query parameter that contains load and number of every request. It reveals whether a node has
/// logged a path.
pub(crate) const MARK: &str = "rehearsal=";
const PAUSE_SECONDS_MIN: f64 = 1e-6;
const PAUSE_SECONDS_MAX: f64 = 1e6;

const METHODS: &[(&str, &Method)] = &[
    ("GET", &Method::GET),
    ("HEAD", &Method::HEAD),
    ("POST", &Method::POST),
    ("PUT", &Method::PUT),
    ("DELETE", &Method::DELETE),
    ("PATCH", &Method::PATCH),
];
/// Values of `arrivals`, and whether they mean a constant rate.
const ARRIVALS: &[(&str, bool)] = &[("constant", true), ("poisson", false)];
/// Characters that are allowed in path and query besides letters and digits (RFC 3986).
const URI_SIGNS: &[u8] = b"-._~!$&'()*+,;=:@/?%";
const BODY_BYTES_MAX: i64 = 16 << 20;
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_mins(5);
