//! Key bindings. Help and key handling use the same table.

use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

/// An action that a key triggers outside of prompts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Ends the console.
    Quit,
    /// Closes details or help, removes the filter or the marks, or returns to the previous screen.
    Back,
    /// Shows the details of the selected row.
    Open,
    /// Selects the previous row, or scrolls the details up.
    Up,
    /// Selects the next row, or scrolls the details down.
    Down,
    /// Moves up by the number of visible rows.
    PageUp,
    /// Moves down by the number of visible rows.
    PageDown,
    /// Moves to the first row.
    First,
    /// Moves to the last row.
    Last,
    /// Opens the prompt for the name of a screen.
    Go,
    /// Opens the prompt for a filter.
    Filter,
    /// Sorts by the next column.
    SortNext,
    /// Reverses the order of the rows.
    Reverse,
    /// Marks the selected row, or removes its mark.
    Mark,
    /// Pauses or resumes the display of new data.
    Pause,
    /// Shows the help.
    Help,
    /// Asks whether to drain the marked rows, or the selected one.
    Drain,
    /// Asks whether to cancel the drain of the marked rows, or of the selected one.
    Undrain,
    /// Asks whether to cordon the marked rows, or the selected one.
    Cordon,
    /// Asks whether to lift their cordon.
    Uncordon,
    /// Opens this screen for the tenant or the region of the selected row.
    DrillDown(&'static str),
    /// Switches to the other side of the screen.
    Switch,
    /// Shows the columns further left.
    Left,
    /// Shows the columns further right.
    Right,
    /// Goes to the next event of a recording.
    StepForward,
    /// Goes to the previous event of a recording.
    StepBack,
    /// Goes 10 s forward in a recording.
    JumpForward,
    /// Goes 10 s back in a recording.
    JumpBack,
}

/// When a binding applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// On every screen.
    Always,
    /// On screens whose rows can be drained.
    Drainable,
    /// If the screen or the selected row leads somewhere with it.
    Offered,
    /// While a recording is replayed.
    Replay,
}

/// The keys of one action.
#[derive(Debug, Clone, Copy)]
pub struct Binding {
    /// The action that the keys trigger.
    pub action: Action,
    /// The keys, each of which triggers the action.
    pub keys: &'static [KeyCode],
    /// The keys as help shows them; empty if the previous binding's label includes them.
    pub label: &'static str,
    /// A short description for help.
    pub summary: &'static str,
    /// When the binding applies.
    pub scope: Scope,
}

/// Every binding, in the order in which help shows them.
pub(crate) const BINDINGS: &[Binding] = &[
    binding(
        Action::Go,
        &[KeyCode::Char(':')],
        ":",
        "go to a screen (Tab completes), or to a fleet: context NAME",
    ),
    binding(Action::Switch, &[KeyCode::Tab], "Tab", "switch to the other view").within(Scope::Offered),
    binding(Action::Filter, &[KeyCode::Char('/')], "/", "show matching rows only; ! inverts"),
    binding(Action::Open, &[KeyCode::Enter], "Enter", "describe the row"),
    binding(Action::Back, &[KeyCode::Esc], "Esc", "go back, or remove filter or marks"),
    binding(Action::Up, &[KeyCode::Up, KeyCode::Char('k')], "Up Down", "select another row; also k j"),
    binding(Action::Down, &[KeyCode::Down, KeyCode::Char('j')], "", ""),
    binding(Action::PageUp, &[KeyCode::PageUp], "PgUp PgDn", "go to another page"),
    binding(Action::PageDown, &[KeyCode::PageDown], "", ""),
    binding(
        Action::First,
        &[KeyCode::Home, KeyCode::Char('g')],
        "Home End",
        "go to the first or last row; also g G",
    ),
    binding(Action::Last, &[KeyCode::End, KeyCode::Char('G')], "", ""),
    binding(Action::Left, &[KeyCode::Left], "Left Right", "show columns that do not fit"),
    binding(Action::Right, &[KeyCode::Right], "", ""),
    binding(Action::SortNext, &[KeyCode::Char('s')], "s", "sort by the next column, or click on its title"),
    binding(Action::Reverse, &[KeyCode::Char('r')], "r", "reverse the order"),
    binding(Action::Mark, &[KeyCode::Char(' ')], "Space", "mark the row"),
    binding(Action::Pause, &[KeyCode::Char('p')], "p", "pause, or go on"),
    binding(Action::DrillDown("nodes"), &[KeyCode::Char('n')], "n", "nodes").within(Scope::Offered),
    binding(Action::DrillDown("pools"), &[KeyCode::Char('b')], "b", "pools").within(Scope::Offered),
    binding(Action::DrillDown("budgets"), &[KeyCode::Char('m')], "m", "limits").within(Scope::Offered),
    binding(Action::DrillDown("requests"), &[KeyCode::Char('l')], "l", "requests").within(Scope::Offered),
    binding(Action::DrillDown("toml"), &[KeyCode::Char('y')], "y", "document").within(Scope::Offered),
    binding(Action::DrillDown("refusals"), &[KeyCode::Char('f')], "f", "refusals").within(Scope::Offered),
    binding(Action::Cordon, &[KeyCode::Char('c')], "c C", "cordon: take traffic away until C uncordons")
        .within(Scope::Drainable),
    binding(Action::Uncordon, &[KeyCode::Char('C')], "", "").within(Scope::Drainable),
    binding(
        Action::Drain,
        &[KeyCode::Char('d')],
        "d u",
        "drain: end the process; u cancels while it still accepts",
    )
    .within(Scope::Drainable),
    binding(Action::Undrain, &[KeyCode::Char('u')], "", "").within(Scope::Drainable),
    binding(Action::StepForward, &[KeyCode::Char('.')], ". ,", "go to the next or previous event")
        .within(Scope::Replay),
    binding(Action::StepBack, &[KeyCode::Char(',')], "", "").within(Scope::Replay),
    binding(Action::JumpForward, &[KeyCode::Char('>')], "> <", "go 10 s forward or back")
        .within(Scope::Replay),
    binding(Action::JumpBack, &[KeyCode::Char('<')], "", "").within(Scope::Replay),
    binding(Action::Help, &[KeyCode::Char('?')], "?", "show this help"),
    binding(Action::Quit, &[KeyCode::Char('q')], "q", "quit; also :q and Ctrl-C"),
];

const fn binding(
    action: Action,
    keys: &'static [KeyCode],
    label: &'static str,
    summary: &'static str,
) -> Binding {
    Binding { action, keys, label, summary, scope: Scope::Always }
}

impl Binding {
    const fn within(self, scope: Scope) -> Self {
        Self { scope, ..self }
    }
}

/// Returns the action that a key triggers outside of prompts.
pub fn action(key: KeyEvent) -> Option<Action> {
    if is_interrupt(key) {
        return Some(Action::Quit);
    }
    if key.modifiers.intersects(KeyModifiers::CONTROL | KeyModifiers::ALT) {
        return None;
    }
    BINDINGS.iter().find(|binding| binding.keys.contains(&key.code)).map(|binding| binding.action)
}

/// Returns whether a key quits the console in every mode.
pub(crate) fn is_interrupt(key: KeyEvent) -> bool {
    key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_key_has_two_meanings() {
        let keys: Vec<_> = BINDINGS.iter().flat_map(|binding| binding.keys).collect();
        for (at, key) in keys.iter().enumerate() {
            assert!(!keys[..at].contains(key), "{key:?}");
        }
    }
}
