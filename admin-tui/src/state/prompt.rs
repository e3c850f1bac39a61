//! Edits the text of a prompt, and applies it.

use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

use super::{Mode, Prompt, State};
use crate::filter::Filter;
use crate::screens::SCREENS;
use crate::theme::Level;

impl State {
    /// Handles a key in a prompt. A filter takes effect while it is typed.
    pub(super) fn handle_prompt_key(&mut self, key: KeyEvent) {
        let Mode::Prompt(prompt, mut typed) = std::mem::replace(&mut self.mode, Mode::Rows) else { return };
        match (key.code, prompt) {
            (KeyCode::Enter, Prompt::Screen) => return self.submit(&typed),
            (KeyCode::Enter | KeyCode::Esc, _) => return,
            (KeyCode::Tab, Prompt::Screen) => typed = completed(typed),
            _ => edit(&mut typed, key),
        }
        if prompt == Prompt::Filter {
            self.table_mut().filter = Filter::new(&typed);
        }
        self.mode = Mode::Prompt(prompt, typed);
    }

    fn submit(&mut self, command: &str) {
        if !command.trim().is_empty()
            && let Err(error) = self.go(command)
        {
            self.notice = Some((error, Level::Warning));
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
