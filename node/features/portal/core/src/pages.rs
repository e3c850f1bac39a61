//! Renders the views as HTML. Templates escape all text, and every page passes through [`Shell::render`].

mod apis;
mod applications;
mod calls;
mod chart;
mod controls;
mod domains;
mod format;
mod items;
mod locations;
mod messages;
mod parts;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeMap;

use askama::Template;
use askama::filters::HtmlSafe;
use graticule_node_api::tenants::Coverage;
use graticule_node_base::words::grouped;

use crate::applications::Listing;
use crate::assets;
use crate::form::Attempt;
use crate::route::Route;
use crate::view::Frame;
use parts::{Link, Tone};

/// What a page adds to its frame.
struct Shell<'a> {
    frame: &'a Frame,
    heading: &'a str,
    /// The sentence below the heading.
    lead: &'a str,
    /// The entry of the navigation to which the page belongs.
    section: Option<Route>,
    /// The page above it.
    parent: Option<Link>,
    notices: Vec<Notice>,
    missing_nodes: Vec<String>,
    /// The attributes of Scalar, which stands outside the styles of the other content.
    explorer: Option<Explorer>,
}

struct Notice {
    tone: Tone,
    /// The ARIA role.
    role: &'static str,
    text: String,
}

struct Explorer {
    /// The path of the page, to which signing in returns.
    page: String,
    description: String,
    /// Empty if the API cannot be tried.
    origin: String,
}

#[derive(Template)]
#[template(path = "layout.html")]
struct Layout<'a> {
    shell: &'a Shell<'a>,
    frame: &'a Frame,
    styles: Vec<String>,
    scripts: Vec<String>,
    /// Each link, and whether it is the current one.
    navigation: Vec<(Link, bool)>,
    content: &'a dyn HtmlSafe,
}

impl<'a> Shell<'a> {
    fn new(frame: &'a Frame, section: Option<Route>, heading: &'a str, lead: &'a str) -> Self {
        let mut shell = Self {
            frame,
            heading,
            lead,
            section,
            parent: None,
            notices: Vec::new(),
            missing_nodes: Vec::new(),
            explorer: None,
        };
        match &frame.done {
            Some(done) if done.is_confirmed => shell.notify(Tone::Good, "status", &done.message),
            Some(done) => shell.notify(Tone::Warning, "status", format!("{} {UNCONFIRMED}", done.message)),
            None => {}
        }
        shell
    }

    fn notify(&mut self, tone: Tone, role: &'static str, text: impl Into<String>) {
        self.notices.push(Notice { tone, role, text: text.into() });
    }

    fn warn(&mut self, text: impl Into<String>) {
        self.notify(Tone::Warning, "note", text);
    }

    fn with_listing(mut self, listing: &Listing, attempt: Option<&Attempt>) -> Self {
        if let Some(attempt) = attempt {
            self.notify(Tone::Bad, "alert", attempt.mistake.message.as_str());
        }
        if listing.is_read_only {
            let text = "This portal is read-only. Ask its operator to change applications, access or keys.";
            self.notify(Tone::Neutral, "note", text);
        }
        self.missing_nodes.extend(listing.missing_nodes.iter().cloned());
        self
    }

    fn with_coverage(mut self, coverage: &Coverage) -> Self {
        self.missing_nodes.extend(coverage.missing_nodes.iter().map(|missing| missing.node.to_string()));
        let mut ends = BTreeMap::new();
        for gap in &coverage.gaps {
            let day = gap.end.split('T').next().unwrap_or_default();
            ends.entry(gap.cause).and_modify(|last| *last = day.max(*last)).or_insert(day);
        }
        for (cause, day) in ends {
            self.warn(format!("Some data up to {day} may be missing, because {cause}."));
        }
        if coverage.lost_calls > 0 {
            self.warn(format!("{} could not be recorded.", format::counted(coverage.lost_calls, "call")));
        } else if !coverage.complete && coverage.missing_nodes.is_empty() && coverage.gaps.is_empty() {
            self.warn("This page may be incomplete. Reload it in a moment.");
        }
        self
    }

    fn render(mut self, content: &dyn HtmlSafe) -> String {
        self.missing_nodes.sort();
        self.missing_nodes.dedup();
        if !self.missing_nodes.is_empty() {
            let nodes = format::counted(self.missing_nodes.len() as u64, "node");
            let names = self.missing_nodes.join(", ");
            self.warn(format!("Data is missing from {nodes} ({names}), so this page may be incomplete."));
        }
        let mut styles = vec![assets::PORTAL_CSS.link(), assets::theme_link(self.frame.colour)];
        let mut scripts = vec![assets::COPY_JS.link()];
        if self.explorer.is_some() {
            styles.push(assets::API_CSS.link());
            // Ours comes first, so that the description arrives while Scalar is loaded.
            scripts.extend([assets::API_JS.link(), assets::SCALAR_JS.link()]);
        }
        let navigation = self.navigation();
        let html =
            Layout { shell: &self, frame: self.frame, styles, scripts, navigation, content }.to_string();
        // These characters could close a `<bdi>`, or reverse the text that follows a name.
        html.replace(|found| matches!(found, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'), "\u{fffd}")
    }

    /// Returns the reminder of open requests. Every page has it, because a link can make any of them the first.
    fn reminder(&self) -> Option<String> {
        match self.frame.open_requests {
            _ if self.section == Some(Route::Access) => None,
            0 => None,
            1 => Some("1 request for access is waiting".to_owned()),
            count => Some(format!("{} requests for access are waiting", grouped(count as u64))),
        }
    }

    fn navigation(&self) -> Vec<(Link, bool)> {
        let entries = [
            (Route::Apis, "APIs"),
            (Route::Applications, "Applications"),
            (Route::Access, "Access"),
            (Route::Keys, "Keys"),
            (Route::Usage, "Usage"),
            (Route::Calls, "Calls"),
            (Route::Domains, "Domains"),
            (Route::Locations, "Locations"),
        ];
        let permitted = entries.iter().filter(|(route, _)| self.frame.is_admin() || !route.needs_admin());
        permitted.map(|(route, text)| (Link::to(route, text), self.section.as_ref() == Some(route))).collect()
    }
}

impl Frame {
    fn is_admin(&self) -> bool {
        self.user.as_ref().is_some_and(|user| user.is_admin)
    }
}

const UNCONFIRMED: &str =
    "Some nodes have not confirmed the change. There, it applies once they can be reached.";
