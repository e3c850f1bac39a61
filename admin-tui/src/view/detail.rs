//! Draws the description of one row.

use ratatui::layout::Rect;
use ratatui::style::Modifier;
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Paragraph};

use super::text::{cut, width, wrapped};
use super::within;
use crate::description::{Description, Entry};
use crate::state::State;

/// Draws the lines from `first` on.
pub(super) fn draw(state: &State, key: &str, first: u16, area: Rect) -> Paragraph<'static> {
    let mut block = Block::bordered().title(format!(" {} {key} ", state.screen().name));
    let Some(mut lines) = lines(state, key, within(area).width.into()) else {
        return Paragraph::new("This is no longer reported.").block(block);
    };
    let overflow = lines.len().saturating_sub(within(area).height.into());
    let first = usize::from(first).min(overflow);
    if first < overflow {
        block = block.title_bottom(" Down: more ");
    }
    Paragraph::new(lines.split_off(first)).block(block)
}

/// Returns all lines, unless the row has disappeared.
pub(super) fn lines(state: &State, key: &str, columns: usize) -> Option<Vec<Line<'static>>> {
    let Description(entries) = state.description(key)?;
    let theme = state.theme;
    let label_width = |entry: &Entry| if let Entry::Field { label, .. } = entry { width(label) } else { 0 };
    let indent = entries.iter().map(label_width).max().unwrap_or(0).min(columns / 2);
    let mut lines = Vec::new();
    for entry in &entries {
        match entry {
            Entry::Heading(heading) => {
                lines.extend([Line::default(), Line::styled(*heading, Modifier::BOLD)]);
            }
            Entry::Field { label, text, level } => {
                let mut label = cut(label, indent);
                for line in wrapped(text, columns.saturating_sub(indent + 2)) {
                    let label =
                        Span::styled(format!("{:<indent$}  ", std::mem::take(&mut label)), theme.title());
                    lines.push(Line::from(vec![label, Span::styled(line, theme.text(*level))]));
                }
            }
        }
    }
    Some(lines)
}
