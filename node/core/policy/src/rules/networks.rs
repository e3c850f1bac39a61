//! `networks`: allowlists and denylists of client networks.

use std::net::IpAddr;
use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostics, Location, shortened};
use graticule_node_reader::shape::Key;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::{Node, Value};
use graticule_node_reader::value_readers::{list, text};
use graticule_node_reader::{key, keys};
use ipnet::{IpNet, Ipv4Net};

use super::explanation::{Explanation, Hypothesis, Phase, verdict};
use super::route_policy::{Comparison, Loss, Protection, RoutePolicy, Scope, Section};
use super::shared::{FeedLists, FeedName, GateReader, NetworkList, is_feed, is_file};
use super::{Gate, GateRoute, Inherited};
use crate::effect::Effect;

/// The networks from which a tenant or route accepts clients.
#[derive(Debug, Clone, Default)]
pub struct Networks {
    /// The lists of which one must contain the client; `None` if all clients are allowed.
    pub allow: Option<Vec<Arc<NetworkList>>>,
    /// The lists of which none may contain the client.
    pub deny: Vec<Arc<NetworkList>>,
    /// The feeds that count as lists of `allow`.
    pub allow_feeds: Vec<FeedName>,
    /// The feeds that count as lists of `deny`.
    pub deny_feeds: Vec<FeedName>,
}

/// Why a client's network is not permitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkDenial<'n> {
    /// An entry of `deny` contains it.
    Denied {
        /// The path of the file; `None` for the tenant's document.
        file: Option<&'n str>,
        line: u32,
    },
    /// A feed of `deny` contains it.
    InFeed { feed: &'n FeedName, line: u32 },
    /// A feed of `deny` might contain it, but the starting node has no list yet.
    AwaitsFeed { feed: &'n FeedName },
    /// No entry of `allow` contains it.
    NotAllowed,
}

impl RoutePolicy for Networks {
    const DECLARED: Key =
        key!("networks", "IP allow and deny lists. Those above a route apply too.", table(NetworkKeys::KEYS));
    const SCOPE: Scope = Scope::TenantAndRoutes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        // A route adds to the networks above it, and cannot turn them off.
        let tables = match section.table.entry(Self::KEY).map(|entry| &entry.node) {
            None => &[],
            // The table of a plan, and those that its tenant adds.
            Some(Node { location: Location::Document, value: Value::List(tables) }) => &tables[..],
            Some(table) => std::slice::from_ref(table),
        };
        let all = tables.iter().filter_map(|table| read(section.reader, table));
        route.networks.extend(all.map(|networks| section.written(networks)));
    }

    fn effect(change: Comparison<'_>) -> Effect {
        let is_enforced =
            |old: &Inherited<Self>| change.new.networks.iter().any(|new| new.table.is_within(&old.table));
        Effect::narrows_if(change.old.networks.iter().all(is_enforced))
    }

    fn protection() -> Protection {
        Protection::Similar(losses, |_| 0)
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let Hypothesis { client, feeds, .. } = *explanation.request;
        for networks in explanation.gate.restricting(explanation.routes).flat_map(|route| &route.networks) {
            let checked = networks.table.check(client, feeds);
            explanation.add(
                Phase::Screen,
                "network",
                networks.route(),
                verdict(checked.is_ok()),
                describe(checked, client),
            );
        }
    }
}

fn losses(protected: &GateRoute, other: &GateRoute) -> Vec<Loss> {
    let is_enforced = |required: &Inherited<Networks>| {
        other.networks.iter().any(|own| Arc::ptr_eq(own, required))
            || other.networks.iter().any(|own| own.table.is_within_by(&required.table, plainly_covers))
    };
    if protected.networks.iter().all(is_enforced) { Vec::new() } else { vec![Loss::of("networks")] }
}

/// Returns whether each network of `inner` is within one of `outer`.
fn covers(outer: &[Arc<NetworkList>], inner: &[Arc<NetworkList>]) -> bool {
    let mut networks = inner.iter().flat_map(|list| &list.networks);
    networks.all(|(network, _)| outer.iter().any(|list| list.containing(network).is_some()))
}

