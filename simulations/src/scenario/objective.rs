//! Objectives: requirements for the results of requests, as observed by clients.

use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_reader::diagnostics::{Located, shortened};
use graticule_node_reader::suggestions::nearest;
use graticule_node_reader::toml_tree::Node;
use serde_json::json;

use super::context::{Context, entry};
use super::form::{Form, Kind};
use super::period::{begin, end};
use super::table::written;
use super::values::{integer, list, name_in, number, share, span, text};
use super::{Load, select};

written! {
    /// A requirement for the requests of a tenant or load in a period.
    #[derive(Debug, Clone, PartialEq)]
    pub struct Objective {
        /// Only this tenant's requests.
        pub tenant: Option<String> = name_in("tenants", "tenant").optional(),
        /// Only this load's requests.
        pub load: Option<String> = name_in("load", "load").optional().check(check_load),
        /// Only requests sent from this time on.
        pub from: Duration = begin(),
        /// Only requests sent before this time, which is after `from`.
        pub until: Duration = end(),
        /// The requirement.
        pub demand: Demand = Kind("objective"),
    }
}

written! {
    /// A requirement for a set of requests.
    #[derive(Debug, Clone, PartialEq)]
    pub enum Demand {
        /// At least this share of requests is answered by a backend with a status below 500.
        Availability as "availability" {
            /// The share.
            least: f64 = share().required("0.999"),
        },
        /// No request sent later than `within` after the start of the period fails or is slow.
        Recovery as "recovery" {
            /// The maximum time to recovery.
            within: Duration = span().required("\"1s\""),
            /// The duration above which a request counts as slow; no limit if absent.
            slower_than: Option<Duration> = span().optional(),
        },
        /// At most this share of requests is refused, and only for these reasons.
        Refusals as "refusals" {
            /// Reasons from docs/reference/refusals.md, or no-answer for requests without a response.
            only: Vec<String> = reasons().required("[\"no-compliant-region\"]"),
            /// The share.
            most: f64 = share().or("1"),
        },
        /// This share of the served requests takes at most `most`.
        Latency as "latency" {
            /// The share.
            quantile: f64 = share().or("0.99"),
            /// The maximum duration.
            most: Duration = span().required("\"200ms\""),
        },
        /// At least this share of the answered requests is served by these regions.
        Served as "served" {
            /// The regions.
            by: Vec<String> = select::regions().required("[\"region:eu-central\"]"),
            /// The share.
            least: f64 = share().or("1"),
        },
        /// On average, this many requests per second are served.
        Throughput as "throughput" {
            /// The minimum.
            least: f64 = number(0.0..=1e9).required("95"),
            /// The maximum; no limit if absent.
            most: Option<f64> = number(0.0..=1e9).optional(),
        },
        /// On average, this many bytes of bodies per second arrive at clients and backends in the period.
        Goodput as "goodput" {
            /// The minimum, in bytes per second.
            least: f64 = number(0.0..=1e12).required("1_000_000"),
        },
        /// The tenant or load has this share of the goodput of all loads in the period.
        GoodputShare as "goodput-share" {
            /// The minimum.
            least: f64 = share().required("0.4").check(check_selects_some),
            /// The maximum.
            most: f64 = share().or("1"),
        },
        /// No queue of a link with limited bandwidth drops more than this share of its packets in the period.
        QueueDrops as "queue-drops" {
            /// The share.
            most: f64 = share().required("0.02").check(check_selects_all),
        },
        /// This many detours are in use at some time of the period. Each direction between two nodes counts, and counts
        /// again whenever it takes a detour anew.
        Detours as "detours" {
            /// Only the detours through these nodes count; all if absent.
            via: Vec<String> = select::nodes().optional(),
            /// The minimum.
            least: u32 = integer(0..=1_000_000).required("2").check(check_is_about_tunnels),
            /// The maximum; no limit if absent.
            most: Option<u32> = integer::<u32>(0..=1_000_000).optional(),
        },
    }
}

impl Objective {
    /// Returns whether it applies to the requests of a load.
    pub(crate) fn selects(&self, load: &Load) -> bool {
        self.tenant.as_ref().is_none_or(|tenant| *tenant == load.tenant)
            && self.load.as_ref().is_none_or(|name| *name == load.name)
    }
}

impl Demand {
    /// Returns whether it is about what crosses the network during the period, and not about the results
    /// of the requests that are sent in it.
    pub(crate) fn is_about_traffic(&self) -> bool {
        matches!(
            self,
            Self::Goodput { .. } | Self::GoodputShare { .. } | Self::QueueDrops { .. } | Self::Detours { .. }
        )
    }
}

