//! `[[content]]`: selects pools by the content of requests.

use graticule_node_reader::diagnostics::{Diagnostics, Located, Location, shortened};
use graticule_node_reader::settings::{required, settings};
use graticule_node_reader::table_reader::{Key, Table, entries, keys, name, tables};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::{count, parsed, text, values};
use http::Method;

use super::pool::UNNAMED;
use super::{TenantDocument, path_prefix};
use crate::digest::Canonical;
use crate::policy::{ContentCondition, CookieMatch, HeaderMatch, PoolName, QueryMatch};

/// A content rule as written in the document.
#[derive(Debug, Clone)]
pub(in crate::document) struct RawContentRule {
    pub(in crate::document) condition: ContentCondition,
    pub(in crate::document) shares: Vec<Share>,
}

/// A pool with its weight; `None` stands for the unnamed pool.
type Share = (Option<PoolName>, u32);

/// Reads every `[[content]]`. Only pools in `known` are accepted.
pub(super) fn read(table: &Table<'_>, known: &[&PoolName]) -> Vec<RawContentRule> {
    let diagnostics = table.diagnostics();
    let nodes = table.or("content", Vec::new(), |diagnostics, node| {
        tables(diagnostics, node, TenantDocument::CONTENT_RULES_MAX)
    });
    let mut everything: Option<Location> = None;
    let mut rules = Vec::new();
    for node in nodes {
        if let Some(before) = everything {
            let help = format!("the rule at {before} is about every request: move it to the end");
            diagnostics.error_with(node.location, "no request gets as far as this rule", help);
        }
        let Some(rule) = rule(diagnostics, node, known) else { continue };
        if rule.condition == ContentCondition::default() && everything.is_none() {
            everything = Some(node.location);
        }
        rules.push(rule);
    }
    rules
}

fn rule(diagnostics: &Diagnostics, node: &Node, known: &[&PoolName]) -> Option<RawContentRule> {
    let table = Table::open(diagnostics, node, KEYS)?;
    let condition = condition(&table);
    let shares = ShareReader { table, known }.read();
    Some(RawContentRule { condition: condition?, shares: shares? })
}

/// Reads `path_prefix`, `methods`, `header`, `query` and `cookie`.
pub(super) fn condition(table: &Table<'_>) -> Option<ContentCondition> {
    let path_prefix = table.optional("path_prefix", path_prefix).map(|at| at.value);
    let methods = methods(table);
    let header = table.optional("header", HeaderMatch::read).map(|at| at.value);
    let query = table.optional("query", QueryMatch::read).map(|at| at.value);
    let cookie = table.optional("cookie", CookieMatch::read).map(|at| at.value);
    // An invalid condition must not result in a rule for all requests.
    let wrong = |key, read: bool| table.entry(key).is_some() && !read;
    if wrong("path_prefix", path_prefix.is_some())
        || wrong("header", header.is_some())
        || wrong("query", query.is_some())
        || wrong("cookie", cookie.is_some())
        || wrong("methods", !methods.is_empty())
    {
        return None;
    }
    Some(ContentCondition { path_prefix, methods, header, query, cookie })
}

/// Reads `methods`, and reports an empty list.
fn methods(table: &Table<'_>) -> Vec<Method> {
    let written = table.entry("methods").map(|entry| &entry.node);
    let methods = table.or("methods", Vec::new(), values(METHODS_MAX, method));
    if let Some(empty) = written.filter(|node| node.as_list().is_some_and(|items| items.is_empty())) {
        let help = "add methods, or leave `methods` out";
        table.diagnostics().error_with(empty.location, "this rule is about no method", help);
    }
    methods
}

/// Reads the pools that one rule sends requests to.
struct ShareReader<'r> {
    table: Table<'r>,
    /// The tenant's named pools.
    known: &'r [&'r PoolName],
}

