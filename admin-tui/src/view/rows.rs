//! Draws the rows of a screen.

use ratatui::Frame;
use ratatui::layout::{Constraint, Position, Rect, Size};
use ratatui::style::Modifier;
use ratatui::text::Line;
use ratatui::widgets::{self, Block, Paragraph, Table, TableState};

use super::{Areas, within};
use crate::screens::{Cell, Row};
use crate::state::{Link, Mode, State};

/// The part of a screen that was clicked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hit {
    /// The row at this position.
    Row(usize),
    /// The title of this column.
    Title(usize),
}

struct RowLayout {
    rows: Vec<Row>,
    titles: Vec<String>,
    widths: Vec<u16>,
    /// The area of titles and rows.
    inner: Rect,
    selected: usize,
    /// The first row that is visible.
    first: usize,
}

impl RowLayout {
    fn of(state: &State, area: Rect) -> Self {
        let rows = state.rows();
        let inner = within(area);
        let titles = (state.screen().columns)(state.shown());
        let titles: Vec<_> =
            titles.iter().enumerate().map(|(at, title)| title_of(state, at, title)).collect();
        let widths = widths(&titles, &rows, inner.width);
        // The selected row is in the middle, except near the first and the last row.
        let selected = state.table().selected(&rows);
        let visible = usize::from(inner.height.saturating_sub(1));
        let first = selected.saturating_sub(visible / 2).min(rows.len().saturating_sub(visible));
        Self { rows, titles, widths, inner, selected, first }
    }

    /// Returns the titles and the visible rows as a widget.
    fn table(&self, state: &State) -> Table<'_> {
        let titles = self.titles.iter().zip(&self.widths).map(|(title, width)| cut(title, *width));
        let visible = usize::from(self.inner.height.saturating_sub(1));
        let shown = self.rows.iter().skip(self.first).take(visible).map(|row| self.row(state, row));
        Table::new(shown, self.widths.iter().map(|width| Constraint::Length(*width)))
            .header(widgets::Row::new(titles).style(state.theme.title()))
            .row_highlight_style(Modifier::REVERSED)
    }

    fn row<'r>(&self, state: &State, row: &'r Row) -> widgets::Row<'r> {
        let is_marked = state.table().marked.contains(&row.key);
        let cells = row.cells.iter().zip(&self.widths).enumerate();
        widgets::Row::new(
            cells.map(|(at, (cell, width))| draw_cell(state, cell, *width, is_marked && at == 0)),
        )
    }
}

/// Returns the part at a position of a terminal with this size.
pub fn hit(state: &State, size: Size, position: Position) -> Option<Hit> {
    let Position { x: column, y: line } = position;
    let area = Areas::of(state, Rect::new(0, 0, size.width, size.height)).rows;
    let layout = RowLayout::of(state, area);
    if !layout.inner.contains((column, line).into()) || state.mode != Mode::Rows {
        return None;
    }
    let below = usize::from(line - layout.inner.y);
    if below > 0 {
        let position = layout.first + below - 1;
        return (position < layout.rows.len()).then_some(Hit::Row(position));
    }
    let mut end = layout.inner.x;
    let at = layout.widths.iter().position(|width| {
        end += width + 1;
        column < end
    });
    at.map(Hit::Title)
}

/// Draws the rows with their titles, or why there are none.
pub(super) fn draw(state: &State, frame: &mut Frame<'_>, area: Rect) {
    let layout = RowLayout::of(state, area);
    let block = Block::bordered().title(frame_title(state, &layout.rows));
    if layout.rows.is_empty() {
        return frame.render_widget(Paragraph::new(why_empty(state)).block(block), area);
    }
    let mut selection = TableState::default().with_selected(Some(layout.selected - layout.first));
    frame.render_stateful_widget(layout.table(state).block(block), area, &mut selection);
}

