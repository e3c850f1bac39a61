//! Draws the description of one row.

use ratatui::layout::Rect;
use ratatui::widgets::{Block, Paragraph};

use super::within;
use crate::state::State;

/// Draws the lines from `first` on.
pub(super) fn draw(state: &State, key: &str, first: u16, area: Rect) -> Paragraph<'static> {
    let mut block = Block::bordered().title(format!(" {} {key} ", state.screen().name));
    let Some(description) = state.description(key) else {
        return Paragraph::new("This is no longer reported.").block(block);
    };
    let mut lines = description.lines(within(area).width.into(), state.theme);
    let overflow = lines.len().saturating_sub(within(area).height.into());
    let first = usize::from(first).min(overflow);
    if first < overflow {
        block = block.title_bottom(" Down: more ");
    }
    Paragraph::new(lines.split_off(first)).block(block)
}
