//! `values`, `billing_change` and `top_ups`: what one tenant has in addition to its plan.
//!
//! A value beyond the bounds of the plan leaves the document valid, so that no tenant keeps a plan from changing. It has as
//! much effect as the plan permits, and is refused when it is new.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_base::calendar::{ChangedWindow, Period};
use graticule_node_reader::diagnostics::{Diagnostics, Located, Location, shortened};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, at_most, entries};
use graticule_node_reader::toml_tree::{Entry, Node, Value};
use graticule_node_reader::value_readers::parsed;

use super::adjustable::Adjustable;
use super::amount::{Amount, check_point};
use super::plan::{PlanText, add_networks, set, table_of};
use super::top_up_effects::TopUpEffect;
use crate::digest::Canonical;
use crate::policy::{Budget, BudgetLimit, BudgetUnit, ConsumerName, Digest, QuotaTerms, TopUp};
use crate::rules::OriginPattern;
use crate::rules::shared::{canonical_text, is_feed, is_file};

/// One value or top-up of a tenant.
#[derive(Debug)]
pub(in crate::document) struct OwnValue {
    /// The same in all versions of the document that have this value.
    pub(in crate::document) digest: Digest,
    pub(in crate::document) location: Location,
    /// Why a tenant cannot get it now.
    pub(in crate::document) excess: Option<String>,
    /// What to do about `excess`, unless that says it.
    pub(in crate::document) help: Option<&'static str>,
    /// For a top-up, what identifies the count that it raises, and its amount.
    pub(in crate::document) top_up: Option<(Digest, Amount)>,
    /// `None` unless it is a top-up of a tenant with a plan.
    pub(in crate::document) effect: Option<TopUpEffect>,
}

impl OwnValue {
    const HELP: &str = "keep to `[adjustable]` of the plan, or choose another plan";
}

/// Reads the keys of this module, and applies them to `budgets`. If the document `is_part`, its plan is not known.
pub(super) fn read(
    document: &Table<'_>,
    plan: Option<&PlanText>,
    is_part: bool,
    budgets: &mut [Located<Budget>],
) -> Box<[OwnValue]> {
    let diagnostics = document.diagnostics();
    let mut reader = Reader { diagnostics, plan, found: Vec::new() };
    let values =
        document.entry("values").and_then(|entry| Table::open(diagnostics, &entry.node, ValueKeys::KEYS));
    if let Some(values) = &values {
        if plan.is_none() && !is_part {
            diagnostics.error_with(
                values.location,
                "`values` need a plan",
                "set `plan`, or write the keys themselves",
            );
        }
        reader.sizes(values, budgets);
        reader.lists(values);
    }
    let day = values.and_then(|values| reader.billing_day(&values));
    let change = document.optional("billing_change", BillingChange::read).map(|change| change.value);
    for budget in budgets.iter_mut() {
        move_first_day(&mut budget.value, day, change);
    }
    reader.top_ups(document, budgets);
    reader.found.into()
}

/// Adds the origins and networks among the `values` of a merged document to its `cors` and `networks`.
pub(super) fn add_to_policies(document: &mut Node, adjustable: &Adjustable) {
    let Some(values) = document.get("values").cloned() else { return };
    // A list that the plan no longer permits still keeps others out.
    if let Some(allow) = values.get("networks").filter(|node| matches!(node.value, Value::List(_))) {
        let networks = add_networks(document.get("networks"), table_of("allow", allow.clone()));
        set(document, "networks", networks);
    }
    let Some(written) = values.get("cors_origins") else { return };
    let own = written.as_list().unwrap_or_default();
    let own = own.iter().filter(|node| origin(&Diagnostics::new(""), node).is_some());
    let own: Vec<_> = own.take(adjustable.cors_origins_max as usize).cloned().collect();
    if own.is_empty() {
        return;
    }
    let cors = document.get("cors").filter(|cors| cors.as_table().is_some()).cloned();
    let mut cors = cors.unwrap_or_else(|| Node::empty_table(written.location));
    let mut origins = cors.get("origins").and_then(Node::as_list).unwrap_or_default().into_owned();
    origins.extend(own);
    set(&mut cors, "origins", Node { location: written.location, value: Value::List(origins) });
    set(document, "cors", cors);
}