/// Reports a share of all loads, which is always 1.
fn check_selects_some(context: &Context<'_>, objective: &Node, _least: &Located<f64>) {
    if entry(objective, "tenant").or(entry(objective, "load")).is_none() {
        let message = "all loads together always have the whole goodput";
        context.diagnostics.error_with(objective.location, message, "add `tenant` or `load`");
    }
}

/// Reports a selection of requests in an objective about packets.
fn check_selects_all(context: &Context<'_>, objective: &Node, _most: &Located<f64>) {
    report_selections(context, objective, "a queue drops the packets of all tenants and loads alike");
}

fn check_is_about_tunnels(context: &Context<'_>, objective: &Node, _least: &Located<u32>) {
    report_selections(context, objective, "a detour carries the requests of all tenants and loads alike");
}

fn report_selections(context: &Context<'_>, objective: &Node, message: &str) {
    for selection in ["tenant", "load"].into_iter().filter_map(|key| entry(objective, key)) {
        context.diagnostics.error_with(selection.location, message, format!("leave `{}` out", selection.key));
    }
}

/// Reports an objective that applies to no request, because its load belongs to another tenant.
fn check_load(context: &Context<'_>, objective: &Node, name: &Located<Option<String>>) {
    let tenant = entry(objective, "tenant").and_then(|entry| entry.node.as_text());
    let tenant = tenant.filter(|tenant| context.names("tenants").any(|name| name == *tenant));
    let load = context.loads.iter().find(|load| Some(&load.name) == name.value.as_ref());
    if let (Some(tenant), Some(Load { name: load, tenant: load_tenant, .. })) = (tenant, load)
        && load_tenant != tenant
    {
        let message = format!("the load `{load}` is of the tenant `{load_tenant}`, not of `{tenant}`");
        context.diagnostics.error_with(name.location, message, "leave `tenant` out");
    }
}

/// Reasons from docs/reference/refusals.md, or `no-answer`.
fn reasons() -> Form<Vec<String>> {
    let known = || Reason::ALL.iter().map(|reason| reason.row().label).chain([NO_ANSWER]);
    let reason = text().then(move |context, node, written| {
        if known().any(|known| known == written) {
            return Some(written);
        }
        let help = match nearest(&written, known()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("docs/reference/refusals.md lists them; besides, there is `{NO_ANSWER}`"),
        };
        context.diagnostics.error_with(
            node.location,
            format!("unknown reason `{}`", shortened(&written)),
            help,
        );
        None
    });
    let reason = Form::new(move || json!({ "enum": known().collect::<Vec<_>>() }), reason.read);
    list(REASONS_MAX, reason).then(|_, _, reasons| Some(reasons.into_iter().map(|at| at.value).collect()))
}

/// The result of requests without a response.
const NO_ANSWER: &str = "no-answer";
const REASONS_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_error, ms, scenario};

    fn demand(keys: &str) -> Demand {
        scenario(&[&format!("objective = [{{ {keys} }}]")]).objectives.remove(0).demand
    }

    #[test]
    fn optional_keys_of_objectives_have_defaults() {
        assert_eq!(demand("kind = 'latency', most = '1ms'"), Demand::Latency { quantile: 0.99, most: ms(1) });
        assert_eq!(
            demand("kind = 'served', by = ['eu-2']"),
            Demand::Served { by: vec!["eu".to_owned()], least: 1.0 }
        );
        assert_eq!(demand("kind = 'throughput', least = 5"), Demand::Throughput { least: 5.0, most: None });
    }

    #[test]
    fn each_kind_requires_its_limit() {
        for (kind, key) in [
            ("availability", "least"),
            ("recovery", "within"),
            ("refusals", "only"),
            ("latency", "most"),
            ("served", "by"),
            ("throughput", "least"),
            ("goodput", "least"),
            ("goodput-share", "least"),
            ("queue-drops", "most"),
            ("detours", "least"),
        ] {
            assert_error(&[&format!("objective = [{{ kind = '{kind}' }}]")], &format!("missing key `{key}`"));
        }
    }

    #[test]
    fn share_of_goodput_needs_a_tenant_or_a_load() {
        let share = "kind = 'goodput-share', least = 0.4";
        assert_error(&[&format!("objective = [{{ {share} }}]")], "add `tenant` or `load`");
        for selection in ["tenant = 'shop'", "load = 'web'"] {
            assert_eq!(
                demand(&format!("{share}, {selection}")),
                Demand::GoodputShare { least: 0.4, most: 1.0 }
            );
        }
    }

    #[test]
    fn drops_of_queues_belong_to_no_tenant_or_load() {
        let drops =
            |selection: &str| format!("objective = [{{ kind = 'queue-drops', most = 0.1, {selection} }}]");
        assert_error(&[&drops("tenant = 'shop'")], "leave `tenant` out");
        assert_error(&[&drops("load = 'web'")], "leave `load` out");
    }
}
