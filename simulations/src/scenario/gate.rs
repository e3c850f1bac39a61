//! A tenant's request policies, modelled independently of the node in order to verify it. The node's own
//! parser finds the errors that are not reported here.

use std::collections::BTreeMap;

use graticule_node_reader::table_reader::entries;
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::parsed;
use ipnet::IpNet;
use serde_json::json;

use super::context::{Context, entry};
use super::form::{Flat, Form, named, table, tables};
use super::table::written;
use super::values::{all, form, name_in, one_of, text, whole};

mod document;

use document::GateText;

written! {
    /// A tenant's request policies. A field is `None` if its key is absent.
    #[derive(Debug, Clone, PartialEq, Default)]
    pub struct Gate {
        /// Who may send requests.
        pub access: Option<Access> = access().optional(),
        /// The callers that the tenant knows, by name.
        pub consumers: Option<BTreeMap<String, Consumer>> = consumers().optional(),
        /// The permitted client addresses.
        pub networks: Option<Networks> = table::<Networks>().optional(),
        /// Policies for parts of the path space.
        pub routes: Option<Vec<Route>> = whole(tables::<Route>("route", ITEMS_MAX)).optional().named("route"),
        /// The keys as they are written to documents.
        text: GateText = Flat(GateText::visit),
    }
}

written! {
    /// A caller with API keys, or with the tokens of an issuer.
    #[derive(Debug, Clone, PartialEq)]
    pub struct Consumer {
        /// Names for its API keys. The simulator derives the keys and their digests.
        pub keys: Vec<String> = texts().optional(),
        /// The scopes of its API keys.
        pub scopes: Vec<String> = texts().optional(),
        /// The name of the issuer of its tokens.
        pub issuer: Option<String> = name_in("issuers", "issuer").optional(),
        /// The audiences of which a token must name one.
        pub audience: Vec<String> = texts().optional(),
        /// The claims that a token must have, with their values.
        pub claims: BTreeMap<String, String> = claims().optional(),
    }
}

written! {
    /// Policies for the paths with a prefix.
    #[derive(Debug, Clone, PartialEq)]
    pub struct Route {
        /// The prefix, which consists of whole segments.
        pub path_prefix: String = text().then(plain_path).required("\"/orders\""),
        /// Who may send requests, in place of the tenant's rule.
        pub access: Option<Access> = access().optional(),
        /// The permitted client addresses, in addition to the tenant's rule.
        pub networks: Option<Networks> = table::<Networks>().optional(),
        /// What replaces the prefix in requests to backends.
        pub rewrite: Option<String> = text().then(plain_path).optional(),
        /// The keys that do not affect which requests are admitted.
        pub unmodelled: () = Flat(document::unmodelled),
    }
}

written! {
    /// Permitted client addresses.
    #[derive(Debug, Clone, PartialEq)]
    pub struct Networks {
        /// The only permitted networks; all if absent.
        pub allow: Option<Vec<IpNet>> = networks().optional(),
        /// The networks that are not permitted.
        pub deny: Vec<IpNet> = networks().optional(),
    }
}

written! {
    /// What a consumer needs to be admitted.
    #[derive(Debug, Clone, PartialEq, Default)]
    pub struct Requirement {
        /// The admitted consumers; all if absent.
        pub consumers: Option<Vec<String>> = texts().optional(),
        /// The scopes that are all required.
        pub scopes: Vec<String> = texts().optional(),
    }
}

/// Access rules by method, or by `*` for all others. `None` admits anyone.
#[derive(Debug, Clone, PartialEq)]
pub struct Access(pub BTreeMap<String, Option<Requirement>>);

impl Gate {
    /// Returns these policies, with those of `base` for every absent key.
    pub(super) fn or(self, base: &Self) -> Self {
        let base = base.clone();
        Self {
            access: self.access.or(base.access),
            consumers: self.consumers.or(base.consumers),
            networks: self.networks.or(base.networks),
            routes: self.routes.or(base.routes),
            text: self.text.or(base.text),
        }
    }

