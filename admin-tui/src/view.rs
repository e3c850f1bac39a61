//! Renders the state. The layout works from 80 columns and 24 lines.

use std::time::Duration;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Position, Rect, Size};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Clear};

use crate::description::format_duration;
use crate::screens::{PROBLEMS, REGIONS, SCREENS};
use crate::state::{Link, Mode, Prompt, State};
use crate::theme::Level;

mod columns;
mod detail;
mod help;
mod history;
mod map;
mod panel;
mod problems;
mod question;
mod rows;
mod snapshot;
#[cfg(test)]
pub(crate) mod testing;

use panel::Panel;
pub use snapshot::{as_svg, as_text};

/// The part of a screen that was clicked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hit {
    /// The row at this position.
    Row(usize),
    /// The title of this column.
    Title(usize),
}

/// Draws the whole screen.
pub fn draw(state: &State, frame: &mut Frame<'_>) {
    let areas = Areas::of(state, frame.area());
    frame.render_widget(header(state), areas.header);
    frame.render_widget(footer(state, areas.footer.width.into()), areas.footer);
    match &state.mode {
        Mode::Help => frame.render_widget(help::draw(state), areas.body),
        Mode::Detail(key, first) => {
            frame.render_widget(detail::draw(state, key, *first, areas.body), areas.body);
        }
        Mode::Rows | Mode::Prompt(..) | Mode::Confirm(_) => {
            if !areas.history.is_empty() {
                history::draw(state, frame, areas.history);
            }
            if !areas.problems.is_empty() {
                problems::draw(&Panel::new(state, &PROBLEMS), frame, areas.problems);
            }
            if !areas.map.is_empty() {
                map::draw(state, frame, areas.map);
            }
            let screen = if state.screen().is_overview { &REGIONS } else { state.screen() };
            rows::draw(&Panel::new(state, screen), frame, areas.rows);
        }
    }
    if let Mode::Confirm(change) = &state.mode {
        let (text, area) = question::draw(state, change, areas.body);
        frame.render_widget(Clear, area);
        frame.render_widget(text, area);
    }
}

/// Returns the part at a position of a terminal with this size.
pub fn hit(state: &State, size: Size, position: Position) -> Option<Hit> {
    let areas = Areas::of(state, Rect::new(0, 0, size.width, size.height));
    let is_on_problems = state.screen().name == PROBLEMS.name;
    let area = if is_on_problems { areas.problems } else { areas.rows };
    let inner = within(area);
    if !inner.contains(position) || state.mode != Mode::Rows {
        return None;
    }
    let panel = Panel::new(state, state.screen());
    let position = Position::new(position.x - inner.x, position.y - inner.y);
    let hit = if is_on_problems {
        problems::hit(&panel, area, position)
    } else {
        rows::hit(&panel, area, position)?
    };
    (!matches!(hit, Hit::Row(row) if row >= panel.rows.len())).then_some(hit)
}

/// The layout of the screen. Parts that are not shown are empty.
struct Areas {
    header: Rect,
    /// Everything between header and footer.
    body: Rect,
    history: Rect,
    problems: Rect,
    map: Rect,
    rows: Rect,
    footer: Rect,
}

impl Areas {
    fn of(state: &State, area: Rect) -> Self {
        use Constraint::{Fill, Length};
        let [header, body, footer] = Layout::vertical([Length(1), Fill(1), Length(1)]).areas(area);
        let history = u16::from(state.screen().total.is_some() && body.height >= HISTORY_BODY_LINES_MIN);
        let [problems, map] =
            if state.screen().is_overview { overview_lines(state, body.height - history) } else { [0, 0] };
        let [history, problems, map, rows] =
            Layout::vertical([Length(history), Length(problems), Length(map), Fill(1)]).areas(body);
        Self { header, body, history, problems, map, rows, footer }
    }
}

/// Returns the lines of the problems and of the map. The panel that keys act on is served first, and the map last.
fn overview_lines(state: &State, available: u16) -> [u16; 2] {
    let limited = |lines: usize| lines.min(available.into()) as u16;
    let regions = limited(state.shown().regions.items.len().max(1) + 3);
    let wanted = limited(problems::lines_wanted(state).max(1) + 2);
    let problems = if state.screen().name == PROBLEMS.name {
        if available - wanted < PANEL_LINES_MIN { available } else { wanted }
    } else if available - regions < PANEL_LINES_MIN {
        0
    } else {
        wanted.min(available - regions).min((available / 6 * problems::LINES).max(PANEL_LINES_MIN))
    };
    let map = (available - problems).saturating_sub(regions).min(available / 2);
    [problems, if map >= MAP_LINES_MIN { map } else { 0 }]
}

