//! Groups the totals of several days at one node, and adds up the groups of all nodes.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use graticule_node_api::tenants::{Figures, LocationRow, UsageRow};
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use crate::label::{Label, present};
use crate::tally::{Tally, add};
use crate::totals::Row;
use crate::{Day, DayTotals, Days, Filter};

/// What one node is asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageQuery {
    pub filter: Filter,
    pub days: Days,
    pub groupings: Vec<Grouping>,
}

/// What the calls of one row have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Grouping {
    Days,
    /// API and operation.
    Operations,
    Consumers,
    /// Consumer and API, without the calls of routes that have no description.
    Callers,
    /// Day, consumer, API and operation.
    Details,
    /// Day, receiving and serving country. The filter does not apply.
    Locations,
}

/// The answer of one node, or the sum of several.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The busiest first.
    tables: BTreeMap<Grouping, Vec<Group>>,
    locations: Vec<(Location, u64)>,
    /// Whether rows are missing, or lack names.
    pub is_truncated: bool,
    pub lost_calls: u64,
}

/// The key of a row, its last day, and its totals.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Group(Key, Day, Tally);

/// The day, and the names of consumer, API and operation; empty where the grouping has none.
type Key = (Option<Day>, [String; 3]);
/// The day, and the receiving and serving country.
type Location = (Day, [String; 2]);

/// The groups of one node while its days are read.
#[derive(Debug)]
pub struct ReportBuilder {
    query: UsageQuery,
    /// The number of each name. Groups have those, which are cheaper to look up.
    numbers: BTreeMap<String, u32>,
    tables: BTreeMap<Grouping, Table>,
    locations: BTreeMap<Location, u64>,
    is_truncated: bool,
    lost_calls: u64,
}

type Table = FxHashMap<(Option<Day>, [u32; 3]), (Day, Tally)>;

impl Grouping {
    /// Returns the part of a row's key that remains; `None` if the row is left out.
    fn key(self, day: Day, [consumer, api, operation]: [u32; 3]) -> Option<(Option<Day>, [u32; 3])> {
        match self {
            Self::Days => Some((Some(day), [NO_NAME; 3])),
            Self::Operations => Some((None, [NO_NAME, api, operation])),
            Self::Consumers => Some((None, [consumer, NO_NAME, NO_NAME])),
            Self::Callers => (api != NO_NAME).then_some((None, [consumer, api, NO_NAME])),
            Self::Details => Some((Some(day), [consumer, api, operation])),
            Self::Locations => None,
        }
    }

    fn rows_max(self) -> usize {
        if matches!(self, Self::Operations | Self::Consumers) { ROWS_MAX / 5 } else { ROWS_MAX }
    }
}

impl ReportBuilder {
    pub fn new(query: UsageQuery) -> Self {
        Self {
            tables: query.groupings.iter().map(|grouping| (*grouping, Table::default())).collect(),
            query,
            numbers: BTreeMap::from([(String::new(), NO_NAME)]),
            locations: BTreeMap::new(),
            is_truncated: false,
            lost_calls: 0,
        }
    }

    pub fn add(&mut self, day: Day, totals: &DayTotals) {
        add(&mut self.lost_calls, totals.lost_calls);
        if self.tables.contains_key(&Grouping::Locations) {
            self.add_locations(day, totals);
        }
        if self.tables.keys().any(|grouping| *grouping != Grouping::Locations) {
            self.add_rows(day, totals);
        }
    }

    pub fn finish(self) -> Report {
        let mut names = vec![""; self.numbers.len()];
        for (name, number) in &self.numbers {
            names[*number as usize] = name;
        }
        let locations = self.locations.into_iter().collect();
        let mut report = Report {
            locations,
            is_truncated: self.is_truncated,
            lost_calls: self.lost_calls,
            ..Report::default()
        };
        for (grouping, table) in self.tables {
            let groups = table.into_iter().map(|((day, numbers), (last_day, tally))| {
                Group((day, numbers.map(|number| names[number as usize].to_owned())), last_day, tally)
            });
            report.set_table(grouping, groups.collect());
        }
        report
    }

