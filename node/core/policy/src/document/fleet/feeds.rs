//! `[feeds.NAME]` in a fleet document.

use std::time::Duration;

use graticule_node_base::network_set::NetworkSet;
use graticule_node_http::url::IssuerUrl;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, at_most, entries, name};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::text;

use crate::digest::Canonical;
use crate::policy::Feed;

/// Returns the valid feeds, ordered by name.
pub(super) fn read(fleet: &Table<'_>) -> Vec<Feed> {
    let diagnostics = fleet.diagnostics();
    let written = at_most(diagnostics, fleet.or("feeds", &[][..], entries), FEEDS_MAX, "feeds");
    let mut feeds: Vec<_> = written.iter().filter_map(|entry| feed(diagnostics, entry)).collect();
    feeds.sort_by(|one, other| one.name.cmp(&other.name));
    feeds
}

fn feed(diagnostics: &Diagnostics, entry: &Entry) -> Option<Feed> {
    let name = name(diagnostics, entry);
    let table = Table::open(diagnostics, &entry.node, FeedKeys::KEYS)?;
    let url = FeedKeys::url(&table);
    let ca = FeedKeys::ca(&table);
    let refresh = FeedKeys::refresh(&table);
    let except = FeedKeys::except(&table);
    Some(Feed { name: name?, url: url?, refresh, ca, except })
}

/// The error quotes nothing, because the query can contain a key.
fn url(diagnostics: &Diagnostics, node: &Node) -> Option<IssuerUrl> {
    let url = IssuerUrl::parse(&text(diagnostics, node)?);
    if url.is_none() {
        let help = "`http` is only for loopback, because whoever can change the list can lock clients out";
        diagnostics.error_with(node.location, "expected an `https` URL without a user or a fragment", help);
    }
    url
}

pub(super) fn canonical(feed: &Feed) -> Canonical {
    Canonical::of(feed.name.as_str())
        .text(&feed.url.to_string())
        .text(feed.url.target.as_str())
        .number(feed.refresh.as_millis() as u64)
        .maybe(feed.ca.as_deref().map(Canonical::of))
        .text(&feed.except.to_string())
}

keys! {
    /// The keys of a feed.
    pub(super) struct FeedKeys;

    /// The HTTPS URL of the list.
    fn url: Option<IssuerUrl> = string(url).required("\"https://lists.example/drop.txt\"");
    /// The time between fetches.
    fn refresh: Duration = duration(seconds(1)..=days(7)).or(hours(1)).keep_spelling();
    /// The file of CA certificates for `url`.
    fn ca: Option<Box<str>> = file().otherwise("public CAs");
    /// Networks that never count as listed.
    fn except: NetworkSet = network_set().or_default();
}

pub(super) const FEEDS_MAX: usize = 32;
