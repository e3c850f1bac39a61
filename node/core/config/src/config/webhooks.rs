//! `[webhooks]`: where the node sends events about tenants.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use graticule_node_http::url::HttpUrl;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{list, text};

use super::path;

keys! {
    /// The configuration of webhooks.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct WebhooksConfig {
        /// The receivers of events.
        // Without any, nothing is watched.
        pub destinations: Vec<WebhookDestination> =
            custom(destinations, || tables(DESTINATIONS_MAX, WebhookDestination::KEYS)).or_default().public();
        /// How long before its expiry an API key is reported.
        pub key_notice: Duration = duration(seconds(1)..=days(365)).or(days(7)).public();
        /// The time for one attempt.
        pub timeout: Duration = duration(seconds(1)..=seconds(30)).or(seconds(15)).public();
    }
}

keys! {
    /// One receiver of events.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct WebhookDestination {
        /// A unique name for the receiver.
        // Nodes with the same name for a destination send each event only once between them.
        pub name: String = string(name).required("\"billing\"").public();
        /// Where events are posted.
        pub url: HttpUrl = string(url).required("\"https://app.example/webhooks\"");
        /// The file with the `whsec_` secrets that sign events.
        // It has one on each line.
        pub secret_file: PathBuf = string(path).required("\"webhook.secret\"");
        /// The file of CA certificates for `url`.
        pub ca: Option<PathBuf> = string(path).otherwise("public CAs");
        /// The types of events to send.
        pub events: Vec<EventType> = values(EVENT_TYPES.len(), one_of(EVENT_TYPES))
            .or(EventType::defaults())
            .otherwise("all but `evidence.checkpoint`")
            .public();
    }
}

/// A type of events that a destination can select.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventType {
    QuotaWarning,
    QuotaExhausted,
    DomainReady,
    DomainFailing,
    KeyExpiring,
    ChangeHalted,
    EvidenceCheckpoint,
    AccessRequested,
}

impl EventType {
    /// Checkpoints are large and describe the whole fleet, so a destination has to ask for them.
    pub fn defaults() -> Vec<Self> {
        EVENT_TYPES.iter().map(|(_, kind)| *kind).filter(|kind| *kind != Self::EvidenceCheckpoint).collect()
    }

    /// Returns the `type` of a payload.
    pub fn label(self) -> &'static str {
        EVENT_TYPES[self as usize].0
    }
}

impl WebhooksConfig {
    pub(super) fn paths(&mut self) -> impl Iterator<Item = &mut PathBuf> {
        self.destinations
            .iter_mut()
            .flat_map(|WebhookDestination { secret_file, ca, .. }| ca.iter_mut().chain([secret_file]))
    }
}

fn destinations(diagnostics: &Diagnostics, node: &Node) -> Option<Vec<WebhookDestination>> {
    let listed = list(DESTINATIONS_MAX, WebhookDestination::read)(diagnostics, node)?;
    let mut names = BTreeSet::new();
    for destination in &listed {
        let WebhookDestination { name, url, ca, .. } = &destination.value;
        if !names.insert(name) {
            diagnostics.error(destination.location, format!("another destination has the name `{name}`"));
        }
        if ca.is_some() && url.is_cleartext {
            diagnostics.error_with(
                destination.location,
                "`ca` for a URL without TLS",
                "use `https://`, or leave it out",
            );
        }
    }
    Some(listed.into_iter().map(|destination| destination.value).collect())
}

fn name(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let name = text(diagnostics, node)?;
    let is_legal = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_legal);
    if !is_valid {
        diagnostics.error(node.location, "expected 1 to 63 of a-z, 0-9, `-` and `_`");
    }
    is_valid.then_some(name)
}

/// The error does not quote the URL, because it may have a password.
fn url(diagnostics: &Diagnostics, node: &Node) -> Option<HttpUrl> {
    let url = HttpUrl::parse(&text(diagnostics, node)?);
    if url.is_none() {
        diagnostics.error(
            node.location,
            "expected a URL with `https://` or `http://`, and without a user or fragment",
        );
    }
    url
}

/// In the order of [`EventType`].
const EVENT_TYPES: &[(&str, EventType)] = &[
    ("quota.warning", EventType::QuotaWarning),
    ("quota.exhausted", EventType::QuotaExhausted),
    ("domain.ready", EventType::DomainReady),
    ("domain.failing", EventType::DomainFailing),
    ("key.expiring", EventType::KeyExpiring),
    ("change.halted", EventType::ChangeHalted),
    ("evidence.checkpoint", EventType::EvidenceCheckpoint),
    ("access.requested", EventType::AccessRequested),
];
const DESTINATIONS_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 63;
