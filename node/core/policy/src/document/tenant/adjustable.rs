//! `[adjustable]` of a plan: the values that each of its tenants may have, and their bounds.

use std::collections::BTreeMap;

use graticule_node_reader::diagnostics::{Diagnostics, Located, Location};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, at_most, entries};
use graticule_node_reader::toml_tree::{Entry, Node};

use super::amount::{Amount, ONE, check_point};
use crate::policy::Budget;

/// By default, nothing is adjustable.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::document) struct Adjustable {
    pub(super) billing_day: bool,
    pub(super) cors_origins_max: u32,
    pub(super) networks_max: u32,
    pub(super) budgets: BTreeMap<String, Bounds>,
}

/// The bounds for one budget.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    location: Location,
    /// The least and the greatest size; `None` if it is fixed.
    pub(super) size: Option<[Amount; 2]>,
    /// For the sum of the top-ups in a period, or for each top-up of a quota that never renews.
    pub(super) top_up_max: Option<Amount>,
}

impl Adjustable {
    /// The maximum number of adjustable budgets.
    pub(super) const BUDGETS_MAX: usize = 32;
    /// The greatest `cors_origins_max`.
    pub(super) const ORIGINS_MAX: u32 = 100;
    /// The greatest `networks_max`.
    pub(super) const NETWORKS_MAX: u32 = 1_000;

    pub(in crate::document) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Self> {
        let table = Table::open(diagnostics, node, AdjustableKeys::KEYS)?;
        let budgets =
            at_most(diagnostics, table.or("budgets", &[][..], entries), Self::BUDGETS_MAX, "budgets");
        let named = |entry: &Entry| Some((entry.key.clone(), Bounds::read(diagnostics, entry)?));
        Some(Self {
            billing_day: AdjustableKeys::billing_day(&table),
            cors_origins_max: AdjustableKeys::cors_origins_max(&table),
            networks_max: AdjustableKeys::networks_max(&table),
            budgets: budgets.iter().filter_map(named).collect(),
        })
    }

    /// Reports the bounds that do not fit the plan's `budgets`.
    pub(in crate::document) fn check(&self, budgets: &[Budget], diagnostics: &Diagnostics) {
        for (name, Bounds { location, size, top_up_max }) in &self.budgets {
            let Some(budget) = budgets.iter().find(|budget| *budget.name == **name) else {
                diagnostics.unknown(*location, "budget", name, budgets.iter().map(|budget| &*budget.name));
                continue;
            };
            if let Some(size) = size.iter().flatten().find(|size| size.as_size_of(budget).is_none()) {
                let help = "write the number that would stand before the `/` of its rate or quota";
                diagnostics.error_with(
                    *location,
                    format!("budget `{name}` cannot have the size {size}"),
                    help,
                );
            }
            if top_up_max.is_some_and(|max| !budget.is_quota() || max.in_unit(budget.unit).is_none()) {
                let help = "only a quota can have top-ups, in amounts of its own unit";
                diagnostics.error_with(
                    *location,
                    format!("budget `{name}` cannot have this `top_up_max`"),
                    help,
                );
            }
        }
    }

    /// Returns each bound in words.
    pub(in crate::document) fn described(&self) -> Vec<String> {
        let mut all = Vec::new();
        all.extend(self.billing_day.then(|| "the billing day".to_owned()));
        for (max, what) in [(self.cors_origins_max, "CORS origins"), (self.networks_max, "networks")] {
            all.extend((max > 0).then(|| format!("up to {max} {what}")));
        }
        for (name, bounds) in &self.budgets {
            all.extend(bounds.size.map(|[min, max]| format!("budget {name} from {min} to {max}")));
            all.extend(bounds.top_up_max.map(|max| format!("top-ups of {name} up to {max}")));
        }
        all
    }
}

impl Bounds {
    fn read(diagnostics: &Diagnostics, entry: &Entry) -> Option<Self> {
        let table = Table::open(diagnostics, &entry.node, BoundKeys::KEYS)?;
        let [min, max, top_up_max] = ["min", "max", "top_up_max"].map(|key| {
            if let Some(bound) = table.entry(key) {
                check_point(diagnostics, &bound.node, key, &entry.key);
            }
            table.optional(key, Amount::read)
        });
        let size = match (min, max) {
            (Some(min), Some(max)) if min.value > max.value => {
                diagnostics.error(min.location, "`min` is greater than `max`");
                None
            }
            (Some(Located { location, .. }), None) if table.entry("max").is_none() => {
                diagnostics.error_with(location, "`min` needs a `max`", "add the greatest size");
                None
            }
            (min, max) => max.map(|max| [min.map_or(Amount(ONE).min(max.value), |min| min.value), max.value]),
        };
        Some(Self { location: entry.location, size, top_up_max: top_up_max.map(|max| max.value) })
    }
}

keys! {
    /// The keys of `[adjustable]`.
    pub(in crate::document) struct AdjustableKeys;

    /// Lets each tenant have its own billing day.
    fn billing_day: bool = boolean().or(false);
    /// How many CORS origins a tenant may add.
    fn cors_origins_max: u32 = integer(0..=Adjustable::ORIGINS_MAX).or(0);
    /// How many networks a tenant may list.
    fn networks_max: u32 = integer(0..=Adjustable::NETWORKS_MAX).or(0);
    /// The bounds of the plan's budgets, by name.
    key budgets = map(Adjustable::BUDGETS_MAX, table(BoundKeys::KEYS));
}

keys! {
    /// The keys of the bounds of one budget.
    struct BoundKeys;

    /// The least size. Needs `max`.
    key min = decimal_number().otherwise("1, or `max` if that is less");
    /// The greatest size.
    key max = decimal_number();
    /// The greatest sum of top-ups in a period.
    key top_up_max = decimal_number();
}
