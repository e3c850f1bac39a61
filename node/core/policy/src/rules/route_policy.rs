//! What every policy of a route declares, and how its table is inherited.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::{Diagnostics, shortened};
use graticule_node_reader::shape::Key;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;

use super::consumers::Consumers;
use super::explanation::Explanation;
use super::shared::GateReader;
use super::{Depths, Gate, GateRoute, Inherited, Written};
use crate::effect::Effect;

/// A key that routes can have. No answer has a default, so that a new policy must answer every question.
pub(super) trait RoutePolicy {
    /// The declaration of its key, made with [`key!`](graticule_node_reader::key!).
    const DECLARED: Key;
    const KEY: &'static str = Self::DECLARED.name;
    const SCOPE: Scope;

    /// Reads the key, if `section` has it, into `route`, which has inherited the tables above it. Most policies
    /// call [`Section::replace`].
    fn read(section: Section<'_>, route: &mut GateRoute);

    /// Returns the effect of adding, changing or removing the key. Only [`Effect::Widens`] requires a staged
    /// rollout, so it is the answer in case of doubt.
    fn effect(change: Comparison<'_>) -> Effect;

    /// Returns whether it protects a backend, so that requests which avoid it are a hazard. A policy that keeps
    /// clients out also belongs in [`Gate::has_restrictions`] and [`reserved_headers`](super::reserved_headers).
    fn protection() -> Protection;

    /// Adds its stages to the answer of `graticule why`.
    fn explain(explanation: &mut Explanation<'_>);
}

/// The tables that can have a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    TenantAndRoutes,
    Routes,
}

/// How a policy takes part in the analysis of lost protections.
#[derive(Clone, Copy)]
pub(crate) enum Protection {
    None,
    /// Only the longest route of a request applies it, and its content rule.
    Exact(FindLosses),
    /// Similar routes apply it too, by these depths: see [`Gate::applying`].
    Similar(FindLosses, fn(&Depths) -> usize),
}

/// Returns what `protected` enforces, and `other` may not.
pub(crate) type FindLosses = fn(protected: &GateRoute, other: &GateRoute) -> Vec<Loss>;

/// A protection that some requests lack.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Loss {
    /// The dotted key that has it, such as `waf.paranoia`. A route that gives this key a plain value intends the loss.
    pub(crate) key: String,
    /// What it is, if the key does not say that. Never a secret.
    pub(crate) detail: Option<String>,
}

impl Loss {
    pub(crate) fn of(key: impl Into<String>) -> Self {
        Self { key: key.into(), detail: None }
    }

    pub(crate) fn with_detail(key: impl Into<String>, detail: impl fmt::Display) -> Self {
        Self { key: key.into(), detail: Some(format!("{detail}")) }
    }

    /// Returns the first part of its key, by which `lifts` names it.
    pub(crate) fn policy(&self) -> &str {
        self.key.split('.').next().unwrap_or_default()
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.key.trim_end_matches(".*"))?;
        self.detail.iter().try_for_each(|detail| write!(f, " ({})", shortened(detail)))
    }
}

/// Two versions of the tables that apply under one prefix, whether they are written there or inherited.
#[derive(Clone, Copy)]
pub(crate) struct Comparison<'a> {
    pub(crate) old: &'a GateRoute,
    pub(crate) new: &'a GateRoute,
    /// `None` if the new version has no request policies.
    pub(crate) new_gate: Option<&'a Gate>,
}

/// The table of a tenant or route, with the paths that its keys apply to.
#[derive(Clone, Copy)]
pub(crate) struct Section<'s> {
    pub(crate) prefix: &'s PathPrefix,
    pub(crate) is_route: bool,
    pub(crate) table: &'s Table<'s>,
    pub(crate) reader: &'s GateReader<'s>,
    pub(crate) consumers: &'s Consumers,
}

impl<'s> Section<'s> {
    pub(super) fn diagnostics(self) -> &'s Diagnostics {
        self.reader.diagnostics
    }

    /// Replaces an inherited table by the value of `key`, if there is one. `false` removes it.
    pub(super) fn replace<T>(
        self,
        inherited: &mut Option<Inherited<T>>,
        key: &str,
        read: impl FnOnce(&Node) -> Option<T>,
    ) {
        if let Some(entry) = self.table.entry(key) {
            let node = Some(&entry.node).filter(|node| node.as_boolean() != Some(false));
            *inherited = node.and_then(read).map(|table| self.written(table));
        }
    }

    /// Records that the table sets or turns off the restriction `key`, if it does.
    pub(super) fn update_depth(self, key: &str, depth: &mut usize) {
        if self.table.entry(key).is_some() {
            *depth = self.prefix.as_str().len();
        }
    }

    pub(super) fn written<T>(self, table: T) -> Inherited<T> {
        Arc::new(Written { path_prefix: self.prefix.clone(), is_in_route: self.is_route, table })
    }
}

/// A [`RoutePolicy`] as a value, for the code that goes through all policies of a document. Requests never use it.
pub(crate) struct Declaration {
    pub(crate) key: PolicyKey,
    pub(crate) scope: Scope,
    pub(crate) declared: Key,
    pub(crate) read: fn(Section<'_>, &mut GateRoute),
    pub(crate) protection: fn() -> Protection,
    pub(super) explain: fn(&mut Explanation<'_>),
}

impl Declaration {
    pub(super) const fn of<P: RoutePolicy>() -> Self {
        Self {
            key: PolicyKey { name: P::KEY, effect: P::effect },
            scope: P::SCOPE,
            declared: P::DECLARED,
            read: P::read,
            protection: P::protection,
            explain: P::explain,
        }
    }
}

/// The key of a policy, which cannot be named without its comparison. Keys are ordered by name, as in digests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PolicyKey {
    pub(crate) name: &'static str,
    pub(crate) effect: fn(Comparison<'_>) -> Effect,
}

impl PartialEq for PolicyKey {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for PolicyKey {}

impl PartialOrd for PolicyKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for PolicyKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.name.cmp(other.name)
    }
}
