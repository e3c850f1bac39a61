//! `[budgets.NAME]`: limits for the rate or the concurrency of requests.

use graticule_node_reader::diagnostics::{Diagnostics, Located, shortened};
use graticule_node_reader::table_reader::{Key, Table, at_most, entries, key, keys};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::{boolean, count, mismatch, one_of, parsed};

use super::{TenantDocument, content};
use crate::digest::Canonical;
use crate::policy::{Budget, BudgetLimit, Gate, Quota, Rate};

/// Reads all budgets of a tenant, ordered by name.
pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Vec<Located<Budget>>> {
    let entries = at_most(diagnostics, entries(diagnostics, node)?, TenantDocument::BUDGETS_MAX, "budgets");
    let located =
        |entry: &Entry| Some(Located { value: budget(diagnostics, entry)?, location: entry.location });
    Some(entries.iter().filter_map(located).collect())
}

/// Reports budgets that depend on consumers which the tenant does not have.
pub(super) fn check_consumers(diagnostics: &Diagnostics, budgets: &[Located<Budget>], gate: Option<&Gate>) {
    let known =
        gate.map_or(&[][..], |gate| gate.consumers.all()).iter().map(|consumer| consumer.name.as_str());
    for Located { value: budget, location } in budgets {
        let is_per_consumer = matches!(budget.limit, BudgetLimit::PerConsumer(_));
        if known.len() == 0 && (is_per_consumer || budget.consumer.is_some()) {
            let help = "add `[consumers.NAME]`, or limit clients with `per = \"address\"`";
            diagnostics.error_with(*location, "this budget needs consumers, but the tenant has none", help);
        } else if let Some(name) = &budget.consumer
            && !known.clone().any(|known| known == name.as_str())
        {
            diagnostics.unknown(*location, "consumer", name.as_str(), known.clone());
        }
    }
}

fn budget(diagnostics: &Diagnostics, entry: &Entry) -> Option<Budget> {
    if entry.node.as_table().is_none() {
        let message = format!("expected a table for each budget, found {}", entry.node.kind());
        diagnostics.error_with(entry.location, message, "give the budget a name: `[budgets.all]`");
        return None;
    }
    let table = Table::open(diagnostics, &entry.node, KEYS)?;
    let name = name(diagnostics, entry);
    let condition = content::condition(&table);
    let limit =
        if table.entry("in_flight_max").is_some() { concurrency_limit(&table) } else { rate_limit(&table) };
    let shadow = table.or("shadow", false, boolean);
    let consumer = table.optional("consumer", parsed).map(|consumer| consumer.value);
    Some(Budget { name: name?, condition: condition?, consumer, limit: limit?, shadow })
}

fn name(diagnostics: &Diagnostics, entry: &Entry) -> Option<Box<str>> {
    let is_legal = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&entry.key.len()) && entry.key.bytes().all(is_legal) {
        return Some(entry.key.as_str().into());
    }
    let expected = format!("a name of 1 to {NAME_BYTES_MAX} of a-z, 0-9, `-` and `_`");
    diagnostics.error(entry.location, format!("expected {expected}, found `{}`", shortened(&entry.key)));
    None
}

fn concurrency_limit(table: &Table<'_>) -> Option<BudgetLimit> {
    for entry in ["rate", "burst", "per", "strict"].into_iter().filter_map(|key| table.entry(key)) {
        let message = format!("`{}` does not apply to a budget with `in_flight_max`", entry.key);
        table.diagnostics().error_with(
            entry.location,
            message,
            "remove it, or move it to a budget of its own with a `rate`",
        );
    }
    Some(BudgetLimit::InFlight(table.optional("in_flight_max", count(1..=IN_FLIGHT_MAX))?.value))
}

fn rate_limit(table: &Table<'_>) -> Option<BudgetLimit> {
    let burst = table.optional("burst", count(1..=Rate::REQUESTS_MAX));
    let strict = table.optional("strict", boolean).filter(|strict| strict.value);
    let per_client = table.or("per", None, one_of(PER));
    let rate = table.required("rate", rate)?.value;
    let quota =
        Quota { rate, burst: burst.map_or(rate.requests().div_ceil(rate.seconds()), |burst| burst.value) };
    let Some(limit) = per_client else {
        return Some(BudgetLimit::Fleet { quota, strict: strict.is_some() });
    };
    if let Some(strict) = strict {
        let message =
            "a budget per address or consumer cannot be strict, because each node counts its own clients";
        table.diagnostics().error_with(strict.location, message, "remove `strict` or `per`");
    }
    Some(limit(quota))
}

