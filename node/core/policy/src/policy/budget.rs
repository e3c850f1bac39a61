//! Budgets: limits for the rate, the concurrency or the number of a tenant's requests, or for their tokens and cost.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use graticule_node_atomics::{Quota, Rate};
use graticule_node_base::calendar::{ChangedWindow, Period, Schedule, Window};
use graticule_node_base::cost::Cost;
use graticule_node_base::network_set::NetworkSet;
use http::Method;

use super::{ConsumerName, RequestValue};
use crate::condition::{Content, ContentCondition};
use crate::index::{Indexed, Key, Keyed, Kind};
use crate::prefix_match::PrefixMatch;

/// A limit for those requests of a tenant that match a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Budget {
    /// Its name: 1 to 63 of `a-z`, `0-9`, `-` and `_`.
    pub name: Box<str>,
    /// The requests that it counts.
    pub condition: ContentCondition,
    /// The name of the content rules whose requests it counts; `None` for all requests.
    pub rule: Option<Box<str>>,
    /// The consumer whose requests it counts; `None` for all requests.
    pub consumer: Option<ConsumerName>,
    /// The clients whose requests it does not count.
    pub except: BudgetExceptions,
    pub count: Counted,
    /// What the numbers of `limit` count.
    pub unit: BudgetUnit,
    pub limit: BudgetLimit,
    /// What names a client; `Some` exactly for [`BudgetLimit::PerValue`].
    pub value: Option<RequestValue>,
    /// Whether each node counts for itself. Strict limits and quotas never do.
    pub local: bool,
    /// For a rate without `burst`, the burst that release 0.5.0 gives it. Digests have this number, so that both releases
    /// compute the same.
    pub former_burst: Option<u32>,
    /// Whether requests beyond the limit are only counted, and not rejected.
    pub shadow: bool,
    /// Whether the responses to admitted requests say how many remain.
    pub expose: bool,
    /// What only one tenant has of a quota; `None` if there is nothing.
    pub terms: Option<Arc<QuotaTerms>>,
}

/// The top-ups of a quota, and the effect of a new billing day.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QuotaTerms {
    pub changed: Option<ChangedWindow>,
    /// Ordered by time.
    pub top_ups: Vec<TopUp>,
}

/// An amount that is added to the limit of a quota, in the window that contains `at_s`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopUp {
    /// In seconds since 1970.
    pub at_s: u64,
    pub amount: u64,
    /// The consumer whose count gets it; `None` for every count.
    pub consumer: Option<ConsumerName>,
}

/// What a budget counts. Edges charge requests; the node that calls a model charges the others.
/// `into_str` returns the keyword in documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum BudgetUnit {
    Requests,
    /// The input and output tokens of models.
    Tokens,
    /// Their [`Cost`], in billionths. Only quotas have this unit.
    Cost,
}

/// The requests that a budget counts, by the result of their authorization.
/// `into_str` returns the keyword in documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Counted {
    Authorized,
    Refused,
    All,
}

/// Clients that a budget leaves out. It is enough to be one of the consumers, or in one of the networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BudgetExceptions {
    pub consumers: BTreeSet<ConsumerName>,
    pub networks: NetworkSet,
}

/// What a budget limits, at all nodes together unless it is [local](Budget::local).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BudgetLimit {
    /// The rate of the whole tenant.
    Fleet {
        /// Rate and burst.
        quota: Quota,
        /// Whether a node without a lease rejects all requests.
        strict: bool,
    },
    /// The rate of each client address.
    PerAddress(Quota),
    /// The rate of each consumer. Anonymous clients are counted by address.
    PerConsumer(Quota),
    /// The rate of each subject of a token or certificate. Others are counted as by `PerConsumer`.
    PerSubject(Quota),
    /// The rate of each [value](Budget::value). Requests without one are counted by address.
    PerValue(Quota),
    /// The number of requests in flight.
    InFlight(u32),
    /// A quota: the number of requests in each window of a period.
    Calendar {
        limit: u64,
        period: Period,
        /// Whether each consumer has this number. Anonymous clients then count as one more consumer.
        is_per_consumer: bool,
    },
}

