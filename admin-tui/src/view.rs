//! Renders the state. The layout works from 80 columns and 24 lines.

use std::time::Duration;

use graticule_node_api::connection_advice;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Block, Clear, Paragraph, Wrap};

use crate::screens::{SCREENS, format_duration};
use crate::state::{Link, Mode, Prompt, State};
use crate::subscriptions::DrainAction;
use crate::theme::Level;

mod detail;
mod help;
mod history;
mod map;
mod question;
mod rows;
mod snapshot;
#[cfg(test)]
pub(crate) mod testing;

pub use rows::{Hit, hit};
pub use snapshot::{as_svg, as_text};

/// Draws the whole screen.
pub fn draw(state: &State, frame: &mut Frame<'_>) {
    let areas = Areas::of(state, frame.area());
    frame.render_widget(header(state), areas.header);
    frame.render_widget(footer(state), areas.footer);
    match &state.mode {
        Mode::Help => frame.render_widget(help::draw(state), areas.body),
        Mode::Detail(key, first) => frame.render_widget(detail::draw(state, key, *first), areas.body),
        Mode::Rows | Mode::Prompt(..) | Mode::Confirm(_) => {
            if let Some(area) = areas.history {
                history::draw(state, frame, area);
            }
            if let Some(area) = areas.map {
                map::draw(state, frame, area);
            }
            rows::draw(state, frame, areas.rows);
        }
    }
    if let Mode::Confirm(change) = &state.mode {
        let (text, area) = question::draw(state, change, areas.body);
        frame.render_widget(Clear, area);
        frame.render_widget(text, area);
    }
}

/// The layout of the screen.
struct Areas {
    header: Rect,
    /// Everything between header and footer.
    body: Rect,
    history: Option<Rect>,
    map: Option<Rect>,
    rows: Rect,
    footer: Rect,
}

impl Areas {
    fn of(state: &State, area: Rect) -> Self {
        let lines = [Constraint::Length(1), Constraint::Fill(1), Constraint::Length(1)];
        let [header, body, footer] = Layout::vertical(lines).areas(area);
        let screen = state.screen();
        let mut rows = body;
        let mut history = None;
        let mut map = None;
        if screen.has_history && body.height >= HISTORY_BODY_LINES_MIN {
            let [first, rest] = Layout::vertical([Constraint::Length(1), Constraint::Fill(1)]).areas(rows);
            history = Some(first);
            rows = rest;
        }
        if screen.has_map && rows.height >= MAP_LINES_MIN + ROWS_LINES_MIN {
            let regions = state.shown().regions.items.len() as u16 + FRAME_LINES;
            let below = regions.clamp(ROWS_LINES_MIN, rows.height - MAP_LINES_MIN);
            let [above, rest] =
                Layout::vertical([Constraint::Fill(1), Constraint::Length(below)]).areas(rows);
            map = Some(above);
            rows = rest;
        }
        Self { header, body, history, map, rows, footer }
    }
}

/// Returns the header: the connected node, and the age of the data if it is old.
fn header(state: &State) -> Line<'static> {
    let theme = state.theme;
    let (text, level) = connection_text(state);
    let mut spans = vec![Span::styled("graticule ", theme.title()), Span::styled(text, theme.text(level))];
    if let Some(progress) = &state.replay {
        spans.push(Span::styled(format!("  {progress}"), theme.text(Level::Warning)));
    }
    if state.is_paused() {
        spans.push(Span::styled("  paused", theme.text(Level::Warning)));
    }
    if let Some(age) = stale_age(state) {
        spans.push(Span::styled(format!("  {} old", format_duration(age)), theme.text(Level::Warning)));
    }
    Line::from(spans)
}

/// Describes the connection, and returns its severity.
fn connection_text(state: &State) -> (String, Level) {
    match &state.link {
        Link::Connecting => ("connecting".to_owned(), Level::Warning),
        Link::Lost(url, error) => {
            let advice = connection_advice(error).map(|advice| format!("; {advice}")).unwrap_or_default();
            (format!("no connection to {url}: {error}{advice}"), Level::Error)
        }
        Link::Connected(url) => match &state.shown().health {
            Some(health) => (format!("{} in {}, {url}", health.node, health.region), Level::Normal),
            None => (url.clone(), Level::Normal),
        },
    }
}

/// Returns the age of the shown data, if it is old enough to warn about it.
fn stale_age(state: &State) -> Option<Duration> {
    let age = state.now.saturating_sub(state.last_message_at);
    let is_stale =
        age >= STALE_AFTER || matches!(state.link, Link::Lost(..)) && age >= Duration::from_secs(1);
    (is_stale && state.shown().health.is_some()).then_some(age)
}

/// Returns the footer: the prompt, the result of the last command, or the most important keys.
fn footer(state: &State) -> Line<'_> {
    match &state.mode {
        Mode::Prompt(Prompt::Screen, typed) => screen_prompt(state, typed),
        Mode::Prompt(Prompt::Filter, typed) => Line::raw(format!("/{typed}_")),
        _ if let Some((notice, level)) = &state.notice => {
            Line::styled(notice.as_str(), state.theme.text(*level))
        }
        Mode::Rows => {
            let drain = if state.screen().target.is_some() { "d drain   " } else { "" };
            let keys = format!(": screen   / filter   Enter open   s sort   {drain}? help   q quit");
            Line::styled(keys, state.theme.faint())
        }
        Mode::Confirm(change) if change.action == DrainAction::Drain && state.forecast(change).is_none() => {
            Line::styled("Esc no", state.theme.faint())
        }
        Mode::Confirm(_) => Line::styled("y yes   Esc no", state.theme.faint()),
        Mode::Detail(..) | Mode::Help => Line::styled("Esc back", state.theme.faint()),
    }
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

fn framed(text: String, title: String) -> Paragraph<'static> {
    Paragraph::new(text).wrap(Wrap { trim: false }).block(Block::bordered().title(title))
}

/// The age from which data is marked as old. The admin API sends at least a keep-alive every 10 s.
const STALE_AFTER: Duration = Duration::from_secs(15);
/// Smaller maps are unreadable.
const MAP_LINES_MIN: u16 = 12;
/// A frame, titles and two regions.
const ROWS_LINES_MIN: u16 = 5;
const FRAME_LINES: u16 = 3;
/// Smaller screens need every line for their rows.
const HISTORY_BODY_LINES_MIN: u16 = 10;

#[cfg(test)]
mod tests;