    /// Returns whether no key is present.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the consumers with their names.
    pub fn consumers(&self) -> impl Iterator<Item = (&str, &Consumer)> {
        self.consumers.iter().flatten().map(|(name, consumer)| (name.as_str(), consumer))
    }

    /// Returns the top-level lines of a tenant document with these policies.
    pub fn document(&self) -> String {
        self.text.lines()
    }
}

fn access() -> Form<Access> {
    let about = "anyone, consumers, { consumers, scopes }, or a table of these by method and \"*\".";
    let read = |context: &Context<'_>, node: &Node| {
        let is_method = |entry: &Entry| !entry.key.bytes().any(|byte| byte.is_ascii_lowercase());
        let Some(methods) = node.as_table().filter(|entries| entries.iter().any(is_method)) else {
            return Some(Access([("*".to_owned(), requirement(context, node)?.0)].into()));
        };
        let rules =
            methods.iter().map(|entry| Some((entry.key.clone(), requirement(context, &entry.node)?.0)));
        rules.collect::<Option<_>>().map(Access)
    };
    Form::new(move || json!({ "type": ["string", "object"], "description": about }), read)
}

/// One valid access rule.
struct Rule(Option<Requirement>);

fn requirement(context: &Context<'_>, node: &Node) -> Option<Rule> {
    if node.as_table().is_some() {
        return (table::<Requirement>().read)(context, node).map(Some).map(Rule);
    }
    let is_closed = (one_of(&[("anyone", false), ("consumers", true)]).read)(context, node)?;
    Some(Rule(is_closed.then(Requirement::default)))
}

fn consumers() -> Form<BTreeMap<String, Consumer>> {
    named(|_, entry, consumer: Option<Consumer>| Some((entry.key.clone(), consumer?))).then(
        |_, node, valid| {
            let is_whole = node.as_table().is_some_and(|written| written.len() == valid.len());
            is_whole.then(|| valid.into_iter().collect())
        },
    )
}

fn claims() -> Form<BTreeMap<String, String>> {
    let schema = || json!({ "type": "object", "additionalProperties": { "type": "string" } });
    Form::new(schema, |context, node| {
        if let Some(taken) = STANDARD_CLAIMS.iter().find_map(|name| entry(node, name)) {
            let message = format!("the simulator sets the claim `{}` itself", taken.key);
            context.diagnostics.error_with(taken.location, message, "use another claim");
        }
        let claim = |entry: &Entry| Some((entry.key.clone(), (text().read)(context, &entry.node)?));
        entries(context.diagnostics, node)?.iter().map(claim).collect()
    })
}

fn networks() -> Form<Vec<IpNet>> {
    all(ITEMS_MAX, form(|| json!({ "type": "string" }), parsed::<IpNet>))
}

/// A list of strings.
pub(super) fn texts() -> Form<Vec<String>> {
    all(ITEMS_MAX, text())
}

/// Accepts paths that have only one reading, so that the model needs no normalisation.
fn plain_path(context: &Context<'_>, node: &Node, path: String) -> Option<String> {
    let is_plain = is_plain(&path);
    if !is_plain {
        context.diagnostics.error_with(
            node.location,
            "expected a plain path such as `/orders/7`",
            PLAIN_HELP,
        );
    }
    is_plain.then_some(path)
}

/// Returns whether a path has only one reading.
pub(super) fn is_plain(path: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_".contains(&byte);
    let is_segment = |segment: &str| !segment.is_empty() && segment.bytes().all(is_legal);
    path == "/" || path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_segment))
}

pub(super) const PLAIN_HELP: &str = "use segments of a-z, 0-9, `-` and `_`, without `/` at the end";
const STANDARD_CLAIMS: [&str; 5] = ["aud", "exp", "iss", "scope", "sub"];
/// Maximum number of items in each list.
const ITEMS_MAX: usize = 64;

#[cfg(test)]
mod tests;