    fn add_locations(&mut self, day: Day, totals: &DayTotals) {
        for (label, calls) in &totals.ways {
            if let Label::Way(way) = &totals.labels[*label as usize] {
                let countries = [way.receiving.country.clone(), way.serving.country.clone()];
                add(self.locations.entry((day, countries)).or_default(), *calls);
            }
        }
    }

    fn add_rows(&mut self, day: Day, totals: &DayTotals) {
        self.is_truncated |= totals.is_folded;
        let selection = self.query.filter.selection(&totals.labels);
        let names = totals.labels.iter().zip(selection).map(|(label, is_selected)| match label {
            Label::Consumer(name) if is_selected => Some([self.number(name), NO_NAME]),
            Label::Operation(operation) if is_selected => {
                Some([self.number(&operation.api), self.number(&operation.name)])
            }
            _ => None,
        });
        let names: Vec<_> = names.collect();
        let numbers_of = |row: &Row| match row.labels.map(|label| names[label as usize]) {
            [Some([consumer, _]), Some([api, operation])] => Some([consumer, api, operation]),
            _ => None,
        };
        let rows = || totals.rows.iter().filter_map(|row| Some((numbers_of(row)?, row)));
        let by_consumer = LazyCell::new(|| sums_by_label(rows(), names.len(), |row| row.labels[0]));
        let by_operation = LazyCell::new(|| sums_by_label(rows(), names.len(), |row| row.labels[1]));
        for (grouping, table) in &mut self.tables {
            let mut add_to_group = |numbers: [u32; 3], more: &Tally| {
                let Some(key) = grouping.key(day, numbers) else { return };
                if table.len() >= GROUPS_MAX && !table.contains_key(&key) {
                    self.is_truncated = true;
                    return;
                }
                let (last_day, tally) = table.entry(key).or_default();
                *last_day = day.max(*last_day);
                tally.add(more);
            };
            let sums = match grouping {
                Grouping::Days | Grouping::Operations => &*by_operation,
                Grouping::Consumers => &*by_consumer,
                Grouping::Callers | Grouping::Details => {
                    rows().for_each(|(numbers, row)| add_to_group(numbers, &row.tally));
                    continue;
                }
                Grouping::Locations => continue,
            };
            for (numbers, tally) in sums {
                add_to_group(*numbers, tally);
            }
        }
    }

    fn number(&mut self, name: &str) -> u32 {
        if let Some(number) = self.numbers.get(name) {
            return *number;
        }
        if self.numbers.len() >= NAMES_MAX {
            self.is_truncated = true;
            return NO_NAME;
        }
        let number = self.numbers.len() as u32;
        self.numbers.insert(name.to_owned(), number);
        number
    }
}

/// Adds up the rows that share one of their labels, which is much cheaper than looking up a group for each. A sum has the
/// names of its first row.
fn sums_by_label<'r>(
    rows: impl Iterator<Item = ([u32; 3], &'r Row)>,
    label_count: usize,
    label_of: fn(&Row) -> u32,
) -> Vec<([u32; 3], Tally)> {
    let mut sums = vec![None; label_count];
    for (numbers, row) in rows {
        let (_, tally) = sums[label_of(row) as usize].get_or_insert_with(|| (numbers, Tally::default()));
        tally.add(&row.tally);
    }
    sums.into_iter().flatten().collect()
}

