//! The dialog in which the operator confirms a drain or undrain command.

use ratatui::layout::Rect;
use ratatui::widgets::Paragraph;

use super::framed;
use crate::state::{Change, State};
use crate::subscriptions::DrainAction;

/// Returns the question with the forecast, and the area in which to draw it.
pub(super) fn draw(state: &State, change: &Change, body: Rect) -> (Paragraph<'static>, Rect) {
    let names = change.names();
    let text = match change.action {
        DrainAction::Undrain => format!("Undrain {names}?"),
        DrainAction::Drain => format!("Drain {names}?\n\n{}", consequences(state, change)),
    };
    let width = body.width.min(WIDTH_MAX);
    let text = wrapped(&text, usize::from(width.saturating_sub(2)).max(1));
    let height = (text.lines().count() as u16 + 2).min(body.height);
    let x = body.x + (body.width - width) / 2;
    let y = body.y + (body.height - height) / 2;
    (framed(text, format!(" {} ", change.action.label())), Rect { x, y, width, height })
}

fn consequences(state: &State, change: &Change) -> String {
    match state.forecast(change) {
        None => "The consequences are being estimated. Wait a moment.".to_owned(),
        Some(Err(error)) => format!("The consequences cannot be estimated: {error}"),
        Some(Ok(forecast)) => {
            let text = forecast.to_string();
            if text.is_empty() { "Nothing else changes.".to_owned() } else { text.trim_end().to_owned() }
        }
    }
}

/// Breaks lines between words, so that their number is known.
fn wrapped(text: &str, width: usize) -> String {
    let mut lines = Vec::new();
    for line in text.lines() {
        let mut current = String::new();
        for word in line.split(' ') {
            if !current.is_empty() && current.chars().count() + 1 + word.chars().count() > width {
                lines.push(std::mem::take(&mut current));
            }
            if !current.is_empty() {
                current.push(' ');
            }
            current.push_str(word);
        }
        lines.push(current);
    }
    lines.join("\n")
}

const WIDTH_MAX: u16 = 76;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_broken_between_words() {
        assert_eq!(wrapped("one two three\n\nfour", 8), "one two\nthree\n\nfour");
        assert_eq!(wrapped("abcdefghij k", 5), "abcdefghij\nk");
    }
}
