//! Draws the description of one row.

use ratatui::layout::Rect;
use ratatui::style::Modifier;
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Paragraph};

use super::text::{cut, width, wrapped};
use super::within;
use crate::description::{Description, Entry};
use crate::state::State;

/// Draws the entries from `first` on.
pub(super) fn draw(state: &State, key: &str, first: u16, area: Rect) -> Paragraph<'static> {
    let mut block = Block::bordered().title(format!(" {} {key} ", state.screen().name));
    let Some(Description(entries)) = state.description(key) else {
        return Paragraph::new("This is no longer reported.").block(block);
    };
    let theme = state.theme;
    let columns = usize::from(within(area).width);
    let label_width = |entry: &Entry| if let Entry::Field { label, .. } = entry { width(label) } else { 0 };
    let indent = entries.iter().map(label_width).max().unwrap_or(0).min(columns / 2);
    let mut lines = Vec::new();
    for entry in entries.iter().skip(first.into()).take(area.height.into()) {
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
    if lines.len() > within(area).height.into() {
        block = block.title_bottom(" Down: more ");
    }
    Paragraph::new(lines).block(block)
}