/// Like [`covers`] within one document, but a file, which can have a million entries, is covered only by itself.
pub(super) fn plainly_covers(outer: &[Arc<NetworkList>], inner: &[Arc<NetworkList>]) -> bool {
    inner.iter().all(|list| match list.file {
        Some(_) => outer.iter().any(|other| other.file == list.file),
        None => covers(outer, std::slice::from_ref(list)),
    })
}

impl Gate {
    /// Like `deny_feeds`, with the feeds in `allow`.
    pub fn feeds(&self) -> impl Iterator<Item = &FeedName> {
        let all = self.all_tables().flat_map(|tables| &tables.networks);
        all.flat_map(|networks| networks.table.allow_feeds.iter().chain(&networks.table.deny_feeds))
    }

    /// Returns the feeds in the `deny` of the tenant, its routes and its content rules, perhaps repeatedly.
    pub(crate) fn deny_feeds(&self) -> impl Iterator<Item = &FeedName> {
        self.all_tables().flat_map(|tables| &tables.networks).flat_map(|networks| &networks.table.deny_feeds)
    }
}

impl GateRoute {
    /// Returns whether it does not matter who is behind a proxy, because each `allow` that applies has `0.0.0.0/0`. A `deny`
    /// applies to the address of an `untrusted_proxy`. Without that address, the client could be anybody whom it lists.
    pub fn admits_hidden_client(&self, untrusted_proxy: Option<IpAddr>) -> bool {
        let mut tables = self.networks.iter().map(|networks| &networks.table);
        if untrusted_proxy.is_none()
            && tables.any(|table| !table.deny.is_empty() || !table.deny_feeds.is_empty())
        {
            return false;
        }
        let has_everybody =
            |list: &Arc<NetworkList>| list.containing(&IpNet::V4(Ipv4Net::default())).is_some();
        let mut allowlists = self.networks.iter().filter_map(|networks| networks.table.allow.as_ref());
        allowlists.all(|lists| lists.iter().any(has_everybody))
    }
}

impl Networks {
    /// Checks a client. One whose address is unknown is in no list.
    pub fn check(&self, client: Option<IpAddr>, feeds: &FeedLists) -> Result<(), NetworkDenial<'_>> {
        let line_in = |list: &NetworkList| list.line_of(client?.to_canonical());
        if let Some((list, line)) = self.deny.iter().find_map(|list| Some((list, line_in(list)?))) {
            return Err(NetworkDenial::Denied { file: list.file.as_deref(), line });
        }
        let line_in_feed = |feed: &FeedName| feeds.line_of(feed, client?);
        if let Some((feed, line)) = self.deny_feeds.iter().find_map(|feed| Some((feed, line_in_feed(feed)?)))
        {
            return Err(NetworkDenial::InFeed { feed, line });
        }
        if let Some(feed) = self.deny_feeds.iter().find(|feed| feeds.awaits(feed)) {
            return Err(NetworkDenial::AwaitsFeed { feed });
        }
        let is_allowed = self.allow.as_ref().is_none_or(|lists| {
            lists.iter().any(|list| line_in(list).is_some())
                || self.allow_feeds.iter().any(|feed| line_in_feed(feed).is_some())
        });
        is_allowed.then_some(()).ok_or(NetworkDenial::NotAllowed)
    }

    /// Returns whether no client can pass.
    fn denies_everything(&self) -> bool {
        let is_denied = |network: &IpNet| self.deny.iter().any(|list| list.containing(network).is_some());
        match &self.allow {
            Some(lists) if self.allow_feeds.is_empty() => {
                lists.iter().flat_map(|list| &list.networks).all(|(network, _)| is_denied(network))
            }
            _ => [IpNet::V4(Ipv4Net::default()), IpNet::V6(ipnet::Ipv6Net::default())].iter().all(is_denied),
        }
    }

    /// Returns whether `allow` has only the address that no client has. The ingress controller closes TLS services with it.
    fn allows_nobody(&self) -> bool {
        let nobody = IpNet::from(IpAddr::from([0_u8; 4]));
        let has_nobody = |list: &Arc<NetworkList>| {
            list.file.is_none() && list.networks.iter().all(|(network, _)| *network == nobody)
        };
        self.allow_feeds.is_empty() && self.allow.as_ref().is_some_and(|lists| lists.iter().all(has_nobody))
    }

    /// Returns whether no client can pass that `other` keeps out.
    fn is_within(&self, other: &Self) -> bool {
        self.allows_nobody() || self.is_within_by(other, covers)
    }

    fn is_within_by(
        &self,
        other: &Self,
        covers: impl Fn(&[Arc<NetworkList>], &[Arc<NetworkList>]) -> bool,
    ) -> bool {
        let includes = |outer: &[FeedName], inner: &[FeedName]| inner.iter().all(|feed| outer.contains(feed));
        let allows_less = |wider: &Vec<Arc<NetworkList>>| {
            self.allow.as_ref().is_some_and(|allow| covers(wider, allow))
                && includes(&other.allow_feeds, &self.allow_feeds)
        };
        covers(&self.deny, &other.deny)
            && includes(&self.deny_feeds, &other.deny_feeds)
            && other.allow.as_ref().is_none_or(allows_less)
    }
}

