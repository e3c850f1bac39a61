//! The table of screens: each defines its columns, and how its rows are derived from the fleet. A new
//! screen needs a file and an entry in [`SCREENS`].

use std::borrow::Cow;
use std::cmp::Ordering;

use graticule_node_api::{DrainQuery, Finding, List};

use crate::description::Description;
use crate::fleet::Fleet;
use crate::history::Sample;
use crate::lookups::Lookup;
use crate::subscriptions::RequestFilter;
use crate::theme::Level;

mod account;
mod budgets;
mod capacity;
mod certificates;
mod documents;
mod events;
mod models;
mod nodes;
mod partitions;
mod pools;
mod problems;
mod refusals;
mod regions;
mod requests;
mod rollouts;
mod tenants;
mod toml;
mod traffic;
mod tunnels;
mod voters;
mod why;

pub(crate) use problems::SCREEN as PROBLEMS;
pub(crate) use regions::{SCREEN as REGIONS, link_level, state as region_state};

/// All screens, in the order in which help shows them.
pub const SCREENS: [Screen; 19] = [
    problems::SCREEN,
    regions::SCREEN,
    nodes::SCREEN,
    tunnels::SCREEN,
    partitions::SCREEN,
    pools::SCREEN,
    tenants::SCREEN,
    traffic::SCREEN,
    traffic::ARRIVALS,
    budgets::SCREEN,
    requests::SCREEN,
    refusals::SCREEN,
    documents::SCREEN,
    toml::SCREEN,
    rollouts::SCREEN,
    models::SCREEN,
    certificates::SCREEN,
    events::SCREEN,
    why::SCREEN,
];

#[derive(Debug, Clone, Copy)]
pub struct Screen {
    /// The name that the operator types after `:`.
    pub name: &'static str,
    /// Other names. Every unique beginning of the name works, too.
    pub aliases: &'static [&'static str],
    /// A short description for help.
    pub summary: &'static str,
    /// Returns the titles of its columns.
    pub columns: fn(&Fleet) -> Vec<Cow<'static, str>>,
    /// The titles of the columns whose texts may be cut.
    pub prose: &'static [&'static str],
    /// The titles of the columns that a narrow terminal leaves out, the least important first.
    pub optional: &'static [&'static str],
    /// By which of `tenant`, `region` and `outcome` its rows can be limited.
    pub scope_keys: &'static [&'static str],
    /// The screen that Tab switches to.
    pub other_side: Option<&'static str>,
    /// Further lists for the description of a row.
    pub detail_lists: &'static [List],
    /// The lists that it needs. It is loading until the first one has arrived.
    pub lists: &'static [List],
    /// What it polls, and what the description of a row polls besides.
    pub lookups: &'static [Lookup],
    pub detail_lookups: &'static [Lookup],
    /// Whether it shows problems, the map and the regions together.
    pub is_overview: bool,
    /// Returns the figures above its rows, from the same list as these.
    pub total: Option<fn(&Fleet) -> Option<Sample>>,
    /// Returns the title of its rows, which otherwise is their number.
    pub note: Option<fn(&Fleet) -> String>,
    /// Returns the regions whose rows are missing.
    pub unreported: for<'f> fn(&'f Fleet, &RequestFilter) -> Vec<&'f str>,
    pub rows: fn(&Fleet, &RequestFilter) -> Vec<Row>,
    /// Returns the details of the row with this key.
    pub detail: fn(&Fleet, &str) -> Option<Description>,
    /// Returns the query that drains the row with this key. `None` if rows cannot be drained.
    pub target: Option<fn(&str) -> Option<DrainQuery>>,
}

impl Screen {
    /// The default values.
    const PLAIN: Self = Self {
        name: "",
        summary: "",
        columns: |_| Vec::new(),
        lists: &[],
        aliases: &[],
        prose: &[],
        optional: &[],
        scope_keys: &[],
        other_side: None,
        detail_lists: &[],
        lookups: &[],
        detail_lookups: &[],
        is_overview: false,
        total: None,
        note: None,
        unreported: |_, _| Vec::new(),
        rows: |_, _| Vec::new(),
        detail: |_, _| None,
        target: None,
    };
}

