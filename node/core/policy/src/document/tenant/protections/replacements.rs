//! Finds what a table leaves out of the one that it replaces: that above it, that of the plan, or that of an earlier version.

use std::collections::BTreeSet;

use graticule_node_reader::diagnostics::Location;
use graticule_node_reader::toml_tree::Value;

use super::{Analysis, Layer, Limit, Wording, entry, gate_of, with_limits};
use crate::document::tenant::TenantBody;
use crate::policy::{Budget, BudgetLimit};
use crate::rules::route_policy::Loss;

pub(super) fn check(analysis: &Analysis<'_>, plan: Option<&TenantBody>) -> Result<(), Limit> {
    for (at, layer) in analysis.routes.iter().enumerate() {
        let mut shorter = analysis.routes[at + 1..].iter();
        if let Some(parent) = shorter.find(|above| above.prefix().matches(layer.prefix().as_str())) {
            analysis.spend(layer.steps)?;
            report(analysis, layer, layer.losses(&parent.policies), &title(parent))?;
        }
        if let Some(plan) = plan {
            check_plan(analysis, layer, plan)?;
        }
    }
    let versions: BTreeSet<_> =
        analysis.routes.iter().filter_map(|layer| Version::of(layer.prefix().as_str())).collect();
    let mut successions =
        versions.iter().zip(versions.iter().skip(1)).filter(|(old, new)| old.base == new.base);
    successions.try_for_each(|(old, new)| check_version(analysis, old.prefix, new.prefix))
}

/// Compares the keys that a tenant writes itself with those of the same table in its plan.
fn check_plan(analysis: &Analysis<'_>, layer: &Layer<'_>, plan: &TenantBody) -> Result<(), Limit> {
    let replaced = if layer.is_tenant() {
        Some(&gate_of(plan).general)
    } else {
        gate_of(plan).routes.iter().find(|route| route.path_prefix == *layer.prefix())
    };
    let Some(replaced) = replaced.filter(|_| !layer.table.location.is_inherited()) else { return Ok(()) };
    let is_own = |key: &str| {
        entry(&layer.table, key).is_some_and(|entry| matches!(entry.location, Location::Text { .. }))
    };
    analysis.spend(layer.steps)?;
    let mut losses = layer.losses(&with_limits(replaced, plan));
    // The scopes of an API are part of `access`.
    losses.retain(|loss| is_own(loss.policy()) || loss.policy() == "access" && is_own("openapi"));
    if layer.is_tenant() {
        let budgets = &analysis.body.budgets;
        losses.extend(plan.budgets.iter().filter_map(|replaced| {
            budget_loss(replaced, budgets.iter().find(|own| own.name == replaced.name)?)
        }));
        if is_own("content") {
            check_plan_rules(analysis, layer, plan)?;
        }
    }
    report(analysis, layer, losses, "the plan")
}

/// Finds the key that a budget leaves out of the one that it replaces. Other numbers and conditions are spelt out.
fn budget_loss(replaced: &Budget, own: &Budget) -> Option<Loss> {
    let [required, actual] = [replaced, own].map(|budget| match budget.limit {
        BudgetLimit::Calendar { .. } => "quota",
        BudgetLimit::InFlight(_) => "in_flight_max",
        _ => "rate",
    });
    let key = match (replaced.limit, own.limit) {
        (BudgetLimit::Fleet { strict: true, .. }, BudgetLimit::Fleet { strict: false, .. }) => "strict",
        _ if required == actual => return None,
        _ => required,
    };
    (!replaced.shadow).then(|| Loss::of(format!("budgets.{}.{key}", own.name)))
}

/// Finds the policies and budgets of the plan's content rules, all of which the tenant's rules replace.
fn check_plan_rules(analysis: &Analysis<'_>, tenant: &Layer<'_>, plan: &TenantBody) -> Result<(), Limit> {
    let own = &analysis.body.content;
    for (at, replaced) in plan.content.iter().enumerate() {
        let prefix = replaced.condition.prefix();
        let route =
            analysis.routes.iter().find(|route| route.prefix().matches(prefix.as_str())).unwrap_or(tenant);
        let same = own.iter().position(|rule| rule.condition == replaced.condition);
        let same = same.map(|position| &analysis.rules[position]);
        analysis
            .spend(own.len() + analysis.routes.len() + route.steps + same.map_or(0, |rule| rule.steps))?;
        let mut losses = Vec::new();
        if let Some(required) = gate_of(plan).rules.get(at) {
            losses = route.losses(&required.tables);
            if let Some(rule) = same {
                let lacking = rule.losses(&required.tables);
                losses.retain(|loss| lacking.contains(loss) && !states(rule, loss) && !rule.is_closed());
            }
        }
        if replaced.name.is_some() && own.iter().all(|rule| rule.name != replaced.name) {
            let idle = analysis.body.budgets.iter().filter(|budget| budget.rule == replaced.name);
            losses.extend(idle.map(|budget| Loss::of(format!("budgets.{}", budget.name))));
        }
        analysis.report(tenant, losses, || Wording {
            location: entry(&tenant.table, "content").map_or(tenant.table.location, |entry| entry.location),
            message: format!("these rules drop what rule {} of the plan has:", at + 1),
            remedy: "repeat that rule, because a tenant's `content` replaces the plan's whole".to_owned(),
        })?;
    }
    Ok(())
}