impl TopUp {
    /// What an id consists of. Those of payment services have capitals.
    pub const EXPECTED_ID: &str = "expected 1 to 128 letters, digits, `-`, `_` and `.`";

    pub fn is_id(text: &str) -> bool {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        (1..=128).contains(&text.len()) && text.bytes().all(is_legal)
    }
}

impl Budget {
    /// Returns whether it counts the tokens or the cost of models, and not requests.
    #[inline]
    pub fn is_for_models(&self) -> bool {
        self.unit != BudgetUnit::Requests
    }

    /// Returns the limit in words, such as `200000 tokens/m, burst 200000`.
    pub fn limit_shown(&self) -> String {
        let rate = |Quota { rate, burst }, per: &str| {
            let rate = rate.to_string();
            let rate = if self.is_for_models() { rate.replace('/', " tokens/") } else { rate };
            format!("{rate}{per}, burst {burst}")
        };
        let limit = match self.limit {
            BudgetLimit::Fleet { quota, strict } => rate(quota, "") + if strict { ", strict" } else { "" },
            BudgetLimit::PerAddress(quota) => rate(quota, " per address"),
            BudgetLimit::PerConsumer(quota) => rate(quota, " per consumer"),
            BudgetLimit::PerSubject(quota) => rate(quota, " per subject"),
            BudgetLimit::PerValue(quota) => {
                rate(quota, &self.value.as_ref().map_or_else(String::new, |value| format!(" per {value}")))
            }
            BudgetLimit::InFlight(requests) => format!("{requests} in flight"),
            BudgetLimit::Calendar { limit, period, is_per_consumer } => {
                let amount = match self.unit {
                    BudgetUnit::Requests => limit.to_string(),
                    BudgetUnit::Tokens => format!("{limit} tokens"),
                    BudgetUnit::Cost => format!("{} in cost", Cost(limit)),
                };
                let per = if is_per_consumer { " per consumer" } else { "" };
                format!("quota {amount}/{period}{per}")
            }
        };
        if self.local { limit + ", at each node" } else { limit }
    }

    /// Returns the windows of a quota.
    pub fn schedule(&self) -> Option<Schedule> {
        let BudgetLimit::Calendar { period, .. } = self.limit else { return None };
        Some(Schedule { period, changed: self.changed_window() })
    }

    /// Returns the unit and the period of a quota, such as `requests/month`. With another one, its count begins again.
    pub fn measure(&self) -> Option<String> {
        Some(format!("{}/{}", self.unit.into_str(), self.schedule()?.period.into_str()))
    }

    /// Returns all that selects a quota's count besides its name, such as `requests/month from day 15 per consumer`.
    pub fn exact_measure(&self) -> Option<String> {
        let BudgetLimit::Calendar { period, is_per_consumer, .. } = self.limit else { return None };
        let per = if is_per_consumer { "consumer" } else { "tenant" };
        Some(format!("{}/{period} per {per}", self.unit.into_str()))
    }

    /// Returns the count that gets an amount added at `at_s`: its unit, whether each consumer has one, and its window.
    pub fn count_at(&self, at_s: u64) -> Option<(BudgetUnit, bool, Window)> {
        let is_per_consumer = matches!(self.limit, BudgetLimit::Calendar { is_per_consumer: true, .. });
        Some((self.unit, is_per_consumer, self.schedule()?.counted_window(at_s)))
    }

    /// Returns whether each top-up raises the same count in `next`, the quota's next version, or has expired in both.
    pub fn keeps_top_ups_in(&self, next: Option<&Self>, now_s: u64) -> bool {
        self.top_ups().iter().all(|TopUp { at_s, consumer, .. }| {
            let count = |quota: &Self| {
                let has_it = quota.top_ups().iter().any(|own| own.at_s == *at_s && own.consumer == *consumer);
                if has_it && now_s < quota.schedule()?.window(*at_s).end_s {
                    quota.count_at(*at_s)
                } else {
                    None
                }
            };
            count(self) == next.and_then(count)
        })
    }