/// Returns the name of the screen, with its filters and the numbers of its rows and marks.
fn frame_title(state: &State, rows: &[Row]) -> String {
    let screen = state.screen();
    let table = state.table();
    let filter = table.filter.text();
    let filter = if filter.is_empty() { String::new() } else { format!(" /{filter}") };
    let request_filter =
        if screen.name == "requests" { state.request_filter().to_string() } else { String::new() };
    let title = screen.note.map_or_else(|| rows.len().to_string(), |note| note(state.shown()));
    let marked = match rows.iter().filter(|row| table.marked.contains(&row.key)).count() {
        0 => String::new(),
        marked => format!(", {marked} marked"),
    };
    format!(" {}{request_filter} {title}{marked}{filter} ", screen.name)
}

fn why_empty(state: &State) -> &'static str {
    let is_loading = state.screen().lists.first().is_some_and(|list| state.shown().updated(*list).is_none());
    match &state.link {
        _ if is_loading && state.is_replay() => "not in the recording",
        _ if !state.table().filter.text().is_empty() => "no row matches the filter; Esc removes it",
        Link::Connected(_) if is_loading => "loading",
        Link::Connected(_) if state.screen().name == "requests" => {
            "none yet; requests that a node may not record are not shown"
        }
        Link::Connected(_) => "nothing",
        Link::Connecting | Link::Lost(..) => "no data yet",
    }
}

/// Returns the title of a column, with the sort direction if the rows are sorted by it.
fn title_of(state: &State, at: usize, title: &str) -> String {
    match (state.table().sorted_by == Some(at), state.table().is_reversed) {
        (true, false) => format!("{title} ^"),
        (true, true) => format!("{title} v"),
        (false, _) => title.to_owned(),
    }
}

fn draw_cell(state: &State, cell: &Cell, width: u16, is_marked: bool) -> widgets::Cell<'static> {
    let text = if is_marked { &format!("*{}", cell.text) } else { &cell.text };
    let line = Line::styled(cut(text, width), state.theme.text(cell.level));
    let line = if cell.number.is_some() { line.right_aligned() } else { line };
    widgets::Cell::new(line).style(state.theme.heat(cell.heat))
}

/// Returns the width of each column: that of its widest text. If the sum exceeds `available`, the widest
/// columns shrink.
fn widths(titles: &[String], rows: &[Row], available: u16) -> Vec<u16> {
    let width = |text: &str| u16::try_from(Line::raw(text).width()).unwrap_or(u16::MAX).min(available);
    let mut widths: Vec<_> = titles.iter().map(|title| width(title)).collect();
    for row in rows {
        for (widest, cell) in widths.iter_mut().zip(&row.cells) {
            *widest = (*widest).max(width(&cell.text));
        }
    }
    let available = usize::from(available.saturating_sub(titles.len() as u16 - 1));
    while widths.iter().map(|width| usize::from(*width)).sum::<usize>() > available {
        let Some(widest) = widths.iter_mut().max().filter(|widest| **widest > 1) else { break };
        *widest -= 1;
    }
    widths
}

/// Truncates a text that is too wide, and appends `~` to it.
fn cut(text: &str, width: u16) -> String {
    if Line::raw(text).width() <= usize::from(width) {
        return text.to_owned();
    }
    let mut cut = String::new();
    for letter in text.chars() {
        cut.push(letter);
        if Line::raw(cut.as_str()).width() >= usize::from(width) {
            cut.pop();
            break;
        }
    }
    cut + "~"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_columns_make_room_for_narrow_ones() {
        let rows = [Row { key: String::new(), cells: vec![Cell::text("a".repeat(50)), Cell::text("12345")] }];
        let titles = ["A", "B"].map(str::to_owned);
        assert_eq!(widths(&titles, &rows, 80), [50, 5]);
        assert_eq!(widths(&titles, &rows, 20), [14, 5]);
        assert_eq!(widths(&titles, &rows, 1), [1, 1]);
    }

    #[test]
    fn cut_text_ends_with_a_sign() {
        assert_eq!(
            [cut("abcdef", 6), cut("abcdef", 4), cut("\u{6771}\u{4eac}", 3)],
            ["abcdef", "abc~", "\u{6771}~"]
        );
    }
}