/// Compares each route below one of two prefixes with the route for the same path below the other.
fn check_version(analysis: &Analysis<'_>, old: &str, new: &str) -> Result<(), Limit> {
    for layer in &analysis.routes {
        let rest = [old, new].into_iter().find_map(|version| {
            layer
                .prefix()
                .as_str()
                .strip_prefix(version)
                .filter(|rest| rest.is_empty() || rest.starts_with('/'))
        });
        let Some(rest) = rest else { continue };
        let [before, after] = [old, new].map(|version| {
            let path = format!("{version}{rest}");
            let applying = analysis.routes.iter().filter(|layer| layer.prefix().matches(&path));
            applying.take_while(|layer| layer.prefix().as_str().len() >= version.len()).collect::<Vec<_>>()
        });
        let (Some(earlier), Some(successor)) = (before.first(), after.first()) else { continue };
        if successor.is_closed() || earlier.policies.model.is_some() != successor.policies.model.is_some() {
            continue;
        }
        analysis.spend(analysis.routes.len() + earlier.steps + successor.steps)?;
        // A version that is closed as a whole has ended.
        let has_ended = earlier.policies.depths.respond <= old.len();
        let mut losses = successor.losses(&earlier.policies);
        losses.retain(|loss| {
            !(has_ended && loss.policy() == "respond" || after.iter().any(|layer| states(layer, loss)))
        });
        analysis.report(successor, losses, || Wording {
            location: successor.table.location,
            message: format!("`{new}{rest}` lacks what its earlier version `{old}{rest}` has:"),
            remedy: format!("repeat that in a route for `{new}{rest}`"),
        })?;
    }
    Ok(())
}

fn report(
    analysis: &Analysis<'_>,
    layer: &Layer<'_>,
    mut losses: Vec<Loss>,
    replaced: &str,
) -> Result<(), Limit> {
    losses.retain(|loss| !states(layer, loss));
    let written = losses.first().and_then(|loss| entry(&layer.table, loss.policy()));
    analysis.report(layer, losses, || Wording {
        location: written.map_or(layer.table.location, |entry| entry.location),
        message: format!("{} drops what {replaced} has:", title(layer)),
        remedy: "repeat that here, because a table replaces the inherited one whole".to_owned(),
    })
}

fn title(layer: &Layer<'_>) -> String {
    if layer.is_tenant() {
        "the tenant".to_owned()
    } else {
        format!("the route `{}`", layer.prefix().as_path())
    }
}

/// Returns whether a table shows a loss: it turns the policy off, or gives the very key a plain value.
fn states(layer: &Layer<'_>, loss: &Loss) -> bool {
    let mut entries = layer.table.entries();
    // The third part is the name of a header, which can have dots.
    let mut parts = loss.key.splitn(3, '.').peekable();
    while let Some(part) = parts.next() {
        let Some(entry) = entries.iter().find(|entry| entry.key.eq_ignore_ascii_case(part)) else {
            return false;
        };
        match &entry.node.value {
            Value::Table(inner) => entries = inner.as_slice(),
            Value::List(items) => return items.iter().all(|item| item.as_table().is_none()),
            Value::Boolean(is_on) => return !is_on,
            _ => return parts.peek().is_none() || entry.node.as_text() == Some("anyone"),
        }
    }
    false
}

/// A segment such as `v2` or `v1.1` in a prefix. The versions of one API are neighbours in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Version<'p> {
    /// The segments before it.
    base: &'p str,
    numbers: Vec<u64>,
    /// `v2` follows `v2beta1`.
    is_stable: bool,
    /// The prefix up to its end.
    prefix: &'p str,
}

impl<'p> Version<'p> {
    fn of(prefix: &'p str) -> Option<Self> {
        prefix.match_indices("/v").find_map(|(at, _)| {
            let name = prefix[at + 2..].split('/').next()?;
            let digits = name.split(|letter: char| !letter.is_ascii_digit() && letter != '.').next()?;
            Some(Self {
                base: &prefix[..at],
                numbers: digits.split('.').map(|number| number.parse::<u64>().ok()).collect::<Option<_>>()?,
                is_stable: digits == name,
                prefix: &prefix[..at + 2 + name.len()],
            })
        })
    }
}