impl Report {
    pub fn sum(reports: impl IntoIterator<Item = Self>) -> Self {
        let mut sum = Self::default();
        let mut tables = BTreeMap::<Grouping, BTreeMap<Key, (Day, Tally)>>::new();
        let mut locations = BTreeMap::new();
        for report in reports {
            sum.is_truncated |= report.is_truncated;
            add(&mut sum.lost_calls, report.lost_calls);
            for (location, calls) in report.locations {
                add(locations.entry(location).or_default(), calls);
            }
            for (grouping, groups) in report.tables {
                let table = tables.entry(grouping).or_default();
                for Group(key, day, more) in groups {
                    let (last_day, tally) = table.entry(key).or_default();
                    *last_day = day.max(*last_day);
                    tally.add(&more);
                }
            }
        }
        sum.locations = locations.into_iter().collect();
        for (grouping, table) in tables {
            let groups = table.into_iter().map(|(key, (last_day, tally))| Group(key, last_day, tally));
            sum.set_table(grouping, groups.collect());
        }
        sum
    }

    /// Returns the rows of a grouping: by day if it has days, and the busiest first.
    pub fn rows(&self, grouping: Grouping) -> Vec<UsageRow> {
        let mut groups: Vec<_> = self.groups(grouping).collect();
        groups.sort_by_key(|Group((day, _), ..)| *day);
        groups.into_iter().map(Group::row).collect()
    }

    /// Returns one row for each day, also for those without calls. Needs [`Grouping::Days`].
    pub fn days(&self, days: Days) -> Vec<UsageRow> {
        let groups: BTreeMap<_, _> = self.groups(Grouping::Days).map(|group| (group.1, group)).collect();
        let idle = |day| Group((Some(day), Default::default()), day, Tally::default()).row();
        days.each().map(|day| groups.get(&day).map_or_else(|| idle(day), |group| group.row())).collect()
    }

    /// Returns the totals of all days. Needs [`Grouping::Days`].
    pub fn total(&self) -> Figures {
        let mut total = Tally::default();
        for Group(_, _, tally) in self.groups(Grouping::Days) {
            total.add(tally);
        }
        total.figures()
    }

    /// Needs [`Grouping::Locations`].
    pub fn locations(self) -> Vec<LocationRow> {
        let row = |((day, [receiving, serving]), requests): (Location, u64)| LocationRow {
            day: day.to_string(),
            receiving_country: present(receiving),
            serving_country: present(serving),
            requests,
        };
        self.locations.into_iter().map(row).collect()
    }

    fn groups(&self, grouping: Grouping) -> impl Iterator<Item = &Group> {
        self.tables.get(&grouping).into_iter().flatten()
    }

    /// Keeps the busiest groups.
    fn set_table(&mut self, grouping: Grouping, mut groups: Vec<Group>) {
        groups.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        groups.sort_by_cached_key(|Group(_, _, tally)| Reverse(tally.requests()));
        self.is_truncated |= groups.len() > grouping.rows_max();
        groups.truncate(grouping.rows_max());
        self.tables.insert(grouping, groups);
    }
}

impl Group {
    fn row(&self) -> UsageRow {
        let Self((day, names), last_day, tally) = self;
        let [consumer, api, operation] = names.clone().map(present);
        let day = day.map(|day| day.to_string());
        UsageRow { day, consumer, api, operation, last_day: last_day.to_string(), figures: tally.figures() }
    }
}

