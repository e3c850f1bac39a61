//! The state of the console, and how events change it. Pure: the time is an argument.

use std::ops::ControlFlow;
use std::time::Duration;

use graticule_node_api::{List, WhyQuery};
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use crate::filter::Filter;
use crate::fleet::{Answer, Fleet};
use crate::keys::{self, Action};
use crate::screens::{Row, SCREENS, Screen};
use crate::theme::{Level, Theme};
use crate::wanted::{Command, RequestFilter, Subscriptions, Told};

mod changes;
mod table;

pub use changes::Change;
use table::Step;
pub use table::Table;

/// An event that changes the state.
#[derive(Debug, Clone)]
pub enum Event {
    /// A key was pressed.
    Key(KeyEvent),
    /// A row was clicked, by its position.
    Row(usize),
    /// The title of a column was clicked.
    Title(usize),
    /// The mouse wheel was turned, down if this is positive.
    Wheel(i8),
    /// The terminal has this many lines.
    Resized(u16),
    /// The admin API has sent a response or a list update.
    Answer(Box<Answer>),
    /// The admin API has sent a keep-alive.
    Heard,
    /// The admin API has rejected the filter for requests for this reason.
    Unselected(String),
    /// The connection has changed.
    Link(Link),
    /// Time has passed.
    Tick,
}

/// The connection to the admin API.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Link {
    /// Not connected yet.
    Connecting,
    /// Connected to this address.
    Connected(String),
    /// The connection to this address failed with this error. The next address is tried.
    Lost(String, String),
}

/// The contents of the screen below its header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mode {
    /// The rows.
    Rows,
    /// The details of the row with this key, from this line on.
    Detail(String, u16),
    /// The help.
    Help,
    /// The rows, and a prompt with the text typed so far.
    Prompt(Prompt, String),
    /// The rows, and a confirmation dialog.
    Confirm(Change),
}

/// The purpose of a prompt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prompt {
    /// The name of a screen.
    Screen,
    /// A filter.
    Filter,
}

/// The state of the console.
#[derive(Debug, Clone)]
pub struct State {
    /// The time since the start.
    pub now: Duration,
    /// The latest data.
    pub fleet: Fleet,
    /// The data at the time of the pause, while the console is paused.
    paused: Option<Box<Fleet>>,
    /// When the last message from the admin API arrived.
    pub heard: Duration,
    /// The state of the connection.
    pub link: Link,
    /// The contents of the screen.
    pub mode: Mode,
    /// The colours.
    pub theme: Theme,
    /// Why draining is disabled, if it is.
    pub read_only: Option<&'static str>,
    /// The playback progress, if a recording is replayed.
    pub replay: Option<String>,
    /// The result of the last command.
    pub notice: Option<(String, Level)>,
    /// Commands that are not yet sent to the admin API.
    commands: Vec<Command>,
    /// The request whose routing decision is shown.
    why: Option<WhyQuery>,
    requests: RequestFilter,
    screen: usize,
    /// The screens to go back to.
    history: Vec<usize>,
    tables: [Table; SCREENS.len()],
    lines: u16,
}

impl State {
    /// Creates the state of a console that has just been started.
    pub fn new(theme: Theme) -> Self {
        Self {
            now: Duration::ZERO,
            fleet: Fleet::default(),
            paused: None,
            heard: Duration::ZERO,
            link: Link::Connecting,
            mode: Mode::Rows,
            theme,
            read_only: None,
            replay: None,
            notice: None,
            commands: Vec::new(),
            why: None,
            requests: RequestFilter::default(),
            screen: 0,
            history: Vec::new(),
            tables: Default::default(),
            lines: 24,
        }
    }

    /// Returns the data to show: the latest, or that at the time of the pause.
    pub fn shown(&self) -> &Fleet {
        self.paused.as_deref().unwrap_or(&self.fleet)
    }

    /// Returns whether a recording is replayed.
    pub(crate) fn is_replay(&self) -> bool {
        self.replay.is_some()
    }

