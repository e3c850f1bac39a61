//! Selectors, which refer to nodes or regions by name or place.

use std::collections::BTreeSet;

use graticule_node_core::document::reading::{Node, listed, shortened};

use super::context::Context;
use super::form::Form;
use super::values::{list, place, text};
use crate::places;
use crate::plan::RegionPlan;

/// A list of selectors that results in nodes, in the order of the fleet.
pub(super) fn nodes() -> Form<Vec<String>> {
    selected("node or place")
}

/// A list of selectors that results in regions.
pub(super) fn regions() -> Form<Vec<String>> {
    selected("region or place").then(|context, _, nodes| {
        let selected = |region: &&RegionPlan| region.node_names().any(|name| nodes.contains(&name));
        Some(context.fleet.regions.iter().filter(selected).map(|region| region.name.clone()).collect())
    })
}

fn selected(what: &'static str) -> Form<Vec<String>> {
    let selector = text().then(move |context, node, written| select(context, node, &written, what));
    let about = "Node names, region:NAME, country:CC, set:NAME, label:NAME, or any.";
    list(SELECTORS_MAX, selector).with("description", about).then(|context, node, selected| {
        if node.as_list().is_some_and(|written| written.is_empty()) {
            let region = context.fleet.regions.first();
            let region = region.map(|region| format!("`[\"region:{}\"]`, or ", region.name));
            let help = format!("write {}`[\"any\"]`", region.unwrap_or_default());
            context.diagnostics.error_with(node.location, "nothing is selected", help);
        }
        if selected.is_empty() {
            return None;
        }
        let selected: Vec<_> = selected.into_iter().flat_map(|at| at.value).collect();
        Some(context.fleet.node_names().filter(|name| selected.contains(name)).collect())
    })
}

fn select(context: &Context<'_>, node: &Node, written: &str, what: &str) -> Option<Vec<String>> {
    let fleet = &context.fleet;
    let of_regions = |selected: &dyn Fn(&RegionPlan) -> bool| -> Vec<String> {
        fleet.regions.iter().filter(|region| selected(region)).flat_map(RegionPlan::node_names).collect()
    };
    let found = match written.split_once(':') {
        None if written == places::ANY => of_regions(&|_| true),
        None => fleet.node_names().filter(|name| *name == written).collect(),
        Some(("region", name)) => of_regions(&|region| region.name == name),
        Some(("country" | "set" | "label", _)) => {
            place(context.diagnostics, node)?;
            of_regions(&|region| places::includes(written, region))
        }
        Some(_) => Vec::new(),
    };
    if found.is_empty() {
        if !perhaps_broken(context, written) {
            report(context, node, written, what);
        }
        return None;
    }
    Some(found)
}

/// Returns whether a selector may refer to an invalid region, whose errors are reported elsewhere.
fn perhaps_broken(context: &Context<'_>, written: &str) -> bool {
    let broken = &context.broken;
    match written.split_once(':') {
        _ if context.fleet.regions.is_empty() => true,
        Some(("region", name)) => broken.contains(name),
        Some(("country" | "label", _)) => !broken.is_empty(),
        Some(("set", _)) => !broken.is_empty() && places::is_defined(written),
        Some(_) => false,
        None if written == places::ANY => !broken.is_empty(),
        None => written.rsplit_once('-').is_some_and(|(region, _)| broken.contains(region)),
    }
}

/// Reports a selector that matches nothing in the fleet.
fn report(context: &Context<'_>, node: &Node, written: &str, what: &str) {
    let (diagnostics, regions) = (context.diagnostics, &context.fleet.regions);
    let names = regions.iter().map(|region| &*region.name);
    match written.split_once(':') {
        Some(("region", name)) => diagnostics.unknown(node.location, "region", name, names),
        Some(("set", name)) if !places::is_defined(written) => {
            diagnostics.unknown(node.location, "set", name, places::sets());
        }
        Some(("label", name)) => _ = known_label(context, node, name),
        Some(("country" | "set", _)) => {
            let countries: BTreeSet<_> =
                regions.iter().map(|region| format!("country:{}", region.country)).collect();
            let help = format!("regions are in {}", listed(countries.iter().map(String::as_str)));
            diagnostics.error_with(node.location, format!("no region is in `{written}`"), help);
        }
        Some(_) => diagnostics.error_with(
            node.location,
            format!("`{}` selects nothing", shortened(written)),
            "write a node's name, `region:x`, `country:DE`, `set:EU`, `label:x` or `any`",
        ),
        None if regions.iter().any(|region| region.name == written) => diagnostics.error_with(
            node.location,
            format!("unknown {what} `{written}`"),
            format!("did you mean `region:{written}`?"),
        ),
        None => {
            let regions = names.map(|name| format!("region:{name}"));
            let known: Vec<_> = context.fleet.node_names().chain(regions).collect();
            diagnostics.unknown(node.location, what, written, known.iter().map(String::as_str));
        }
    }
}

/// Returns whether a region has this label, or an invalid one may have it. Otherwise, reports the label
/// as unknown.
pub(super) fn known_label(context: &Context<'_>, node: &Node, name: &str) -> bool {
    let regions = &context.fleet.regions;
    let labels: BTreeSet<_> = regions.iter().flat_map(|region| &region.labels).map(String::as_str).collect();
    let is_known = labels.contains(name) || !context.broken.is_empty() || regions.is_empty();
    if !is_known {
        context.unknown(node, "label", labels.iter().copied());
    }
    is_known
}

/// Maximum number of selectors in a list.
const SELECTORS_MAX: usize = 256;