/// The number of the empty name.
const NO_NAME: u32 = 0;
/// The rows of a table that a node sends.
const ROWS_MAX: usize = 10_000;
/// The rows of a table from which it selects those.
const GROUPS_MAX: usize = 20_000;
const NAMES_MAX: usize = 100_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Example, totals};

    const GROUPINGS: [Grouping; 5] =
        [Grouping::Days, Grouping::Operations, Grouping::Consumers, Grouping::Callers, Grouping::Locations];

    fn days() -> Days {
        Days::last(3, 2 * 86_400)
    }

    /// Returns the sum of two nodes: one has calls on the first day, and both on the last one.
    fn report(filter: &Filter) -> Report {
        let first = [Example::new(1, "a", "get", 200), Example::new(2, "b", "list", 500)];
        let last = [Example::new(3, "a", "get", 404)];
        let node = |logs: [&[Example]; 3]| {
            let query = UsageQuery { filter: filter.clone(), days: days(), groupings: GROUPINGS.to_vec() };
            let mut builder = ReportBuilder::new(query);
            for (day, log) in days().each().zip(logs) {
                builder.add(day, &totals(log));
            }
            builder.finish()
        };
        Report::sum([node([&first, &[], &last]), node([&[], &[], &last])])
    }

    fn brief(rows: Vec<UsageRow>) -> Vec<String> {
        let brief = |row: UsageRow| {
            let names: Vec<_> = [row.consumer, row.api, row.operation].into_iter().flatten().collect();
            format!("{} {} {}", row.last_day, names.join("/"), row.figures.requests)
        };
        rows.into_iter().map(brief).collect()
    }

    #[test]
    fn rows_of_days_and_nodes_add_up() {
        let report = report(&Filter::default());
        let Figures { requests, client_errors, server_errors, .. } = report.total();
        assert_eq!((requests, client_errors, server_errors), (4, 2, 1));
        assert_eq!(brief(report.days(days())), ["1970-01-01  2", "1970-01-02  0", "1970-01-03  2"]);
        assert_eq!(
            brief(report.rows(Grouping::Operations)),
            ["1970-01-03 shop/get 3", "1970-01-01 shop/list 1"]
        );
        assert_eq!(brief(report.rows(Grouping::Callers)), ["1970-01-03 a/shop 3", "1970-01-01 b/shop 1"]);
        let [receiving_country, serving_country] = ["US", "DE"].map(|code| Some(code.to_owned()));
        let last =
            LocationRow { day: "1970-01-03".to_owned(), receiving_country, serving_country, requests: 2 };
        assert_eq!(report.locations()[1..], [last]);
    }

    #[test]
    fn report_for_some_consumers_has_nothing_of_the_others() {
        let report = report(&Filter { consumers: Some(vec!["b".to_owned()]), ..Filter::default() });
        assert_eq!(report.total().requests, 1);
        assert_eq!(brief(report.rows(Grouping::Consumers)), ["1970-01-01 b 1"]);
        assert_eq!(brief(report.rows(Grouping::Operations)), ["1970-01-01 shop/list 1"]);
    }

    #[test]
    fn consumers_that_share_operations_are_counted_apart() {
        let calls = [
            ("a", "get"),
            ("b", "get"),
            ("b", "list"),
            ("b", "get"),
            ("a", "list"),
            ("c", "get"),
            ("b", "get"),
        ];
        let calls = calls.iter().zip(1..).map(|((consumer, name), at)| Example::new(at, consumer, name, 200));
        let totals = totals(&calls.collect::<Vec<_>>());
        let rows = |filter: Filter, grouping| {
            let mut builder =
                ReportBuilder::new(UsageQuery { filter, days: days(), groupings: vec![grouping] });
            builder.add(Day::default(), &totals);
            brief(builder.finish().rows(grouping)).join(", ").replace("1970-01-01 ", "")
        };
        assert_eq!(rows(Filter::default(), Grouping::Consumers), "b 4, a 2, c 1");
        assert_eq!(rows(Filter::default(), Grouping::Operations), "shop/get 5, shop/list 2");
        let lists = Filter { operation: Some("list".to_owned()), ..Filter::default() };
        assert_eq!(rows(lists, Grouping::Consumers), "a 1, b 1");
    }

    #[test]
    fn long_table_keeps_its_busiest_rows_and_says_so() {
        let consumers = Grouping::Consumers.rows_max() as u64 + 1;
        let call = |number: u64| Example::new(number, &format!("c{}", number.min(consumers)), "get", 200);
        let groupings = GROUPINGS.to_vec();
        let mut builder =
            ReportBuilder::new(UsageQuery { filter: Filter::default(), days: days(), groupings });
        builder.add(Day::default(), &totals(&(1..=consumers + 1).map(call).collect::<Vec<_>>()));
        let report = builder.finish();
        assert!(report.is_truncated);
        assert_eq!(report.total().requests, consumers + 1);
        assert_eq!(brief(report.rows(Grouping::Consumers))[0], format!("1970-01-01 c{consumers} 2"));
    }
}