/// Returns constant column titles.
fn titles(titles: &[&'static str]) -> Vec<Cow<'static, str>> {
    titles.iter().copied().map(Cow::Borrowed).collect()
}

#[derive(Debug, Clone, PartialEq)]
pub struct Row {
    /// Identifies the row while its contents change.
    pub key: String,
    /// One for each column.
    pub cells: Vec<Cell>,
    /// The tenant and the region that it leads to.
    pub tenant: Option<String>,
    pub region: Option<String>,
}

impl Row {
    pub(crate) fn new(key: impl Into<String>, cells: Vec<Cell>) -> Self {
        Self { key: key.into(), cells, tenant: None, region: None }
    }

    /// Sets the tenant, unless `id` stands for several or none, like `(shared)`.
    fn of_tenant(self, id: &str) -> Self {
        Self { tenant: (!id.starts_with('(')).then(|| id.to_owned()), ..self }
    }

    fn in_region(self, name: &str) -> Self {
        Self { region: Some(name.to_owned()), ..self }
    }
}

/// One value of a row.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Cell {
    /// The value as it is shown.
    pub text: String,
    /// The value as it is sorted by, if it is a number.
    pub number: Option<f64>,
    /// Its severity.
    pub level: Level,
    /// Its intensity in a heat map, from 0 to 4; drawn as a background.
    pub heat: u8,
}

impl Screen {
    /// Returns the position of the screen whose name begins with `typed`, if there is only one, or of
    /// the one with that name or alias.
    pub fn find(typed: &str) -> Option<usize> {
        let mut found = SCREENS.iter().enumerate().filter(|(_, screen)| screen.name.starts_with(typed));
        let exact = SCREENS.iter().position(|screen| screen.name == typed || screen.aliases.contains(&typed));
        let first = found.next().filter(|_| found.next().is_none() && !typed.is_empty());
        exact.or_else(|| first.map(|(at, _)| at))
    }
}

impl Cell {
    /// Returns a cell with a text.
    pub fn text(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    /// Returns a cell with a number that has `digits` decimal places.
    pub fn number(number: f64, digits: usize) -> Self {
        Self { text: format!("{number:.digits$}"), number: Some(number), ..Self::default() }
    }

    /// Returns the `cell` of a value, or `-` if the value is absent.
    pub fn optional<T>(value: Option<T>, cell: impl FnOnce(T) -> Self) -> Self {
        value.map_or_else(|| Self::text("-"), cell)
    }

    /// Sets the severity.
    pub fn at(self, level: Level) -> Self {
        Self { level, ..self }
    }

    /// Sets the severity if `condition` holds.
    pub(crate) fn at_if(self, level: Level, condition: bool) -> Self {
        if condition { self.at(level) } else { self }
    }

    /// Compares two values of one column: numbers before texts.
    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        match (self.number, other.number) {
            (Some(one), Some(two)) => one.total_cmp(&two),
            (one, two) => two.is_some().cmp(&one.is_some()).then_with(|| self.text.cmp(&other.text)),
        }
    }
}

/// Returns whether a tenant or region is the `wanted` one, or none is wanted.
fn is_within(wanted: Option<&String>, name: &str) -> bool {
    wanted.is_none_or(|wanted| wanted == name)
}

/// Returns the figures of all nodes that respond.
fn total_of_nodes(fleet: &Fleet) -> Option<Sample> {
    Sample::of_nodes(fleet.nodes.items.keys().filter_map(|node| fleet.status_of(node)))
}

/// Returns the cells of requests, errors, served requests, the median and the 99th percentile.
fn figures(sample: Option<Sample>) -> [Cell; 5] {
    [
        Cell::optional(sample, |sample| rate(sample.received)),
        Cell::optional(sample, |sample| errors(sample.errors)),
        Cell::optional(sample, |sample| rate(sample.served)),
        Cell::optional(sample.and_then(|sample| sample.p50_ms), rate),
        Cell::optional(sample.and_then(|sample| sample.p99_ms), rate),
    ]
}

/// Describes requests in words.
fn summary(sample: Sample) -> String {
    let [received, rejected, errors, served] =
        [sample.received, sample.rejected, sample.errors, sample.served].map(|value| rate(value).text);
    let durations = sample.p50_ms.zip(sample.p99_ms).map_or_else(String::new, |(p50_ms, p99_ms)| {
        format!("; median {} ms, p99 {} ms", rate(p50_ms).text, rate(p99_ms).text)
    });
    let hits = if sample.cache_hits > 0.0 {
        format!(", {}/s are cache hits", rate(sample.cache_hits).text)
    } else {
        String::new()
    };
    format!(
        "{received}/s arrive ({rejected} get 4xx, {errors} get 5xx), {served}/s are served{hits}{durations}"
    )
}

/// Names the problem of a tenant in a few words.
fn flag(finding: Option<&Finding>) -> Cell {
    finding.map_or_else(Cell::default, |finding| {
        Cell::text(finding.kind.trim_start_matches("tenant-").replace('-', " ")).at(Level::of(finding))
    })
}

/// Returns a cell with a rate or a duration: small values have decimal places.
fn rate(rate: f64) -> Cell {
    Cell::number(rate, usize::from(rate < 10.0) + usize::from(rate > 0.0 && rate < 1.0))
}

/// Returns a cell with errors per second, marked as a warning unless it is 0.
fn errors(rate: f64) -> Cell {
    self::rate(rate).at_if(Level::Warning, rate > 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn screen_is_found_by_what_tells_it_from_others() {
        let name = |typed| Screen::find(typed).map(|at| SCREENS[at].name);
        assert_eq!([name("nodes"), name("f"), name("te")], [Some("nodes"), Some("fleet"), Some("tenants")]);
        assert_eq!([name("t"), name("r"), name(""), name("x")], [None; 4]);
        assert_eq!([name("tra"), name("re")], [Some("traffic"), Some("requests")]);
    }

    #[test]
    fn every_row_has_a_cell_for_each_column() {
        let fleet = crate::view::testing::fleet();
        for screen in SCREENS {
            let rows = (screen.rows)(
                &fleet,
                &RequestFilter {
                    tenant: (screen.name == "toml").then(|| "acme".to_owned()),
                    ..RequestFilter::default()
                },
            );
            assert!(!rows.is_empty(), "{}", screen.name);
            let titles = (screen.columns)(&fleet);
            assert!(
                screen.prose.iter().chain(screen.optional).all(|title| titles.contains(&Cow::from(*title))),
                "{}",
                screen.name
            );
            assert!(
                screen.aliases.iter().all(|alias| SCREENS[Screen::find(alias).unwrap()].name == screen.name)
            );
            for row in rows {
                assert_eq!(row.cells.len(), (screen.columns)(&fleet).len(), "{}", screen.name);
                assert!((screen.detail)(&fleet, &row.key).is_some(), "{} {}", screen.name, row.key);
            }
        }
    }

    #[test]
    fn numbers_are_sorted_by_value_and_before_what_is_missing() {
        let mut cells = [Cell::text("-"), Cell::number(10.0, 0), Cell::number(9.5, 1)];
        cells.sort_by(Cell::compare);
        assert_eq!(cells.map(|cell| cell.text), ["9.5", "10", "-"]);
    }
}
