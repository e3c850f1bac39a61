//! Finds lost protections: requests that lack a policy which the document seems to give them.
//!
//! Each policy says what one route lacks of another, in its [`Protection`]. This module decides which to compare: a table with
//! the one that it replaces, a version of an API with the one before it, a content rule with those that it takes requests from,
//! and all ways to one path of a backend.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use graticule_node_base::StepLimit;
use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::{Cause, Located, Location};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::{Entry, Node, Value};

use super::TenantBody;
use super::content::RuleTable;
use super::gate::RouteTable;
use crate::policy::{Consumers, Digest, Indexed, TenantMatch};
use crate::rules::lifts::{UNCHECKED, is_lifted, protecting_keys};
use crate::rules::route_policy::{Loss, Protection};
use crate::rules::{Gate, GateRoute, POLICIES, Written};

mod bypasses;
mod entrances;
mod pool_groups;
mod replacements;
mod rule_order;

/// Reports the lost protections of a valid document as hazards. `body` was read from the tables `tenant`, `routes` and `rules`.
pub(super) fn check<'d>(
    body: &'d TenantBody,
    claims: &[Located<TenantMatch>],
    tenant: Table<'d>,
    routes: &[RouteTable<'d>],
    rules: &[RuleTable<'d>],
    plan: Option<&TenantBody>,
) {
    let gate = gate_of(body);
    let is_single_table = gate.routes.is_empty() && gate.rules.is_empty() && plan.is_none();
    if is_single_table || tenant.diagnostics().has_errors() {
        return;
    }
    let analysis = Analysis::new(body, gate, tenant, routes, rules);
    // Any tenant of a plan can get a host of its own, with all paths.
    let claimed = if body.plan.is_some() {
        BTreeSet::from([PathPrefix::default()])
    } else {
        let of_backends = claims.iter().filter(|claim| !claim.value.is_portal);
        of_backends.map(|claim| claim.value.path_prefix.clone().unwrap_or_default()).collect()
    };
    let (message, help) = match replacements::check(&analysis, plan)
        .and_then(|()| rule_order::check(&analysis))
        .and_then(|()| bypasses::check(&analysis, &claimed))
    {
        Ok(()) => return,
        Err(Limit::Steps) if is_lifted(&tenant, UNCHECKED) => return,
        Err(Limit::Warnings) => {
            ("further lost protections are not shown", "correct the others, and check again")
        }
        Err(Limit::Steps) => (
            "there are too many routes, rules and rewrites to find all lost protections",
            "divide them among several tenants; to check them yourself, write `lifts = [\"unchecked\"]` before the first table",
        ),
    };
    let cause = Cause::LostProtections(Box::new([message.to_owned()]));
    tenant.diagnostics().hazard_of(cause, tenant.location, message, help.to_owned());
}

/// Returns whether a tenant with these keys of its own can lose a protection that its plan alone does not.
pub(in crate::document) fn are_affected_by(own: &Node) -> bool {
    protecting_keys().chain(["budgets", "content", "named_pools", "route"]).any(|key| own.get(key).is_some())
}

/// The analysis of one document.
struct Analysis<'d> {
    body: &'d TenantBody,
    gate: &'d Gate,
    /// The routes of the gate in their order, and then the tenant's own tables.
    routes: Vec<Layer<'d>>,
    rules: Vec<Layer<'d>>,
    steps: StepLimit,
    warnings_left: Cell<usize>,
    /// What was reported, with the place of the table that lacks it.
    reported: RefCell<BTreeSet<(Location, Loss)>>,
}

/// The tenant, a route or a content rule.
struct Layer<'d> {
    table: Table<'d>,
    /// Those of a route include what it inherits.
    policies: GateRoute,
    /// A path that it applies to, and that stands for its beginning.
    path: String,
    /// The cost of comparing its policies.
    steps: usize,
}

/// What has ended an analysis early.
enum Limit {
    Steps,
    Warnings,
}

/// The parts of a warning that do not depend on what is lost.
struct Wording {
    location: Location,
    /// What precedes the list of losses.
    message: String,
    remedy: String,
}

