//! Colour themes. Colours only repeat what the text says.

use clap::ValueEnum;
use graticule_node_api::Finding;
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

impl Level {
    pub(crate) fn of(finding: &Finding) -> Self {
        match finding.severity.as_str() {
            "critical" => Self::Error,
            "notice" => Self::Normal,
            _ => Self::Warning,
        }
    }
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

    /// Returns both colours of a heat map cell with an intensity from 0 to 4. They do not depend on the terminal's palette.
    pub(crate) fn heat(self, heat: u8) -> Style {
        let (text, greens) = match self {
            Self::Dark if heat > 0 => (if heat <= 2 { WHITE } else { BLACK }, [22, 28, 71, 114]),
            Self::Light if heat > 0 => (BLACK, [194, 157, 114, 71]),
            _ => return Style::new(),
        };
        Style::new().fg(text).bg(Color::Indexed(greens[usize::from(heat.min(4) - 1)]))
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
            // Some palettes make their own dark grey the colour of the background.
            Self::Dark => Style::new().fg(Color::Indexed(247)),
            Self::Light => Style::new().fg(Color::Indexed(241)),
            Self::None => Style::new(),
        }
    }
}

/// Returns red, green and blue of a colour from 16 on, which are the same in all terminals.
pub(crate) fn rgb(index: u8) -> [u8; 3] {
    if let Some(grey) = index.checked_sub(232) {
        return [8 + 10 * grey; 3];
    }
    [36, 6, 1].map(|place| [0, 95, 135, 175, 215, 255][usize::from(index.saturating_sub(16) / place % 6)])
}

const BLACK: Color = Color::Indexed(16);
const WHITE: Color = Color::Indexed(231);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the contrast ratio of WCAG 2.
    fn contrast(colours: [Color; 2]) -> f64 {
        let [one, other] = colours.map(|colour| {
            let Color::Indexed(index) = colour else { panic!("{colour} depends on the palette") };
            let [red, green, blue] =
                rgb(index).map(|value| ((f64::from(value) / 255.0 + 0.055) / 1.055).powf(2.4));
            0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05
        });
        (one / other).max(other / one)
    }

    #[test]
    fn text_is_readable_on_every_background() {
        for (theme, background) in [(Theme::Dark, BLACK), (Theme::Light, WHITE)] {
            for style in (1..=4).map(|heat| theme.heat(heat)).chain([theme.faint()]) {
                assert!(contrast([style.fg.unwrap(), style.bg.unwrap_or(background)]) >= 4.5, "{style:?}");
            }
        }
    }
}
