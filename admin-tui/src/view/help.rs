//! Help for the current screen: its description and its keys.

use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Wrap};

use crate::description::joined;
use crate::keys::{BINDINGS, Scope};
use crate::screens::SCREENS;
use crate::state::State;

/// Draws the help.
pub(super) fn draw(state: &State) -> Paragraph<'static> {
    let screen = state.screen();
    let line = |name: &str, summary: &str| {
        let name = Span::styled(format!(" {name:<11}"), state.theme.title());
        Line::from(vec![name, Span::raw(summary.to_owned())])
    };
    let applies = |scope| match scope {
        Scope::Always => true,
        Scope::Offered => false,
        Scope::Drainable => screen.target.is_some(),
        Scope::Replay => state.is_replay(),
    };
    let shown = BINDINGS.iter().filter(|binding| !binding.label.is_empty() && applies(binding.scope));
    let keys = shown.map(|binding| line(binding.label, binding.summary));
    let names: Vec<_> = SCREENS.iter().map(|screen| screen.name).collect();
    let drill_downs =
        joined(state.drill_downs().iter().map(|binding| format!("{} {}", binding.label, binding.summary)));
    let others = [
        screen.other_side.map(|name| line("Tab", &format!("switch to {name}"))),
        (!drill_downs.is_empty()).then(|| line("This row", &drill_downs)),
        Some(line("Screens", &names.join(" "))),
    ]
    .into_iter()
    .flatten();
    let title = [line(screen.name, screen.summary)];
    Paragraph::new(title.into_iter().chain(keys).chain(others).collect::<Vec<_>>()).wrap(Wrap { trim: false })
}