pub(super) fn canonical(QuotaTerms { changed, top_ups }: &QuotaTerms) -> Canonical {
    let changed = changed.map(|ChangedWindow { original, end_s }| {
        Canonical::default().number(original.start_s).number(original.end_s).number(end_s)
    });
    Canonical::default().maybe(changed).list(top_ups.iter().map(|TopUp { at_s, amount, consumer }| {
        Canonical::of(consumer.as_ref().map_or("", ConsumerName::as_str)).number(*at_s).number(*amount)
    }))
}

struct Reader<'r> {
    diagnostics: &'r Diagnostics,
    plan: Option<&'r PlanText>,
    found: Vec<OwnValue>,
}

impl Reader<'_> {
    fn sizes(&mut self, values: &Table<'_>, budgets: &mut [Located<Budget>]) {
        let written = values.or("budgets", &[][..], entries);
        for entry in at_most(self.diagnostics, written, Adjustable::BUDGETS_MAX, "sizes") {
            check_point(self.diagnostics, &entry.node, "size", &entry.key);
            let Some((size, plan)) = Amount::read(self.diagnostics, &entry.node).zip(self.plan) else {
                continue;
            };
            let name = shortened(&entry.key);
            let bounds = plan.adjustable.budgets.get(&entry.key).and_then(|bounds| bounds.size);
            let of_plan = budgets
                .iter_mut()
                .find(|budget| *budget.value.name == *entry.key && budget.location.is_inherited());
            let excess = match bounds.zip(of_plan) {
                None => Some((
                    format!("has no budget `{name}` whose size is adjustable"),
                    "it has no effect".to_owned(),
                )),
                Some(([min, max], Located { value: budget, .. })) => {
                    let nearest = size.clamp(min, max);
                    match nearest.as_size_of(budget) {
                        Some(resized) => {
                            *budget = resized;
                            let permitted = format!("permits {min} to {max} for budget `{name}`, not {size}");
                            (nearest != size).then(|| (permitted, format!("{nearest} applies")))
                        }
                        None => Some((
                            format!("needs a whole number for budget `{name}`"),
                            "it has no effect".to_owned(),
                        )),
                    }
                }
            };
            // The same number is another choice in another plan.
            self.add(Canonical::of("size").text(plan.name.as_str()), entry, excess);
        }
    }

    fn lists(&mut self, values: &Table<'_>) {
        let origins = ValueKeys::cors_origins(values);
        let networks = ValueKeys::networks(values);
        let Some(Adjustable { cors_origins_max, networks_max, .. }) = self.plan.map(|plan| &plan.adjustable)
        else {
            return;
        };
        for (key, length, max, effect) in [
            ("cors_origins", origins.map(|list| list.len()), *cors_origins_max, "the others have no effect"),
            ("networks", networks.map(|list| list.len()), *networks_max, "all of them still apply"),
        ] {
            if let Some((entry, length)) = values.entry(key).zip(length) {
                let excess = (length > max as usize)
                    .then(|| (format!("permits {max} items in `{key}`, not {length}"), effect.to_owned()));
                self.add(Canonical::of("list"), entry, excess);
            }
        }
    }

    fn billing_day(&mut self, values: &Table<'_>) -> Option<u8> {
        let day = ValueKeys::billing_day(values)?;
        let excess = (!self.plan?.adjustable.billing_day)
            .then(|| ("has no adjustable billing day".to_owned(), "the tenant keeps this one".to_owned()));
        self.add(Canonical::of("day"), values.entry("billing_day")?, excess);
        Some(day)
    }

    /// Records a value. `excess` says what the plan permits instead, and what becomes of the value.
    fn add(&mut self, kind: Canonical, entry: &Entry, excess: Option<(String, String)>) {
        let location = entry.node.location;
        let excess = excess.zip(self.plan).map(|((permitted, effect), plan)| {
            let message = format!("plan `{}` {permitted}", plan.name);
            self.diagnostics.warn(location, format!("{message}; {effect}"), OwnValue::HELP);
            message
        });
        self.found.push(OwnValue {
            digest: digest(kind, entry),
            location,
            excess,
            help: Some(OwnValue::HELP),
            top_up: None,
            effect: None,
        });
    }

    /// Top-ups are paid for, so they count whatever the plan permits now.
    fn top_ups(&mut self, document: &Table<'_>, budgets: &mut [Located<Budget>]) {
        let written =
            at_most(self.diagnostics, document.or("top_ups", &[][..], entries), TOP_UPS_MAX, "top-ups");
        let consumers = document.entry("consumers").map(|entry| &entry.node);
        let mut all: Vec<_> =
            written.iter().filter_map(|entry| WrittenTopUp::read(self.diagnostics, entry)).collect();
        all.sort_by_key(|top_up| top_up.at_s);
        let mut sums = BTreeMap::<_, u128>::new();
        for top_up in &all {
            if let Some(period) = top_up.period(budgets) {
                *sums.entry(period).or_default() += top_up.amount.value.0;
            }
        }
        for top_up in &all {
            let sum = top_up.period(budgets).and_then(|period| sums.get(&period).copied());
            let added = top_up.add_to(budgets, consumers);
            let quota = budgets.iter().find(|budget| added.is_ok() && top_up.is_for(&budget.value));
            let effect = self.plan.map(|plan| top_up.effect(plan, quota.map(|quota| &quota.value)));
            // The bounds of the plan are not the cause if the top-up does not fit its quota.
            let help = added.is_ok().then_some(OwnValue::HELP);
            let (location, excess) = match added.and_then(|()| self.check_bound(top_up, sum.map(Amount))) {
                Ok(()) => (top_up.entry.location, None),
                Err(Located { value, location }) => (location, Some(value)),
            };
            let raised = (top_up.count(budgets), top_up.amount.value);
            self.found.push(OwnValue {
                digest: top_up.digest(),
                location,
                excess,
                help,
                top_up: Some(raised),
                effect,
            });
        }
    }

    /// `sum` is that of all top-ups in its period, if that has an end.
    fn check_bound(&self, top_up: &WrittenTopUp<'_>, sum: Option<Amount>) -> Result<(), Located<String>> {
        let Some(PlanText { name: plan, adjustable, .. }) = self.plan else { return Ok(()) };
        let Located { value: name, location } = &top_up.budget;
        let Some(max) = adjustable.budgets.get(name).and_then(|bounds| bounds.top_up_max) else {
            return Err(Located {
                value: format!("plan `{plan}` permits no top-ups of `{name}`"),
                location: *location,
            });
        };
        let (asked, unit) = sum.map_or((top_up.amount.value, "each"), |sum| (sum, "in a period"));
        if asked <= max {
            return Ok(());
        }
        let value = format!("plan `{plan}` permits top-ups of `{name}` up to {max} {unit}, not {asked}");
        Err(Located { value, location: top_up.amount.location })
    }
}