    /// Returns whether the console is paused.
    pub(crate) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Returns the current screen.
    pub fn screen(&self) -> &'static Screen {
        &SCREENS[self.screen]
    }

    /// Returns the arrangement of the current screen's rows.
    pub fn table(&self) -> &Table {
        &self.tables[self.screen]
    }

    fn table_mut(&mut self) -> &mut Table {
        &mut self.tables[self.screen]
    }

    /// Returns the filter for requests.
    pub(crate) fn request_filter(&self) -> &RequestFilter {
        &self.requests
    }

    /// Returns the data that the current screen needs.
    pub fn wanted(&self) -> Subscriptions {
        let mut lists: Vec<_> = ALWAYS.into_iter().chain(self.screen().lists.iter().copied()).collect();
        lists.sort_unstable();
        lists.dedup();
        let is_shown = |name| self.screen().name == name;
        Subscriptions {
            lists,
            requests: if is_shown("requests") { self.requests.clone() } else { RequestFilter::default() },
            why: self.why.clone().filter(|_| is_shown("why")),
        }
    }

    /// Takes the commands to send to the admin API.
    pub(crate) fn take_commands(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.commands)
    }

    /// Switches to the screen that `command` names. The arguments of `why` describe a request, and those
    /// of `requests` filter requests. Returns an error message if the screen or an argument is invalid.
    pub fn go(&mut self, command: &str) -> Result<(), String> {
        let mut words = command.split_whitespace();
        let name = words.next().unwrap_or_default();
        let screen = Screen::find(name).ok_or_else(|| {
            let names: Vec<_> = SCREENS.iter().map(|screen| screen.name).collect();
            format!("there is no screen `{name}`; there are {}", names.join(", "))
        })?;
        match SCREENS[screen].name {
            "requests" => {
                let filter = RequestFilter::parse(words)?;
                self.fleet.requests.items.retain(|(_, request)| filter.admits(&request.item));
                self.requests = filter;
            }
            "why" => {
                if let Some(tenant) = words.next() {
                    (self.why, self.fleet.why) = (Some(why(tenant, words)?), None);
                }
            }
            _ => {}
        }
        if screen != self.screen {
            self.history.push(std::mem::replace(&mut self.screen, screen));
        }
        Ok(())
    }

    /// Returns the filtered and sorted rows.
    pub fn rows(&self) -> Vec<Row> {
        self.table().arrange((self.screen().rows)(self.shown(), self.now))
    }

    /// Handles an event at `now`. Returns `Break` if the operator quits.
    pub fn handle(&mut self, event: Event, now: Duration) -> ControlFlow<()> {
        self.now = now;
        match event {
            Event::Key(key) if keys::is_interrupt(key) => return ControlFlow::Break(()),
            Event::Key(key) => return self.handle_key(key),
            Event::Row(position) => self.step(Step::To(position)),
            Event::Title(column) => {
                let table = self.table_mut();
                table.is_reversed = table.sorted_by == Some(column) && !table.is_reversed;
                table.sorted_by = Some(column);
            }
            Event::Wheel(1..) => self.step(Step::On(WHEEL_LINES)),
            Event::Wheel(_) => self.step(Step::Back(WHEEL_LINES)),
            Event::Resized(lines) => self.lines = lines,
            Event::Answer(answer) => {
                self.heard = now;
                if let Answer::Told(replies) = &*answer {
                    self.notice = Some(changes::result(replies));
                }
                self.fleet.apply_response(*answer, now);
            }
            Event::Heard => self.heard = now,
            Event::Unselected(reason) => {
                self.notice = Some((reason, Level::Warning));
                self.requests = RequestFilter::default();
            }
            Event::Link(link) => self.link = link,
            Event::Tick => {}
        }
        ControlFlow::Continue(())
    }

    fn handle_key(&mut self, key: KeyEvent) -> ControlFlow<()> {
        self.notice = None;
        match &mut self.mode {
            Mode::Prompt(prompt, typed) => {
                let (prompt, typed) = (*prompt, std::mem::take(typed));
                self.type_key(key, prompt, typed);
                return ControlFlow::Continue(());
            }
            Mode::Confirm(change) => {
                let change = change.clone();
                self.handle_confirmation_key(key.code, change);
                return ControlFlow::Continue(());
            }
            Mode::Rows | Mode::Detail(..) | Mode::Help => {}
        }
        let Some(action) = keys::action(key) else { return ControlFlow::Continue(()) };
        match action {
            Action::Quit => return ControlFlow::Break(()),
            Action::Back => self.go_back(),
            Action::Open => self.open(),
            Action::Go => self.mode = Mode::Prompt(Prompt::Screen, String::new()),
            Action::Filter => self.mode = Mode::Prompt(Prompt::Filter, self.table().filter.text().to_owned()),
            Action::Help => self.mode = Mode::Help,
            Action::Pause => {
                self.paused = if self.is_paused() { None } else { Some(Box::new(self.fleet.clone())) };
            }
            Action::SortNext => {
                let columns = (self.screen().columns)(self.shown()).len();
                let next = self.table().sorted_by.map_or(0, |column| column + 1);
                self.table_mut().sorted_by = (next < columns).then_some(next);
            }
            Action::Reverse => self.table_mut().is_reversed ^= true,
            Action::Mark => self.mark(),
            Action::Up => self.step(Step::Back(1)),
            Action::Down => self.step(Step::On(1)),
            Action::PageUp => self.step(Step::Back(self.page())),
            Action::PageDown => self.step(Step::On(self.page())),
            Action::First => self.step(Step::To(0)),
            Action::Last => self.step(Step::To(usize::MAX)),
            Action::Drain => self.open_confirmation(Told::Drain),
            Action::Undrain => self.open_confirmation(Told::Undrain),
            // During a replay, the event loop has already handled these keys.
            Action::StepForward | Action::StepBack | Action::JumpForward | Action::JumpBack => {}
        }
        ControlFlow::Continue(())
    }

    /// Edits the text of a prompt. A filter takes effect while it is typed.
    fn type_key(&mut self, key: KeyEvent, prompt: Prompt, mut typed: String) {
        let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
        match key.code {
            KeyCode::Char('u') if is_control => typed.clear(),
            KeyCode::Char(_) if is_control => {}
            KeyCode::Esc => {
                self.mode = Mode::Rows;
                return;
            }
            KeyCode::Enter => {
                self.mode = Mode::Rows;
                if prompt == Prompt::Screen
                    && !typed.trim().is_empty()
                    && let Err(error) = self.go(&typed)
                {
                    self.notice = Some((error, Level::Warning));
                }
                return;
            }
            KeyCode::Tab if prompt == Prompt::Screen => {
                let next = SCREENS.iter().find(|screen| screen.name.starts_with(&typed));
                typed = next.map_or(typed, |screen| screen.name.to_owned());
            }
            KeyCode::Backspace => drop(typed.pop()),
            KeyCode::Char(letter) if typed.len() < TYPED_BYTES_MAX => typed.push(letter),
            _ => {}
        }
        if prompt == Prompt::Filter {
            self.table_mut().filter = Filter::new(&typed);
        }
        self.mode = Mode::Prompt(prompt, typed);
    }

    fn go_back(&mut self) {
        if self.mode != Mode::Rows {
            self.mode = Mode::Rows;
        } else if !self.table().filter.text().is_empty() {
            self.table_mut().filter = Filter::default();
        } else if !self.table().marked.is_empty() {
            self.table_mut().marked.clear();
        } else if let Some(screen) = self.history.pop() {
            self.screen = screen;
        }
    }

    fn open(&mut self) {
        let rows = self.rows();
        if let Some(row) = rows.get(self.table().selected(&rows)).filter(|_| self.mode == Mode::Rows) {
            self.mode = Mode::Detail(row.key.clone(), 0);
        }
    }

    fn mark(&mut self) {
        let rows = self.rows();
        self.table_mut().mark(&rows);
    }

    /// Scrolls the details if they are open; otherwise moves the selection.
    fn step(&mut self, step: Step) {
        if let Mode::Detail(_, first) = &mut self.mode {
            *first = step.from(usize::from(*first)).min(DETAIL_LINES_MAX) as u16;
            return;
        }
        let rows = self.rows();
        self.table_mut().step(step, &rows);
    }

    /// Returns the number of rows on a page.
    fn page(&self) -> usize {
        usize::from(self.lines.saturating_sub(LINES_AROUND_ROWS)).max(1)
    }
}

/// Parses the arguments of `why`: a tenant, then an address, a path and an edge node in any order.
fn why<'w>(tenant: &str, words: impl Iterator<Item = &'w str>) -> Result<WhyQuery, String> {
    let mut query = WhyQuery { tenant: tenant.to_owned(), ..WhyQuery::default() };
    for word in words {
        if word.starts_with('/') {
            query.path = Some(word.to_owned());
        } else if let Ok(address) = word.parse() {
            query.ip = Some(address);
        } else {
            let edge = word.parse().map_err(|_| {
                format!(
                    "invalid argument `{word}`; expected an address, a path that begins with /, or a node"
                )
            })?;
            query.edge = Some(edge);
        }
    }
    Ok(query)
}

/// Lists that every screen needs.
const ALWAYS: [List; 4] = [List::Nodes, List::Regions, List::Status, List::Events];
/// The header, the footer, the frame of the rows and their titles.
const LINES_AROUND_ROWS: u16 = 6;
const WHEEL_LINES: usize = 3;
const TYPED_BYTES_MAX: usize = 200;
const DETAIL_LINES_MAX: usize = 10_000;

#[cfg(test)]
mod tests;
