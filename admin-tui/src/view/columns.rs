//! Chooses the columns that fit. Names, times and numbers are shown whole or not at all.

use crate::screens::{Row, Screen};
use crate::text::width;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Column {
    /// Its position among all columns of the screen.
    pub(super) index: usize,
    pub(super) width: usize,
    /// Less than `width` only for prose.
    width_min: usize,
}

/// Returns the first column, and as many as fit after `scrolled` others. Each title is followed by its suffix.
pub(super) fn fit(
    screen: &Screen,
    titles: &[(String, &str)],
    rows: &[Row],
    scrolled: usize,
    available: usize,
) -> Vec<Column> {
    let column = |(index, (title, suffix)): (usize, &(String, &str))| {
        let title_width = width(title) + suffix.len();
        let cells = rows.iter().filter_map(|row| row.cells.get(index));
        let widest = cells.map(|cell| width(&cell.text)).fold(title_width, usize::max).min(available);
        let is_prose = screen.prose.contains(&title.as_str());
        Column {
            index,
            width: widest,
            width_min: if is_prose { widest.min(title_width.max(PROSE_WIDTH_MIN)) } else { widest },
        }
    };
    let mut columns: Vec<_> =
        titles.iter().enumerate().filter(|(index, _)| *index == 0 || *index > scrolled).map(column).collect();
    let exceeds = |columns: &[Column], width: fn(&Column) -> usize| {
        columns.iter().map(|column| width(column) + 1).sum::<usize>() > available + 1
    };
    // An operator who scrolls is looking for just these columns.
    let mut optional = screen.optional.iter().filter(|_| scrolled == 0);
    while columns.len() > 2 && exceeds(&columns, |column| column.width_min) {
        match optional.next() {
            Some(title) => columns.retain(|column| titles[column.index].0 != *title),
            None => columns.truncate(columns.len() - 1),
        }
    }
    while exceeds(&columns, |column| column.width) {
        let widest = columns
            .iter_mut()
            .filter(|column| column.width > 1)
            .max_by_key(|column| (column.width > column.width_min, column.width));
        let Some(widest) = widest else { break };
        widest.width -= 1;
    }
    columns
}

const PROSE_WIDTH_MIN: usize = 14;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::screens::{Cell, REGIONS};

    #[test]
    fn prose_is_cut_and_columns_are_left_out_before_a_name_is_cut() {
        let screen = Screen { prose: &["D"], optional: &["C"], ..REGIONS };
        let titles = ["A", "B", "C", "D"].map(|title| (title.to_owned(), ""));
        let rows = [Row::new("", [30, 12, 9, 40].map(|length| Cell::text("x".repeat(length))).into())];
        let widths = |scrolled, available| {
            fit(&screen, &titles, &rows, scrolled, available)
                .iter()
                .map(|column| column.width)
                .collect::<Vec<_>>()
        };
        assert_eq!(widths(0, 100), [30, 12, 9, 40]);
        assert_eq!(widths(0, 70), [30, 12, 9, 16]);
        assert_eq!(widths(0, 60), [30, 12, 16]);
        assert_eq!(widths(1, 60), [30, 9, 19]);
        assert_eq!(widths(0, 50), [30, 12]);
        assert_eq!(widths(0, 1), [1, 1]);
    }
}
