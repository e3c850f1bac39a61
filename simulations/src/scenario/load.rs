//! Load: the requests of a tenant's clients, with their locations, edges and arrival times.

use std::ops::RangeInclusive;
use std::time::Duration;

use graticule_geo::Country;
use graticule_node_reader::diagnostics::shortened;
use graticule_node_reader::toml_tree::{Entry, Node};
use http::{HeaderName, HeaderValue, Method};

use super::arrivals::{Arrivals, arrivals};
use super::context::Context;
use super::form::Flat;
use super::period::{begin, end};
use super::table::written;
use super::values::{all, boolean, country, integer, name_in, one_of, size, text, time};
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
        /// The nodes that clients connect to, in round-robin order. Those behind NAT count only if they or their region are named.
        pub edges: Vec<String> = select::edges().required("[\"region:eu-central\"]"),
        /// The country of the clients; unknown if absent.
        pub country: Option<Country> = country().optional(),
        /// The number of client addresses near each edge, which send the requests in turn.
        pub clients: u8 = integer(1..=250).or("1"),
        /// Whether a client that cannot connect within a second tries the next edge.
        pub tries_others: bool = boolean().optional(),
        /// Whether clients connect to the nodes that the name servers name; `edges` is then only where they are.
        pub resolves: bool = boolean().then(check_resolves).optional(),
        /// The method.
        pub method: Method = one_of(METHODS).then(|_, _, method| Some(method.clone())).or("GET"),
        /// The path, with or without a query.
        pub path: String = text().then(check_path).or("/"),
        /// Further headers, each as `NAME: VALUE`; any other than `cookie` only with `documents`.
        pub headers: Vec<(String, String)> = all(HEADERS_MAX, text().then(header)).optional(),
        /// The credentials of the clients.
        pub caller: Caller = Flat(Caller::visit),
        /// The pin of the clients: one of the tenant's `pins`.
        pub pin: Option<String> = text().optional(),
        /// The length of each request's body in bytes.
        pub body_bytes: u32 = size(0..=BODY_BYTES_MAX.into()).or("0"),
        /// The length of each response's body in bytes; a few bytes if absent.
        pub response_bytes: Option<u32> = size::<u32>(0..=BODY_BYTES_MAX.into()).optional(),
        /// The distribution of arrival times.
        pub arrivals: Arrivals = Flat(arrivals),
        /// Arrivals are skipped while this many requests of the load are in flight; no limit if absent.
        pub in_flight_max: Option<u32> = integer::<u32>(1..=IN_FLIGHT_MAX).optional(),
        /// The clients' timeout for connection and complete response together.
        pub timeout: Duration = time(TIMEOUTS).or("10s"),
        /// When the load starts.
        pub from: Duration = begin(),
        /// When the load ends: after `from`, and with the scenario at the latest.
        pub until: Duration = end(),
    }
}

fn check_resolves(context: &Context<'_>, node: &Node, resolves: bool) -> Option<bool> {
    if resolves && !context.fleet.dns {
        context.diagnostics.error_with(
            node.location,
            "the fleet has no name servers",
            "add `dns = true` to `[fleet]`",
        );
        return None;
    }
    Some(resolves)
}

/// Checks the name of a load, and adds it.
pub(super) fn load(context: &Context<'_>, entry: &Entry, written: Option<Load>) -> Option<Load> {
    let name = entry.key.clone();
    // The name is part of the query of every request.
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        let message = format!("a load cannot be called `{}`", shortened(&name));
        context.diagnostics.error_with(entry.location, message, "use letters, digits, `-` and `_`");
    }
    let load = Load { name, ..written? };
    if let (Some(pin), Some(rules)) = (&load.pin, context.rules.get(&load.tenant))
        && !rules.pins.contains_key(pin)
    {
        let location = context.location(&["load", &load.name, "pin"]);
        context.diagnostics.unknown(location, "pin", pin, rules.pins.keys().map(String::as_str));
    }
    Some(load)
}

fn header(context: &Context<'_>, node: &Node, mut name: String) -> Option<(String, String)> {
    let value = name.find(':').map(|colon| name.split_off(colon)[1..].trim().to_owned());
    name.make_ascii_lowercase();
    if context.directory.is_none() && name != "cookie" {
        context.diagnostics.error_with(
            node.location,
            "a header other than `cookie` needs `documents`",
            "remove it: no other tenant is routed by headers",
        );
        return None;
    }
    let is_name = name.parse::<HeaderName>().is_ok() && name != "host";
    let value = value.filter(|value| is_name && value.parse::<HeaderValue>().is_ok());
    if value.is_none() {
        context
            .diagnostics
            .error(node.location, "expected a header other than `host`, such as \"x-canary: 1\"");
    }
    Some((name, value?))
}

