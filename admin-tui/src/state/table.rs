//! The arrangement of rows: filter, order, selection and marks.

use std::collections::BTreeSet;

use crate::filter::Filter;
use crate::screens::Row;

/// The arrangement of one screen's rows.
#[derive(Debug, Clone, Default)]
pub struct Table {
    /// The key of the selected row; the first row is selected if `None`.
    selected: Option<String>,
    /// The filter that rows must match.
    pub filter: Filter,
    /// The column that the rows are sorted by.
    pub sorted_by: Option<usize>,
    /// Whether the order is reversed.
    pub is_reversed: bool,
    /// The number of columns after the first that are scrolled out of view.
    pub scrolled: usize,
    /// The keys of the marked rows.
    pub marked: BTreeSet<String>,
}

/// A movement of the selection or the scroll position.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Back(usize),
    On(usize),
    To(usize),
}

impl Step {
    pub(super) fn from(self, position: usize) -> usize {
        match self {
            Self::Back(lines) => position.saturating_sub(lines),
            Self::On(lines) => position.saturating_add(lines),
            Self::To(position) => position,
        }
    }
}

impl Table {
    /// Filters and sorts rows.
    pub(super) fn arrange(&self, mut rows: Vec<Row>) -> Vec<Row> {
        rows.retain(|row| self.filter.admits(row.cells.iter().map(|cell| cell.text.as_str())));
        if let Some(column) = self.sorted_by {
            rows.sort_by(|one, two| match (one.cells.get(column), two.cells.get(column)) {
                (Some(one), Some(two)) => one.compare(two),
                (one, two) => two.is_some().cmp(&one.is_some()),
            });
        }
        if self.is_reversed {
            rows.reverse();
        }
        rows
    }

    /// Sorts by a column, or reverses the order if the rows are sorted by it.
    pub(super) fn sort_by(&mut self, column: usize) {
        self.is_reversed = self.sorted_by == Some(column) && !self.is_reversed;
        self.sorted_by = Some(column);
    }

    /// Returns the position of the selected row.
    pub fn selected(&self, rows: &[Row]) -> usize {
        let selected = self.selected.as_ref();
        selected.and_then(|key| rows.iter().position(|row| row.key == *key)).unwrap_or(0)
    }

    /// Moves the selection.
    pub(super) fn step(&mut self, step: Step, rows: &[Row]) {
        let selected = step.from(self.selected(rows)).min(rows.len().saturating_sub(1));
        self.selected = rows.get(selected).map(|row| row.key.clone());
    }

    /// Marks the selected row, or removes its mark, and selects the next one.
    pub(super) fn mark(&mut self, rows: &[Row]) {
        let Some(row) = rows.get(self.selected(rows)) else { return };
        if !self.marked.remove(&row.key) {
            self.marked.insert(row.key.clone());
        }
        self.step(Step::On(1), rows);
    }

    /// Returns the keys of the marked rows, or of the selected one if none is marked. Rows that the
    /// filter hides are excluded.
    pub(super) fn chosen(&self, rows: &[Row]) -> Vec<String> {
        let marked = rows.iter().map(|row| &row.key).filter(|key| self.marked.contains(*key));
        let marked: Vec<_> = marked.cloned().collect();
        if marked.is_empty() {
            return rows.get(self.selected(rows)).map(|row| row.key.clone()).into_iter().collect();
        }
        marked
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::screens::Cell;

    fn row(key: &str, cell: Cell) -> Row {
        Row::new(key.to_owned(), vec![cell])
    }

    fn rows(keys: &[&str]) -> Vec<Row> {
        keys.iter().map(|key| row(key, Cell::text(*key))).collect()
    }

    fn keys(rows: Vec<Row>) -> Vec<String> {
        rows.into_iter().map(|row| row.key).collect()
    }

    #[test]
    fn numbers_are_sorted_by_value_before_texts_and_missing_cells() {
        let missing = Row::new("missing".to_owned(), Vec::new());
        let rows = vec![
            missing,
            row("text", Cell::text("-")),
            row("ten", Cell::number(10.0, 0)),
            row("nine", Cell::number(9.0, 0)),
        ];
        let table = Table { sorted_by: Some(0), ..Table::default() };
        assert_eq!(keys(table.arrange(rows)), ["nine", "ten", "text", "missing"]);
    }

    #[test]
    fn sorting_by_another_column_begins_in_ascending_order() {
        let mut table = Table { sorted_by: Some(0), is_reversed: true, ..Table::default() };
        table.sort_by(1);
        assert_eq!((table.sorted_by, table.is_reversed), (Some(1), false));
    }

    #[test]
    fn selection_follows_its_row_and_falls_back_to_the_first_one() {
        let mut table = Table::default();
        table.step(Step::To(1), &rows(&["b", "c"]));
        assert_eq!(table.selected(&rows(&["a", "b", "c"])), 2);
        assert_eq!(table.selected(&rows(&["a", "b"])), 0);
    }

    #[test]
    fn marked_rows_are_chosen_without_the_selected_one_and_only_while_they_exist() {
        let mut table = Table::default();
        let all = rows(&["a", "b", "c"]);
        table.mark(&all);
        table.mark(&all);
        assert_eq!(table.chosen(&all), ["a", "b"]);
        assert_eq!(table.chosen(&all[1..]), ["b"]);
        assert!(table.chosen(&[]).is_empty());
    }
}
