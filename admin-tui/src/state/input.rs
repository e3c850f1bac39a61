//! Performs the actions that keys trigger.

use std::ops::ControlFlow;

use ratatui::crossterm::event::KeyEvent;

use super::table::Step;
use super::{Mode, Prompt, State};
use crate::filter::Filter;
use crate::keys::{self, Action};
use crate::lookups::Account;
use crate::subscriptions::DrainAction;

impl State {
    /// Handles a key according to the mode. Returns `Break` if the operator quits.
    pub(super) fn handle_key(&mut self, key: KeyEvent) -> ControlFlow<()> {
        self.notice = None;
        match (&self.mode, keys::action(key)) {
            (Mode::Prompt(..), _) => return self.handle_prompt_key(key),
            (Mode::Confirm(_), _) => self.handle_confirmation_key(key.code),
            (_, Some(action)) => return self.perform(action),
            (_, None) => {}
        }
        ControlFlow::Continue(())
    }

    fn perform(&mut self, action: Action) -> ControlFlow<()> {
        match action {
            Action::Quit => return ControlFlow::Break(()),
            Action::Back => self.go_back(),
            Action::Open => self.open(),
            Action::Go => self.mode = Mode::Prompt(Prompt::Screen, String::new()),
            Action::Filter => self.mode = Mode::Prompt(Prompt::Filter, self.table().filter.text().to_owned()),
            Action::Help => self.mode = Mode::Help,
            Action::Pause => self.toggle_pause(),
            Action::SortNext => self.sort_by_next_column(),
            Action::Reverse => self.table_mut().is_reversed ^= true,
            Action::Mark => self.mark(),
            Action::Up => self.step(Step::Back(1)),
            Action::Down => self.step(Step::On(1)),
            Action::PageUp => self.step(Step::Back(self.page())),
            Action::PageDown => self.step(Step::On(self.page())),
            Action::First => self.step(Step::To(0)),
            Action::Last => self.step(Step::To(usize::MAX)),
            Action::Drain => self.open_confirmation(DrainAction::Drain),
            Action::Undrain => self.open_confirmation(DrainAction::Undrain),
            Action::Cordon => self.open_confirmation(DrainAction::Cordon),
            Action::Uncordon => self.open_confirmation(DrainAction::Uncordon),
            Action::DrillDown(screen) => self.drill_down(screen),
            Action::Switch => self.switch(),
            Action::Left => self.table_mut().scrolled = self.table().scrolled.saturating_sub(1),
            Action::Right => {
                let last = (self.screen().columns)(self.shown()).len().saturating_sub(2);
                self.table_mut().scrolled = (self.table().scrolled + 1).min(last);
            }
            // During a replay, the event loop has already handled these keys.
            Action::StepForward | Action::StepBack | Action::JumpForward | Action::JumpBack => {}
        }
        ControlFlow::Continue(())
    }

    fn toggle_pause(&mut self) {
        self.paused = if self.is_paused() { None } else { Some(Box::new(self.fleet.clone())) };
    }

    /// Sorts by the next column. After the last one, the rows have their original order.
    fn sort_by_next_column(&mut self) {
        let columns = (self.screen().columns)(self.shown()).len();
        let next = self.table().sorted_by.map_or(0, |column| column + 1);
        self.table_mut().sorted_by = (next < columns).then_some(next);
    }

    fn go_back(&mut self) {
        if self.mode != Mode::Rows {
            self.mode = Mode::Rows;
        } else if !self.table().filter.text().is_empty() {
            self.table_mut().filter = Filter::default();
        } else if !self.table().marked.is_empty() {
            self.table_mut().marked.clear();
        } else if let Some((screen, scope, table)) = self.history.pop() {
            self.tables[screen] = table;
            self.scope = scope;
            self.screen = screen;
        }
    }

    /// Describes the selected row; in its description, goes on to the first screen that it leads to.
    fn open(&mut self) {
        self.hold_selection();
        match self.mode {
            Mode::Rows if let Some(row) = self.current_row() => {
                // The id may belong to another tenant by now.
                self.fleet.account = Account::default();
                self.mode = Mode::Detail(row.key, 0);
            }
            Mode::Detail(..)
                if let Some(Action::DrillDown(screen)) =
                    self.drill_downs().first().map(|binding| binding.action) =>
            {
                self.drill_down(screen);
            }
            _ => {}
        }
    }

    /// Keeps the selected row selected if the order changes. Until then, it is whichever row is first.
    pub(super) fn hold_selection(&mut self) {
        self.step(Step::On(0));
    }

    fn mark(&mut self) {
        let rows = self.rows();
        self.table_mut().mark(&rows);
    }

