//! The list of APIs, and the page of one.

use askama::Template;
use askama::filters::HtmlSafe;
use graticule_node_base::utc;
use graticule_node_base::words::grouped;
use graticule_node_openapi::Operation;

use super::parts::{Badge, Cell, Column, Empty, Link, Table, Tone};
use super::{Explorer, Shell, format};
use crate::assets;
use crate::query::CallsQuery;
use crate::route::{Route, encode};
use crate::view::{Api, ApiPage, ApisPage, Callers, Frame};

#[derive(Template)]
#[template(path = "apis.html")]
struct ApisHtml<'a> {
    search: &'a str,
    cards: Vec<Card<'a>>,
    empty: Empty,
    /// The script of the reference, which browsers fetch while the user chooses an API.
    script: String,
}

struct Card<'a> {
    api: &'a Api<'a>,
    target: String,
    badges: Vec<Badge>,
    size: String,
    /// Each with the link that opens it.
    operations: Vec<(&'a Operation, String)>,
    /// How many further operations there are, or match.
    more: usize,
}

#[derive(Template)]
#[template(path = "api.html")]
struct ApiHtml<'a> {
    api: &'a Api<'a>,
    badges: Vec<Badge>,
    download: String,
    /// The sentences about its deprecation.
    deprecation: Option<String>,
    /// With the length of the period in days.
    callers: Option<(Table, u32)>,
}

impl HtmlSafe for ApisHtml<'_> {}
impl HtmlSafe for ApiHtml<'_> {}

impl ApisPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let words: Vec<_> = self.search.split_whitespace().take(WORDS_MAX).collect();
        let mut cards: Vec<_> = self.apis.iter().filter_map(|api| Card::of(api, &words)).collect();
        cards.sort_by_key(|card| (card.api.is_deprecated, card.api.is_draft));
        let empty = if self.apis.is_empty() {
            Empty::new(
                "No APIs are published yet",
                "They appear here once the operator of this portal publishes them.",
            )
        } else {
            Empty::new("Nothing matches", "Try fewer words, or a part of a path.")
                .leading_to(&Route::Apis, "Show all APIs")
        };
        let lead = "Read what each API offers, and try it in your browser.";
        Shell::new(frame, Some(Route::Apis), "APIs", lead).render(&ApisHtml {
            search: self.search,
            cards,
            empty,
            script: assets::SCALAR_JS.link(),
        })
    }
}

impl<'a> Card<'a> {
    fn of(api: &'a Api<'a>, words: &[&str]) -> Option<Self> {
        let all = api.operations();
        let found = api.search(words)?;
        let (found, shown_max) =
            if found.is_empty() { (all.clone(), PREVIEW_MAX) } else { (found, FOUND_MAX) };
        let target = Route::Api(api.name.to_owned()).path();
        let link =
            |operation: &Operation| format!("{target}#{}{}", operation.method, encode(&operation.path));
        Some(Self {
            api,
            badges: badges(api),
            size: format::counted(all.len() as u64, "operation"),
            more: found.len().saturating_sub(shown_max),
            operations: found
                .into_iter()
                .take(shown_max)
                .map(|operation| (operation, link(operation)))
                .collect(),
            target,
        })
    }
}

impl ApiPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let api = self.api;
        let download = Route::Description(api.name.to_owned()).path();
        let mut shell = Shell::new(frame, Some(Route::Apis), api.title(), "");
        shell.parent = Some(Link::to(&Route::Apis, "All APIs"));
        shell.explorer = Some(Explorer {
            page: Route::Api(api.name.to_owned()).path(),
            description: download.clone(),
            origin: api.origin.clone().unwrap_or_default(),
        });
        let deprecation = api.is_deprecated.then(|| {
            let end = match api.sunset_s {
                Some(sunset_s) if sunset_s <= frame.now_s => {
                    format!(", and has ended on {}", utc::day(sunset_s))
                }
                Some(sunset_s) => format!(", and ends on {}", utc::day(sunset_s)),
                None => String::new(),
            };
            format!("This API is deprecated{end}. Move to a newer version.")
        });
        if api.is_draft {
            shell.notify(
                Tone::Neutral,
                "note",
                "This API is a draft, and may change. Calls need the scope preview.",
            );
        }
        if let Some(callers) = self.callers {
            shell = shell.with_coverage(callers.coverage);
        }
        let callers = self.callers.map(|callers| (callers_table(api, &callers), callers.days));
        shell.render(&ApiHtml { api, badges: badges(api), download, deprecation, callers })
    }
}

fn callers_table(api: &Api<'_>, callers: &Callers<'_>) -> Table {
    const COLUMNS: &[Column] =
        &[Column::Text("Application"), Column::Text("Last call"), Column::Number("Requests")];
    let rows = callers.rows.iter().filter(|row| row.api.as_deref() == Some(api.name)).map(|row| {
        let calls =
            CallsQuery { consumer: row.consumer.clone(), api: row.api.clone(), ..CallsQuery::default() };
        vec![
            Cell::text(format::consumer(callers.names, row.consumer.as_deref()))
                .linked(row.consumer.is_some().then(|| calls.link())),
            Cell::text(&row.last_day),
            Cell::text(grouped(row.figures.requests)),
        ]
    });
    Table::new("Who still calls it", COLUMNS, rows)
}

fn badges(api: &Api<'_>) -> Vec<Badge> {
    let states = [(api.is_draft, Tone::Neutral, "Draft"), (api.is_deprecated, Tone::Warning, "Deprecated")];
    states.into_iter().filter(|(holds, ..)| *holds).map(|(_, tone, text)| Badge::new(tone, text)).collect()
}

/// The words of a search that count.
const WORDS_MAX: usize = 8;
/// The operations on the card of an API, without a search and with one.
const PREVIEW_MAX: usize = 4;
const FOUND_MAX: usize = 20;
