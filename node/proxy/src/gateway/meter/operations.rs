//! One worker's counts of requests by operation, since its last flush.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_atomics::Moment;
use graticule_node_policy::policy::{Inherited, Life, OpenApi, Tenant, TenantId};
use graticule_node_telemetry_core::metrics::{OperationLabel, OperationRequests, OperationSeries};

use crate::gateway::api_record::ApiRecord;

/// Has at most one entry for each request between two flushes.
#[derive(Debug, Default)]
pub(super) struct OperationCounters(BTreeMap<Key, Counter>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// The address of the API, which its counter keeps from being reused.
    api: usize,
    operation: Option<usize>,
    is_named: bool,
    tenant: TenantId,
    life: Life,
}

#[derive(Debug)]
struct Counter {
    api: Inherited<OpenApi>,
    operation: Option<Arc<str>>,
    requests: OperationRequests,
}

impl OperationCounters {
    /// `is_named` says whether this node may record what the request was for.
    pub(super) fn of(&mut self, tenant: &Tenant, call: &ApiRecord, is_named: bool) -> &mut OperationRequests {
        let key = Key {
            api: Arc::as_ptr(&call.api).addr(),
            operation: call.operation,
            is_named,
            tenant: tenant.id.clone(),
            life: tenant.life.clone(),
        };
        let counter = self.0.entry(key).or_insert_with(|| Counter {
            api: Arc::clone(&call.api),
            operation: call.operation_name().cloned(),
            requests: OperationRequests::default(),
        });
        &mut counter.requests
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add_to(self, series: &mut OperationSeries, now: Moment) {
        for (key, Counter { api, operation, requests }) in self.0 {
            let label = key.is_named.then(|| OperationLabel { api: api.table.name.clone(), operation });
            series.add(key.tenant, key.life, label, &requests, now);
        }
    }
}
