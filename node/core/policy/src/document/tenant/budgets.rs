//! `[budgets.NAME]`: limits for the rate, the concurrency or the number of requests, or for tokens and cost.

use graticule_node_atomics::{Quota, Rate};
use graticule_node_base::calendar::Period;
use graticule_node_base::cost::Cost;
use graticule_node_base::network_set::NetworkSet;
use graticule_node_reader::diagnostics::{Diagnostics, Located, shortened};
use graticule_node_reader::keys;
use graticule_node_reader::suggestions::nearest;
use graticule_node_reader::table_reader::{Table, at_most, entries};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::{count, distinct, mismatch, mismatch_with, one_of};

use super::amount::{IN_FLIGHT_MAX, check_point, comma_help};
use super::content::RuleKeys;
use super::{RawContentRule, TenantDocument, content, values};
use crate::digest::Canonical;
use crate::gate::may_remove_credential;
use crate::policy::{
    Budget, BudgetExceptions, BudgetLimit, BudgetUnit, ConsumerName, Counted, Gate, RequestValue,
};
use crate::regex::RegexReader;
use crate::rules::access::report_unknown_consumer;
use crate::rules::shared::{has_name, is_interpreted_header};

/// Reads all budgets of a tenant, ordered by name.
pub(super) fn read(
    diagnostics: &Diagnostics,
    node: &Node,
    regexes: &RegexReader<'_>,
) -> Option<Vec<Located<Budget>>> {
    let entries = at_most(diagnostics, entries(diagnostics, node)?, TenantDocument::BUDGETS_MAX, "budgets");
    let located = |entry: &Entry| {
        Some(Located { value: budget(diagnostics, entry, regexes)?, location: entry.location })
    };
    Some(entries.iter().filter_map(located).collect())
}

/// Reports budgets that depend on consumers which the tenant does not have. These are no errors, so that deleting a
/// consumer always takes effect.
pub(super) fn check_consumers(diagnostics: &Diagnostics, budgets: &[Located<Budget>], gate: Option<&Gate>) {
    let known =
        gate.map_or(&[][..], |gate| gate.consumers.all()).iter().map(|consumer| consumer.name.as_str());
    for Located { value: budget, location } in budgets {
        let is_per_caller = matches!(
            budget.limit,
            BudgetLimit::PerConsumer(_)
                | BudgetLimit::PerSubject(_)
                | BudgetLimit::Calendar { is_per_consumer: true, .. }
        );
        let named = budget.consumer.iter().chain(&budget.except.consumers).map(ConsumerName::as_str);
        if known.len() == 0 && (is_per_caller || named.clone().next().is_some()) {
            let help = if budget.is_quota() {
                "add `[consumers.NAME]`, or let the quota count all requests of the tenant"
            } else {
                "add `[consumers.NAME]`, or limit clients with `per = \"address\"`"
            };
            diagnostics.hazard(*location, "this budget needs consumers, but the tenant has none", help);
            continue;
        }
        for name in named.filter(|name| !known.clone().any(|known| known == *name)) {
            report_unknown_consumer(diagnostics, *location, name, known.clone());
        }
    }
}

/// Reports budgets that count by a header which, because of the tenant's other keys, is not what it seems there.
pub(super) fn check_headers(diagnostics: &Diagnostics, budgets: &[Located<Budget>], gate: &Gate) {
    for Located { value: budget, location } in budgets {
        let Some(RequestValue::Header(name)) = &budget.value else { continue };
        if budget.is_for_models() && may_remove_credential(gate, name.as_str()) {
            let message = format!("nodes remove keys and passwords from `{name}` before they count tokens");
            diagnostics.hazard(*location, message, "write `per = \"consumer\"` or `per = \"subject\"`");
        }
        if !budget.is_for_models() && has_name(gate.reserved_headers.iter().map(AsRef::as_ref), name.as_str())
        {
            let message = format!("requests are counted by the client's own `{name}`, which no backend gets");
            diagnostics.hazard(
                *location,
                message,
                "count by the header or cookie with the client's credential",
            );
        }
    }
}

/// Reports budgets for content rules that the tenant does not have.
pub(super) fn check_rules(diagnostics: &Diagnostics, budgets: &[Located<Budget>], rules: &[RawContentRule]) {
    let known = rules.iter().filter_map(|rule| rule.name.as_deref());
    // A plan may refer to rules that a tenant does not have.
    for budget in budgets.iter().filter(|budget| !budget.location.is_inherited()) {
        if let Some(name) = budget.value.rule.as_deref()
            && !known.clone().any(|known| known == name)
        {
            diagnostics.unknown(budget.location, "rule", name, known.clone());
        }
    }
}