pub(super) fn check_path(context: &Context<'_>, node: &Node, path: String) -> Option<String> {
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

impl Load {
    /// Returns the arrival times in order, drawn from `random`. They are the same in every run with the
    /// same seed.
    pub fn moments<'l>(&'l self, random: &'l mut dyn rand::Rng) -> impl Iterator<Item = Duration> + 'l {
        let mut at = self.from;
        std::iter::from_fn(move || {
            loop {
                at += self.arrivals.pause(random);
                if at >= self.until {
                    return None;
                }
                if self.arrivals.is_one(at, random) {
                    return Some(at);
                }
            }
        })
    }

    /// Returns the client that sends the request with this number, counted from 0. Each client uses every edge.
    pub(crate) fn client_of(&self, number: u64) -> u8 {
        // Many quiet loads would otherwise use the same few addresses at the same time.
        let first = self.name.bytes().fold(0_u16, |hash, byte| hash.wrapping_mul(31) ^ u16::from(byte));
        ((u64::from(first) + number / self.edges.len() as u64) % u64::from(self.clients)) as u8
    }

    /// Returns whether the request with this number is the only one of its user. At each edge, every fourth is, and all
    /// others belong to one regular user.
    pub(crate) fn is_of_new_user(&self, number: u64) -> bool {
        (number / self.edges.len() as u64) % 4 == 3
    }

    /// Returns the approximate maximum number of random draws, assuming the highest rate all the time.
    pub(crate) fn draws_max(&self) -> f64 {
        self.arrivals.rate_max() * self.until.saturating_sub(self.from).as_secs_f64()
    }

    /// Returns the length of the bodies of one request and its response together, in bytes.
    pub(crate) fn exchange_bytes(&self) -> u32 {
        self.body_bytes + self.response_bytes.unwrap_or(0)
    }

    /// Returns the approximate maximum of the bytes of bodies in flight, if a request takes a second.
    pub(crate) fn bytes_per_second_max(&self) -> f64 {
        let requests = self.arrivals.rate_max().min(self.in_flight_max.map_or(f64::MAX, f64::from));
        requests * f64::from(self.exchange_bytes())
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

/// Returns load and number of a request, from its path.
pub(crate) fn marked(target: &str) -> Option<(&str, u64)> {
    let (_, mark) = target.split_once(MARK)?;
    let (load, number) = mark.split_once('/')?;
    Some((load, number.parse().ok()?))
}

/// The query parameter that contains load and number of every request. It reveals whether a node has
/// logged a path.
pub(crate) const MARK: &str = "rehearsal=";

const METHODS: &[(&str, &Method)] = &[
    ("GET", &Method::GET),
    ("HEAD", &Method::HEAD),
    ("POST", &Method::POST),
    ("PUT", &Method::PUT),
    ("DELETE", &Method::DELETE),
    ("PATCH", &Method::PATCH),
];
/// Characters that are allowed in path and query besides letters and digits (RFC 3986).
const URI_SIGNS: &[u8] = b"-._~!$&'()*+,;=:@/?%";
/// Maximum length of the body of a request or a response.
pub(crate) const BODY_BYTES_MAX: u32 = 64 << 20;
const HEADERS_MAX: usize = 32;
const IN_FLIGHT_MAX: i64 = 100_000;
const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_mins(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::{Purpose, generator};
    use crate::testing::{is_valid, ms, scenario};

    fn moments(changes: &[&str], seed: u64) -> Vec<Duration> {
        scenario(changes).loads[0].moments(&mut generator(seed, Purpose::Load, &[0])).collect()
    }

    #[test]
    fn load_sends_random_get_requests_all_the_time_by_default() {
        let load = scenario(&[]).loads.remove(0);
        assert_eq!((load.method, &*load.path, load.body_bytes), (Method::GET, "/", 0));
        assert_eq!(
            (load.from, load.until, load.country, load.tries_others),
            (ms(0), ms(100_000), None, false)
        );
        assert_eq!(load.arrivals, Arrivals::Poisson { per_second: 10.0 });
    }

    #[test]
    fn each_client_uses_all_three_edges_in_turn() {
        let load = scenario(&["load.web.clients = 2"]).loads.remove(0);
        let is_first = [2, 3, 5, 6].map(|number| load.client_of(number) == load.client_of(0));
        assert_eq!(is_first, [true, false, false, true]);
    }

    #[test]
    fn only_cookies_need_no_documents() {
        let sending = |header| is_valid(&[&format!("load.web.headers = ['{header}']")]);
        assert_eq!(["Cookie: session=1", "x-canary: 1"].map(sending), [true, false]);
    }

    #[test]
    fn responses_have_up_to_64_mib() {
        let sized = |bytes: u32| {
            is_valid(&["load.web.per_second = 1", &format!("load.web.response_bytes = {bytes}")])
        };
        assert_eq!([0, 64 << 20, (64 << 20) + 1].map(sized), [true, true, false]);
        assert_eq!(scenario(&[]).loads[0].response_bytes, None);
    }

    #[test]
    fn limit_of_requests_in_flight_is_optional_and_not_zero() {
        assert_eq!(scenario(&[]).loads[0].in_flight_max, None);
        assert_eq!(scenario(&["load.web.in_flight_max = 8"]).loads[0].in_flight_max, Some(8));
        assert!(!is_valid(&["load.web.in_flight_max = 0"]));
    }

    #[test]
    fn load_ends_with_the_scenario_at_the_latest() {
        assert_eq!(scenario(&["load.web.until = '1h'"]).loads[0].until, ms(100_000));
    }

    #[test]
    fn clients_wait_from_a_millisecond_to_five_minutes() {
        let waiting = |timeout| is_valid(&[&format!("load.web.timeout = '{timeout}'")]);
        assert_eq!(["0s", "1ms", "5m", "301s"].map(waiting), [false, true, true, false]);
    }

    #[test]
    fn constant_arrivals_are_evenly_spaced_and_end_before_until() {
        let changes = [
            "load.web.arrivals = 'constant'",
            "load.web.per_second = 4",
            "load.web.from = '2s'",
            "load.web.until = '3s'",
        ];
        assert_eq!(moments(&changes, 1), [2_250, 2_500, 2_750].map(ms));
    }

    #[test]
    fn random_arrivals_have_the_rate_and_depend_only_on_the_seed() {
        let first = moments(&[], 1);
        // The standard deviation of 1,000 arrivals is 32.
        assert!((870..1_130).contains(&first.len()), "{}", first.len());
        assert_eq!(first, moments(&[], 1));
        assert_ne!(first, moments(&[], 2));
    }
}
