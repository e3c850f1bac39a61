//! The page of domains, with their certificates and DNS records.

use askama::Template;
use askama::filters::HtmlSafe;
use graticule_node_api::{Domain, DomainRecord};
use graticule_node_base::utc;

use super::parts::{Badge, Cell, Column, Empty, Table, Tone};
use super::{Shell, format};
use crate::route::Route;
use crate::view::{DomainsPage, Frame};

#[derive(Template)]
#[template(path = "domains.html")]
struct DomainsHtml<'a> {
    cards: Vec<Card<'a>>,
    empty: Empty,
}

struct Card<'a> {
    host: &'a str,
    badge: Option<Badge>,
    facts: Vec<(&'static str, String)>,
    errors: Vec<&'a str>,
    records: Table,
}

impl HtmlSafe for DomainsHtml<'_> {}

impl DomainsPage<'_> {
    pub fn render(&self, frame: &Frame) -> String {
        let html = DomainsHtml {
            cards: self.domains.iter().map(Card::of).collect(),
            empty: Empty::new("No domains", "Ask the operator of this portal to add a domain of your own."),
        };
        let lead = "The hosts of your APIs and of this portal, their certificates, and the DNS records that they need.";
        Shell::new(frame, Some(Route::Domains), "Domains", lead).render(&html)
    }
}

impl<'a> Card<'a> {
    fn of(domain: &'a Domain) -> Self {
        const COLUMNS: &[Column] = &[
            Column::Text("Type"),
            Column::Code("Name"),
            Column::Code("Value"),
            Column::Text("Purpose"),
            Column::Text("State"),
        ];
        let facts = [
            ("Certificate", Some(certificate(&domain.state).to_owned())),
            ("Issuer", domain.issuer.clone()),
            ("Expires", domain.expires.map(utc::day)),
            ("Renews", domain.renews.map(utc::day)),
            ("Next attempt", domain.next_attempt.map(format::minute)),
        ];
        let mut errors: Vec<_> = domain.errors.iter().flatten().map(|error| error.detail.as_str()).collect();
        if errors.is_empty() {
            errors.extend(domain.error.as_deref());
        }
        Self {
            host: &domain.host,
            badge: domain.status.as_deref().map(status),
            facts: facts.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
            errors,
            records: Table::new(
                format!("DNS records of {}", domain.host),
                COLUMNS,
                domain.records.iter().flatten().map(cells),
            ),
        }
    }
}

fn status(status: &str) -> Badge {
    match status {
        "active" => Badge::new(Tone::Good, "Active"),
        "unproven" => Badge::new(Tone::Warning, "Waiting for proof of ownership"),
        "pending-dns" => Badge::new(Tone::Warning, "Waiting for DNS"),
        "pending-certificate" => Badge::new(Tone::Warning, "Waiting for a certificate"),
        "moved" => Badge::new(Tone::Bad, "Points elsewhere"),
        "lost" => Badge::new(Tone::Bad, "Taken over"),
        other => Badge::new(Tone::Neutral, other),
    }
}

fn certificate(state: &str) -> &str {
    match state {
        "valid" => "Valid",
        "overdue" => "Renewal is overdue",
        "pending" => "Being ordered",
        "failed" => "The order has failed",
        "unresolved" => "Waits for DNS",
        "unproven" => "Waits for the proof",
        "file" => "Provided by the operator",
        "uploaded" => "Uploaded",
        "key-lost" => "The uploaded key is lost",
        "unmanaged" => "Not managed here",
        other => other,
    }
}

fn cells(record: &DomainRecord) -> Vec<Cell> {
    vec![
        Cell::text(&record.r#type),
        Cell::text(&record.name),
        Cell::text(&record.value),
        Cell::text(&record.purpose).detailed(if record.required { "" } else { "optional" }),
        match record.set {
            Some(true) => Cell::badge(Tone::Good, "Set"),
            Some(false) => {
                Cell::badge(if record.required { Tone::Warning } else { Tone::Neutral }, "Not set")
            }
            None => Cell::badge(Tone::Neutral, "Not checked"),
        },
    ]
}