/// The fields of a budget that depend on the kind of its limit.
struct WrittenLimit {
    limit: BudgetLimit,
    value: Option<RequestValue>,
    former_burst: Option<u32>,
}

impl From<BudgetLimit> for WrittenLimit {
    fn from(limit: BudgetLimit) -> Self {
        Self { limit, value: None, former_burst: None }
    }
}

fn budget(diagnostics: &Diagnostics, entry: &Entry, regexes: &RegexReader<'_>) -> Option<Budget> {
    if entry.node.as_table().is_none() {
        let message = format!("expected a table for each budget, found {}", entry.node.kind());
        diagnostics.error_with(entry.location, message, "give the budget a name: `[budgets.all]`");
        return None;
    }
    let table = Table::open(diagnostics, &entry.node, BudgetKeys::KEYS)?;
    let name = name(diagnostics, entry);
    for size in ["quota", "burst", "in_flight_max"].into_iter().filter_map(|key| table.entry(key)) {
        check_point(diagnostics, &size.node, &size.key, &entry.key);
    }
    let condition = content::condition(&table, regexes);
    let unit = unit(&table)?;
    let written = if table.entry("quota").is_some() {
        calendar_limit(&table, unit).map(WrittenLimit::from)
    } else {
        if let Some(entry) = table.entry("first_day") {
            diagnostics.error_with(entry.location, "`first_day` applies only to a `quota`", "remove it");
        }
        if table.entry("in_flight_max").is_some() {
            concurrency_limit(&table).map(WrittenLimit::from)
        } else {
            rate_limit(&table, unit)
        }
    };
    let limit = written.as_ref().map(|written| written.limit);
    let local = is_local(&table, limit);
    let shadow = BudgetKeys::shadow(&table);
    let consumer = BudgetKeys::consumer(&table);
    let except = BudgetKeys::except(&table);
    if let Some(consumer) = consumer.as_ref().filter(|consumer| except.consumers.contains(*consumer)) {
        let message =
            format!("this budget counts no request: it is for `{}`, which it leaves out", consumer.as_str());
        diagnostics.error_with(
            entry.location,
            message,
            "remove `consumer`, or remove the name from `except`",
        );
    }
    let count = counted(&table, limit);
    let expose = BudgetKeys::expose(&table);
    let rule = BudgetKeys::rule(&table);
    let WrittenLimit { limit, value, former_burst } = written?;
    Some(Budget {
        name: name?,
        condition: condition?,
        rule,
        consumer,
        except,
        count,
        unit,
        limit,
        value,
        local,
        former_burst,
        shadow,
        expose,
        terms: None,
    })
}

/// Returns `None` if the limit cannot be read in the unit.
fn unit(table: &Table<'_>) -> Option<BudgetUnit> {
    if table.entry("unit").is_none() {
        return Some(BudgetUnit::Requests);
    }
    let Located { value: unit, location } = BudgetKeys::unit(table)?;
    if unit == BudgetUnit::Cost && table.entry("quota").is_none() {
        let help = "write `quota = \"25.50/month\"`, or limit the rate with `unit = \"tokens\"`";
        table.diagnostics().error_with(location, "only a `quota` can limit cost", help);
        return None;
    }
    if unit != BudgetUnit::Requests {
        for entry in ["in_flight_max", "count", "rule"].into_iter().filter_map(|key| table.entry(key)) {
            let message = format!("`{}` does not apply to a budget of {}", entry.key, unit.into_str());
            let help = "remove it, or move it to a budget of its own without `unit`";
            table.diagnostics().error_with(entry.location, message, help);
        }
    }
    Some(unit)
}

fn is_local(table: &Table<'_>, limit: Option<BudgetLimit>) -> bool {
    let Some(Located { value: true, location }) = BudgetKeys::local(table) else { return false };
    let key = match limit {
        Some(BudgetLimit::Fleet { strict: true, .. }) => "strict",
        Some(BudgetLimit::Calendar { .. }) => "quota",
        _ => return true,
    };
    let message = format!("a budget with `{key}` cannot be local, because it holds for all nodes together");
    table.diagnostics().error_with(location, message, "remove `local`, or write a `rate` without `strict`");
    false
}