fn describe(checked: Result<(), NetworkDenial<'_>>, client: Option<IpAddr>) -> String {
    match (checked, client) {
        (Ok(()), _) => "the client is permitted".to_owned(),
        (Err(NetworkDenial::Denied { file: Some(file), line }), _) => format!("denied by {file}:{line}"),
        (Err(NetworkDenial::Denied { file: None, line }), _) => {
            format!("denied by line {line} of the document")
        }
        (Err(NetworkDenial::InFeed { feed, line }), _) => {
            format!("denied by line {line} of the feed `{feed}`")
        }
        (Err(NetworkDenial::AwaitsFeed { feed }), _) => {
            format!("this node has no list of the feed `{feed}` yet")
        }
        (Err(NetworkDenial::NotAllowed), Some(_)) => "the client is not in `allow`".to_owned(),
        (Err(NetworkDenial::NotAllowed), None) => {
            "there is an `allow`, and the client's address is unknown".to_owned()
        }
    }
}

fn read(reader: &GateReader<'_>, node: &Node) -> Option<Networks> {
    let table = Table::open(reader.diagnostics, node, NetworkKeys::KEYS)?;
    let read = |key, purpose| {
        table.optional(key, |_, node| sources(reader, node, purpose)).map(|sources| sources.value)
    };
    let (allow, allow_feeds) =
        read("allow", Purpose::Admit).map(|Sources { lists, feeds }| (lists, feeds)).unzip();
    let Sources { lists: deny, feeds: deny_feeds } = read("deny", Purpose::Deny).unwrap_or_default();
    let networks = Networks { allow, deny, allow_feeds: allow_feeds.unwrap_or_default(), deny_feeds };
    let allows_by_file = table
        .entry("allow")
        .and_then(|allow| allow.node.as_list())
        .is_some_and(|all| all.iter().any(is_file));
    if !reader.diagnostics.has_errors() && networks.denies_everything() {
        let message = "these networks deny every client";
        let help = "`deny` takes precedence over `allow`, and `allow` alone excludes all other clients";
        if !allows_by_file {
            reader.diagnostics.error_with(node.location, message, help);
        } else if reader.files.reader().is_some() {
            // An error would keep the last entry that was removed from the file in force.
            reader.diagnostics.warn(node.location, message, help);
        }
    }
    Some(networks)
}

/// What a list of networks does to its clients.
#[derive(Clone, Copy)]
enum Purpose {
    Admit,
    Deny,
}

/// One item of a list of networks.
enum Item {
    Network(IpNet),
    File(Arc<NetworkList>),
    Feed(FeedName),
}

/// What a list of networks consists of.
#[derive(Default)]
struct Sources {
    /// One for each file, and one for the networks in the document.
    lists: Vec<Arc<NetworkList>>,
    feeds: Vec<FeedName>,
}

/// Reads a list of networks and files that admits clients. Returns one list for each file, and one for the other items.
pub(super) fn lists(reader: &GateReader<'_>, node: &Node) -> Option<Vec<Arc<NetworkList>>> {
    let Sources { lists, feeds } = sources(reader, node, Purpose::Admit)?;
    if !feeds.is_empty() {
        reader.diagnostics.error_with(node.location, "only `networks` can name feeds", "list the networks");
    }
    Some(lists)
}

