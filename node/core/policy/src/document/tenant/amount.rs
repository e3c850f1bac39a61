//! The size of a budget or a top-up as it is written, before its unit is known.

use std::fmt;

use graticule_node_atomics::{Quota, Rate};
use graticule_node_base::cost::Cost;
use graticule_node_base::text::is_ambiguous_number;
use graticule_node_reader::diagnostics::{Diagnostics, shortened};
use graticule_node_reader::toml_tree::{Node, Value};
use graticule_node_reader::value_readers::mismatch_with;

use crate::policy::{Budget, BudgetLimit, BudgetUnit};

/// A number in billionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Amount(pub u128);

impl Amount {
    /// Reads a number, or a string with one, which keeps the decimal places of cost exact.
    pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Self> {
        let written = match &node.value {
            Value::Float { value: number, .. } => Some(number.to_string()),
            Value::Integer(number) => number.map(|number| number.to_string()),
            _ => node.as_text().map(str::to_owned),
        };
        let amount = written.as_deref().and_then(Self::parse);
        if amount.is_none() {
            let help = comma_help(node).map(str::to_owned);
            mismatch_with(diagnostics, node, "an amount such as 5000, or \"25.50\" for cost", help);
        }
        amount
    }

    /// Reads a decimal number with up to nine places.
    pub fn parse(written: &str) -> Option<Self> {
        match written.parse::<u64>() {
            Ok(whole) => Some(Self(u128::from(whole) * ONE)),
            Err(_) => written.parse::<Cost>().ok().map(|cost| Self(cost.0.into())),
        }
    }

    /// Returns it as budgets count it; `None` if it is too large, or a fraction of a request or token.
    pub fn in_unit(self, unit: BudgetUnit) -> Option<u64> {
        let (step, max) = match unit {
            BudgetUnit::Cost => (1, BudgetLimit::COST_MAX.0),
            BudgetUnit::Requests | BudgetUnit::Tokens => (ONE, BudgetLimit::QUOTA_MAX),
        };
        let number = u64::try_from(self.0 / step).ok()?;
        (self.0.is_multiple_of(step) && number <= max).then_some(number)
    }

    /// Returns `budget` with this size; `None` if it cannot have that. A rate keeps its period. A written burst grows with
    /// it, and a default burst is that of the new rate.
    pub(super) fn as_size_of(self, budget: &Budget) -> Option<Budget> {
        let size = self.in_unit(budget.unit)?;
        let max = budget.unit.rate_max();
        let mut former_burst = budget.former_burst;
        let mut resized = |Quota { rate: old, burst }| {
            let rate = Rate::parse(&format!("{size}/{}s", old.seconds()), max).ok()?;
            let scaled =
                |burst: u32| (u64::from(burst) * size).div_ceil(old.requests().into()).min(max.into()) as u32;
            former_burst = former_burst.map(scaled);
            let burst = if former_burst.is_some() { budget.unit.default_burst(rate) } else { scaled(burst) };
            Some(Quota { rate, burst })
        };
        let limit = match budget.limit {
            BudgetLimit::Fleet { quota, strict } => BudgetLimit::Fleet { quota: resized(quota)?, strict },
            BudgetLimit::PerAddress(quota) => BudgetLimit::PerAddress(resized(quota)?),
            BudgetLimit::PerConsumer(quota) => BudgetLimit::PerConsumer(resized(quota)?),
            BudgetLimit::PerSubject(quota) => BudgetLimit::PerSubject(resized(quota)?),
            BudgetLimit::PerValue(quota) => BudgetLimit::PerValue(resized(quota)?),
            BudgetLimit::InFlight(_) => {
                (1..=IN_FLIGHT_MAX.into()).contains(&size).then_some(BudgetLimit::InFlight(size as u32))?
            }
            BudgetLimit::Calendar { period, is_per_consumer, .. } => {
                BudgetLimit::Calendar { limit: size, period, is_per_consumer }
            }
        };
        Some(Budget { limit, former_burst, ..budget.clone() })
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}.{:09}", self.0 / ONE, self.0 % ONE);
        f.write_str(text.trim_end_matches('0').trim_end_matches('.'))
    }
}

/// Reports a hazard if the amount or quota in `node` is written like `1.000`, which many people read as a thousand. `key`
/// belongs to the budget or top-up `name`.
pub(super) fn check_point(diagnostics: &Diagnostics, node: &Node, key: &str, name: &str) {
    let written = match &node.value {
        Value::Float { value, is_ambiguous: true } => format!("{value:.3}"),
        Value::Text(text) => text.split('/').next().unwrap_or_default().trim().to_owned(),
        _ => return,
    };
    if is_ambiguous_number(&written) {
        let fraction = written.trim_end_matches('0').trim_end_matches('.');
        diagnostics.hazard(
            node.location,
            format!("`{written}` as the {key} of `{}` is ambiguous", shortened(name)),
            format!("write {} or {fraction}", written.replace('.', "")),
        );
    }
}

/// Returns advice for an invalid amount or quota that has a comma.
pub(super) fn comma_help(node: &Node) -> Option<&'static str> {
    let help = "write thousands without a separator, as in 1000, and fractions with a point";
    node.as_text()?.contains(',').then_some(help)
}

pub(super) const ONE: u128 = 1_000_000_000;
pub(super) const IN_FLIGHT_MAX: u32 = 1_000_000;