impl ShareReader<'_> {
    /// Reads `pool` or `split`, exactly one of which must be present.
    fn read(&self) -> Option<Vec<Share>> {
        let (location, message, help) = match (self.table.entry("pool"), self.table.entry("split")) {
            (Some(_), None) => return Some(vec![self.share(self.table.optional("pool", parsed)?, 1)?]),
            (None, Some(_)) => return self.split(),
            (Some(_), Some(split)) => {
                (split.location, "`pool` and `split` in one rule", "put every pool in `split`")
            }
            (None, None) => (
                self.table.location,
                "this rule sends requests nowhere",
                "add `pool = \"..\"` or `split = { .. }`",
            ),
        };
        self.table.diagnostics().error_with(location, message, help);
        None
    }

    fn split(&self) -> Option<Vec<Share>> {
        let diagnostics = self.table.diagnostics();
        let Located { value, location } = self.table.optional("split", entries)?;
        let shares: Vec<_> = value.iter().filter_map(|entry| self.weighted_share(entry)).collect();
        if !diagnostics.has_errors() && shares.iter().all(|(_, weight)| *weight == 0) {
            diagnostics.error_with(location, "no pool has a share", "give one a weight above 0");
        }
        Some(shares)
    }

    /// Reads one entry of `split`. Its name is checked even if its weight is invalid.
    fn weighted_share(&self, entry: &Entry) -> Option<Share> {
        let weight = count(0..=WEIGHT_MAX)(self.table.diagnostics(), &entry.node);
        let pool = Located { value: name(self.table.diagnostics(), entry)?, location: entry.location };
        self.share(pool, weight.unwrap_or_default()).filter(|_| weight.is_some())
    }

    /// Returns the share of a pool, and reports a pool that the tenant does not have.
    fn share(&self, pool: Located<PoolName>, weight: u32) -> Option<Share> {
        if pool.value.as_str() == UNNAMED {
            return Some((None, weight));
        }
        if self.known.contains(&&pool.value) {
            return Some((Some(pool.value), weight));
        }
        let names = [UNNAMED].into_iter().chain(self.known.iter().map(|name| name.as_str()));
        self.table.diagnostics().unknown(pool.location, "pool", pool.value.as_str(), names);
        None
    }
}

fn method(diagnostics: &Diagnostics, node: &Node) -> Option<Method> {
    let written = text(diagnostics, node)?;
    let method = Method::from_bytes(written.as_bytes()).ok().filter(|_| written.len() <= METHOD_BYTES_MAX);
    let method = method.filter(|method| method.as_str().bytes().all(|byte| !byte.is_ascii_lowercase()));
    if method.is_none() {
        let message = format!("expected a method in capitals such as `GET`, found `{}`", shortened(&written));
        diagnostics.error(node.location, message);
    }
    method
}

settings! {
    QueryMatch {
        name = required("\"version\"", query_part);
        value = required("\"2\"", query_part);
    }
}

fn query_part(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    visible_part(diagnostics, node, b"&=#")
}

fn visible_part(diagnostics: &Diagnostics, node: &Node, forbidden: &[u8]) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    let legal = (1..=PART_BYTES_MAX).contains(&written.len())
        && written.bytes().all(|byte| byte.is_ascii_graphic() && !forbidden.contains(&byte));
    if !legal {
        let forbidden: Vec<_> = forbidden.iter().map(|byte| format!("`{}`", char::from(*byte))).collect();
        let expected = format!(
            "1 to {PART_BYTES_MAX} visible ASCII characters as they are sent, without {}",
            forbidden.join(", ")
        );
        diagnostics.error(node.location, format!("expected {expected}, found `{}`", shortened(&written)));
    }
    legal.then(|| written.into())
}

settings! {
    CookieMatch {
        name = required("\"canary\"", cookie_part(b"\",;\\="));
        value = required("\"1\"", cookie_part(b"\",;\\"));
    }
}

/// Reads the name or value of a cookie, which has none of the characters `forbidden`.
fn cookie_part(forbidden: &'static [u8]) -> impl Fn(&Diagnostics, &Node) -> Option<Box<str>> {
    move |diagnostics, node| visible_part(diagnostics, node, forbidden)
}

impl RawContentRule {
    /// Returns whether the rule names `pool`, with any weight.
    pub(super) fn names_pool(&self, pool: &PoolName) -> bool {
        self.shares.iter().any(|(name, _)| name.as_ref() == Some(pool))
    }

    /// Returns the canonical encoding of the rule.
    pub(super) fn canonical(&self) -> Canonical {
        let share = |(pool, weight): &Share| {
            Canonical::default()
                .text(pool.as_ref().map_or(UNNAMED, PoolName::as_str))
                .number((*weight).into())
        };
        canonical_condition(&self.condition).set(self.shares.iter().map(share))
    }
}

pub(super) fn canonical_condition(condition: &ContentCondition) -> Canonical {
    let text = |text: &str| Canonical::default().text(text);
    let header = |header: &HeaderMatch| text(header.name.as_str()).bytes(header.value.as_bytes());
    let ContentCondition { path_prefix, methods, header: required, query, cookie } = condition;
    let canonical = Canonical::default()
        .maybe(path_prefix.as_ref().map(|prefix| text(prefix.as_str())))
        .set(methods.iter().map(|method| text(method.as_str())))
        .maybe(required.as_ref().map(header))
        .maybe(query.as_ref().map(|query| text(&query.name).text(&query.value)));
    // Conditions without a cookie have the same digest as in releases without cookies.
    cookie.iter().fold(canonical, |all, cookie| all.text("cookie").text(&cookie.name).text(&cookie.value))
}

const KEYS: &[Key] = &[keys("path_prefix methods header query cookie pool split")];

const METHODS_MAX: usize = 16;
const METHOD_BYTES_MAX: usize = 32;
const PART_BYTES_MAX: usize = 128;
const WEIGHT_MAX: u32 = 1_000_000;

#[cfg(test)]
mod tests;