fn sources(reader: &GateReader<'_>, node: &Node, purpose: Purpose) -> Option<Sources> {
    let mut inline = Vec::new();
    let mut lists = Vec::new();
    let mut feeds = Vec::new();
    for item in list(ITEMS_MAX, |_, node| item(reader, node, purpose))(reader.diagnostics, node)? {
        match (item.value, item.location) {
            (Item::Network(network), Location::Text { line, .. } | Location::Inherited { line, .. }) => {
                inline.push((network, line));
            }
            (Item::Network(network), _) => inline.push((network, 0)),
            (Item::File(list), _) => lists.push(list),
            (Item::Feed(feed), _) => feeds.push(feed),
        }
    }
    if lists.len() + feeds.len() > FILES_MAX {
        let what = if feeds.is_empty() { "files" } else { "files and feeds" };
        reader.diagnostics.error(node.location, format!("more than {FILES_MAX} {what} in one list"));
    }
    lists.extend((!inline.is_empty()).then(|| Arc::new(NetworkList::new(None, inline))));
    Some(Sources { lists, feeds })
}

fn item(reader: &GateReader<'_>, node: &Node, purpose: Purpose) -> Option<Item> {
    if is_feed(node) {
        return reader.feed(node).map(Item::Feed);
    }
    if !is_file(node) {
        return inline_network(reader.diagnostics, node, purpose).map(Item::Network);
    }
    let named = reader.file(node)?;
    let parse = || Some(NetworkList::new(Some(&named.path), reader.parse_list(&named, network)?));
    reader.files.network_list(&named.path, &named.file, parse).map(Item::File)
}

/// Reads a network in the document, and reports bits beyond its prefix length, with which it looks like one client.
fn inline_network(diagnostics: &Diagnostics, node: &Node, purpose: Purpose) -> Option<IpNet> {
    let written = text(diagnostics, node)?;
    let help = if written.contains("://") {
        "declare the URL as `[feeds.NAME]` in fleet.toml, and write `feed:NAME`"
    } else {
        "for a file, write `file:PATH`"
    };
    let report = |message: String| diagnostics.error_with(node.location, message, help);
    let network = network(&written).map_err(report).ok()?;
    if written.parse::<IpNet>().is_ok_and(|exact| exact != exact.trunc()) {
        let help = format!("write `{network}`, or the address alone for one client");
        let message = format!("`{written}` stands for all of `{network}`");
        match purpose {
            Purpose::Admit => diagnostics.hazard(node.location, message, help),
            Purpose::Deny => diagnostics.warn(node.location, message, help),
        }
    }
    Some(network)
}

fn network(written: &str) -> Result<IpNet, String> {
    NetworkList::parse_network(written).ok_or_else(|| {
        format!("expected an address or a network such as `198.51.100.0/24`, found `{}`", shortened(written))
    })
}

keys! {
    /// The keys of `networks`.
    pub(crate) struct NetworkKeys;

    /// The admitted networks, `file:PATH` and `feed:NAME`.
    key allow = strings(ITEMS_MAX).otherwise("all");
    /// The refused networks, `file:PATH` and `feed:NAME`.
    key deny = strings(ITEMS_MAX);
}