    /// Returns the top-ups of all windows, ordered by time.
    pub fn top_ups(&self) -> &[TopUp] {
        self.terms.as_ref().map_or(&[], |terms| &terms.top_ups)
    }

    pub(crate) fn changed_window(&self) -> Option<ChangedWindow> {
        self.terms.as_ref()?.changed
    }

    /// Returns by how much its top-ups exceed those of `other`, added up over all windows and consumers.
    pub(crate) fn top_ups_beyond(&self, other: &Self) -> u64 {
        let Some(schedule) = self.schedule() else { return 0 };
        let mut sums = BTreeMap::<_, i128>::new();
        for (budget, sign) in [(self, 1), (other, -1)] {
            for TopUp { at_s, amount, consumer } in budget.top_ups() {
                *sums.entry((consumer, schedule.window(*at_s))).or_default() += sign * i128::from(*amount);
            }
        }
        u64::try_from(sums.into_values().filter(|sum| *sum > 0).sum::<i128>()).unwrap_or(u64::MAX)
    }

    pub fn is_quota(&self) -> bool {
        matches!(self.limit, BudgetLimit::Calendar { .. })
    }

    /// Returns whether the budget counts a request. So that no spelling of a path evades it, similar
    /// paths count too, and it is enough that one of the path's `alternatives` matches.
    pub fn applies_to(&self, content: &Content<'_>, alternatives: &[String]) -> bool {
        self.covers_path(content.path, alternatives)
            && self.covers_method(content.method)
            && self.condition.matches_fields(content)
    }

    /// Returns whether the budget counts the requests of a content rule with this name.
    #[inline]
    pub fn covers_rule(&self, name: Option<&str>) -> bool {
        self.rule.as_deref().is_none_or(|only| name == Some(only))
    }

    /// Returns whether the budget counts the requests of a client, whose address may be unknown.
    #[inline]
    pub fn covers_client(&self, consumer: Option<&ConsumerName>, address: Option<IpAddr>) -> bool {
        self.consumer.as_ref().is_none_or(|only| consumer == Some(only))
            && consumer.is_none_or(|consumer| !self.except.consumers.contains(consumer))
            && address.is_none_or(|address| !self.except.networks.contains(address))
    }

    /// Many backends read methods in any case, and do the work of a `GET` for a `HEAD`.
    fn covers_method(&self, method: &Method) -> bool {
        let is = |name: &str| method.as_str().eq_ignore_ascii_case(name);
        let methods = &self.condition.methods;
        methods.is_empty()
            || methods.iter().any(|listed| is(listed.as_str()) || listed == Method::GET && is("HEAD"))
    }

    /// Returns whether the budget counts some requests for a path.
    pub fn covers_path(&self, path: &str, alternatives: &[String]) -> bool {
        let mut paths = [path].into_iter().chain(alternatives.iter().map(String::as_str));
        let prefix = self.condition.path_prefix.as_ref();
        prefix.is_none_or(|prefix| paths.any(|path| PrefixMatch::of(prefix, path).is_some()))
    }

    /// Returns whether it counts at least the requests that `other` counts.
    pub(crate) fn counts_requests_of(&self, other: &Self) -> bool {
        self.condition == other.condition
            && self.rule == other.rule
            && self.consumer == other.consumer
            && self.except.consumers.is_subset(&other.except.consumers)
            && self.except.networks.is_within(&other.except.networks)
            && (self.count == other.count || self.count == Counted::All)
    }

    /// Returns whether it rejects at least the requests that `other` rejects.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        use BudgetLimit::{Calendar, Fleet, InFlight, PerAddress, PerConsumer, PerSubject, PerValue};
        let is_lower = match (self.limit, other.limit) {
            (Fleet { quota, strict }, Fleet { quota: other, strict: other_strict }) => {
                quota.is_within(other) && (strict || !other_strict)
            }
            (PerAddress(quota), PerAddress(other))
            | (PerConsumer(quota), PerConsumer(other))
            | (PerSubject(quota), PerSubject(other)) => quota.is_within(other),
            (PerValue(quota), PerValue(other_quota)) => {
                quota.is_within(other_quota) && self.value == other.value
            }
            (InFlight(requests), InFlight(other)) => requests <= other,
            (Calendar { limit, period, is_per_consumer }, Calendar { limit: other_limit, .. }) => {
                limit <= other_limit
                    && other.limit == Calendar { limit: other_limit, period, is_per_consumer }
                    && self.changed_window() == other.changed_window()
                    && self.top_ups_beyond(other) == 0
            }
            _ => false,
        };
        let is_as_strict = !self.shadow && (!self.local || other.local);
        other.shadow || is_as_strict && self.unit == other.unit && is_lower && self.counts_requests_of(other)
    }
}

