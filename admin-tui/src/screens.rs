//! The table of screens: each defines its columns, and how its rows are derived from the fleet. A new
//! screen needs a file and an entry in [`SCREENS`].

use std::borrow::Cow;
use std::cmp::Ordering;
use std::time::Duration;

use graticule_node_api::{DrainQuery, List};
use serde::Serialize;
use serde_json::Value;

use crate::fleet::Fleet;
use crate::theme::Level;

mod budgets;
mod certificates;
mod documents;
mod events;
mod nodes;
mod partitions;
mod pools;
mod regions;
mod requests;
mod rollouts;
mod tenants;
mod traffic;
mod tunnels;
mod why;

pub(crate) use regions::state as region_state;

/// All screens, in the order in which help shows them.
pub const SCREENS: [Screen; 14] = [
    regions::SCREEN,
    nodes::SCREEN,
    tunnels::SCREEN,
    partitions::SCREEN,
    pools::SCREEN,
    tenants::SCREEN,
    traffic::SCREEN,
    budgets::SCREEN,
    requests::SCREEN,
    documents::SCREEN,
    rollouts::SCREEN,
    certificates::SCREEN,
    events::SCREEN,
    why::SCREEN,
];

#[derive(Debug, Clone, Copy)]
pub struct Screen {
    /// The name that the operator types after `:`.
    pub name: &'static str,
    /// A short description for help.
    pub summary: &'static str,
    /// Returns the titles of its columns.
    pub columns: fn(&Fleet) -> Vec<Cow<'static, str>>,
    /// The lists that it needs. It is loading until the first one has arrived.
    pub lists: &'static [List],
    /// Whether a world map is above its rows.
    pub has_map: bool,
    /// Whether the history of requests is above its rows.
    pub has_history: bool,
    /// Returns the title of its rows, which otherwise is their number.
    pub note: Option<fn(&Fleet) -> String>,
    pub rows: fn(&Fleet, Duration) -> Vec<Row>,
    /// Returns the details of the row with this key.
    pub detail: fn(&Fleet, &str) -> Option<Value>,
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
        has_map: false,
        has_history: false,
        note: None,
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
    /// the one with that name.
    pub fn find(typed: &str) -> Option<usize> {
        let mut found = SCREENS.iter().enumerate().filter(|(_, screen)| screen.name.starts_with(typed));
        let exact = SCREENS.iter().position(|screen| screen.name == typed);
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

/// Converts an item to JSON, for [`Screen::detail`].
fn value<T: Serialize>(item: Option<&T>) -> Option<Value> {
    serde_json::to_value(item?).ok()
}

/// Returns a cell with a rate or a duration: small values have one decimal place.
fn rate(rate: f64) -> Cell {
    Cell::number(rate, usize::from(rate < 10.0))
}

/// Returns a cell with errors per second, marked as a warning unless it is 0.
fn errors(rate: f64) -> Cell {
    self::rate(rate).at_if(Level::Warning, rate > 0.0)
}

/// Formats a duration with a suitable unit: `12 s`, `3 min`, `5 h`, `2 d`.
pub(crate) fn format_duration(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} d", seconds / 86_400),
    }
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
            let rows = (screen.rows)(&fleet, Duration::from_mins(1));
            assert!(!rows.is_empty(), "{}", screen.name);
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