struct WrittenTopUp<'d> {
    entry: &'d Entry,
    budget: Located<String>,
    amount: Located<Amount>,
    consumer: Option<Located<ConsumerName>>,
    at_s: u64,
    /// The [measure](Budget::measure) of the only count that it raises.
    bought_for: Option<Located<String>>,
}

impl<'d> WrittenTopUp<'d> {
    fn read(diagnostics: &Diagnostics, entry: &'d Entry) -> Option<Self> {
        if !TopUp::is_id(&entry.key) {
            diagnostics.error(entry.location, TopUp::EXPECTED_ID);
        }
        let table = Table::open(diagnostics, &entry.node, TopUpKeys::KEYS)?;
        let budget = TopUpKeys::budget(&table);
        let amount = TopUpKeys::amount(&table);
        let consumer = TopUpKeys::consumer(&table);
        let bought_for = TopUpKeys::bought_for(&table);
        // The tenant API adds `bought_for`. Programs format its amounts, and a payment must not be refused for that.
        if bought_for.is_none()
            && let Some(typed) = table.entry("amount")
        {
            check_point(diagnostics, &typed.node, "amount", &entry.key);
        }
        let at_s = TopUpKeys::at_s(&table)?;
        Some(Self { entry, budget: budget?, amount: amount?, consumer, at_s, bought_for })
    }

    /// Leaves out `bought_for`, because adding that makes no new purchase.
    fn digest(&self) -> Digest {
        let values = ["budget", "amount", "consumer", "at_s"].map(|key| self.entry.node.get(key));
        let values = values.map(|node| Canonical::default().maybe(node.map(canonical_text)));
        Canonical::of("top-up").text(&self.entry.key).list(values).digest()
    }

