//! The state of the console, and how events change it. Pure: the time is an argument.

use std::ops::ControlFlow;
use std::time::Duration;

use graticule_node_api::{List, WhyQuery};
use ratatui::crossterm::event::KeyEvent;
use ratatui::layout::Size;

use crate::description::Description;
use crate::fleet::{Answer, Fleet};
use crate::keys;
use crate::lookups::Lookup;
use crate::screens::{Row, SCREENS, Screen};
use crate::subscriptions::{Command, RequestFilter, Subscriptions};
use crate::theme::{Level, Theme};

mod changes;
mod input;
mod navigation;
mod prompt;
mod table;

pub use changes::Change;
pub use navigation::CommandError;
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
    /// The terminal has this size.
    Resized(Size),
    /// The admin API has sent a response or a list update.
    Answer(Box<Answer>),
    /// The admin API has sent a keep-alive.
    KeepAlive,
    /// The admin API has rejected the filter for requests for this reason.
    Unselected(String),
    /// The connection has changed.
    Link(Link),
    /// Time has passed.
    Tick,
}

impl From<Answer> for Event {
    fn from(answer: Answer) -> Self {
        Self::Answer(Box::new(answer))
    }
}

/// The connection to the admin API.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Link {
    /// Not connected yet.
    Connecting,
    /// Connected to this address.
    Connected(String),
    /// This address has failed, and this text, which names it, says why. The next address is tried.
    Lost(String, String),
}

/// The contents of the screen below its header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mode {
    Rows,
    /// The details of the row with this key, from this line on.
    Detail(String, u16),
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
    pub last_message_at: Duration,
    /// The state of the connection.
    pub link: Link,
    /// The contents of the screen.
    pub mode: Mode,
    /// The colours.
    pub theme: Theme,
    /// The name of the fleet, if a context has selected it.
    pub context: Option<String>,
    /// The context that the operator has asked for, until the event loop takes it.
    pub(crate) wanted_context: Option<String>,
    /// Why changes are disabled, if they are.
    pub read_only: Option<&'static str>,
    /// The playback progress, if a recording is replayed.
    pub replay: Option<String>,
    /// Whether a recording is made, which needs the data of all screens.
    pub is_recording: bool,
    /// The result of the last command.
    pub notice: Option<(String, Level)>,
    /// Commands that are not yet sent to the admin API.
    commands: Vec<Command>,
    /// The request whose routing decision is shown.
    why: Option<WhyQuery>,
    /// The tenant, region and outcome to which the screen is limited.
    scope: RequestFilter,
    screen: usize,
    /// The screens to go back to.
    history: Vec<(usize, RequestFilter, Table)>,
    tables: [Table; SCREENS.len()],
    size: Size,
}

impl State {
    /// Creates the state of a console that has just been started.
    pub fn new(theme: Theme) -> Self {
        Self {
            now: Duration::ZERO,
            fleet: Fleet::default(),
            paused: None,
            last_message_at: Duration::ZERO,
            link: Link::Connecting,
            mode: Mode::Rows,
            theme,
            context: None,
            wanted_context: None,
            read_only: None,
            replay: None,
            is_recording: false,
            notice: None,
            commands: Vec::new(),
            why: None,
            scope: RequestFilter::default(),
            screen: 0,
            history: Vec::new(),
            tables: Default::default(),
            size: Size::new(80, 24),
        }
    }

    /// Returns a state on the same screen, without the data, filters and marks of this fleet.
    pub(crate) fn without_fleet(&self) -> Self {
        Self { now: self.now, screen: self.screen, size: self.size, ..Self::new(self.theme) }
    }