    /// Scrolls the details if they are open; otherwise moves the selection.
    pub(super) fn step(&mut self, step: Step) {
        if let Mode::Detail(key, first) = &self.mode {
            let columns = self.size.width.saturating_sub(COLUMNS_AROUND_DETAILS).into();
            let lines =
                self.description(key).map_or(0, |description| description.lines(columns, self.theme).len());
            let last = lines.saturating_sub(self.size.height.saturating_sub(LINES_AROUND_DETAILS).into());
            let first = step.from(usize::from(*first).min(last)).min(last);
            self.mode = Mode::Detail(key.clone(), first.try_into().unwrap_or(u16::MAX));
            return;
        }
        let rows = self.rows();
        self.table_mut().step(step, &rows);
    }

    /// Returns the number of rows on a page.
    fn page(&self) -> usize {
        usize::from(self.size.height.saturating_sub(LINES_AROUND_ROWS)).max(1)
    }
}

/// The header, the footer, the frame of the rows and their titles.
const LINES_AROUND_ROWS: u16 = 6;
/// The header, the footer and the frame.
const LINES_AROUND_DETAILS: u16 = 4;
const COLUMNS_AROUND_DETAILS: u16 = 2;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ratatui::crossterm::event::KeyCode;
    use ratatui::layout::Size;

    use super::*;
    use crate::state::Event;
    use crate::state::tests::press;
    use crate::view::{self, testing};

    /// Handles an event, and returns the position of the selected row.
    fn selected_after(state: &mut State, event: Event) -> usize {
        let _ = state.handle(event, Duration::ZERO);
        state.table().selected(&state.rows())
    }

    fn key(code: KeyCode) -> Event {
        Event::Key(code.into())
    }

    #[test]
    fn selection_stops_at_the_first_and_the_last_row() {
        let mut state = testing::state("nodes");
        assert_eq!(selected_after(&mut state, key(KeyCode::Up)), 0);
        assert_eq!(selected_after(&mut state, key(KeyCode::End)), 3);
        assert_eq!(selected_after(&mut state, key(KeyCode::Down)), 3);
        assert_eq!(selected_after(&mut state, Event::Wheel(-1)), 0);
        assert_eq!(selected_after(&mut state, Event::Row(99)), 3);
    }

    #[test]
    fn page_follows_the_height_of_the_terminal_and_has_at_least_one_row() {
        let mut state = testing::state("nodes");
        selected_after(&mut state, Event::Resized(Size::new(80, LINES_AROUND_ROWS + 2)));
        assert_eq!(selected_after(&mut state, key(KeyCode::PageDown)), 2);
        selected_after(&mut state, Event::Resized(Size::ZERO));
        assert_eq!(selected_after(&mut state, key(KeyCode::PageUp)), 1);
    }

    #[test]
    fn keys_scroll_open_details_and_leave_the_selection() {
        let mut state = testing::state("nodes");
        selected_after(&mut state, Event::Resized(Size::new(80, 6)));
        let _ = press(&mut state, "j\njjk");
        assert_eq!(state.mode, Mode::Detail("eu-central-1".into(), 1));
        assert_eq!(selected_after(&mut state, key(KeyCode::Esc)), 1);
    }

    #[test]
    fn pages_of_details_skip_no_line_and_end_with_a_full_one() {
        let body = |state: &State, height| -> Vec<String> {
            let text = view::as_text(state, (40, height));
            text.lines().filter(|line| line.starts_with('│')).map(str::to_owned).collect()
        };
        let mut state = testing::state("tenants");
        selected_after(&mut state, Event::Resized(Size::new(40, 12)));
        let _ = press(&mut state, "\n");
        let mut all = body(&state, 200);
        all.truncate(all.iter().rposition(|line| line.contains(char::is_alphanumeric)).unwrap() + 1);
        let mut seen = Vec::new();
        for _ in &all {
            seen.extend(body(&state, 12));
            selected_after(&mut state, key(KeyCode::PageDown));
        }
        assert!(all.len() > 16 && all.iter().all(|line| seen.contains(line)), "{seen:#?}");
        assert!(all.ends_with(&body(&state, 12)));
    }

    #[test]
    fn enter_opens_no_row_while_help_is_shown() {
        let mut state = testing::state("nodes");
        let _ = press(&mut state, "?\n");
        assert_eq!(state.mode, Mode::Help);
    }

    #[test]
    fn any_key_removes_the_notice_but_time_does_not() {
        let mut state = testing::state("nodes");
        let _ = press(&mut state, ":nowhere\n");
        let _ = state.handle(Event::Tick, Duration::from_secs(99));
        assert!(state.notice.is_some());
        let _ = press(&mut state, "x");
        assert!(state.notice.is_none());
    }
}