pub(super) const ITEMS_MAX: usize = 4_096;
/// Each file or feed costs one search for every request.
const FILES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use proptest::prelude::*;

    use super::*;
    use crate::document::testing::{Example, assert_accepted, assert_limit, assert_rejected, gate};

    fn list(networks: &[&str]) -> Vec<Arc<NetworkList>> {
        let networks =
            networks.iter().zip(1..).map(|(text, line)| (NetworkList::parse_network(text).unwrap(), line));
        vec![Arc::new(NetworkList::new(Some("list.txt"), networks.collect()))]
    }

    #[test]
    fn deny_takes_precedence_and_names_its_line() {
        let networks = Networks {
            allow: Some(list(&["10.0.0.0/8"])),
            deny: list(&["2001:db8::/32", "10.1.0.0/16"]),
            ..Networks::default()
        };
        let check = |address: &str| networks.check(address.parse().ok(), FeedLists::NONE);
        assert_eq!(check("10.2.0.1"), Ok(()));
        assert_eq!(check("10.1.0.1"), Err(NetworkDenial::Denied { file: Some("list.txt"), line: 2 }));
        assert_eq!(check("::ffff:10.1.0.1"), check("10.1.0.1"));
        assert_eq!([check("11.0.0.1"), check("unknown")], [Err(NetworkDenial::NotAllowed); 2]);
    }

    #[test]
    fn allowlist_without_any_client_is_within_all_others() {
        let [nobody, office] = ["allow = ['0.0.0.0/32']", "allow = ['10.0.0.0/8'], deny = ['10.1.0.0/16']"]
            .map(|keys| gate(&format!("networks = {{ {keys} }}")));
        let [nobody, office] = [&nobody, &office].map(|gate| &gate.general.networks[0].table);
        assert!(nobody.is_within(office) && !office.is_within(nobody));
    }

    #[test]
    fn mapped_network_contains_ipv4_clients() {
        assert!(list(&["::ffff:192.0.2.0/120"])[0].contains("192.0.2.9".parse().unwrap()));
    }

    proptest! {
        #[test]
        fn search_agrees_with_a_scan(entries in prop::collection::vec((0..4_096u32, 20..=32u8), 0..20), address in 0..4_096u32) {
            let networks: Vec<IpNet> =
                entries.iter().map(|(start, bits)| IpNet::new(Ipv4Addr::from(*start).into(), *bits).unwrap().trunc()).collect();
            let address = IpAddr::from(Ipv4Addr::from(address));
            let list = NetworkList::new(None, networks.iter().map(|network| (*network, 1)).collect());
            prop_assert_eq!(list.contains(address), networks.iter().any(|network| network.contains(&address)));
        }
    }

    #[test]
    fn inline_items_and_files_form_one_list() {
        let gate = Example::new("networks.allow = ['file:a.txt', '192.0.2.1']")
            .file("a.txt", "2001:db8::/32")
            .gate();
        let check = |client: &str| gate.general.networks[0].table.check(client.parse().ok(), FeedLists::NONE);
        assert_eq!([check("192.0.2.1"), check("2001:db8::7")], [Ok(()), Ok(())]);
        assert_eq!(check("192.0.2.2"), Err(NetworkDenial::NotAllowed));
    }

    #[test]
    fn inline_denial_names_the_line_of_its_item() {
        let gate = gate("networks.deny = [\n'192.0.2.0/24',\n'198.51.100.0/24',\n]");
        let checked = gate.general.networks[0].table.check("198.51.100.9".parse().ok(), FeedLists::NONE);
        assert_eq!(checked, Err(NetworkDenial::Denied { file: None, line: 3 }));
    }

    #[test]
    fn one_address_family_may_be_denied_completely() {
        assert_accepted("networks.deny = ['0.0.0.0/0']");
        assert_accepted("networks = { allow = ['10.0.0.0/8'], deny = ['10.0.0.0/9'] }");
    }

    #[test]
    fn ranges_names_and_ports_are_no_networks() {
        for item in ["192.0.2.1-192.0.2.9", "192.0.2.*", "a.example", "192.0.2.1:80", "::/129", ""] {
            assert_rejected(&format!("networks.deny = ['{item}']"), "expected an address or a network");
        }
    }

    #[test]
    fn list_has_at_most_4096_items() {
        assert_limit("networks.deny = [..]", "'2001:db8::#'", 4_096);
    }

    #[test]
    fn list_has_at_most_16_files() {
        let messages = |count: usize| {
            let items: Vec<_> = (0..count).map(|at| format!("file:{at}.txt")).collect();
            let example = Example::new(&format!("networks.deny = {items:?}"));
            (0..count).fold(example, |example, at| example.file(&format!("{at}.txt"), "::1")).messages()
        };
        assert_eq!(messages(16), "");
        assert_eq!(messages(17), "more than 16 files in one list");
    }

    #[test]
    fn file_that_is_named_twice_is_in_memory_once() {
        let keys = "networks.deny = ['file:a.txt']\nrespond = { status = 503, except = ['file:a.txt'] }";
        let gate = Example::new(keys).file("a.txt", "192.0.2.1").gate();
        let except = &gate.general.respond.as_ref().unwrap().table.except[0];
        assert!(Arc::ptr_eq(&gate.general.networks[0].table.deny[0], except));
    }
}
