//! An audit as one page of HTML, which needs no other file and runs no script.

use askama::Template;
use graticule_node_base::utc;
use graticule_node_base::words::grouped;

use super::summary::{REFUSALS_NOTE, TERMS};
use super::table::Column;
use super::words::escaped;
use super::{Audit, NodeSummary, Recipient};

#[derive(Template)]
#[template(path = "audit.html")]
struct Page<'a> {
    audit: &'a Audit,
    columns: Vec<&'static Column>,
    refusals_note: &'static str,
    terms: &'static [(&'static str, &'static str)],
}

impl Audit {
    pub fn html(&self) -> String {
        let page = Page { audit: self, columns: self.columns(), refusals_note: REFUSALS_NOTE, terms: &TERMS };
        // The template escapes markup, but not the characters that reverse text.
        page.to_string().lines().map(|line| escaped(line) + "\n").collect()
    }
}

impl Recipient {
    fn count_text(&self) -> String {
        grouped(self.count)
    }
}

impl NodeSummary {
    fn checkpoint_text(&self) -> String {
        self.checkpointed_until
            .map_or_else(|| "none".to_owned(), |until| format!("until {} UTC", utc::second(until)))
    }
}