    /// Identifies the count that it raises, or that it was bought for.
    fn count(&self, budgets: &[Located<Budget>]) -> Digest {
        let consumer = self.consumer.as_ref().map_or("", |consumer| consumer.value.as_str());
        let count = Canonical::of(&self.budget.value).text(consumer);
        match budgets
            .iter()
            .find(|budget| self.is_for(&budget.value))
            .and_then(|budget| budget.value.schedule())
        {
            Some(schedule) => count.number(schedule.window(self.at_s).end_s).digest(),
            None => count.maybe(self.bought_for.as_ref().map(|bought| Canonical::of(&bought.value))).digest(),
        }
    }

    /// `quota` is the one that it raises.
    fn effect(&self, plan: &PlanText, quota: Option<&Budget>) -> TopUpEffect {
        let count =
            quota.and_then(|quota| quota.count_at(self.at_s)).map(|(unit, is_per_consumer, window)| {
                Canonical::of(unit.into_str())
                    .number(u64::from(is_per_consumer))
                    .number(window.start_s)
                    .number(window.end_s)
            });
        TopUpEffect {
            top_up: Canonical::of(plan.name.as_str()).bytes(&self.digest().0).digest().prefix(),
            plan: plan.digest.prefix(),
            count: count.map_or(0, |count| count.digest().prefix()),
            until_s: quota.and_then(Budget::schedule).map_or(0, |schedule| schedule.window(self.at_s).end_s),
        }
    }

    fn is_for(&self, budget: &Budget) -> bool {
        *budget.name == *self.budget.value
            && self.bought_for.as_ref().is_none_or(|bought| budget.measure().as_ref() == Some(&bought.value))
    }

    /// Returns the name of its quota and the end of its period, if it has one.
    fn period(&self, budgets: &[Located<Budget>]) -> Option<(&str, u64)> {
        let schedule = budgets.iter().find(|budget| self.is_for(&budget.value))?.value.schedule()?;
        (schedule.period != Period::Lifetime)
            .then(|| (self.budget.value.as_str(), schedule.window(self.at_s).end_s))
    }

    fn add_to(
        &self,
        budgets: &mut [Located<Budget>],
        consumers: Option<&Node>,
    ) -> Result<(), Located<String>> {
        let name = shortened(&self.budget.value);
        let mut quotas =
            budgets.iter_mut().map(|budget| &mut budget.value).filter(|budget| budget.is_quota());
        let Some(quota) = quotas.find(|quota| self.is_for(quota)) else {
            let measure = self.bought_for.as_ref().map(|bought| format!(" of {}", shortened(&bought.value)));
            return Err(Located {
                value: format!("the tenant has no quota `{name}`{}", measure.unwrap_or_default()),
                location: self.budget.location,
            });
        };
        let Some(amount) = self.amount.value.in_unit(quota.unit).filter(|amount| *amount > 0) else {
            let kind = if quota.unit == BudgetUnit::Cost { "number" } else { "whole number" };
            let value = format!(
                "{} is no amount of {} that `{name}` can get; write a {kind} above 0 that a quota can hold",
                self.amount.value,
                quota.unit.into_str()
            );
            return Err(Located { value, location: self.amount.location });
        };
        if let Some(Located { location, .. }) = &self.consumer
            && !matches!(quota.limit, BudgetLimit::Calendar { is_per_consumer: true, .. })
        {
            return Err(Located {
                value: format!("`{name}` has no count for each consumer"),
                location: *location,
            });
        }
        if let Some(Located { value: consumer, location }) = &self.consumer
            && let all = consumers.and_then(Node::as_table).unwrap_or_default()
            && !all.iter().any(|entry| ConsumerName::lineage_of(&entry.key) == consumer.lineage())
        {
            let value = format!("the tenant has no consumer `{}`", consumer.as_str());
            return Err(Located { value, location: *location });
        }
        let consumer = self.consumer.as_ref().map(|consumer| consumer.value.clone());
        Arc::make_mut(quota.terms.get_or_insert_default()).top_ups.push(TopUp {
            at_s: self.at_s,
            amount,
            consumer,
        });
        Ok(())
    }
}