impl Keyed for Budget {
    type Summary = ();

    fn keys(&self) -> Vec<Key> {
        let rule = self.rule.iter().map(|name| Key::named(Kind::Name, name.as_bytes(), b""));
        let consumer =
            self.consumer.iter().map(|name| Key::named(Kind::Consumer, name.as_str().as_bytes(), b""));
        self.condition.keys().chain(rule).chain(consumer).collect()
    }

    fn summarize(_: &[Self]) {}
}

impl Indexed<Budget> {
    /// Returns the budgets that may count a request, with their positions, in order. `rule` names its content rule.
    #[inline]
    pub fn for_request<'b>(
        &'b self,
        content: &Content<'_>,
        alternatives: &[String],
        rule: Option<&str>,
        consumer: Option<&ConsumerName>,
    ) -> impl Iterator<Item = (usize, &'b Budget)> + Clone + use<'b> {
        self.candidates(|search| {
            search.add_content(content);
            for path in alternatives {
                search.add_path(path);
            }
            if let Some(name) = rule {
                search.add_named(Kind::Name, name.as_bytes(), b"");
            }
            if let Some(name) = consumer {
                search.add_named(Kind::Consumer, name.as_str().as_bytes(), b"");
            }
        })
    }
}

impl BudgetUnit {
    /// Returns the largest amount of a rate, and of a burst.
    pub(crate) fn rate_max(self) -> u32 {
        if self == Self::Requests { Rate::REQUESTS_MAX } else { Rate::TOKENS_MAX }
    }

    /// Returns the burst of a rate without `burst`: the amount of its period, up to a bound or the former default.
    pub(crate) fn default_burst(self, rate: Rate) -> u32 {
        rate.requests().min(DEFAULT_BURST_MAX).max(self.former_burst(rate))
    }

    /// Returns the default burst of release 0.5.0: the requests of one second, or the tokens of one minute.
    pub(crate) fn former_burst(self, rate: Rate) -> u32 {
        let seconds: u64 = if self == Self::Requests { 1 } else { 60 };
        let amount = (u64::from(rate.requests()) * seconds).div_ceil(rate.seconds().into());
        amount.min(self.rate_max().into()) as u32
    }
}

impl fmt::Display for BudgetExceptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let consumers: Vec<_> = self.consumers.iter().map(ConsumerName::as_str).collect();
        write!(f, "consumers [{}] and networks {}", consumers.join(", "), self.networks)
    }
}

impl BudgetLimit {
    /// The largest quota. JSON and structured headers represent it exactly.
    pub const QUOTA_MAX: u64 = 100_000_000_000_000;

    /// The largest quota of cost, 100 million. Structured headers represent its millionths exactly.
    pub const COST_MAX: Cost = Cost(Self::QUOTA_MAX * 1_000);

    /// Returns the quota, if each client has its own.
    pub fn per_client(self) -> Option<Quota> {
        match self {
            Self::PerAddress(quota)
            | Self::PerConsumer(quota)
            | Self::PerSubject(quota)
            | Self::PerValue(quota) => Some(quota),
            Self::Fleet { .. } | Self::InFlight(_) | Self::Calendar { .. } => None,
        }
    }

    /// Returns the rate and the burst, of the tenant or of each client.
    pub fn bucket(self) -> Option<Quota> {
        if let Self::Fleet { quota, .. } = self { Some(quota) } else { self.per_client() }
    }
}

/// The default burst is larger only for a rate that has more in one second, or more tokens in one minute.
const DEFAULT_BURST_MAX: u32 = 1_000;