/// Returns the header: the number of problems, the age of the data if it is old, and the connected node.
fn header(state: &State) -> Line<'static> {
    let theme = state.theme;
    let (text, level) = connection_text(state);
    let mut spans = vec![Span::styled("graticule", theme.title())];
    spans.extend(state.context.iter().map(|name| Span::styled(format!(" [{name}]"), theme.title())));
    if let Some(worst) = state.shown().problems.items.values().map(Level::of).max() {
        spans.push(Span::styled(
            format!("  problems: {}", state.shown().problems.items.len()),
            theme.text(worst),
        ));
    }
    if let Some(progress) = &state.replay {
        spans.push(Span::styled(format!("  {progress}"), theme.text(Level::Warning)));
    }
    if state.is_paused() {
        spans.push(Span::styled("  paused", theme.text(Level::Warning)));
    }
    if let Some(age) = stale_age(state) {
        spans.push(Span::styled(format!("  {} old", format_duration(age)), theme.text(Level::Warning)));
    }
    // Last, because a narrow terminal cuts it.
    spans.push(Span::styled(format!("  {text}"), theme.text(level)));
    Line::from(spans)
}

/// Describes the connection, and returns its severity.
fn connection_text(state: &State) -> (String, Level) {
    match &state.link {
        Link::Connecting => ("connecting".to_owned(), Level::Warning),
        Link::Lost(_, why) => (why.clone(), Level::Error),
        Link::Connected(url) => match &state.shown().health {
            Some(health) => (format!("{} in {}, {url}", health.node, health.region), Level::Normal),
            None => (url.clone(), Level::Normal),
        },
    }
}

/// Returns the age of the shown data, if it is old enough to warn about it.
fn stale_age(state: &State) -> Option<Duration> {
    // Figures change all the time while there are requests. A node that is short of CPU time may send only keep-alives.
    let has_requests = state.fleet.history.last().is_some_and(|sample| sample.received > 0.0);
    let updated = match state.fleet.status.updated {
        Some(updated) if has_requests => updated,
        _ => state.last_message_at,
    };
    let age = state.now.saturating_sub(updated);
    let is_stale =
        age >= STALE_AFTER || matches!(state.link, Link::Lost(..)) && age >= Duration::from_secs(1);
    (is_stale && state.shown().health.is_some()).then_some(age)
}

/// Returns the footer: the prompt, the result of the last command, or the most important keys.
fn footer(state: &State, width: usize) -> Line<'_> {
    match &state.mode {
        Mode::Prompt(Prompt::Screen, typed) => screen_prompt(state, typed),
        Mode::Prompt(Prompt::Filter, typed) => Line::raw(format!("/{typed}_")),
        _ if let Some((notice, level)) = &state.notice => {
            Line::styled(notice.as_str(), state.theme.text(*level))
        }
        Mode::Rows | Mode::Detail(..) => Line::styled(key_hints(state, width), state.theme.faint()),
        Mode::Confirm(change) if change.action.needs_forecast() && state.forecast(change).is_none() => {
            Line::styled("Esc no", state.theme.faint())
        }
        Mode::Confirm(_) => Line::styled("y yes   Esc no", state.theme.faint()),
        Mode::Help => Line::styled("Esc back", state.theme.faint()),
    }
}

/// Returns as many keys as fit, the most useful first.
fn key_hints(state: &State, width: usize) -> String {
    let screen = state.screen();
    let mut hints = vec![if state.mode == Mode::Rows { "Enter describe" } else { "Esc back" }.to_owned()];
    if state.mode == Mode::Rows {
        hints.push(": screen".to_owned());
        hints.extend(screen.other_side.map(|name| format!("Tab {name}")));
    }
    hints.extend(screen.target.map(|_| "c cordon  d drain".to_owned()));
    hints.extend(state.drill_downs().iter().map(|binding| format!("{} {}", binding.label, binding.summary)));
    if state.mode == Mode::Rows {
        hints.extend(["/ filter", "s sort", "q quit"].map(str::to_owned));
    }
    let line = |count| format!("{}  ? help", hints[..count].join("  "));
    (1..=hints.len()).rev().map(line).find(|line| line.len() <= width).unwrap_or_else(|| "? help".to_owned())
}

/// Returns the prompt for a screen, with the names that begin with the typed text.
fn screen_prompt(state: &State, typed: &str) -> Line<'static> {
    let names: Vec<_> =
        SCREENS.iter().map(|screen| screen.name).filter(|name| name.starts_with(typed)).collect();
    Line::from(vec![Span::raw(format!(":{typed}_  ")), Span::styled(names.join(" "), state.theme.faint())])
}

/// Returns the area within a frame.
fn within(area: Rect) -> Rect {
    Block::bordered().inner(area)
}

/// The age from which data is marked as old. The admin API sends at least a keep-alive every 10 s.
const STALE_AFTER: Duration = Duration::from_secs(15);
/// Smaller maps are unreadable.
const MAP_LINES_MIN: u16 = 9;
/// A frame, and one problem, or titles and one region.
const PANEL_LINES_MIN: u16 = 4;
/// Smaller screens need every line for their rows.
const HISTORY_BODY_LINES_MIN: u16 = 10;

#[cfg(test)]
mod tests;
