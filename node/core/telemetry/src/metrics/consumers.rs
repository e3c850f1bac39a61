//! Counts requests by consumer, with a limited number of labels.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::outcome::{Class, Role};
use graticule_node_policy::policy::{ConsumerName, Life, TenantId};

use super::{Exposition, TenantSeries};

/// Numbers of finished requests, by role and status class.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ConsumerRequests([[u64; Class::ALL.len()]; Role::ALL.len()]);

impl ConsumerRequests {
    pub fn count(&mut self, role: Role, class: Class) {
        self.0[role as usize][class as usize] += 1;
    }

    fn add(&mut self, more: &Self) {
        self.0.iter_mut().flatten().zip(more.0.iter().flatten()).for_each(|(sum, more)| *sum += more);
    }

    fn write(&self, tenant: &str, consumer: &str, page: &mut Exposition) {
        for (role, counts) in Role::ALL.into_iter().zip(self.0) {
            for (class, count) in Class::ALL.into_iter().zip(counts).filter(|(_, count)| *count > 0) {
                let role = role.into_str();
                let class = class.label();
                let labels = [("tenant", tenant), ("consumer", consumer), ("role", role), ("class", class)];
                page.sample(&labels, count as f64);
            }
        }
    }
}

/// The requests of consumers since the start of the node. Consumers get labels in the order of their
/// first requests, and those beyond the limit share one.
#[derive(Debug, Clone, Default)]
pub struct ConsumerSeries {
    labels_max: usize,
    /// The consumers with their own label.
    labelled: BTreeMap<(TenantId, ConsumerName), Labelled>,
    rest: ConsumerRequests,
}

#[derive(Debug, Clone, Default)]
struct Labelled {
    /// The life of the consumer's tenant.
    life: Life,
    requests: ConsumerRequests,
    last_request: Moment,
}

impl ConsumerSeries {
    /// Creates series for at most `labels_max` consumers with their own label.
    pub fn new(labels_max: usize) -> Self {
        Self { labels_max, ..Self::default() }
    }

    /// Adds requests of a consumer. Without a name, they count for the shared label.
    pub fn add(
        &mut self,
        tenant: TenantId,
        life: Life,
        consumer: Option<ConsumerName>,
        requests: &ConsumerRequests,
        now: Moment,
    ) {
        let has_capacity = self.labelled.len() < self.labels_max;
        let key = consumer.map(|consumer| (tenant, consumer));
        let Some(key) = key.filter(|key| has_capacity || self.labelled.contains_key(key)) else {
            return self.rest.add(requests);
        };
        let series = self.labelled.entry(key).or_default();
        if series.life != life {
            *series = Labelled { life, ..Labelled::default() };
        }
        series.requests.add(requests);
        series.last_request = now;
    }

    /// Frees the labels of consumers that have been idle for a day.
    pub fn expire(&mut self, now: Moment) {
        self.labelled.retain(|_, series| now.since(series.last_request) < IDLE_MAX);
    }

    /// Forgets the consumers of tenants that have a successor, whose rules say nothing about where their names may go.
    pub fn forget_replaced(&mut self, has_successor: impl Fn(&TenantId, &Life) -> bool) {
        self.labelled.retain(|(tenant, _), series| !has_successor(tenant, &series.life));
    }

    /// Adds the metric family, unless no consumer has sent a request.
    pub fn write(&self, page: &mut Exposition) {
        if self.labelled.is_empty() && self.rest == ConsumerRequests::default() {
            return;
        }
        let help = "Finished requests of authenticated consumers, by status class.";
        page.counters("graticule_consumer_requests_total", help);
        for ((tenant, consumer), series) in &self.labelled {
            series.requests.write(tenant.as_str(), consumer.as_str(), page);
        }
        self.rest.write(TenantSeries::OTHER, TenantSeries::OTHER, page);
    }
}

/// How long a consumer without requests keeps its label.
const IDLE_MAX: Duration = Duration::from_hours(24);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn add(series: &mut ConsumerSeries, consumer: Option<&str>, now: Moment) {
        let mut requests = ConsumerRequests::default();
        requests.count(Role::Serving, Class::ClientError);
        let consumer = consumer.map(|name| name.parse().unwrap());
        series.add("acme".parse().unwrap(), Life::UNNAMED, consumer, &requests, now);
    }

    fn samples(series: &ConsumerSeries) -> Vec<String> {
        let mut page = Exposition::default();
        series.write(&mut page);
        let text = page.text();
        let samples = text.lines().filter_map(|line| line.strip_prefix("graticule_consumer_requests_total"));
        samples.map(str::to_owned).collect()
    }

    #[test]
    fn idle_consumer_frees_its_label_for_another() {
        let mut series = ConsumerSeries::new(1);
        let start = Moment::from_millis(5);
        assert_eq!(samples(&series), [""; 0]);
        for consumer in [Some("app"), Some("staff"), None, Some("app")] {
            add(&mut series, consumer, start);
        }
        let other = r#"{tenant="(other)",consumer="(other)",role="serving",class="4xx"} 2"#;
        series.expire(start + IDLE_MAX / 2);
        assert_eq!(
            samples(&series),
            [r#"{tenant="acme",consumer="app",role="serving",class="4xx"} 2"#, other]
        );
        series.expire(start + IDLE_MAX);
        add(&mut series, Some("staff"), start + IDLE_MAX);
        assert_eq!(
            samples(&series),
            [r#"{tenant="acme",consumer="staff",role="serving",class="4xx"} 1"#, other]
        );
    }

    #[test]
    fn successor_inherits_neither_names_nor_counts() {
        let mut series = ConsumerSeries::new(9);
        for consumer in ["app", "app", "clinic"] {
            add(&mut series, Some(consumer), Moment::default());
        }
        let second = Life::from_number(1 << 20);
        let mut requests = ConsumerRequests::default();
        requests.count(Role::Serving, Class::ClientError);
        series.add("acme".parse().unwrap(), second.clone(), "app".parse().ok(), &requests, Moment::default());
        series.forget_replaced(|_, life| *life != second);
        assert_eq!(samples(&series), [r#"{tenant="acme",consumer="app",role="serving",class="4xx"} 1"#]);
    }

    proptest! {
        #[test]
        fn series_are_bounded_and_sum_to_all_requests(
            labels_max in 0usize..6,
            consumers in prop::collection::vec(prop::option::of("[a-j]"), 0..60),
        ) {
            let mut series = ConsumerSeries::new(labels_max);
            for consumer in &consumers {
                add(&mut series, consumer.as_deref(), Moment::default());
            }
            let samples = samples(&series);
            let values = samples.iter().map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap());
            prop_assert_eq!(values.sum::<usize>(), consumers.len());
            prop_assert!(samples.len() <= labels_max + 1);
        }
    }
}
