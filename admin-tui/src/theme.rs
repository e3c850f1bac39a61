//! Colour themes. Colours only repeat what the text says.

use clap::ValueEnum;
use ratatui::style::{Color, Modifier, Style};

/// A set of colours.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Theme {
    /// For a dark background.
    Dark,
    /// For a light background.
    Light,
    /// Without colours.
    None,
}

/// The severity of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Level {
    /// No action is needed.
    #[default]
    Normal,
    /// The operator should look at it at some time.
    Warning,
    /// The operator should look at it immediately.
    Error,
}

impl Theme {
    /// Returns the default theme, which depends on `NO_COLOR`. See <https://no-color.org>.
    pub(crate) fn of_environment() -> Self {
        let is_colourless = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        if is_colourless { Self::None } else { Self::Dark }
    }

    /// Returns the style of a text.
    pub fn text(self, level: Level) -> Style {
        match (self, level) {
            (_, Level::Normal) => Style::new(),
            (Self::Dark, Level::Warning) => Style::new().fg(Color::Yellow),
            (Self::Dark, Level::Error) => Style::new().fg(Color::LightRed),
            (Self::Light, Level::Warning) => Style::new().fg(Color::Magenta),
            (Self::Light, Level::Error) => Style::new().fg(Color::Red),
            (Self::None, _) => Style::new().add_modifier(Modifier::BOLD),
        }
    }

    /// Returns the colour of a point or line on the map.
    pub fn mark(self, level: Level) -> Color {
        match (self, level) {
            (Self::None, _) => Color::Reset,
            (_, Level::Normal) => Color::Green,
            _ => self.text(level).fg.unwrap_or_default(),
        }
    }

    /// Returns the background of a heat map cell with an intensity from 0 to 4.
    pub(crate) fn heat(self, heat: u8) -> Style {
        let green = match heat {
            0 => return Style::new(),
            1 => 22,
            2 => 28,
            3 => 34,
            _ => 40,
        };
        match self {
            Self::None => Style::new(),
            Self::Dark => Style::new().bg(Color::Indexed(green)),
            Self::Light => Style::new().fg(Color::White).bg(Color::Indexed(green)),
        }
    }

    /// Returns the style of titles and column names.
    pub fn title(self) -> Style {
        match self {
            Self::Dark => Style::new().fg(Color::Cyan),
            Self::Light => Style::new().fg(Color::Blue),
            Self::None => Style::new().add_modifier(Modifier::BOLD),
        }
    }

    /// Returns the style of less important text.
    pub(crate) fn faint(self) -> Style {
        match self {
            Self::Dark | Self::Light => Style::new().fg(Color::DarkGray),
            Self::None => Style::new(),
        }
    }
}
