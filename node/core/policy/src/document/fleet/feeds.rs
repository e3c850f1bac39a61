//! `[feeds.NAME]` in a fleet document.

use std::time::Duration;

use graticule_node_base::network_set::NetworkSet;
use graticule_node_http::url::IssuerUrl;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::network_readers::network_set;
use graticule_node_reader::table_reader::{Key, Table, at_most, entries, key, keys, name};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::{duration, file_path, text};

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
    let table = Table::open(diagnostics, &entry.node, KEYS)?;
    let url = table.required("url", url);
    let ca = table.optional("ca", |_, node| file_path(diagnostics, node.location, &text(diagnostics, node)?));
    let refresh = table.or("refresh", Duration::from_hours(1), duration(REFRESH_MIN..=REFRESH_MAX));
    let except = table.or("except", NetworkSet::default(), network_set);
    Some(Feed { name: name?, url: url?.value, refresh, ca: ca.map(|ca| ca.value), except })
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

const KEYS: &[Key] = &[key("url", "\"https://lists.example/drop.txt\""), keys("refresh ca except")];
const FEEDS_MAX: usize = 32;
const REFRESH_MIN: Duration = Duration::from_secs(1);
const REFRESH_MAX: Duration = Duration::from_hours(7 * 24);
