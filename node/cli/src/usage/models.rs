//! The usage of models as numbers and as rows.

use graticule_node_api::{ModelTotal, ModelUsage};
use graticule_node_base::cost::Cost;

use super::{csv, plan_cell, tenant_label};
use crate::output::table;

/// The numbers of a [`ModelUsage`] in the order of its fields. The cost is in billionths, and 0 without a price.
pub(super) type Numbers = [u64; 7];

pub(super) fn numbers(usage: &ModelUsage) -> Numbers {
    let cost: Option<Cost> = usage.cost.as_ref().and_then(|cost| cost.parse().ok());
    [
        usage.model_requests,
        usage.input_tokens,
        usage.cached_input_tokens,
        usage.cache_write_tokens,
        usage.output_tokens,
        usage.estimated_requests,
        cost.unwrap_or_default().0,
    ]
}

/// Replaces the numbers. A usage without a cost gets none.
pub(super) fn set_numbers(usage: &mut ModelUsage, numbers: Numbers) {
    let billionths;
    [
        usage.model_requests,
        usage.input_tokens,
        usage.cached_input_tokens,
        usage.cache_write_tokens,
        usage.output_tokens,
        usage.estimated_requests,
        billionths,
    ] = numbers;
    if let Some(cost) = &mut usage.cost {
        *cost = Cost(billionths).to_string();
    }
}

/// Returns the fields of a row: provider, model and numbers. A missing cost is empty.
pub(super) fn fields(usage: &ModelUsage) -> Vec<String> {
    let [counts @ .., _] = numbers(usage);
    let names = [usage.provider.clone(), usage.model.clone()];
    names
        .into_iter()
        .chain(counts.map(|count| count.to_string()))
        .chain([usage.cost.clone().unwrap_or_default()])
        .collect()
}

/// Reads the [`fields`] that follow provider and model.
pub(super) fn read_numbers(fields: &[&str]) -> Option<Numbers> {
    let (cost, counts) = fields.split_last()?;
    let cost = if cost.is_empty() { Cost(0) } else { cost.parse().ok()? };
    let numbers: Option<Vec<u64>> =
        counts.iter().map(|count| count.parse().ok()).chain([Some(cost.0)]).collect();
    numbers?.try_into().ok()
}

pub(super) fn totals_table(totals: &[ModelTotal], by_plan: bool) -> String {
    let row = |total: &ModelTotal| {
        let names = [
            tenant_label(&total.tenant, total.life.as_deref()),
            total.consumer.clone().unwrap_or_else(|| "(anonymous)".to_owned()),
        ];
        let fields = fields(&total.usage)
            .into_iter()
            .map(|field| if field.is_empty() { "-".to_owned() } else { field });
        names.into_iter().chain(fields).chain(plan_cell(by_plan, total.plan.as_deref())).collect()
    };
    let rows: Vec<Vec<_>> = totals.iter().map(row).collect();
    let mut columns = vec![
        "TENANT",
        "CONSUMER",
        "PROVIDER",
        "MODEL",
        "REQUESTS",
        "INPUT",
        "CACHED",
        "CACHE WRITE",
        "OUTPUT",
        "ESTIMATED",
        "COST",
    ];
    columns.extend(by_plan.then_some("PLAN"));
    table(&columns, &rows)
}

pub(super) fn totals_csv(month: &str, totals: &[ModelTotal], by_plan: bool) -> String {
    let mut text = [TOTALS_HEADER, if by_plan { ",plan" } else { "" }, csv::LINE_END].concat();
    for total in totals {
        let fields = fields(&total.usage);
        let tenant = tenant_label(&total.tenant, total.life.as_deref());
        let mut row = vec![month, &tenant, total.consumer.as_deref().unwrap_or_default()];
        row.extend(fields.iter().map(String::as_str));
        row.extend(by_plan.then(|| total.plan.as_deref().unwrap_or_default()));
        text.push_str(&csv::row(&row));
    }
    text
}

const TOTALS_HEADER: &str = "month,tenant,consumer,provider,model,model_requests,input_tokens,cached_input_tokens,\
                             cache_write_tokens,output_tokens,estimated_requests,cost";

#[cfg(test)]
mod tests {
    use graticule_node_api::UsageTotals;
    use graticule_node_usage::store::add_up;

    use super::*;

    #[test]
    fn costs_of_nodes_add_up_exactly_and_a_model_without_a_price_has_none() {
        let total = |(model, cost): (&str, Option<&str>)| {
            let usage = ModelUsage {
                provider: "eu".to_owned(),
                model: model.to_owned(),
                model_requests: 1,
                input_tokens: 20,
                cached_input_tokens: 3,
                cache_write_tokens: 4,
                output_tokens: 5,
                estimated_requests: 0,
                cost: cost.map(str::to_owned),
            };
            ModelTotal { tenant: "acme".to_owned(), life: None, plan: None, consumer: None, usage }
        };
        let models = [("a", None), ("@b", None), ("a", Some("0.1")), ("a", Some("0.2"))].map(total).to_vec();
        let part = UsageTotals { models, ..UsageTotals::default() };
        let text = totals_csv("2026-12", &add_up(vec![part]).models, false);
        let rows: Vec<_> = text.lines().skip(1).collect();
        assert_eq!(rows, ["2026-12,acme,,eu,'@b,1,20,3,4,5,0,", "2026-12,acme,,eu,a,3,60,9,12,15,0,0.3"]);
    }
}
