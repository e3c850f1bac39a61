//! Draws rows as a table.

use ratatui::Frame;
use ratatui::layout::{Constraint, Position, Rect};
use ratatui::style::Modifier;
use ratatui::text::Line;
use ratatui::widgets::{self, Paragraph, Table};

use super::columns::{self, Column};
use super::panel::Panel;
use super::{Hit, within};
use crate::screens::Cell;
use crate::text::cut;
use crate::theme::Theme;

/// Draws the rows with their titles, or why there are none.
pub(super) fn draw(panel: &Panel<'_>, frame: &mut Frame<'_>, area: Rect) {
    let mut block = panel.block();
    if panel.rows.is_empty() {
        return frame.render_widget(Paragraph::new(panel.why_empty()).block(block), area);
    }
    let theme = panel.state.theme;
    let titles = titles(panel);
    let columns = columns(panel, area);
    if columns.len() < titles.len() && panel.selected.is_some() {
        let hint = format!(" Left Right: {} of {} columns ", columns.len(), titles.len());
        block = block.title_bottom(Line::styled(hint, theme.faint()).right_aligned());
    }
    let header = columns.iter().map(|column| {
        let (title, suffix) = &titles[column.index];
        cut(&format!("{title}{suffix}"), column.width)
    });
    let visible = visible(area);
    let rows =
        panel.rows.iter().enumerate().skip(panel.first(visible)).take(visible).map(|(position, row)| {
            // Reversed colours would be hard to read.
            let (theme, style) = if panel.selected == Some(position) {
                (Theme::None, Modifier::REVERSED)
            } else {
                (theme, Modifier::empty())
            };
            widgets::Row::new(
                columns
                    .iter()
                    .filter_map(|column| Some(cell(theme, row.cells.get(column.index)?, column.width))),
            )
            .style(style)
        });
    let table = Table::new(rows, columns.iter().map(|column| Constraint::Length(column.width as u16)));
    frame.render_widget(table.header(widgets::Row::new(header).style(theme.title())).block(block), area);
}

/// Returns the part at a position within the frame.
pub(super) fn hit(panel: &Panel<'_>, area: Rect, position: Position) -> Option<Hit> {
    if let Some(line) = usize::from(position.y).checked_sub(1) {
        return Some(Hit::Row(panel.first(visible(area)) + line));
    }
    let mut end = 0;
    columns(panel, area).into_iter().find_map(|column| {
        end += column.width + 1;
        (usize::from(position.x) < end).then_some(Hit::Title(column.index))
    })
}

fn visible(area: Rect) -> usize {
    within(area).height.saturating_sub(1).into()
}

fn columns(panel: &Panel<'_>, area: Rect) -> Vec<Column> {
    columns::fit(panel.screen, &titles(panel), &panel.rows, panel.table.scrolled, within(area).width.into())
}

/// Returns the title of each column, and the sort direction if the rows are sorted by it.
fn titles(panel: &Panel<'_>) -> Vec<(String, &'static str)> {
    let direction = if panel.table.is_reversed { " v" } else { " ^" };
    let titles = (panel.screen.columns)(panel.state.shown()).into_iter().enumerate();
    titles
        .map(|(index, title)| {
            (title.into_owned(), if panel.table.sorted_by == Some(index) { direction } else { "" })
        })
        .collect()
}

fn cell(theme: Theme, cell: &Cell, width: usize) -> widgets::Cell<'static> {
    let line = Line::raw(cut(&cell.text, width));
    let line = if cell.number.is_some() { line.right_aligned() } else { line };
    widgets::Cell::new(line).style(theme.text(cell.level).patch(theme.heat(cell.heat)))
}