/// The last change of the billing day.
#[derive(Clone, Copy)]
struct BillingChange {
    /// The billing day with which the period began; `None` for the `first_day` of each quota.
    from_day: Option<u8>,
    /// A time in that period, as it was.
    from_s: u64,
    at_s: u64,
}

impl BillingChange {
    fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Self> {
        let table = Table::open(diagnostics, node, BillingChangeKeys::KEYS)?;
        let from_day = BillingChangeKeys::from_day(&table);
        let at_s = BillingChangeKeys::at_s(&table)?;
        Some(Self { from_day, from_s: BillingChangeKeys::from_s(&table).unwrap_or(at_s), at_s })
    }
}

/// Lets a monthly quota begin on the billing `day`.
fn move_first_day(budget: &mut Budget, day: Option<u8>, change: Option<BillingChange>) {
    let BudgetLimit::Calendar { period, .. } = &mut budget.limit else { return };
    let Period::Month { first_day: own_day } = *period else { return };
    *period = Period::Month { first_day: day.unwrap_or(own_day) };
    if let Some(BillingChange { from_day, from_s, at_s }) = change {
        let original = Period::Month { first_day: from_day.unwrap_or(own_day) }.window(from_s);
        let changed = Some(ChangedWindow::new(original, *period, at_s));
        budget.terms = Some(Arc::new(QuotaTerms { changed, top_ups: Vec::new() }));
    }
}

fn origin(diagnostics: &Diagnostics, node: &Node) -> Option<()> {
    let pattern: OriginPattern = parsed(diagnostics, node)?;
    if pattern == OriginPattern::Any || node.as_text().is_some_and(|text| text.ends_with("**")) {
        diagnostics.error_with(node.location, "only a plan can permit all origins", "list the tenant's own");
        return None;
    }
    Some(())
}

/// The reader of `networks` checks the rest.
fn network(diagnostics: &Diagnostics, node: &Node) -> Option<()> {
    if is_file(node) || is_feed(node) {
        let message = format!("`values` cannot name {}", if is_file(node) { "files" } else { "feeds" });
        diagnostics.error_with(node.location, message, "list the networks");
        return None;
    }
    Some(())
}

fn digest(kind: Canonical, entry: &Entry) -> Digest {
    kind.text(&entry.key).list([canonical_text(&entry.node)]).digest()
}

keys! {
    /// The keys of `values`.
    pub(super) struct ValueKeys;

    /// The sizes of the plan's budgets, by name.
    key budgets = map(Adjustable::BUDGETS_MAX, decimal_number());
    /// The day on which monthly quotas begin.
    fn billing_day: Option<u8> = integer(1..=31_u8).otherwise("each quota's `first_day`");
    /// CORS origins besides those of the plan.
    fn cors_origins: Option<Vec<()>> = values(Adjustable::ORIGINS_MAX as usize, string(origin)).optional();
    /// The only networks from which clients are served.
    fn networks: Option<Vec<()>> =
        values(Adjustable::NETWORKS_MAX as usize, string(network)).non_empty().optional();
}

keys! {
    /// The keys of a top-up.
    pub(super) struct TopUpKeys;

    /// The name of the quota.
    fn budget: Option<Located<String>> = text().located().required("\"monthly\"");
    /// What is added, in the quota's unit.
    fn amount: Option<Located<Amount>> = custom(Amount::read, decimal_number).located().required("1000");
    /// When it was added, in seconds since 1970.
    fn at_s: Option<u64> = integer(0..=u64::MAX).required("1800000000");
    /// The consumer that gets it.
    fn consumer: Option<Located<ConsumerName>> = parsed().located();
    /// The unit and period that the quota had then.
    fn bought_for: Option<Located<String>> = text().located();
}

keys! {
    /// The keys of `billing_change`.
    pub(super) struct BillingChangeKeys;

    /// When the day was changed, in seconds since 1970.
    fn at_s: Option<u64> = integer(0..=u64::MAX).required("1800000000");
    /// The earlier billing day.
    fn from_day: Option<u8> = integer(1..=31_u8).otherwise("each quota's `first_day`");
    /// A time in the period that began with the earlier day.
    fn from_s: Option<u64> = integer(0..=u64::MAX).otherwise("`at_s`");
}

pub(super) const TOP_UPS_MAX: usize = 2_000;

#[cfg(test)]
mod tests;