fn counted(table: &Table<'_>, limit: Option<BudgetLimit>) -> Counted {
    let count = BudgetKeys::count(table).filter(|count| count.value != Counted::Authorized);
    let Some(Located { value, location }) = count else { return Counted::Authorized };
    if limit.is_some_and(|limit| !matches!(limit, BudgetLimit::PerAddress(_))) {
        let message =
            "only a budget per address can count refused requests, or strangers could use up that of others";
        table.diagnostics().error_with(location, message, "set `per = \"address\"`, or remove `count`");
    } else if table.entry("consumer").is_some() {
        let message = "a budget for one consumer cannot count refused requests, because wrong credentials have no consumer";
        table.diagnostics().error_with(location, message, "remove `consumer` or `count`");
    }
    value
}

fn exceptions(diagnostics: &Diagnostics, node: &Node) -> Option<BudgetExceptions> {
    if node.as_table().is_none() {
        let help = "write `except = { consumers = [\"NAME\"], networks = [\"10.0.0.0/8\"] }`";
        mismatch_with(diagnostics, node, "a table", Some(help.to_owned()));
        return None;
    }
    let table = Table::open(diagnostics, node, ExceptKeys::KEYS)?;
    Some(BudgetExceptions {
        consumers: distinct(diagnostics, ExceptKeys::consumers(&table), ConsumerName::as_str),
        networks: ExceptKeys::networks(&table),
    })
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

fn calendar_limit(table: &Table<'_>, unit: BudgetUnit) -> Option<BudgetLimit> {
    let diagnostics = table.diagnostics();
    for entry in ["rate", "burst", "strict", "in_flight_max"].into_iter().filter_map(|key| table.entry(key)) {
        let message = format!("`{}` does not apply to a budget with `quota`", entry.key);
        diagnostics.error_with(entry.location, message, "remove it, or move it to a budget of its own");
    }
    let is_per_consumer = table.or("per", false, one_of(&[("tenant", false), ("consumer", true)]));
    let (limit, mut period) = table
        .optional("quota", |diagnostics: &Diagnostics, node: &Node| calendar_quota(diagnostics, node, unit))?
        .value;
    match &mut period {
        Period::Month { first_day } => *first_day = table.or("first_day", *first_day, count(1..=31)),
        Period::Week { first_day } => *first_day = table.or("first_day", *first_day, weekday),
        Period::Minute | Period::Hour | Period::Day | Period::Lifetime => {
            if let Some(entry) = table.entry("first_day") {
                let message = "`first_day` applies only to a quota per week or month";
                diagnostics.error_with(entry.location, message, "remove it; days begin at 00:00 UTC");
            }
        }
    }
    Some(BudgetLimit::Calendar { limit, period, is_per_consumer })
}

fn calendar_quota(diagnostics: &Diagnostics, node: &Node, unit: BudgetUnit) -> Option<(u64, Period)> {
    let parse = |text: &str| {
        let (limit, name) = text.split_once('/')?;
        let limit = limit.trim().replace('_', "");
        let period = Period::ALL
            .into_iter()
            .chain([Period::Lifetime])
            .find(|period| period.into_str() == name.trim())?;
        // Credits may consist of top-ups alone.
        let least = u64::from(period != Period::Lifetime);
        let limit = if unit == BudgetUnit::Cost {
            limit.parse::<Cost>().ok().filter(|cost| (Cost(least)..=BudgetLimit::COST_MAX).contains(cost))?.0
        } else {
            limit.parse().ok().filter(|limit| (least..=BudgetLimit::QUOTA_MAX).contains(limit))?
        };
        Some((limit, period))
    };
    let quota = node.as_text().and_then(parse);
    if quota.is_none() {
        let expected = if unit == BudgetUnit::Cost {
            format!(
                "a quota such as \"25.50/month\", above 0 and up to {}, without a currency",
                BudgetLimit::COST_MAX
            )
        } else {
            format!(
                "a quota such as \"1000000/month\", of 1 to {} {}",
                BudgetLimit::QUOTA_MAX,
                unit.into_str()
            )
        };
        let help = if let Some(help) = comma_help(node) {
            help
        } else if unit == BudgetUnit::Requests && node.as_text().is_some_and(|text| text.contains('.')) {
            "for an amount of money, add `unit = \"cost\"`"
        } else {
            "the periods are `minute`, `hour`, `day`, `week`, `month` and `lifetime`; for others, use `rate`"
        };
        mismatch_with(diagnostics, node, &expected, Some(help.to_owned()));
    }
    quota
}

fn weekday(diagnostics: &Diagnostics, node: &Node) -> Option<u8> {
    let day = (0..).zip(Period::WEEKDAYS).find(|(_, name)| node.as_text() == Some(name));
    if day.is_none() {
        mismatch(diagnostics, node, "a day of the week such as \"sunday\"");
    }
    day.map(|(position, _)| position)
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
    Some(BudgetLimit::InFlight(BudgetKeys::in_flight_max(table)?))
}

fn rate_limit(table: &Table<'_>, unit: BudgetUnit) -> Option<WrittenLimit> {
    let diagnostics = table.diagnostics();
    let burst = table.optional("burst", count(1..=unit.rate_max())).map(|burst| burst.value);
    let (per_client, value) = table.or("per", (None, None), per);
    let strict = BudgetKeys::strict(table).filter(|strict| strict.value).map(|strict| strict.location);
    if let Some(location) = strict {
        if unit == BudgetUnit::Tokens {
            let message =
                "a budget of tokens cannot be strict, because a request's tokens are known only at its end";
            diagnostics.error_with(location, message, "remove `strict`");
        } else if per_client.is_some() {
            let message = "a budget for each client cannot be strict, because only the limit of a whole tenant is leased to nodes";
            diagnostics.error_with(location, message, "remove `strict` or `per`");
        }
    }
    let read_rate = if unit == BudgetUnit::Tokens { token_rate } else { request_rate };
    let Located { value: rate, location } = table.required("rate", read_rate)?;
    let quota = Quota { rate, burst: burst.unwrap_or_else(|| unit.default_burst(rate)) };
    if table.entry("burst").is_none()
        && quota.burst < rate.requests()
        && rate.seconds() >= LONG_PERIOD_SECONDS
    {
        let message =
            format!("without `burst`, `{rate}` admits only {} {} at once", quota.burst, unit.into_str());
        let help = format!(
            "add `burst = {}` to admit all at once, or use `quota` instead of `rate`",
            rate.requests()
        );
        diagnostics.warn(location, message, help);
    }
    let limit =
        per_client.map_or(BudgetLimit::Fleet { quota, strict: strict.is_some() }, |limit| limit(quota));
    Some(WrittenLimit { limit, value, former_burst: burst.is_none().then(|| unit.former_burst(rate)) })
}

/// Reads who has a bucket of a rate: a keyword, or a part of the request.
fn per(diagnostics: &Diagnostics, node: &Node) -> Option<(Option<PerClient>, Option<RequestValue>)> {
    let written = node.as_text().unwrap_or_default();
    if let Some((_, per_client)) = PER.iter().find(|(keyword, _)| *keyword == written) {
        return Some((*per_client, None));
    }
    let Some(value) = RequestValue::parse(written) else {
        let keywords = PER.iter().map(|(keyword, _)| *keyword);
        let help = nearest(written, keywords).map(|near| format!("did you mean `{near}`?"));
        let expected =
            "`tenant`, `address`, `consumer`, `subject`, `header:NAME`, `cookie:NAME` or `query:NAME`";
        mismatch_with(diagnostics, node, expected, help);
        return None;
    };
    if let RequestValue::Header(name) = &value
        && is_interpreted_header(&name.as_str().replace('_', "-"))
    {
        let message =
            format!("`{name}` cannot tell clients apart, because nodes interpret, change or remove it");
        let help =
            "count by `address`, `consumer`, `subject` or `cookie:NAME`, or by a header such as `x-api-key`";
        diagnostics.error_with(node.location, message, help);
        return None;
    }
    let per_value: PerClient = BudgetLimit::PerValue;
    Some((Some(per_value), Some(value)))
}

fn token_rate(diagnostics: &Diagnostics, node: &Node) -> Option<Rate> {
    let rate = node.as_text().and_then(|text| Rate::parse(text, Rate::TOKENS_MAX).ok());
    if rate.is_none() {
        let expected = format!(
            "a rate such as \"200000/m\", of 1 to {} tokens in 1 s to 366 days, and at most {} a second",
            Rate::TOKENS_MAX,
            Rate::REQUESTS_MAX
        );
        mismatch_with(diagnostics, node, &expected, Some(RATE_HELP.to_owned()));
    }
    rate
}

fn request_rate(diagnostics: &Diagnostics, node: &Node) -> Option<Rate> {
    let rate = node.as_text().and_then(|text| text.parse().ok());
    if rate.is_none() {
        let expected = format!(
            "a rate such as \"1000/s\", \"20/15m\" or \"5/d\", of 1 to {} requests in 1 s to 366 days",
            Rate::REQUESTS_MAX
        );
        mismatch_with(diagnostics, node, &expected, Some(RATE_HELP.to_owned()));
    }
    rate
}

pub(super) fn canonical(budget: &Budget) -> Canonical {
    let quota = |kind, Quota { rate, burst }| {
        let burst = budget.former_burst.unwrap_or(burst);
        Canonical::of(kind).number(rate.requests().into()).number(rate.seconds().into()).number(burst.into())
    };
    let limit = match budget.limit {
        BudgetLimit::Fleet { quota: fleet, strict } => quota("fleet", fleet).number(strict.into()),
        BudgetLimit::PerAddress(each) => quota("address", each),
        BudgetLimit::PerConsumer(each) => quota("consumer", each),
        BudgetLimit::PerSubject(each) => quota("subject", each),
        BudgetLimit::PerValue(each) => quota("value", each),
        BudgetLimit::InFlight(requests) => Canonical::of("in-flight").number(requests.into()),
        BudgetLimit::Calendar { limit, period, is_per_consumer } => {
            Canonical::of("quota").number(limit).text(&period.to_string()).number(is_per_consumer.into())
        }
    };
    let limit = budget.value.iter().fold(limit, |all, value| all.text(&value.to_string()));
    let limit = if budget.local { Canonical::of("local").list([limit]) } else { limit };
    let limit =
        if budget.is_for_models() { Canonical::of(budget.unit.into_str()).list([limit]) } else { limit };
    let limit = match &budget.terms {
        Some(terms) => Canonical::of("terms").list([limit, values::canonical(terms)]),
        None => limit,
    };
    let canonical = content::canonical_condition(&budget.condition)
        .text(&budget.name)
        .list([limit])
        .number(budget.shadow.into());
    let canonical = budget.consumer.iter().fold(canonical, |all, consumer| all.text(consumer.as_str()));
    let canonical =
        budget.rule.iter().fold(canonical, |all, rule| Canonical::of("rule").text(rule).list([all]));
    // Budgets without these keys have the same digest as in releases without them.
    if budget.except == BudgetExceptions::default() && budget.count == Counted::Authorized && !budget.expose {
        return canonical;
    }
    Canonical::of("budget/4")
        .list([canonical])
        .text(&budget.except.to_string())
        .text(budget.count.into_str())
        .number(budget.expose.into())
}

keys! {
    /// The keys of a budget.
    pub(super) struct BudgetKeys;

    /// A rate limit, such as `1000/s` or `20/15m`.
    key rate = text().optional().example("\"1000/s\"");
    /// How much may arrive at once.
    key burst = integer(1..=Rate::TOKENS_MAX)
        .otherwise("the period's amount up to 1,000, but at least a second's requests or a minute's tokens");
    /// Who gets the whole amount. A rate can also count by `header:NAME`, `cookie:NAME` or `query:NAME`.
    key per = text().also(words(PER.iter().map(|(keyword, _)| *keyword))).optional().implied("tenant");
    /// Never exceeds the rate, at the cost of availability.
    fn strict: Option<Located<bool>> = boolean().located().implied("false");
    /// Lets each node count a rate or `in_flight_max` for itself.
    fn local: Option<Located<bool>> = boolean().located().implied("false").since(8);
    /// Counts excess requests without rejecting them.
    fn shadow: bool = boolean().or(false);
    /// A limit on concurrent requests instead.
    fn in_flight_max: Option<u32> = integer(1..=IN_FLIGHT_MAX).optional();
    use RuleKeys::{path_prefix, methods, header, query, cookie};
    /// Only this consumer.
    fn consumer: Option<ConsumerName> = parsed().optional();
    /// Clients that are exempt.
    fn except: BudgetExceptions = custom(exceptions, || table(ExceptKeys::KEYS)).or_default();
    /// Whether failed authentication counts.
    fn count: Option<Located<Counted>> = one_of(COUNT).located().implied("authorized");
    /// Tells clients how much remains.
    fn expose: bool = boolean().or(false);
    /// A quota instead, such as `1000000/month`.
    key quota = text();
    /// When a quota's month or week begins.
    key first_day = integer(1..=31).also(words(Period::WEEKDAYS)).otherwise("1, or `monday`");
    /// What is counted. Only a quota can count cost.
    fn unit: Option<Located<BudgetUnit>> = one_of(UNITS).located().implied("requests");
    /// Only the routing rules with this `name`.
    fn rule: Option<Box<str>> = string(content::rule_name).optional();
}

keys! {
    /// The keys of `except`.
    struct ExceptKeys;

    /// The names of exempt consumers.
    fn consumers: Vec<Located<ConsumerName>> = list(1_000, parsed()).or_default();
    /// The networks of exempt clients.
    fn networks: NetworkSet = network_set().or_default();
}

/// Creates the limit for each client.
type PerClient = fn(Quota) -> BudgetLimit;
const PER: &[(&str, Option<PerClient>)] = &[
    ("tenant", None),
    ("address", Some(BudgetLimit::PerAddress)),
    ("consumer", Some(BudgetLimit::PerConsumer)),
    ("subject", Some(BudgetLimit::PerSubject)),
];
const UNITS: &[(&str, BudgetUnit)] =
    &[("requests", BudgetUnit::Requests), ("tokens", BudgetUnit::Tokens), ("cost", BudgetUnit::Cost)];
const RATE_HELP: &str = "the units are s, m, h, d, w, month and year; write large numbers as `1_000`";
const COUNT: &[(&str, Counted)] =
    &[("authorized", Counted::Authorized), ("refused", Counted::Refused), ("all", Counted::All)];
/// Rates over this many seconds or more are meant as an amount, not as a pace.
const LONG_PERIOD_SECONDS: u32 = 3_600;
const NAME_BYTES_MAX: usize = 63;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use graticule_node_reader::diagnostics::Diagnostic;

    use crate::document::changes::changes;
    use crate::document::check_tenant;
    use crate::document::testing::{AUTHORIZER, CONSUMERS, Example, loaded, shown, tenant_with_budgets};

    fn read(budgets: &str) -> Result<String, String> {
        let (document, found) = check_tenant(&tenant_with_budgets("a", budgets), None);
        let publishable = document.filter(|_| !found.iter().any(Diagnostic::is_hazard));
        publishable.map(|document| document.budgets[0].limit_shown()).ok_or_else(|| shown(&found))
    }

    #[test]
    fn burst_is_the_amount_of_the_period_by_default() {
        for (keys, expected) in [
            ("rate = '5000/s', strict = true", "5000/s, burst 5000, strict"),
            ("rate = '90/m', per = 'address'", "90/m per address, burst 90"),
            ("rate = '5000/m'", "5000/m, burst 1000"),
            ("rate = '120001/m'", "120001/m, burst 2001"),
            ("rate = '1/h', burst = 5", "1/h, burst 5"),
        ] {
            assert_eq!(read(&format!("a = {{ {keys} }}")).unwrap(), expected);
        }
    }

    #[test]
    fn stating_the_former_burst_is_a_change_although_the_digest_stays() {
        for (keys, former) in [("rate = '90/m'", 2), ("rate = '600/h', unit = 'tokens'", 10)] {
            let [default, stated] = [String::new(), format!(", burst = {former}")]
                .map(|burst| loaded(&[tenant_with_budgets("a", &format!("a = {{ {keys}{burst} }}"))]));
            assert_eq!(default.policy.digest, stated.policy.digest, "{keys}");
            assert!(!default.policy.is_same_as(&stated.policy), "{keys}");
            let found = changes(&default, &stated);
            assert!(found[0].text.contains(&format!("burst {former} instead of")), "{found:?}");
        }
    }

    #[test]
    fn limit_can_count_by_a_part_of_the_request_or_at_each_node() {
        for (keys, expected) in [
            ("rate = '10/s', per = 'header:X-Api-Key'", "10/s per header:x-api-key, burst 10"),
            ("rate = '10/s', per = 'cookie:ID', local = true", "10/s per cookie:ID, burst 10, at each node"),
            ("rate = '10/m', per = 'query:key', unit = 'tokens'", "10 tokens/m per query:key, burst 10"),
            ("in_flight_max = 4", "4 in flight"),
            ("in_flight_max = 4, local = true", "4 in flight, at each node"),
        ] {
            assert_eq!(read(&format!("a = {{ {keys} }}")).unwrap(), expected);
        }
    }

    #[test]
    fn header_that_the_gate_removes_or_replaces_is_reported() {
        let ask = format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '/', headers = ['x-user'] }}\n");
        let consumers = format!("{CONSUMERS}access = 'consumers'\n");
        for (gate, keys, is_reported) in [
            (&ask, "per = 'header:x-user'", true),
            (&ask, "per = 'header:authorization'", false),
            (&consumers, "per = 'header:x-api-key', unit = 'tokens'", true),
            (&consumers, "per = 'header:x-team', unit = 'tokens'", false),
            (&consumers, "per = 'header:x-api-key'", false),
        ] {
            let messages = Example::new(&format!("{gate}budgets.a = {{ rate = '5/s', {keys} }}")).messages();
            let is_found =
                messages.contains("no backend gets") || messages.contains("before they count tokens");
            assert_eq!(is_found, is_reported, "{keys}: {messages}");
        }
    }

    #[test]
    fn quota_has_a_calendar_period_and_a_first_day() {
        for (keys, expected) in [
            ("quota = '1000000/month'", "quota 1000000/month"),
            ("quota = '5/month', first_day = 31", "quota 5/month from day 31"),
            ("quota = '5/week', first_day = 'sunday'", "quota 5/week from sunday"),
            ("quota = '10 / minute', per = 'tenant'", "quota 10/minute"),
        ] {
            assert_eq!(read(&format!("a = {{ {keys} }}")).unwrap(), expected);
        }
    }

    #[test]
    fn point_that_may_separate_thousands_loads_but_cannot_be_published() {
        for keys in
            ["quota = '1.000/month', unit = 'cost'", "rate = '5/s', burst = 1.000", "in_flight_max = 1.000"]
        {
            let (document, found) =
                check_tenant(&tenant_with_budgets("a", &format!("a = {{ {keys} }}")), None);
            assert!(document.is_some() && found.iter().any(Diagnostic::is_hazard), "{keys}");
            assert!(shown(&found).contains("write 1000 or 1"), "{keys}: {}", shown(&found));
        }
        for keys in [
            "quota = '25.50/month', unit = 'cost'",
            "quota = '1.125/day', unit = 'cost'",
            "in_flight_max = 1.0",
        ] {
            read(&format!("a = {{ {keys} }}")).unwrap();
        }
    }

    #[test]
    fn mistakes_in_quotas_say_what_is_expected() {
        for (keys, expected) in [
            ("quota = '5/m'", "the periods are"),
            ("quota = '0/day'", "of 1 to"),
            ("quota = '1,000/day'", "without a separator"),
            ("quota = '100000000000001/day'", "of 1 to"),
            ("quota = 5", "a quota such as"),
            ("quota = '5/day', rate = '5/s'", "a budget of its own"),
            ("quota = '5/day', per = 'address'", "`consumer`"),
            ("quota = '5/day', per = 'consumer'", "needs consumers"),
            ("quota = '5/day', first_day = 2", "per week or month"),
            ("quota = '5/month', first_day = 32", "from 1 to 31"),
            ("quota = '5/week', first_day = 1", "a day of the week"),
            ("rate = '5/s', first_day = 1", "only to a `quota`"),
        ] {
            let error = read(&format!("a = {{ {keys} }}")).unwrap_err();
            assert!(error.contains("tenants/a.toml:1:") && error.contains(expected), "{keys}: {error}");
        }
    }

    #[test]
    fn large_amount_in_a_long_period_without_a_burst_is_a_warning() {
        let warnings = |keys: &str| {
            shown(&check_tenant(&tenant_with_budgets("a", &format!("a = {{ {keys} }}")), None).1)
        };
        let warning = warnings("rate = '5000/h', per = 'address'");
        assert!(
            warning.contains("only 1000 requests at once") && warning.contains("`burst = 5000`"),
            "{warning}"
        );
        assert!(warnings("rate = '600000/h', unit = 'tokens'").contains("only 10000 tokens at once"));
        for intended in ["rate = '5000/m'", "rate = '5000/h', burst = 1", "rate = '1000/h'", "rate = '5/s'"] {
            assert_eq!(warnings(intended), "", "{intended}");
        }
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
            ("a = { rate = '5/s', per = 'query:key', strict = true }", "cannot be strict"),
            ("a = { rate = '5/s', per = 'x-api-key' }", "`header:NAME`"),
            ("a = { rate = '5/s', per = 'header:' }", "`header:NAME`"),
            ("a = { rate = '5/s', per = 'cookie:a b' }", "`cookie:NAME`"),
            ("a = { rate = '5/s', per = 'query:a=b' }", "`query:NAME`"),
            ("a = { rate = '5/s', per = 'header:X_Real_IP' }", "cannot tell clients apart"),
            ("a = { rate = '5/s', per = 'header:proxy-authorization' }", "cannot tell clients apart"),
            ("a = { rate = '5/s', per = 'header:x-graticule-consumer' }", "cannot tell clients apart"),
            ("a = { rate = '5/s', per = 'header:cookie' }", "`cookie:NAME`"),
            ("a = { rate = '5/s', per = 'query:key', count = 'all' }", "only a budget per address"),
            ("a = { rate = '5/s', strict = true, local = true }", "`strict` cannot be local"),
            ("a = { quota = '5/day', local = true }", "`quota` cannot be local"),
            ("a = { rate = '5/s', in_flight_max = 2 }", "a budget of its own"),
            ("a = { rate = '5/s', methods = ['get'] }", "in capitals"),
            ("a = { rate = '5/2y' }", "1 s to 366 days"),
            ("a = { rate = '5/s', per = 'subject' }", "needs consumers"),
            ("a = { rate = '5/s', except.consumers = ['gold'] }", "needs consumers"),
            ("a = { rate = '5/s', except.network = [] }", "did you mean `networks`"),
            ("a = { rate = '5/s', except.networks = ['a.example'] }", "expected a network"),
            ("a = { rate = '5/s', consumer = 'b', except.consumers = ['b'] }", "counts no request"),
            ("a = { rate = '5/s', count = 'all' }", "only a budget per address"),
            ("a = { rate = '5/s', per = 'address', consumer = 'b', count = 'refused' }", "have no consumer"),
            ("a = { rate = '5/s', except = ['gold'] }", "write `except = { consumers"),
            ("a = { rate = '20/15M' }", "the units are"),
            ("a = { rate = '5/s', unit = 'token' }", "did you mean `tokens`"),
            ("a = { rate = '5/s', unit = 'tokens', strict = true }", "cannot be strict"),
            ("a = { rate = '200000000/s', unit = 'tokens' }", "at most 100000000 a second"),
            ("a = { rate = '5/s', unit = 'tokens', per = 'address', count = 'all' }", "without `unit`"),
            ("a = { in_flight_max = 5, unit = 'tokens' }", "without `unit`"),
            ("a = { rate = '5/s', unit = 'cost' }", "only a `quota`"),
            ("a = { quota = '$5/month', unit = 'cost' }", "without a currency"),
            ("a = { quota = '0.0/month', unit = 'cost' }", "above 0"),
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
            "burst = 5, unit = 'tokens'",
            "strict = true",
            "shadow = true",
            "per = 'address'",
            "per = 'header:a'",
            "per = 'header:b'",
            "per = 'cookie:a'",
            "local = true",
            "path_prefix = '/a'",
            "expose = true",
            "except.networks = ['10.0.0.0/8']",
            "except.networks = ['10.0.0.0/9']",
        ];
        let digest = |key| {
            let source = tenant_with_budgets("a", &format!("a = {{ rate = '5/s', {key} }}"));
            check_tenant(&source, None).0.unwrap().digest()
        };
        assert_eq!(BTreeSet::from(keys.map(digest)).len(), keys.len());
    }

    #[test]
    fn burst_of_tokens_is_at_least_the_rate_of_one_minute_by_default() {
        for (keys, expected) in [
            ("rate = '180_000_000/m'", "180000000 tokens/m, burst 180000000"),
            ("rate = '100/s', per = 'address'", "100 tokens/s per address, burst 6000"),
            ("rate = '100000000/s'", "100000000 tokens/s, burst 4000000000"),
            ("rate = '6000/h'", "6000 tokens/h, burst 1000"),
            ("quota = '5_000/month'", "quota 5000 tokens/month"),
        ] {
            assert_eq!(read(&format!("a = {{ unit = 'tokens', {keys} }}")).unwrap(), expected);
        }
    }
}
