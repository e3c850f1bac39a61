//! An audit as one page of HTML, which needs no other file and runs no script.

use askama::Template;

use super::table::{Column, grouped};
use super::{Audit, NodeSummary, Recipient};
use crate::period::Time;

#[derive(Template)]
#[template(path = "audit.html")]
struct Page<'a> {
    audit: &'a Audit,
    columns: Vec<&'static Column>,
}

impl Audit {
    pub fn html(&self) -> String {
        Page { audit: self, columns: self.columns() }.to_string()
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
            .map_or_else(|| "none".to_owned(), |until| format!("until {} UTC", Time(until)))
    }
}
