//! Counts requests by the operation of an API, with a limited number of labels.

use std::sync::Arc;

use graticule_node_base::outcome::{Class, Role};
use graticule_node_base::validation_outcome::ValidationResult;

use super::bounded_series::{BoundedSeries, Counts};
use super::{Exposition, TenantSeries};

/// Numbers of finished requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OperationRequests {
    by_class: [[u64; Class::ALL.len()]; Role::ALL.len()],
    by_result: [u64; ValidationResult::ALL.len()],
}

impl OperationRequests {
    pub fn count(&mut self, role: Role, class: Class, validation: Option<ValidationResult>) {
        self.by_class[role as usize][class as usize] += 1;
        if let Some(result) = validation {
            self.by_result[result as usize] += 1;
        }
    }
}

impl Counts for OperationRequests {
    fn add(&mut self, more: &Self) {
        let sums = self.by_class.iter_mut().flatten().chain(&mut self.by_result);
        sums.zip(more.by_class.iter().flatten().chain(&more.by_result)).for_each(|(sum, more)| *sum += more);
    }
}

/// An operation of one of a tenant's APIs.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct OperationLabel {
    pub api: Box<str>,
    /// `None` for the requests that match no operation.
    pub operation: Option<Arc<str>>,
}

/// The requests to APIs since the start of the node.
pub type OperationSeries = BoundedSeries<OperationLabel, OperationRequests>;

impl OperationSeries {
    /// Adds the metric families, unless no API has had a request.
    pub fn write(&self, page: &mut Exposition) {
        if self.is_unused() {
            return;
        }
        let help = "Finished requests to APIs with a description, by operation and status class.";
        page.counters("graticule_operation_requests_total", help);
        for ([tenant, api, operation], requests) in self.labelled() {
            for (role, counts) in Role::ALL.into_iter().zip(requests.by_class) {
                for (class, count) in Class::ALL.into_iter().zip(counts).filter(|(_, count)| *count > 0) {
                    let labels =
                        [tenant, api, operation, ("role", role.into_str()), ("class", class.label())];
                    page.sample(&labels, count as f64);
                }
            }
        }
        let help = "Requests by operation and the result of their validation.";
        page.counters("graticule_validation_requests_total", help);
        for ([tenant, api, operation], requests) in self.labelled() {
            let counts = ValidationResult::ALL.into_iter().zip(requests.by_result);
            for (result, count) in counts.filter(|(_, count)| *count > 0) {
                page.sample(&[tenant, api, operation, ("result", result.into_str())], count as f64);
            }
        }
    }

    fn labelled(&self) -> impl Iterator<Item = ([(&'static str, &str); 3], &OperationRequests)> {
        let own = self.admitted().map(|(tenant, label, requests)| {
            ([tenant, &*label.api, label.operation.as_deref().unwrap_or(UNKNOWN)], requests)
        });
        own.chain([([TenantSeries::OTHER; 3], &self.rest)]).map(|([tenant, api, operation], requests)| {
            ([("tenant", tenant), ("api", api), ("operation", operation)], requests)
        })
    }
}

const UNKNOWN: &str = "(unknown)";

#[cfg(test)]
mod tests {
    use graticule_node_atomics::Moment;

    use super::*;
    use crate::metrics::bounded_series::{IDLE_MAX, LABELS_MAX};

    fn add(series: &mut OperationSeries, tenant: &str, life: &str, operation: usize) {
        let mut requests = OperationRequests::default();
        requests.count(Role::Serving, Class::ClientError, Some(ValidationResult::Blocked));
        let label = OperationLabel { api: "orders".into(), operation: Some(operation.to_string().into()) };
        series.add(tenant.parse().unwrap(), life.parse().unwrap(), Some(label), &requests, Moment::default());
    }

    #[test]
    fn tenant_leaves_labels_for_others() {
        let mut series = OperationSeries::default();
        for tenant in ["acme", "globex"] {
            for operation in 0..LABELS_MAX {
                add(&mut series, tenant, "first", operation);
            }
        }
        let counts =
            ["acme", "globex"].map(|id| series.admitted().filter(|(tenant, ..)| *tenant == id).count());
        assert_eq!(counts, [500, 250]);
        assert_eq!(series.rest.by_result[ValidationResult::Blocked as usize], 1_250);
        series.expire(Moment::default() + IDLE_MAX);
        assert_eq!((series.labels, series.tenants.len()), (0, 0));
    }

    #[test]
    fn successor_inherits_no_operation() {
        let mut series = OperationSeries::default();
        add(&mut series, "acme", "first", 1);
        add(&mut series, "acme", "2", 2);
        let operations: Vec<_> = series.labelled().map(|([.., (_, operation)], _)| operation).collect();
        assert_eq!(operations, ["2", TenantSeries::OTHER]);
    }
}
