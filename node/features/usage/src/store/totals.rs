//! Reads the totals of a month, and adds up those of several nodes.

use std::collections::BTreeMap;

use graticule_node_api::{ModelTotal, Usage, UsageTotals};
use graticule_node_base::cost::Cost;
use graticule_node_policy::policy::{Life, TenantId};
use graticule_node_usage_core::{Amounts, ModelAmounts, ModelKey};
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
        let table = self.database.begin_read()?.open_table(TOTALS)?;
        let totals = select(month, selection, &|first, visit| {
            for entry in table.range(first..)? {
                let (key, amounts) = entry?;
                if !visit(key.value(), amounts.value())? {
                    break;
                }
            }
            Ok(())
        })?;
        Ok(UsageTotals { unexported: self.unexported, ..totals })
    }
}

/// Like [`UsageStore::select_totals`], for the [rows](super::UsageRow) of another store.
pub fn select_archived(
    rows: &BTreeMap<String, Vec<u8>>,
    month: &str,
    selection: &Selection,
) -> Result<UsageTotals, UsageError> {
    select(month, selection, &|first, visit| {
        for (key, amounts) in rows.range(first.to_owned()..) {
            if !visit(key, amounts)? {
                break;
            }
        }
        Ok(())
    })
}

/// Visits the totals from a key on, until the visitor returns `false`.
type Scan<'s> = &'s dyn Fn(&str, Visitor<'_>) -> Result<(), UsageError>;
type Visitor<'v> = &'v mut dyn FnMut(&str, &[u8]) -> Result<bool, UsageError>;

fn select(month: &str, selection: &Selection, scan: Scan<'_>) -> Result<UsageTotals, UsageError> {
    let mut sums = read_totals(month, selection, scan)?;
    let mut truncated = sums.len() > TOTALS_MAX;
    if selection.by_plan {
        // What no plan accounts for was used without one, or recorded by an earlier release.
        for (names, amounts) in read_totals(&format!("{month}+"), selection, scan)? {
            if let Some(rest) = sums.get_mut(&TotalNames { plan: None, ..names.clone() }) {
                *rest = without(*rest, amounts);
            }
            sums.insert(names, amounts);
        }
        sums.retain(|_, rest| {
            [rest.requests, rest.bytes_up, rest.bytes_down, rest.cache_hits, rest.model.requests] != [0; 5]
        });
        truncated |= sums.len() > TOTALS_MAX;
    }
    while sums.len() > TOTALS_MAX {
        sums.pop_last();
    }
    Ok(UsageTotals { month: month.to_owned(), truncated, ..listed(sums) })
}

/// Reads the totals whose keys have this first segment, and at most one more than a response can have.
fn read_totals(
    segment: &str,
    selection: &Selection,
    scan: Scan<'_>,
) -> Result<BTreeMap<TotalNames, Amounts>, UsageError> {
    let prefixes = match (&selection.tenant, &selection.life) {
        (Some(tenant), Some(life)) => vec![format!("{segment}/{}/", format::tenant_key(tenant, life))],
        (Some(tenant), None) => vec![format!("{segment}/{tenant}/"), format!("{segment}/{tenant}@")],
        (None, _) => vec![format!("{segment}/")],
    };
    let mut sums = BTreeMap::<TotalNames, Amounts>::new();
    for prefix in prefixes {
        scan(&prefix, &mut |key, amounts| {
            if !key.starts_with(&prefix) || sums.len() > TOTALS_MAX {
                return Ok(false);
            }
            let mut names = TotalNames::of(key);
            if !selection.has_consumers {
                names.consumer = None;
            }
            *sums.entry(names).or_default() += format::decode::<Amounts>(amounts)?;
            Ok(true)
        })?;
    }
    Ok(sums)
}

fn without(all: Amounts, part: Amounts) -> Amounts {
    Amounts {
        requests: all.requests.saturating_sub(part.requests),
        bytes_up: all.bytes_up.saturating_sub(part.bytes_up),
        bytes_down: all.bytes_down.saturating_sub(part.bytes_down),
        cache_hits: all.cache_hits.saturating_sub(part.cache_hits),
        model: ModelAmounts {
            requests: all.model.requests.saturating_sub(part.model.requests),
            input_tokens: all.model.input_tokens.saturating_sub(part.model.input_tokens),
            cached_input_tokens: all.model.cached_input_tokens.saturating_sub(part.model.cached_input_tokens),
            cache_write_tokens: all.model.cache_write_tokens.saturating_sub(part.model.cache_write_tokens),
            output_tokens: all.model.output_tokens.saturating_sub(part.model.output_tokens),
            estimated_requests: all.model.estimated_requests.saturating_sub(part.model.estimated_requests),
            cost_billionths: all
                .model
                .cost_billionths
                .map(|cost| cost.saturating_sub(part.model.cost_billionths.unwrap_or(0))),
        },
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
    let mut totals = UsageTotals::default();
    for (names, amounts) in sums {
        format::push_total(&mut totals, names, amounts);
    }
    totals
}

/// The maximum number of totals in a response.
const TOTALS_MAX: usize = 100_000;