fn rate(diagnostics: &Diagnostics, node: &Node) -> Option<Rate> {
    let rate = node.as_text().and_then(|text| text.parse().ok());
    if rate.is_none() {
        let expected = format!(
            "a rate such as \"1000/s\", \"10/m\" or \"5/h\", of 1 to {} requests",
            Rate::REQUESTS_MAX
        );
        mismatch(diagnostics, node, &expected);
    }
    rate
}

pub(super) fn canonical(budget: &Budget) -> Canonical {
    let quota = |kind, Quota { rate, burst }| {
        Canonical::of(kind).number(rate.requests().into()).number(rate.seconds().into()).number(burst.into())
    };
    let limit = match budget.limit {
        BudgetLimit::Fleet { quota: fleet, strict } => quota("fleet", fleet).number(strict.into()),
        BudgetLimit::PerAddress(each) => quota("address", each),
        BudgetLimit::PerConsumer(each) => quota("consumer", each),
        BudgetLimit::InFlight(requests) => Canonical::of("in-flight").number(requests.into()),
    };
    let canonical = content::canonical_condition(&budget.condition)
        .text(&budget.name)
        .list([limit])
        .number(budget.shadow.into());
    budget.consumer.iter().fold(canonical, |all, consumer| all.text(consumer.as_str()))
}

const KEYS: &[Key] = &[
    key("rate", "\"1000/s\""),
    keys("burst per strict shadow in_flight_max path_prefix methods header query cookie consumer"),
];
/// Creates the limit for each client.
type PerClient = fn(Quota) -> BudgetLimit;
const PER: &[(&str, Option<PerClient>)] = &[
    ("tenant", None),
    ("address", Some(BudgetLimit::PerAddress)),
    ("consumer", Some(BudgetLimit::PerConsumer)),
];
const NAME_BYTES_MAX: usize = 63;
const IN_FLIGHT_MAX: u32 = 1_000_000;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::document::check_tenant;
    use crate::document::testing::{shown, tenant_with_budgets};

    fn read(budgets: &str) -> Result<String, String> {
        let (document, found) = check_tenant(&tenant_with_budgets("a", budgets), None);
        document.map(|document| document.budgets[0].value.limit.to_string()).ok_or_else(|| shown(&found))
    }

    #[test]
    fn burst_is_the_rate_of_one_second_by_default() {
        assert_eq!(read("a = { rate = '1000/s', strict = true }").unwrap(), "1000/s, burst 1000, strict");
        assert_eq!(read("a = { rate = '90/m', per = 'address' }").unwrap(), "90/m per address, burst 2");
        assert_eq!(read("a = { rate = '1/h', burst = 5 }").unwrap(), "1/h, burst 5");
    }

    #[test]
    fn mistakes_are_reported_with_their_place() {
        for (wrong, expected) in [
            ("rate = '5/s'", "give the budget a name"),
            ("a = {}", "add `rate = \"1000/s\"`"),
            ("a = { rate = 5 }", "a rate such as"),
            ("a = { rate = '5/s', burst = 0 }", "from 1 to"),
            ("a = { rate = '5/s', per = 'adress' }", "did you mean `address`"),
            ("a = { rate = '5/s', per = 'address', strict = true }", "cannot be strict"),
            ("a = { rate = '5/s', in_flight_max = 2 }", "a budget of its own"),
            ("a = { rate = '5/s', methods = ['get'] }", "in capitals"),
            ("'a\"b' = { rate = '5/s' }", "expected a name"),
        ] {
            let error = read(wrong).unwrap_err();
            assert!(error.contains("tenants/a.toml:1:") && error.contains(expected), "{wrong}: {error}");
        }
    }

    #[test]
    fn every_key_is_part_of_the_digest() {
        let keys = [
            "burst = 5",
            "burst = 6",
            "strict = true",
            "shadow = true",
            "per = 'address'",
            "path_prefix = '/a'",
        ];
        let digest = |key| {
            let source = tenant_with_budgets("a", &format!("a = {{ rate = '5/s', {key} }}"));
            check_tenant(&source, None).0.unwrap().digest()
        };
        assert_eq!(BTreeSet::from(keys.map(digest)).len(), keys.len());
    }
}