    pub(crate) fn set_context(&mut self, name: Option<String>, is_read_only: bool) {
        self.context = name;
        self.read_only = is_read_only.then_some("nothing is changed in read-only mode");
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

    /// Returns what the screen is limited to.
    pub(crate) fn scope(&self) -> &RequestFilter {
        &self.scope
    }

    /// Returns the data that the current screen needs.
    pub fn subscriptions(&self) -> Subscriptions {
        let mut lists: Vec<_> = ALWAYS.into_iter().chain(self.screen().lists.iter().copied()).collect();
        if self.is_recording {
            lists.extend(SCREENS.iter().flat_map(|screen| screen.lists.iter().chain(screen.detail_lists)));
        }
        let described = if let Mode::Detail(key, _) = &self.mode { Some(key) } else { None };
        if described.is_some() {
            lists.extend(self.screen().detail_lists);
        }
        if self.screen().name == "pools" && self.scope.tenant.is_some() {
            // They say which shared pool the tenant uses.
            lists.push(List::Tenants);
        }
        lists.sort_unstable();
        lists.dedup();
        let is_shown = |name| self.screen().name == name;
        let needs = |lookup: Lookup| {
            self.screen().lookups.contains(&lookup)
                || described.is_some() && self.screen().detail_lookups.contains(&lookup)
        };
        Subscriptions {
            lists,
            requests: if is_shown("requests") && !self.is_recording {
                self.scope.clone()
            } else {
                RequestFilter::default()
            },
            why: self.why.clone().filter(|_| is_shown("why")),
            document: self.scope.tenant.clone().filter(|_| is_shown("toml")),
            // Rows such as `(other)` are no tenants.
            account: described.filter(|key| needs(Lookup::Account) && !key.starts_with('(')).cloned(),
            voters: self.is_recording || needs(Lookup::Voters),
            capacity: self.is_recording || needs(Lookup::Capacity),
        }
    }

    /// Takes the commands to send to the admin API.
    pub(crate) fn take_commands(&mut self) -> Vec<Command> {
        std::mem::take(&mut self.commands)
    }

    /// Returns the filtered and sorted rows.
    pub fn rows(&self) -> Vec<Row> {
        self.table().arrange((self.screen().rows)(self.shown(), &self.scope))
    }

    /// Returns the row that is described, or else the selected one.
    pub(crate) fn current_row(&self) -> Option<Row> {
        let rows = self.rows();
        let position = match &self.mode {
            Mode::Detail(key, _) => rows.iter().position(|row| row.key == *key)?,
            _ => self.table().selected(&rows),
        };
        rows.into_iter().nth(position)
    }

    /// Returns the description of a row, unless that has disappeared.
    pub(crate) fn description(&self, key: &str) -> Option<Description> {
        (self.screen().detail)(self.shown(), key)
    }

    /// Handles an event at `now`. Returns `Break` if the operator quits.
    pub fn handle(&mut self, event: Event, now: Duration) -> ControlFlow<()> {
        self.now = now;
        match event {
            Event::Key(key) if keys::is_interrupt(key) => return ControlFlow::Break(()),
            Event::Key(key) => return self.handle_key(key),
            Event::Row(position) => self.step(Step::To(position)),
            Event::Title(column) => self.table_mut().sort_by(column),
            Event::Wheel(1..) => self.step(Step::On(WHEEL_LINES)),
            Event::Wheel(_) => self.step(Step::Back(WHEEL_LINES)),
            Event::Resized(size) => self.size = size,
            Event::Answer(answer) => self.handle_answer(*answer),
            Event::KeepAlive => self.last_message_at = now,
            Event::Unselected(reason) => {
                self.notice = Some((reason, Level::Warning));
                self.scope = RequestFilter::default();
            }
            Event::Link(link) => self.link = link,
            Event::Tick => {}
        }
        ControlFlow::Continue(())
    }

    fn handle_answer(&mut self, answer: Answer) {
        self.last_message_at = self.now;
        if let Answer::DrainResults(replies) = &answer {
            self.notice = Some(changes::result(replies));
        }
        self.fleet.apply_response(answer, self.now);
    }
}

/// Lists that every screen needs.
const ALWAYS: [List; 5] = [List::Problems, List::Nodes, List::Regions, List::Status, List::Events];
const WHEEL_LINES: usize = 3;

#[cfg(test)]
mod tests;
