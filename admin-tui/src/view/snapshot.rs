//! One screen as text or as an image, for scripts and documentation.

use std::fmt::Write;

use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer::{Buffer, Cell};
use ratatui::layout::{Rect, Size};
use ratatui::style::{Color, Modifier};

use super::draw;
use crate::state::State;
use crate::theme::rgb;

/// Returns what a terminal of this width and height would show, as lines.
pub fn as_text(state: &State, size: (u16, u16)) -> String {
    let buffer = buffer(state, size.into());
    let line = |cells: &[Cell]| cells.iter().map(Cell::symbol).collect::<String>();
    lines(&buffer).map(|cells| line(cells).trim_end().to_owned() + "\n").collect()
}

/// Returns the screen of a terminal of this width and height as an SVG image, on a dark background.
pub fn as_svg(state: &State, size: (u16, u16)) -> String {
    let buffer = buffer(state, size.into());
    let width = f32::from(size.0) * CELL_WIDTH;
    let height = f32::from(size.1) * CELL_HEIGHT;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         font-family=\"ui-monospace, Menlo, Consolas, 'DejaVu Sans Mono', monospace\" font-size=\"{FONT_SIZE}\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"{BACKGROUND}\"/>\n"
    );
    for (line, cells) in lines(&buffer).enumerate() {
        for (column, cells) in runs(cells) {
            let run = Run { x: column as f32 * CELL_WIDTH, y: line as f32 * CELL_HEIGHT, cells };
            run.write_background(&mut svg);
            run.write_words(&mut svg);
        }
    }
    svg.push_str("</svg>\n");
    svg
}

fn buffer(state: &State, Size { width, height }: Size) -> Buffer {
    // Drawing into memory cannot fail.
    if let Ok(mut terminal) = Terminal::new(TestBackend::new(width, height))
        && terminal.draw(|frame| draw(state, frame)).is_ok()
    {
        return terminal.backend().buffer().clone();
    }
    Buffer::empty(Rect::new(0, 0, width, height))
}

fn lines(buffer: &Buffer) -> impl Iterator<Item = &[Cell]> {
    buffer.content().chunks(usize::from(buffer.area.width.max(1)))
}

/// Splits a line where the style changes.
fn runs(cells: &[Cell]) -> impl Iterator<Item = (usize, &[Cell])> {
    let mut column = 0;
    cells.chunk_by(|a, b| a.style() == b.style()).map(move |run| {
        column += run.len();
        (column - run.len(), run)
    })
}

/// Adjacent cells of a line that have the same style.
struct Run<'r> {
    x: f32,
    y: f32,
    cells: &'r [Cell],
}

impl Run<'_> {
    /// Returns the colours of the text and of the background.
    fn colours(&self) -> (String, String) {
        let style = &self.cells[0];
        let front = hex(style.fg, FOREGROUND);
        let back = hex(style.bg, BACKGROUND);
        if style.modifier.contains(Modifier::REVERSED) { (back, front) } else { (front, back) }
    }

    fn write_background(&self, svg: &mut String) {
        let Self { x, y, cells } = self;
        let (_, back) = self.colours();
        let width = cells.len() as f32 * CELL_WIDTH;
        if back != BACKGROUND {
            let _ = writeln!(
                svg,
                "<rect x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"{CELL_HEIGHT}\" fill=\"{back}\"/>"
            );
        }
    }

    fn write_words(&self, svg: &mut String) {
        let Self { x, y, cells } = self;
        let (front, _) = self.colours();
        let bold = if cells[0].modifier.contains(Modifier::BOLD) { " font-weight=\"bold\"" } else { "" };
        // Each word has its own position, so that a font of another width does not shift the columns.
        let mut column = 0;
        let baseline = y + BASELINE;
        for word in cells.chunk_by(|a, b| (a.symbol() == " ") == (b.symbol() == " ")) {
            let text: String = word.iter().map(Cell::symbol).collect();
            let x = x + column as f32 * CELL_WIDTH;
            let width = word.len() as f32 * CELL_WIDTH;
            column += word.len();
            if !text.trim().is_empty() {
                let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                let _ = writeln!(
                    svg,
                    "<text x=\"{x:.1}\" y=\"{baseline}\" fill=\"{front}\"{bold} textLength=\"{width:.1}\">{text}</text>"
                );
            }
        }
    }
}

fn hex(color: Color, default: &str) -> String {
    let named = match color {
        Color::Green | Color::LightGreen => "#7ec699",
        Color::Yellow | Color::LightYellow => "#e6c069",
        Color::Red | Color::LightRed => "#f0777a",
        Color::Cyan | Color::LightCyan => "#6fc3d6",
        Color::Blue | Color::LightBlue => "#6f9fe0",
        Color::Magenta | Color::LightMagenta => "#c792ea",
        Color::Indexed(index) => {
            let [red, green, blue] = rgb(index);
            return format!("#{red:02x}{green:02x}{blue:02x}");
        }
        _ => default,
    };
    named.to_owned()
}

/// The width of most monospace fonts of [`FONT_SIZE`].
const CELL_WIDTH: f32 = 7.83;
const CELL_HEIGHT: f32 = 17.0;
const FONT_SIZE: f32 = 13.0;
/// The distance from the upper edge of a line.
const BASELINE: f32 = 13.0;
const FOREGROUND: &str = "#d8dee9";
const BACKGROUND: &str = "#161a22";
