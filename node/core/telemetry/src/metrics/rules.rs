//! Counts requests by the labels of their content rules.

use std::sync::Arc;

use graticule_node_base::outcome::{Class, Outcome, Role};
use graticule_node_policy::policy::Labels;
use graticule_node_routing::request_counters::DURATION_BOUNDS_MS;

use super::bounded_series::{BoundedSeries, Counts};
use super::{Exposition, Kind, TenantSeries};

/// The requests of rules with `labels` since the start of the node.
pub type RuleSeries = BoundedSeries<Arc<Labels>, RuleRequests>;

/// Numbers and durations of finished requests.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleRequests([RoleRequests; Role::ALL.len()]);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct RoleRequests {
    classes: [u64; Class::ALL.len()],
    durations: [u64; DURATION_BOUNDS_MS.len() + 1],
    duration_us: u64,
}

impl RuleRequests {
    pub fn count(&mut self, outcome: &Outcome) {
        let class = Class::of(outcome.status);
        let duration = if class == Class::Switched { outcome.latency() } else { outcome.total };
        let duration_us = duration.as_micros() as u64;
        let requests = &mut self.0[outcome.role as usize];
        requests.classes[class as usize] += 1;
        requests.durations[DURATION_BOUNDS_MS.partition_point(|bound| bound * 1_000 < duration_us)] += 1;
        requests.duration_us += duration_us;
    }
}

impl Counts for RuleRequests {
    fn add(&mut self, more: &Self) {
        for (own, more) in self.0.iter_mut().zip(&more.0) {
            let sums = own.classes.iter_mut().chain(&mut own.durations);
            sums.zip(more.classes.iter().chain(&more.durations)).for_each(|(sum, more)| *sum += more);
            own.duration_us += more.duration_us;
        }
    }
}

impl RuleSeries {
    /// Adds the metric families, unless no rule with labels has had a request.
    pub fn write(&self, page: &mut Exposition) {
        if self.is_unused() {
            return;
        }
        let unlabelled = Arc::new(Labels::default());
        let mut series = Vec::new();
        for (tenant, labels, by_role) in
            self.admitted().chain([(TenantSeries::OTHER, &unlabelled, &self.rest)])
        {
            let [namespace, ingress, route, service] = labels.pairs();
            for (role, requests) in Role::ALL.into_iter().zip(&by_role.0) {
                if *requests != RoleRequests::default() {
                    series.push((
                        [("tenant", tenant), namespace, ingress, route, service, ("role", role.into_str())],
                        requests,
                    ));
                }
            }
        }
        let help = "Finished requests of routing rules with labels, by status class.";
        page.counters("graticule_rule_requests_total", help);
        for (labels, requests) in &series {
            // Zeros are written too: `increase()` misses the value with which a series begins.
            for (class, count) in Class::ALL.into_iter().zip(requests.classes) {
                page.sample(&[&labels[..], &[("class", class.label())][..]].concat(), count as f64);
            }
        }
        let help = "Time from a request's head to the end of its response, for routing rules with labels.";
        page.family("graticule_rule_request_duration_seconds", Kind::Histogram, help);
        for (labels, requests) in &series {
            page.histogram(labels, &DURATION_BOUNDS_MS, &requests.durations, requests.duration_us);
        }
    }
}
