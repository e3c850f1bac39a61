//! Reads the totals of a month, and adds up those of several nodes.

use std::collections::BTreeMap;

use graticule_node_api::{ModelTotal, Usage, UsageTotals};
use graticule_node_base::cost::Cost;
use graticule_node_policy::policy::{Life, TenantId};
use graticule_node_telemetry::usage::{Amounts, ModelAmounts, ModelKey};
use redb::{ReadableDatabase, ReadableTable};

use super::format::{self, TOTALS, TotalNames};
use super::{UsageError, UsageStore};

/// Which totals are read, and what keeps them apart.
#[derive(Debug, Clone)]
pub struct Selection {
    /// `None` for all tenants.
    pub tenant: Option<TenantId>,
    /// `None` for all lives of that tenant.
    pub life: Option<Life>,
    pub by_plan: bool,
    pub has_consumers: bool,
}

impl UsageStore {
    /// Returns the totals of a month such as `2026-12` under all plans, of all tenants or of all lives of one id.
    pub fn totals(&self, month: &str, tenant: Option<&TenantId>) -> Result<UsageTotals, UsageError> {
        let selection =
            Selection { tenant: tenant.cloned(), life: None, by_plan: false, has_consumers: true };
        self.select_totals(month, &selection)
    }

    /// Returns some totals of a month.
    pub fn select_totals(&self, month: &str, selection: &Selection) -> Result<UsageTotals, UsageError> {
        let prefixes = match (&selection.tenant, &selection.life) {
            (Some(tenant), Some(life)) => vec![format!("{month}/{}/", format::tenant_key(tenant, life))],
            (Some(tenant), None) => vec![format!("{month}/{tenant}/"), format!("{month}/{tenant}@")],
            (None, _) => vec![format!("{month}/")],
        };
        let table = self.database.begin_read()?.open_table(TOTALS)?;
        let mut sums = BTreeMap::<TotalNames, Amounts>::new();
        let mut truncated = false;
        for prefix in prefixes {
            for entry in table.range(prefix.as_str()..)? {
                let (key, amounts) = entry?;
                if !key.value().starts_with(&prefix) {
                    break;
                }
                if sums.len() == TOTALS_MAX {
                    truncated = true;
                    break;
                }
                let mut names = TotalNames::of(key.value());
                if !selection.by_plan {
                    names.plan = None;
                }
                if !selection.has_consumers {
                    names.consumer = None;
                }
                *sums.entry(names).or_default() += format::decode::<Amounts>(amounts.value())?;
            }
        }
        Ok(UsageTotals { month: month.to_owned(), truncated, unexported: self.unexported, ..listed(sums) })
    }
}

/// Adds up the totals of several nodes, in the order of tenants, consumers and plans.
pub fn add_up(parts: Vec<UsageTotals>) -> UsageTotals {
    let mut sums = BTreeMap::<TotalNames, Amounts>::new();
    let mut month = String::new();
    let mut truncated = false;
    let mut unexported: u64 = 0;
    for part in parts {
        month = part.month;
        truncated |= part.truncated;
        unexported = unexported.saturating_add(part.unexported);
        for Usage { tenant, life, plan, consumer, requests, bytes_up, bytes_down, cache_hits } in part.totals
        {
            *sums.entry(TotalNames { tenant, life, consumer, plan, model: None }).or_default() +=
                Amounts { requests, bytes_up, bytes_down, cache_hits, model: ModelAmounts::NONE };
        }
        for ModelTotal { tenant, life, plan, consumer, usage } in part.models {
            let model = Some(ModelKey { provider: usage.provider, model: usage.model });
            sums.entry(TotalNames { tenant, life, consumer, plan, model }).or_default().model +=
                ModelAmounts {
                    requests: usage.model_requests,
                    input_tokens: usage.input_tokens,
                    cached_input_tokens: usage.cached_input_tokens,
                    cache_write_tokens: usage.cache_write_tokens,
                    output_tokens: usage.output_tokens,
                    estimated_requests: usage.estimated_requests,
                    cost_billionths: usage.cost.and_then(|cost| cost.parse::<Cost>().ok()).map(|cost| cost.0),
                };
        }
    }
    UsageTotals { month, truncated, unexported, ..listed(sums) }
}

fn listed(sums: BTreeMap<TotalNames, Amounts>) -> UsageTotals {
    let mut totals = UsageTotals {
        month: String::new(),
        totals: Vec::new(),
        models: Vec::new(),
        truncated: false,
        unexported: 0,
    };
    for (names, amounts) in sums {
        format::push_total(&mut totals, names, amounts);
    }
    totals
}

/// The maximum number of totals in a response.
const TOTALS_MAX: usize = 100_000;
