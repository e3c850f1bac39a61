//! The tables, badges and empty states of which pages are made.

use askama::Template;
use askama::filters::HtmlSafe;

use crate::route::Route;

#[derive(Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub(super) enum Tone {
    Neutral,
    Good,
    Warning,
    Bad,
}

pub(super) struct Link {
    pub(super) target: String,
    pub(super) text: String,
}

#[derive(Template)]
#[template(source = r#"<span class="badge {{ tone.into_str() }}">{{ text }}</span>"#, ext = "html")]
pub(super) struct Badge {
    tone: Tone,
    text: String,
}

/// Stands in for a list without entries, and says what to do next.
#[derive(Template)]
#[template(path = "parts/empty.html")]
pub(super) struct Empty {
    heading: &'static str,
    advice: &'static str,
    link: Option<Link>,
}

/// A table whose rows become cards on a narrow screen.
#[derive(Template)]
#[template(path = "parts/table.html")]
pub(super) struct Table {
    label: String,
    columns: &'static [Column],
    pub(super) rows: Vec<Vec<Cell>>,
}

/// A heading, and how the cells below it are set.
#[derive(strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub(super) enum Column {
    Text(&'static str),
    Number(&'static str),
    Code(&'static str),
}

#[derive(Default)]
pub(super) struct Cell {
    badge: Option<Badge>,
    text: String,
    target: Option<String>,
    /// A second, quieter line.
    detail: String,
}

impl HtmlSafe for Badge {}
impl HtmlSafe for Empty {}
impl HtmlSafe for Table {}

impl Link {
    pub(super) fn to(route: &Route, text: &str) -> Self {
        Self { target: route.path(), text: text.to_owned() }
    }
}

impl Badge {
    pub(super) fn new(tone: Tone, text: impl Into<String>) -> Self {
        Self { tone, text: text.into() }
    }
}

impl Empty {
    pub(super) fn new(heading: &'static str, advice: &'static str) -> Self {
        Self { heading, advice, link: None }
    }

    pub(super) fn leading_to(self, route: &Route, text: &str) -> Self {
        Self { link: Some(Link::to(route, text)), ..self }
    }
}

impl Table {
    pub(super) fn new(
        label: impl Into<String>,
        columns: &'static [Column],
        rows: impl Iterator<Item = Vec<Cell>>,
    ) -> Self {
        Self { label: label.into(), columns, rows: rows.collect() }
    }
}

impl Column {
    fn heading(&self) -> &'static str {
        let (Self::Text(heading) | Self::Number(heading) | Self::Code(heading)) = self;
        heading
    }
}

impl Cell {
    pub(super) fn text(text: impl Into<String>) -> Self {
        Self { text: text.into(), ..Self::default() }
    }

    /// Returns a cell with a dash if there is no text.
    pub(super) fn optional(text: Option<&str>) -> Self {
        Self::text(text.filter(|text| !text.is_empty()).unwrap_or("–"))
    }

    pub(super) fn badge(tone: Tone, text: impl Into<String>) -> Self {
        Self { badge: Some(Badge::new(tone, text)), ..Self::default() }
    }

    pub(super) fn linked(self, target: Option<String>) -> Self {
        Self { target, ..self }
    }

    pub(super) fn detailed(self, detail: impl Into<String>) -> Self {
        Self { detail: detail.into(), ..self }
    }
}