impl<'d> Analysis<'d> {
    fn new(
        body: &'d TenantBody,
        gate: &'d Gate,
        tenant: Table<'d>,
        routes: &[RouteTable<'d>],
        rules: &[RuleTable<'d>],
    ) -> Self {
        let layer = |table: Table<'d>, route: &GateRoute, inherited_steps: usize| {
            Layer::new(table, with_limits(route, body), inherited_steps)
        };
        let mut layers = vec![layer(tenant, &gate.general, 0)];
        for route in gate.routes.iter().rev() {
            let written = routes.iter().find(|written| written.prefix == route.path_prefix);
            let parent = layers.iter().rfind(|above| above.prefix().matches(route.path_prefix.as_str()));
            let inherited_steps = parent.map_or(0, |parent| parent.steps);
            layers.push(layer(written.map_or(tenant, |written| written.table), route, inherited_steps));
        }
        layers.reverse();
        let rules = rules.iter().enumerate().map(|(at, written)| {
            let policies = gate.rules.get(at).map_or_default(|rule| rule.tables.clone());
            let condition = &written.condition;
            let mut rule =
                Layer::new(written.table, GateRoute { path_prefix: condition.prefix(), ..policies }, 0);
            if let Some(path) =
                condition.path.as_deref().map(str::to_owned).or_else(|| condition.regex_example())
            {
                rule.path = path;
            }
            rule
        });
        Self {
            body,
            gate,
            routes: layers,
            rules: rules.collect(),
            steps: StepLimit::new(STEPS_MAX),
            warnings_left: Cell::new(WARNINGS_MAX),
            reported: RefCell::default(),
        }
    }

    fn spend(&self, steps: usize) -> Result<(), Limit> {
        self.steps.spend(steps).ok_or(Limit::Steps)
    }

    /// Reports those losses of `layer` that it does not lift, and that are new.
    fn report(
        &self,
        layer: &Layer<'_>,
        mut losses: Vec<Loss>,
        wording: impl FnOnce() -> Wording,
    ) -> Result<(), Limit> {
        self.spend(losses.len() * LAYER_STEPS)?;
        losses.retain(|loss| {
            !is_lifted(&layer.table, loss.policy())
                && self.reported.borrow_mut().insert((layer.table.location, loss.clone()))
        });
        if losses.is_empty() {
            return Ok(());
        }
        self.warnings_left.set(self.warnings_left.get().checked_sub(1).ok_or(Limit::Warnings)?);
        let Wording { location, message, remedy } = wording();
        let shown: Vec<_> = losses.iter().take(LOSSES_SHOWN_MAX).map(Loss::to_string).collect();
        let more = if losses.len() > shown.len() { " and more" } else { "" };
        let mut policies: Vec<_> = losses.iter().map(Loss::policy).collect();
        policies.dedup();
        let place = if layer.is_tenant() { "before the first table" } else { "here" };
        layer.table.diagnostics().hazard_of(
            Cause::LostProtections(losses.iter().map(|loss| format!("{message} {loss}")).collect()),
            location,
            &format!("{message} {}{more}", shown.join(", ")),
            format!("{remedy}; if the loss is intended, write `lifts = {policies:?}` {place}"),
        );
        Ok(())
    }
}

impl<'d> Layer<'d> {
    fn new(table: Table<'d>, policies: GateRoute, inherited_steps: usize) -> Self {
        let values: usize =
            protecting_keys().filter_map(|key| entry(&table, key)).map(|found| size(&found.node)).sum();
        Self {
            table,
            path: policies.path_prefix.as_path().to_owned(),
            policies,
            steps: inherited_steps + LAYER_STEPS + values,
        }
    }

    fn prefix(&self) -> &PathPrefix {
        &self.policies.path_prefix
    }

    fn is_tenant(&self) -> bool {
        entry(&self.table, "id").is_some()
    }

    /// Returns whether it answers all clients itself.
    fn is_closed(&self) -> bool {
        self.policies.respond.as_ref().is_some_and(|respond| respond.table.except.is_empty())
    }

    /// Returns what it lacks of `protected`.
    fn losses(&self, protected: &GateRoute) -> Vec<Loss> {
        let by_policy = POLICIES.iter().flat_map(|policy| match (policy.protection)() {
            Protection::None => Vec::new(),
            Protection::Exact(find) | Protection::Similar(find, _) => find(protected, &self.policies),
        });
        by_policy.collect()
    }
}

/// Returns the request policies of a tenant. One that has none can still have replaced those of its plan.
fn gate_of(body: &TenantBody) -> &Gate {
    static EMPTY: LazyLock<Gate> = LazyLock::new(|| Gate {
        consumers: Consumers::default(),
        redirect_host: None,
        general: GateRoute::default(),
        routes: Indexed::default(),
        rules: Indexed::default(),
        rules_digest: Digest([0; 32]),
        reserved_headers: Vec::new(),
        rule_claims: Vec::new(),
        digest: Digest([0; 32]),
    });
    body.gate.as_ref().map_or(&*EMPTY, |written| &*written.gate)
}

/// Lets a route inherit the tenant's own `limits`, which are not part of its gate.
fn with_limits(route: &GateRoute, body: &TenantBody) -> GateRoute {
    let of_tenant =
        || Arc::new(Written { path_prefix: PathPrefix::default(), is_in_route: false, table: body.limits });
    GateRoute { limits: Some(route.limits.clone().unwrap_or_else(of_tenant)), ..route.clone() }
}

/// Like [`Table::entry`], but also for a key that this kind of table cannot have.
fn entry<'d>(table: &Table<'d>, key: &str) -> Option<&'d Entry> {
    table.entries().iter().find(|entry| entry.key == key)
}

/// Returns the number of values in a node.
fn size(node: &Node) -> usize {
    match &node.value {
        Value::List(items) => items.iter().map(size).sum(),
        Value::Table(entries) => entries.iter().map(|entry| size(&entry.node)).sum(),
        _ => 1,
    }
}

/// A step is about one comparison of two prefixes or values.
const STEPS_MAX: u64 = 2_000_000;
/// The cost of a layer without any policy.
const LAYER_STEPS: usize = 8;
const WARNINGS_MAX: usize = 16;
const LOSSES_SHOWN_MAX: usize = 8;

#[cfg(test)]
mod oracle;
#[cfg(test)]
mod tests;
