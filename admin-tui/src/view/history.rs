//! The history of requests, errors and latencies in one line.

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::text::{Line, Span};

use crate::history::Sample;
use crate::state::State;

/// Draws the current value and a sparkline for each metric.
pub(super) fn draw(state: &State, frame: &mut Frame<'_>, area: Rect) {
    let areas: [Rect; 5] = Layout::horizontal([Constraint::Fill(1); 5]).spacing(1).areas(area);
    let history = &state.shown().history;
    let current = state.screen().total.and_then(|total| total(state.shown()));
    for ((label, value), area) in PARTS.into_iter().zip(areas) {
        let last = current.as_ref().and_then(value).map_or_else(|| "-".to_owned(), short);
        let text = format!(" {label} {last} ");
        let free_columns = usize::from(area.width).saturating_sub(text.chars().count());
        let bars = bars(&history.values(free_columns, |sample| value(sample).unwrap_or(0.0)));
        frame.render_widget(Line::from(vec![Span::raw(text), Span::styled(bars, state.theme.title())]), area);
    }
}

fn short(number: f64) -> String {
    match number {
        0.001..1.0 => format!("{number:.2}"),
        ..10.0 => format!("{number:.1}"),
        10.0..100_000.0 => format!("{number:.0}"),
        _ => format!("{:.0}k", number / 1_000.0),
    }
}

/// Returns a bar for each value, relative to the highest one.
fn bars(values: &[f64]) -> String {
    let highest = values.iter().copied().fold(0.0, f64::max);
    let bar = |value: &f64| {
        // A bar is one step higher for each threshold that the value reaches.
        let steps =
            (1..BARS.len()).filter(|step| *value >= highest * (*step as f64 - 0.5) / (BARS.len() - 1) as f64);
        BARS[if highest > 0.0 { steps.count() } else { 0 }]
    };
    values.iter().map(bar).collect()
}

type Value = fn(&Sample) -> Option<f64>;

const PARTS: [(&str, Value); 5] = [
    ("req/s", |sample| Some(sample.received)),
    ("4xx/s", |sample| Some(sample.rejected)),
    ("5xx/s", |sample| Some(sample.errors)),
    ("p50 ms", |sample| sample.p50_ms),
    ("p99 ms", |sample| sample.p99_ms),
];

const BARS: [char; 8] =
    ['\u{2581}', '\u{2582}', '\u{2583}', '\u{2584}', '\u{2585}', '\u{2586}', '\u{2587}', '\u{2588}'];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_as_high_as_their_values() {
        assert_eq!(bars(&[0.0, 5.0, 10.0]), "\u{2581}\u{2585}\u{2588}");
        assert_eq!(bars(&[0.0, 0.0]), "\u{2581}\u{2581}");
        assert_eq!([0.0, 9.95, 123.4, 567_890.0].map(short), ["0.0", "9.9", "123", "568k"]);
    }
}
