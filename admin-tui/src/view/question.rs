//! The dialog in which the operator confirms a change.

use graticule_node_api::Forecast;
use ratatui::layout::Rect;
use ratatui::widgets::{Block, Paragraph};

use crate::state::{Change, State};
use crate::subscriptions::DrainAction;
use crate::text::wrapped;

/// Returns the question with the forecast, and the area in which to draw it.
pub(super) fn draw(state: &State, change: &Change, body: Rect) -> (Paragraph<'static>, Rect) {
    let names = change.names();
    let text = match change.action {
        DrainAction::Undrain => {
            format!("Undrain {names}?\n\nThis works only until a node stops accepting connections.")
        }
        DrainAction::Uncordon => format!("Uncordon {names}?\n\nTraffic returns at once."),
        DrainAction::Drain => format!("Drain {names}?\n\n{DRAIN}\n\n{}", consequences(state, change)),
        DrainAction::Cordon => format!("Cordon {names}?\n\n{CORDON}\n\n{}", consequences(state, change)),
    };
    let width = body.width.min(WIDTH_MAX);
    let lines = wrapped(&text, width.saturating_sub(2).into());
    let height = (lines.len() + 2).min(body.height.into()) as u16;
    let x = body.x + (body.width - width) / 2;
    let y = body.y + (body.height - height) / 2;
    let block = Block::bordered().title(format!(" {} ", change.action.into_str()));
    (Paragraph::new(lines.join("\n")).block(block), Rect { x, y, width, height })
}

fn consequences(state: &State, change: &Change) -> String {
    let text = match state.forecast(change) {
        None => "The consequences are being estimated. Wait a moment.".to_owned(),
        Some(Err(error)) => format!("The consequences cannot be estimated: {error}"),
        Some(Ok(forecast)) if change.action == DrainAction::Cordon => {
            let moves = Forecast {
                refused_count: 0,
                emptied: Vec::new(),
                endangered_majority: None,
                ..forecast.clone()
            };
            match forecast.refused_count {
                0 => moves.to_string(),
                _ => format!(
                    "{moves}requests of {} stay: no other node may and can serve them",
                    forecast.refused_tenants()
                ),
            }
        }
        Some(Ok(forecast)) => forecast.to_string(),
    };
    if text.is_empty() { "No request moves to another region.".to_owned() } else { text }
}

const DRAIN: &str = "This ENDS THE PROCESS once its requests have finished, and the console cannot start it again. \
                     To take traffic away for a while, cordon with c.";
const CORDON: &str =
    "The process keeps running. Traffic avoids it, also after a restart, until you uncordon with C.";
const WIDTH_MAX: u16 = 76;
