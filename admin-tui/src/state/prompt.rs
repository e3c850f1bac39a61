//! Edits the text of a prompt, and applies it.

use std::ops::ControlFlow;

use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::{Mode, Prompt, State};
use crate::filter::Filter;
use crate::screens::SCREENS;
use crate::theme::Level;

impl State {
    /// Handles a key in a prompt. A filter takes effect while it is typed.
    pub(super) fn handle_prompt_key(&mut self, key: KeyEvent) -> ControlFlow<()> {
        let Mode::Prompt(prompt, mut typed) = std::mem::replace(&mut self.mode, Mode::Rows) else {
            return ControlFlow::Continue(());
        };
        match (key.code, prompt) {
            (KeyCode::Enter, Prompt::Screen) => return self.submit(&typed),
            (KeyCode::Enter | KeyCode::Esc, _) => return ControlFlow::Continue(()),
            (KeyCode::Tab, Prompt::Screen) => typed = completed(typed),
            _ => edit(&mut typed, key),
        }
        if prompt == Prompt::Filter {
            self.table_mut().filter = Filter::new(&typed);
        }
        self.mode = Mode::Prompt(prompt, typed);
        ControlFlow::Continue(())
    }

    fn submit(&mut self, command: &str) -> ControlFlow<()> {
        if matches!(command.trim(), "q" | "q!" | "qa" | "quit" | "exit") {
            return ControlFlow::Break(());
        }
        let (word, name) = command.trim().split_once(' ').unwrap_or((command.trim(), ""));
        if matches!(word, "context" | "ctx") {
            self.ask_for_context(name.trim());
        } else if !word.is_empty()
            && let Err(error) = self.go(command)
        {
            self.notice = Some((error.to_string(), Level::Warning));
        }
        ControlFlow::Continue(())
    }

    fn ask_for_context(&mut self, name: &str) {
        if self.is_recording || self.is_replay() {
            let reason = "a recording has one fleet; start another console with --context";
            self.notice = Some((reason.to_owned(), Level::Warning));
        } else {
            self.wanted_context = Some(name.to_owned());
        }
    }
}

/// Returns the name of the first screen that begins with `typed`, or `typed` if there is none.
fn completed(typed: String) -> String {
    let screen = SCREENS.iter().find(|screen| screen.name.starts_with(&typed));
    screen.map_or(typed, |screen| screen.name.to_owned())
}

fn edit(typed: &mut String, key: KeyEvent) {
    let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
    match key.code {
        KeyCode::Char('u') if is_control => typed.clear(),
        KeyCode::Char(letter) if !is_control && typed.len() < TYPED_BYTES_MAX => typed.push(letter),
        KeyCode::Backspace => drop(typed.pop()),
        _ => {}
    }
}

const TYPED_BYTES_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::state::Event;
    use crate::state::tests::press;
    use crate::view::testing;

    fn typed(keys: &str) -> State {
        let mut state = testing::state("nodes");
        let _ = press(&mut state, keys);
        state
    }

    fn control(letter: char) -> Event {
        Event::Key(KeyEvent::new(KeyCode::Char(letter), KeyModifiers::CONTROL))
    }

    #[test]
    fn tab_completes_only_the_names_of_screens() {
        assert_eq!(typed(":doc\t").mode, Mode::Prompt(Prompt::Screen, "documents".into()));
        assert_eq!(typed(":xyz\t").mode, Mode::Prompt(Prompt::Screen, "xyz".into()));
        assert_eq!(typed("/doc\t").mode, Mode::Prompt(Prompt::Filter, "doc".into()));
    }

    #[test]
    fn other_fleet_keeps_only_the_screen() {
        let state = typed(" p:ctx  staging \n");
        assert_eq!(state.wanted_context.as_deref(), Some("staging"));
        let next = state.without_fleet();
        assert!(next.screen().name == "nodes" && next.rows().is_empty() && next.table().marked.is_empty());
    }

    #[test]
    fn recording_stays_with_its_fleet() {
        let mut state = typed("");
        state.is_recording = true;
        let _ = press(&mut state, ":context staging\n");
        assert!(state.wanted_context.is_none() && state.notice.is_some());
    }

    #[test]
    fn empty_or_cancelled_command_changes_nothing() {
        for keys in [":\n", ":  \n", ":pools\u{1b}"] {
            let state = typed(keys);
            assert_eq!(
                (state.screen().name, state.mode, state.notice),
                ("nodes", Mode::Rows, None),
                "{keys:?}"
            );
        }
    }

    #[test]
    fn control_u_clears_the_text_and_other_control_keys_type_nothing() {
        let mut state = typed("/us");
        let _ = state.handle(control('a'), Duration::ZERO);
        assert_eq!(state.table().filter.text(), "us");
        let _ = state.handle(control('u'), Duration::ZERO);
        assert_eq!(state.table().filter.text(), "");
    }

    #[test]
    fn control_c_quits_in_prompts_and_dialogs() {
        for keys in [":", "/", "d"] {
            assert!(typed(keys).handle(control('c'), Duration::ZERO).is_break(), "{keys}");
        }
    }

    #[test]
    fn backspace_removes_a_whole_character_and_stops_at_the_beginning() {
        assert_eq!(typed(":aü\u{8}").mode, Mode::Prompt(Prompt::Screen, "a".into()));
        assert_eq!(typed(":\u{8}\u{8}").mode, Mode::Prompt(Prompt::Screen, String::new()));
    }

    #[test]
    fn length_of_the_text_is_limited() {
        let state = typed(&format!(":{}", "a".repeat(TYPED_BYTES_MAX + 1)));
        assert_eq!(state.mode, Mode::Prompt(Prompt::Screen, "a".repeat(TYPED_BYTES_MAX)));
    }
}
